//! `/sdapi/v1`.

use super::*;
use atelier_artifacts::Kept;
use atelier_artifacts::checkpoints::Checkpoint;
use atelier_engine::port::{Point, Preview};
use atelier_ports::view::View;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;

const DRAW: &str = "/sdapi/v1/txt2img";

#[tokio::test(start_paused = true)]
async fn a_call_as_webuiapi_sends_it_is_drawn() {
    let door = door();
    let body = json!({
        "prompt": "a cat", "seed": 41, "steps": 20, "cfg_scale": 7.0, "width": 64.0, "height": null,
        "batch_size": 1, "n_iter": 2, "sampler_name": "Euler a", "alwayson_scripts": {},
        "negative_prompt": "", "styles": [],
    });
    let told = door.drawn(post(DRAW, &body)).await;
    assert_eq!(told.status, StatusCode::OK, "{:?}", told.body);
    let answer = told.json();
    assert_eq!(answer["parameters"], body);
    let info: Value = serde_json::from_str(answer["info"].as_str().expect("text")).expect("JSON");
    assert_eq!((&info["all_seeds"], &info["steps"]), (&json!([41, 42]), &json!(20)));
    assert_eq!(info["sd_model_hash"], "0123456789");
    let at = info["job_timestamp"].as_str().expect("a time");
    assert!(at.len() == 14 && at.parse::<u64>().is_ok(), "{at}");
    let notes = &info["extra_generation_params"];
    assert!(notes["cfg_scale"].is_string() && notes["sampler"].is_string(), "{notes}");
    let images = answer["images"].as_array().expect("a list");
    assert_eq!(images.len(), 2);
    let png = STANDARD.decode(images[1].as_str().expect("base64")).expect("base64");
    let text = "Steps: 20, Sampler: Euler, CFG scale: 1, Seed: 42, Size: 48x16";
    assert!(String::from_utf8_lossy(&png).contains(text));
    assert_eq!(
        info["infotexts"][1],
        format!("a cat\n{text}, Model hash: 0123456789, Model: z-image-turbo")
    );
    let read = door.post("/sdapi/v1/png-info", &json!({ "image": images[1] })).await.json();
    assert_eq!((&read["info"], &read["parameters"]["Seed"]), (&info["infotexts"][1], &json!("42")));
}

#[tokio::test(start_paused = true)]
async fn faults_have_the_shape_of_fastapi() {
    let door = door();
    let told = door.post(DRAW, &json!({ "prompt": 7, "width": 1000 })).await;
    assert_eq!(told.status, StatusCode::UNPROCESSABLE_ENTITY);
    let detail = told.json()["detail"][0].clone();
    assert_eq!(
        (&detail["loc"], &detail["type"]),
        (&json!(["body", "prompt"]), &json!("string_type"))
    );
    let told = door.post(DRAW, &json!({ "prompt": "a cat", "width": 4000 })).await;
    assert_eq!(told.status, StatusCode::UNPROCESSABLE_ENTITY);
    let told = door.post("/sdapi/v1/extra-single-image", &json!({ "image": "…" })).await;
    assert_eq!(told.status, StatusCode::NOT_IMPLEMENTED);
    assert_eq!(told.json()["error"], "NotImplementedError");
}

#[tokio::test(start_paused = true)]
async fn a_page_of_another_site_draws_and_stops_nothing() {
    let door = door();
    for path in [DRAW, "/sdapi/v1/interrupt", "/api/v1/jobs"] {
        let from =
            |site: &'static str| with(post(path, &json!({ "prompt": "" })), "sec-fetch-site", site);
        let told = door.send(from("cross-site")).await;
        assert_eq!(told.status, StatusCode::FORBIDDEN, "{path}");
        assert_ne!(door.send(from("same-origin")).await.status, StatusCode::FORBIDDEN, "{path}");
        // As browsers ask a peer of the local network over plain HTTP.
        let from = |origin: &'static str| {
            let call = with(post(path, &json!({ "prompt": "" })), "host", "192.168.1.5:7860");
            with(call, "origin", origin)
        };
        for elsewhere in ["http://shop.example", "null", "http://192.168.1.5"] {
            let told = door.send(from(elsewhere)).await;
            assert_eq!(told.status, StatusCode::FORBIDDEN, "{path} from {elsewhere}");
        }
        let own = door.send(from("http://192.168.1.5:7860")).await;
        assert_ne!(own.status, StatusCode::FORBIDDEN, "{path}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_call_that_names_another_model_is_told_which_one_drew() {
    let door = door();
    door.with_worker();
    let call = |model: Value| {
        let settings = json!({ "sd_model_checkpoint": model });
        post(DRAW, &json!({ "prompt": "a cat", "override_settings": settings }))
    };
    let own =
        ["Z-Image-Turbo [0123456789]", "z-image-turbo", "0123456789ab", ""].map(|it| json!(it));
    for (model, says) in [(json!("sdxl"), Some("sdxl requested")), (Value::Null, None)]
        .into_iter()
        .chain(own.map(|name| (name, None)))
    {
        let told = door.drawn(call(model.clone())).await.json();
        let info: Value = serde_json::from_str(told["info"].as_str().expect("text")).expect("JSON");
        let note = info["extra_generation_params"]["sd_model_checkpoint"].as_str();
        assert_eq!(note.map(|note| &note[..14]), says, "{model}");
    }
}

#[tokio::test(start_paused = true)]
async fn what_a_call_leaves_open_is_taken_from_its_infotext() {
    let door = door();
    let infotext = "a cat\nSteps: 9, Sampler: Euler, Seed: 42, Size: 64x80, Model: z-image-turbo";
    let told = door.drawn(post(DRAW, &json!({ "infotext": infotext, "steps": 5 }))).await;
    assert_eq!(told.status, StatusCode::OK, "{:?}", told.body);
    let answer = told.json();
    let info: Value = serde_json::from_str(answer["info"].as_str().expect("text")).expect("JSON");
    let told = ["prompt", "steps", "seed"].map(|name| info[name].clone());
    assert_eq!(told, [json!("a cat"), json!(5), json!(42)]);
    assert_eq!(info["extra_generation_params"], json!({}));
    let state = door.log.view.borrow().state.clone();
    let submit = &state.jobs().next().expect("it was submitted").1.submit;
    let asked = spec_of(submit);
    assert_eq!((asked.width, asked.height), (64, 80));
}

/// The answer to a call, and whatever else happens meanwhile.
fn from(call: HttpRequest<Body>, address: &str) -> HttpRequest<Body> {
    with(call, "x-forwarded-for", address)
}

#[tokio::test(start_paused = true)]
async fn progress_and_interrupt_concern_the_callers_own_jobs() {
    let door = door();
    let body = json!({ "prompt": "a cat", "force_task_id": "task(abc)" });
    let dog = json!({ "prompt": "a dog" });
    let mine = door.send(from(post(DRAW, &body), "10.0.0.1"));
    let theirs = async {
        tokio::time::sleep(Duration::from_millis(10)).await;
        door.send(from(post(DRAW, &dog), "10.0.0.2")).await
    };
    let poll = |path: &str, address| {
        let call = HttpRequest::get(path).body(Body::empty()).expect("a call");
        door.send(from(call, address))
    };
    let meanwhile = async {
        tokio::time::sleep(Duration::from_millis(50)).await;
        let lease = door.with_worker().lease();
        let writer = door.board.begin(lease.0, lease.1);
        writer.publish(step(4));
        let told = poll("/sdapi/v1/progress", "10.0.0.1").await.json();
        assert_eq!((&told["progress"], &told["state"]["job_count"]), (&json!(0.5), &json!(1)));
        assert_eq!(told["state"]["sampling_step"], 4);
        let other = poll("/sdapi/v1/progress", "10.0.0.2").await.json();
        assert_eq!(
            (&other["progress"], &other["textinfo"]),
            (&json!(0.0), &json!("queued, position 1"))
        );
        let idle = poll("/sdapi/v1/progress", "10.0.0.3").await.json();
        assert_eq!((&idle["progress"], &idle["state"]["job_count"]), (&json!(0.0), &json!(0)));
        let task = post("/internal/progress", &json!({ "id_task": "task(abc)" }));
        let task = door.send(from(task, "10.0.0.1")).await.json();
        assert_eq!((&task["active"], &task["progress"]), (&json!(true), &json!(0.5)));
        let stranger = post("/sdapi/v1/interrupt", &json!({}));
        let told = door.send(from(stranger, "10.0.0.3")).await;
        assert_eq!((told.status, told.json()), (StatusCode::OK, json!({})));
        let skipped = door.send(from(post("/sdapi/v1/skip", &json!({})), "10.0.0.2")).await;
        assert_eq!((skipped.json(), door.log.view.borrow().state.queued_count()), (Value::Null, 1));
        door.send(from(post("/sdapi/v1/interrupt", &json!({})), "10.0.0.2")).await;
        door.complete(lease).await;
    };
    let (mine, theirs, ()) = tokio::join!(mine, theirs, meanwhile);
    assert_eq!(mine.status, StatusCode::OK, "{:?}", mine.body);
    assert_eq!(theirs.status, StatusCode::OK, "its own caller interrupted it");
    assert_eq!(theirs.json()["images"], json!([]), "nothing was drawn by then");
}

fn info(told: &Told) -> Value {
    assert_eq!(told.status, StatusCode::OK, "{:?}", told.body);
    serde_json::from_str(told.json()["info"].as_str().expect("text")).expect("JSON")
}

/// Interrupts a call for two pictures that a worker draws.
async fn interrupted(door: &Door, meanwhile: impl AsyncFnOnce((JobId, FencingToken))) -> Told {
    let body = json!({
        "prompt": "a cat", "seed": 5, "width": 64, "height": 128, "steps": 8, "n_iter": 2,
    });
    let interrupt = async {
        tokio::time::sleep(Duration::from_millis(50)).await;
        let lease = door.with_worker().lease();
        meanwhile(lease).await;
        let told = door.post("/sdapi/v1/interrupt", &json!({})).await;
        assert_eq!((told.status, told.json()), (StatusCode::OK, json!({})));
    };
    let (told, ()) = tokio::join!(door.post(DRAW, &body), interrupt);
    assert!(info(&told)["extra_generation_params"]["interrupted"].is_string());
    told
}

fn picture(told: &Told) -> Bytes {
    let images = told.json()["images"].as_array().expect("a list").clone();
    assert_eq!(images.len(), 1);
    STANDARD.decode(images[0].as_str().expect("base64")).expect("base64").into()
}

#[tokio::test(start_paused = true)]
async fn an_interrupted_call_has_the_pictures_so_far() {
    // Below feature level 7 the cause is stored as a sentence, and from then on as a code.
    check_interruptions(door()).await;
    check_interruptions(door().risen()).await;
}

async fn check_interruptions(door: Door) {
    let finished = interrupted(&door, async |(job, token)| {
        let kept = door.gateway.artifact_store().keep(crate::png_of_tests(48, 32)).await;
        let Kept { digest, holders } = kept.expect("kept");
        let media_type = "image/png".to_owned();
        door.gateway.checkpoint_store().put(Checkpoint {
            job,
            token,
            class: "class".to_owned(),
            order: Digest([0; 32]),
            point: Point { image: 1, step: 0, latents: Bytes::new() },
            pictures: vec![ArtifactRef { digest, bytes: 1, media_type, holders }],
        });
    });
    let finished = finished.await;
    assert_eq!(atelier_prompt::embed::size_of(&picture(&finished)), Some((48, 32)));
    assert_eq!(info(&finished)["all_seeds"], json!([5]));
    let seen = interrupted(&door, async |(job, token)| {
        let preview = Preview::new(crate::png_of_tests(16, 16));
        let writer = door.board.begin(job, token);
        writer.publish(EngineStep { preview, ..step(3) });
        // Open until the job has ended.
        let mut view = door.log.view();
        tokio::spawn(async move {
            let ended = |view: &View| view.state.leased_count() == 0;
            view.wait_for(ended).await.map(drop).expect("the log lives");
            drop(writer);
        });
    });
    let seen = seen.await;
    assert_eq!(atelier_prompt::embed::size_of(&picture(&seen)), Some((64, 128)), "as asked for");
    let none = interrupted(&door, async |_| {}).await;
    assert_eq!(none.json()["images"], json!([]));
    let state = door.log.view().borrow().state.clone();
    let totals = state.usage().days.values().flat_map(|tenants| tenants.values());
    let counted: Vec<_> = totals.map(|it| (it.jobs, it.images, it.consumed.pixel_steps)).collect();
    let finished =
        (state.features() >= atelier_state::features::CAUSES).then_some((1, 1, 64 * 128 * 8));
    assert_eq!(counted, Vec::from_iter(finished), "only the finished image counts");
}

#[tokio::test(start_paused = true)]
async fn a_skipped_picture_is_left_out_and_those_behind_it_are_drawn() {
    check_skip(door()).await;
    check_skip(door().risen()).await;
}

async fn check_skip(door: Door) {
    let body = json!({ "prompt": "a cat", "seed": 5, "batch_size": 4, "force_task_id": "t" });
    let call = || door.send(post(DRAW, &body));
    let skip = async || {
        tokio::time::sleep(Duration::from_millis(50)).await;
        let (job, token) = door.with_worker().lease();
        // The first one is finished, and nobody has heard of it.
        let writer = door.board.begin(job, token);
        writer.publish(EngineStep { image: 1, ..step(3) });
        let told = door.post("/sdapi/v1/skip", &json!({})).await;
        assert_eq!((told.status, told.json()), (StatusCode::OK, Value::Null));
        let seen = door.get("/sdapi/v1/progress?task_id=t").await.json();
        assert_eq!(seen["state"]["job_count"], json!(1), "what was before the skipped one: {seen}");
        let listed = json!({ "id_task": job.to_string() });
        let seen = door.post("/internal/progress", &listed).await.json();
        assert_eq!(seen["queued"], json!(true), "the list of pending tasks had it: {seen}");
    };
    let left = async {
        tokio::select! {
            _ = call() => panic!("two pictures are not drawn yet"),
            () = async { skip().await; tokio::time::sleep(Duration::from_secs(1)).await } => {}
        }
    };
    left.await;
    // Its client has lost the line, and calls again before what is left has been drawn: later it would be a new call.
    let later = async {
        tokio::time::sleep(Duration::from_millis(50)).await;
        door.draw().await;
    };
    let told = tokio::select! {
        told = call() => told,
        () = later => panic!("the worker never ends"),
    };
    let seen = info(&told);
    assert_eq!(seen["all_seeds"], json!([5, 7, 8]));
    assert_eq!(told.json()["images"].as_array().map(Vec::len), Some(3));
    assert!(seen["infotexts"][2].as_str().is_some_and(|text| text.contains("Seed: 8")), "{seen}");
    let note = seen["extra_generation_params"]["skipped"].as_str().expect("a note");
    assert!(note.contains("image 2;"), "{note}");
    assert_eq!(
        door.jobs(),
        3,
        "the whole, what was before the skipped one, and what was behind it"
    );
}

#[tokio::test(start_paused = true)]
async fn a_call_whose_job_is_cancelled_by_another_door_fails() {
    let door = door();
    let cancel = async {
        tokio::time::sleep(Duration::from_millis(50)).await;
        let state = door.log.view.borrow().state.clone();
        let job = state.jobs().next().expect("accepted").0.to_string();
        door.post(&format!("/api/v1/jobs/{job}/cancel"), &json!({})).await;
    };
    let cat = json!({ "prompt": "a cat" });
    let (told, ()) = tokio::join!(door.post(DRAW, &cat), cancel);
    assert_eq!(told.status, StatusCode::CONFLICT);
    let detail = told.json()["detail"].to_string();
    let job = told.header("x-job-id");
    assert!(!job.is_empty() && detail.contains(job), "{detail}");
}

#[tokio::test(start_paused = true)]
async fn the_id_of_a_task_that_has_ended_may_be_used_again() {
    let door = door();
    let call = |prompt: &str| post(DRAW, &json!({ "prompt": prompt, "force_task_id": "mine" }));
    let known = async || {
        let told = door.post("/internal/progress", &json!({ "id_task": "mine" })).await.json();
        (told["active"] == true, told["completed"] == true)
    };
    assert_eq!(known().await, (false, false));
    let mut seeds = BTreeSet::new();
    for (prompt, jobs) in [("a cat", 1), ("a cat", 2), ("a dog", 3)] {
        let told = door.drawn(call(prompt)).await;
        seeds.insert(info(&told)["seed"].as_u64());
        assert_eq!((door.jobs(), known().await), (jobs, (false, true)), "{prompt}");
    }
    assert_eq!(seeds.len(), 3, "each is another picture");
}

#[tokio::test(start_paused = true)]
async fn what_this_model_has_not_is_said_where_a_call_asks_for_it() {
    let door = door();
    door.with_worker();
    let names = |fields: &Value| -> BTreeSet<String> {
        fields.as_object().expect("fields").keys().cloned().collect()
    };
    let noted = async |mut body: Value| {
        body["prompt"] = json!("a cat");
        let told = door.drawn(post(DRAW, &body)).await;
        names(&info(&told)["extra_generation_params"])
    };
    // All that webuiapi sends by itself, with the sampler that there is.
    let defaults = json!({
        "enable_hr": false, "hr_scale": 2, "hr_upscaler": "Latent", "hr_second_pass_steps": 0,
        "hr_checkpoint_name": null, "hr_prompt": "", "denoising_strength": 0.7,
        "styles": [], "subseed": -1, "subseed_strength": 0.0, "seed_resize_from_h": 0,
        "restore_faces": false, "tiling": false, "override_settings": {}, "scheduler": "automatic",
        "sampler_name": "Euler", "script_name": null, "script_args": [], "alwayson_scripts": {},
    });
    assert_eq!(noted(defaults).await, BTreeSet::new());
    let same = json!({ "CLIP_stop_at_last_layers": 1, "sd_vae": "Automatic" });
    assert_eq!(noted(json!({ "override_settings": same })).await, BTreeSet::new());
    let asked = json!({
        "alwayson_scripts": { "ControlNet": { "args": [{ "enabled": true }] } }, "s_churn": 0.5,
        "override_settings": { "sd_vae": "other" }, "refiner_checkpoint": "sdxl", "restore_faces": true,
        "scheduler": "Karras", "script_name": "X/Y/Z plot", "seed_resize_from_h": 64,
        "seed_resize_from_w": 64, "styles": ["oil"], "subseed_strength": 0.5, "tiling": true,
    });
    assert_eq!(noted(asked.clone()).await, names(&asked));
}

#[tokio::test(start_paused = true)]
async fn a_call_may_carry_pictures_for_scripts() {
    let door = door();
    let pose = "A".repeat(2 << 20);
    let scripts = json!({ "ControlNet": { "args": [{ "image": pose }] } });
    let body = json!({ "prompt": "a cat", "alwayson_scripts": scripts });
    let told = door.drawn(post(DRAW, &body)).await;
    assert!(info(&told)["extra_generation_params"]["alwayson_scripts"].is_string());
    assert_eq!(told.json()["parameters"], json!({ "prompt": "a cat", "alwayson_scripts": {} }));
}

#[tokio::test(start_paused = true)]
async fn numbers_may_be_text() {
    let door = door();
    let body = json!({ "prompt": "a cat", "cfg_scale": "7", "steps": "5", "seed": "3" });
    let told = info(&door.drawn(post(DRAW, &body)).await);
    assert_eq!((&told["steps"], &told["seed"]), (&json!(5), &json!(3)));
    let note = told["extra_generation_params"]["cfg_scale"].as_str().expect("a note");
    assert!(note.starts_with("7 requested"), "{note}");
    let told = door.post(DRAW, &json!({ "prompt": "a cat", "cfg_scale": "much" })).await;
    assert_eq!(told.status, StatusCode::UNPROCESSABLE_ENTITY);
}

#[tokio::test(start_paused = true)]
async fn a_client_that_leaves_takes_its_job_along_and_one_that_comes_back_finds_it() {
    let door = door();
    let call = || post(DRAW, &json!({ "prompt": "a cat", "force_task_id": "t" }));
    let left = tokio::time::timeout(Duration::from_millis(100), door.send(call())).await;
    assert!(left.is_err(), "nobody draws");
    tokio::time::sleep(Duration::from_secs(1)).await;
    let draw = async {
        tokio::time::sleep(Duration::from_millis(100)).await;
        door.draw().await;
    };
    let back = tokio::select! {
        back = door.send(call()) => back,
        () = draw => panic!("the worker never ends"),
    };
    assert_eq!((back.status, door.jobs()), (StatusCode::OK, 1));

    let call = || post(DRAW, &json!({ "prompt": "a dog", "force_task_id": "u" }));
    // What the worker held is drawn; nobody takes the next one.
    let left = tokio::time::timeout(Duration::from_millis(100), door.send(call())).await;
    assert!(left.is_err(), "nobody draws");
    tokio::time::sleep(Duration::from_secs(4)).await;
    let state = door.log.view.borrow().state.clone();
    assert_eq!((state.cancelled_count(), state.queued_count()), (1, 0));
}

#[tokio::test(start_paused = true)]
async fn a_client_that_leaves_during_an_election_leaves_no_job_behind() {
    let door = door();
    let lead = |leads: bool| {
        let none = ProposeError::NotLeader { leader: None };
        *door.log.failure.lock().expect("no panic") = (!leads).then_some(none);
        let leader = leads.then_some(NodeId(1));
        door.log.status.send_modify(|status| (status.is_leader, status.leader) = (leads, leader));
    };
    lead(false);
    let call = post(DRAW, &json!({ "prompt": "a cat" }));
    let left = tokio::time::timeout(Duration::from_secs(2), door.send(call)).await;
    assert!(left.is_err(), "the call is held");
    tokio::time::sleep(Duration::from_secs(8)).await;
    lead(true);
    tokio::time::sleep(Duration::from_secs(60)).await;
    let state = door.log.view.borrow().state.clone();
    assert_eq!((state.queued_count(), state.leased_count()), (0, 0));
}

#[tokio::test(start_paused = true)]
async fn a_call_that_a_proxy_sends_twice_is_one_job() {
    let door = door();
    for (id, jobs) in [("r1", 1), ("r1", 1), ("r2", 2)] {
        let call = with(post(DRAW, &json!({ "prompt": "a cat" })), "x-atelier-request-id", id);
        let told = door.drawn(call).await;
        assert_eq!((told.status, door.jobs()), (StatusCode::OK, jobs), "{id}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_key_names_the_same_job_from_another_address() {
    let door = door();
    let call = |address| {
        let call = with(post(DRAW, &json!({ "prompt": "a cat" })), "idempotency-key", "k");
        from(call, address)
    };
    let first = door.drawn(call("10.0.0.1")).await;
    let again = door.drawn(call("10.0.0.2")).await;
    assert_eq!((first.header("x-job-id"), door.jobs()), (again.header("x-job-id"), 1));
    let theirs = door.drawn(with(call("10.0.0.2"), "x-tenant", "other")).await;
    let key_of = |told: &Told| {
        let state = door.log.view.borrow().state.clone();
        let job = state.job(told.header("x-job-id").parse().expect("an id"));
        job.expect("it is known").submit.idempotency_key.clone()
    };
    assert_ne!(key_of(&theirs), key_of(&first), "another tenant's is found by its own caller");
    let other = |address| from(with(post(DRAW, &json!({})), "idempotency-key", "other"), address);
    let interrupt = async {
        tokio::time::sleep(Duration::from_millis(50)).await;
        let interrupt = post("/sdapi/v1/interrupt", &json!({}));
        door.send(from(interrupt, "10.0.0.1")).await;
    };
    let (first, ()) = tokio::join!(door.send(other("10.0.0.1")), interrupt);
    let again = door.drawn(other("10.0.0.2")).await;
    assert_eq!((first.header("x-job-id"), door.jobs()), (again.header("x-job-id"), 3));
}

#[tokio::test(start_paused = true)]
async fn a_call_that_is_drawn_anew_is_that_of_whoever_calls_now() {
    let door = door();
    let call = |address| {
        let call = with(post(DRAW, &json!({ "prompt": "a cat" })), "idempotency-key", "k");
        from(call, address)
    };
    let left = tokio::time::timeout(Duration::from_millis(100), door.send(call("10.0.0.1"))).await;
    assert!(left.is_err(), "nobody draws");
    tokio::time::sleep(Duration::from_secs(4)).await;
    assert_eq!(door.log.view.borrow().state.cancelled_count(), 1, "its job was called off");
    let look = async {
        tokio::time::sleep(Duration::from_millis(50)).await;
        let poll = HttpRequest::get("/sdapi/v1/progress").body(Body::empty()).expect("a call");
        let seen = door.send(from(poll, "10.0.0.2")).await.json();
        assert_eq!(seen["state"]["job_count"], 1, "{seen}");
        door.draw().await;
    };
    tokio::select! {
        told = door.send(call("10.0.0.2")) => assert_eq!(told.status, StatusCode::OK),
        () = look => panic!("the worker never ends"),
    }
}

#[tokio::test(start_paused = true)]
async fn a_key_says_which_call_of_a_task_it_is() {
    let door = door();
    for caller in ["", "Bearer ada"] {
        let call = |key: &str, prompt: &str| {
            let body = json!({ "prompt": prompt, "force_task_id": "t", "send_images": false });
            with(with(post(DRAW, &body), "idempotency-key", key), "authorization", caller)
        };
        let before = door.jobs();
        let one = door.drawn(call("1", "a cat")).await;
        assert_eq!(door.drawn(call("1", "a dog")).await.status, StatusCode::UNPROCESSABLE_ENTITY);
        let body = json!({ "prompt": "a cat", "force_task_id": "u", "send_images": false });
        let again = with(with(post(DRAW, &body), "idempotency-key", "1"), "authorization", caller);
        let again = door.drawn(again).await;
        assert_eq!(again.header("x-job-id"), one.header("x-job-id"), "under another task");
        let beside = async {
            // While the other one goes on.
            tokio::time::sleep(Duration::from_millis(50)).await;
            door.send(call("3", "a cat")).await
        };
        let (waits, two, ()) = tokio::join!(door.send(call("2", "a cat")), beside, async {
            tokio::time::sleep(Duration::from_millis(100)).await;
            assert_eq!(door.jobs(), before + 3, "each key is a call of its own");
            for _ in 0..2 {
                door.complete(door.lease()).await;
            }
        });
        assert_ne!(waits.header("x-job-id"), two.header("x-job-id"));
        assert_ne!(one.header("x-job-id"), two.header("x-job-id"));
    }
}

#[tokio::test(start_paused = true)]
async fn an_interrupt_ends_no_call_that_comes_after_it() {
    let door = door();
    let call = |prompt: &str| {
        let body = json!({ "prompt": prompt, "batch_size": 2, "send_images": false });
        door.send(post(DRAW, &body))
    };
    let first = call("a cat");
    let meanwhile = async {
        tokio::time::sleep(Duration::from_millis(50)).await;
        let (job, token) = door.with_worker().lease();
        let writer = door.board.begin(job, token);
        writer.publish(step(3));
        door.post("/sdapi/v1/skip", &json!({})).await;
        let next = async {
            tokio::time::sleep(Duration::from_millis(200)).await;
            let later = call("a dog");
            let draws = async {
                tokio::time::sleep(Duration::from_secs(2)).await;
                door.complete(door.lease()).await;
            };
            tokio::join!(later, draws).0
        };
        let empty = json!({});
        tokio::join!(door.post("/sdapi/v1/interrupt", &empty), next).1
    };
    let (first, next) = tokio::join!(first, meanwhile);
    assert!(info(&first)["extra_generation_params"]["interrupted"].is_string());
    assert_eq!(info(&next)["all_seeds"].as_array().map(Vec::len), Some(2), "{:?}", next.body);
}

#[tokio::test(start_paused = true)]
async fn an_interrupt_leaves_the_callers_other_calls_that_wait() {
    let door = door();
    let call = |prompt: &str| door.send(post(DRAW, &json!({ "prompt": prompt })));
    let second = async {
        tokio::time::sleep(Duration::from_millis(10)).await;
        call("a dog").await
    };
    let meanwhile = async {
        tokio::time::sleep(Duration::from_millis(50)).await;
        door.with_worker().lease();
        door.post("/sdapi/v1/interrupt", &json!({})).await;
        door.complete(door.lease()).await;
    };
    let (first, second, ()) = tokio::join!(call("a cat"), second, meanwhile);
    let is_interrupted =
        |told: &Told| info(told)["extra_generation_params"]["interrupted"].is_string();
    assert_eq!((is_interrupted(&first), is_interrupted(&second)), (true, false));
}

#[tokio::test(start_paused = true)]
async fn an_interrupt_beside_a_skip_ends_the_whole_call() {
    let door = door();
    let body = json!({ "prompt": "a cat", "batch_size": 3, "send_images": false });
    let meanwhile = async {
        tokio::time::sleep(Duration::from_millis(50)).await;
        let (job, token) = door.with_worker().lease();
        let writer = door.board.begin(job, token);
        writer.publish(step(3));
        let none = json!({});
        let later = async {
            // The skip has looked what is drawn, and has not ended it yet.
            tokio::time::sleep(Duration::from_millis(20)).await;
            door.post("/sdapi/v1/interrupt", &none).await
        };
        tokio::join!(door.post("/sdapi/v1/skip", &none), later)
    };
    let (told, _) = tokio::join!(door.post(DRAW, &body), meanwhile);
    assert!(info(&told)["extra_generation_params"]["interrupted"].is_string());
}

#[tokio::test(start_paused = true)]
async fn a_task_that_is_drawn_anew_is_found_under_its_key() {
    let door = door();
    let call = || {
        let call = post(DRAW, &json!({ "prompt": "a cat", "force_task_id": "t" }));
        with(with(call, "idempotency-key", "k"), "authorization", "Bearer ada")
    };
    for pause in [4, 1] {
        let left = tokio::time::timeout(Duration::from_millis(100), door.send(call())).await;
        assert!(left.is_err(), "nobody draws");
        tokio::time::sleep(Duration::from_secs(pause)).await;
    }
    let told = door.drawn(call()).await;
    assert_eq!((told.status, door.jobs()), (StatusCode::OK, 2), "{:?}", told.body);
}

#[tokio::test(start_paused = true)]
async fn a_peer_that_leaves_sends_its_callers_elsewhere_and_cancels_nothing() {
    let door = door();
    let leave = async {
        tokio::time::sleep(Duration::from_millis(50)).await;
        door.leaving.send_replace(true);
    };
    let cat = json!({ "prompt": "a cat" });
    let (told, ()) = tokio::join!(door.post(DRAW, &cat), leave);
    assert_eq!((told.status, told.header("retry-after")), (StatusCode::SERVICE_UNAVAILABLE, "1"));
    tokio::time::sleep(Duration::from_secs(5)).await;
    assert_eq!(door.log.view.borrow().state.queued_count(), 1);
}

#[tokio::test(start_paused = true)]
async fn what_tools_ask_first_is_answered() {
    let door = door();
    door.with_worker();
    let models = door.get("/sdapi/v1/sd-models").await.json();
    let title = models[0]["title"].clone();
    assert_eq!(title, "z-image-turbo [0123456789]");
    let options = door.get("/sdapi/v1/options").await.json();
    assert_eq!(
        (&options["sd_model_checkpoint"], &options["samples_format"]),
        (&title, &json!("png"))
    );
    let same = door.post("/sdapi/v1/options", &options).await;
    assert_eq!((same.status, same.json()), (StatusCode::OK, Value::Null));
    let other = door.post("/sdapi/v1/options", &json!({ "sd_model_checkpoint": "sdxl" })).await;
    assert!(other.status.is_client_error());
    let names = door.get("/sdapi/v1/samplers").await.json();
    assert_eq!((&names[0]["name"], &names[1]), (&json!("Euler"), &Value::Null), "before level 15");
    let door = door.risen();
    assert!(door.get("/sdapi/v1/samplers").await.json().to_string().contains("\"Euler a\""));
    for path in ["loras", "sd-vae", "hypernetworks", "prompt-styles", "script-info"] {
        assert_eq!(door.get(&format!("/sdapi/v1/{path}")).await.json(), json!([]), "{path}");
    }
    let scripts = door.get("/sdapi/v1/scripts").await.json();
    assert_eq!(scripts, json!({ "txt2img": [], "img2img": [] }));
}
