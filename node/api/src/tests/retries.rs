//! What a retry inherits from its first job, and which requests are not retries.

use super::models::{context, raise, refusal};
use super::tenants::keyed;
use super::*;
use atelier_engine::text_to_image::JobSpec;
use atelier_ports::testing::{MemoryLog, StillClock};
use atelier_state::auth::Role;
use atelier_state::registry::{Blob, LoraFiles, RegistryChange};
use atelier_state::{RegisterNode, Reply, SetSettings, SettingChange, SettingValue, features};
use futures_util::future::BoxFuture;
use wire::submit_request::Parameters;

fn upgraded() -> World {
    let world = world();
    world.log.apply(&[Command::RaiseFeatures(RaiseFeatures { level: features::JOB_OPTIONS })]);
    world
}

fn request(key: &str, change: impl FnOnce(&mut wire::TextToImage)) -> wire::SubmitRequest {
    let mut image = wire::TextToImage { prompt: "a cat".to_owned(), ..Default::default() };
    change(&mut image);
    let parameters = Some(Parameters::TextToImage(image));
    wire::SubmitRequest { idempotency_key: key.to_owned(), parameters, ..Default::default() }
}

fn tile(name: &str) -> Option<wire::Upscale> {
    let control = Some(wire::Control { name: name.to_owned(), ..Default::default() });
    Some(wire::Upscale { factor: 2.0, control, ..Default::default() })
}

fn register(incarnation: u64, model: &str) -> Command {
    Command::RegisterNode(RegisterNode {
        node: NodeId(1),
        address: "http://127.0.0.1:1".to_owned(),
        incarnation,
        slots: 1,
        class: "flex".to_owned(),
        model: model.to_owned(),
        witness: false,
        serves: None,
    })
}

impl World {
    /// Registers or removes a LoRA and, if the feature level allows, a ControlNet of this name.
    fn set_files(&self, name: &str, content: Option<u8>) {
        let blob = content.map(|byte| Blob { digest: Digest([byte; 32]), bytes: 9 });
        let files = blob.map(|weights| LoraFiles { weights, config: None });
        let lora = RegistryChange::SetLora(name.to_owned(), files);
        let controlnet = RegistryChange::set_controlnet(name, blob);
        for change in
            [lora].into_iter().chain(self.gateway.models.has_options().then_some(controlnet))
        {
            assert_eq!(self.log.apply(&[Command::registry(change, 1)]).replies, [Reply::Done]);
        }
    }

    async fn is_retry(&self, request: wire::SubmitRequest) -> bool {
        self.gateway.submissions.submit_job(&context(), request).await.expect("accepted").duplicate
    }
}

#[tokio::test(start_paused = true)]
async fn a_retry_is_the_first_job_after_its_files_and_defaults_have_changed() {
    let world = upgraded();
    world.set_files("ink", Some(1));
    let asked = request("k", |image| {
        (image.prompt, image.upscale) = ("a cat <lora:ink>".to_owned(), tile("ink.safetensors"));
    });
    assert!(!world.is_retry(asked.clone()).await);

    let value = Some(SettingValue::Flag(true));
    let changes = vec![SettingChange { key: "jobs.torch_noise".to_owned(), value }];
    let author = Author { who: "ada".to_owned(), ..Author::default() };
    world.log.apply(&[Command::SetSettings(SetSettings { expected_version: 0, changes, author })]);
    assert_eq!(world.gateway.models.default_noise(), "torch");
    for content in [Some(2), None] {
        world.set_files("ink", content);
        assert!(world.is_retry(asked.clone()).await);
    }
}

#[tokio::test(start_paused = true)]
async fn a_different_request_with_the_same_key_or_id_is_refused() {
    let world = upgraded();
    world.set_files("ink", Some(1));
    world.set_files("oil", Some(1));
    let first = |image: &mut wire::TextToImage| {
        (image.prompt, image.upscale) = ("a cat <lora:ink>".to_owned(), tile("ink"));
    };
    let accepted = world.gateway.submissions.submit_job(&context(), request("k", first)).await;
    let job_id = accepted.expect("accepted").job_id;
    let changes: [fn(&mut wire::TextToImage); 10] = [
        |it| it.prompt = "a dog <lora:ink>".to_owned(),
        |it| it.prompt = "a cat <lora:oil>".to_owned(),
        |it| it.prompt = "a cat <lora:ink> <lora:oil>".to_owned(),
        |it| it.prompt = "a cat".to_owned(),
        |it| it.seed = 1,
        |it| it.steps = 3,
        |it| it.guidance = Some(wire::Guidance { scale: 2.0, ..Default::default() }),
        |it| it.sampling = Some(wire::Sampling { noise: "torch".into(), ..Default::default() }),
        |it| it.upscale = tile("oil"),
        |it| it.upscale = None,
    ];
    for (at, change) in changes.into_iter().enumerate() {
        let by_key = request("k", |image| {
            first(image);
            change(image);
        });
        for other in [wire::SubmitRequest { job_id: job_id.clone(), ..by_key.clone() }, by_key] {
            let refused = world.gateway.submissions.submit_job(&context(), other).await;
            assert_eq!(refusal(refused).1, "idempotency_conflict", "change {at}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_tenant_inherits_nothing_from_another() {
    let world = world();
    world.log.apply(&[raise()]);
    let (ada, bob) = (keyed(Role::Generate, "ada"), keyed(Role::Generate, "bob"));
    let asked = request("k", |image| image.prompt = "a cat <lora:ink>".to_owned());
    world.set_files("ink", Some(1));
    let job_id =
        world.gateway.submissions.submit_job(&ada, asked.clone()).await.expect("accepted").job_id;
    world.set_files("ink", None);
    let by_key = world.gateway.submissions.submit_job(&bob, asked.clone()).await;
    assert_eq!(refusal(by_key).1, "lora_none_loaded");
    let by_id = wire::SubmitRequest { job_id, ..asked };
    let refused = world.gateway.submissions.submit_job(&bob, by_id.clone()).await;
    assert_eq!(refusal(refused).1, "idempotency_conflict");
    assert!(world.gateway.submissions.submit_job(&ada, by_id).await.expect("accepted").duplicate);
}

#[tokio::test(start_paused = true)]
async fn a_guided_job_is_found_after_the_model_has_become_a_distilled_one() {
    let world = upgraded();
    let submit = async |scale| {
        let mut request = GenerateRequest::new(Interface::OpenAi, "a cat".to_owned());
        (request.image.width, request.image.height, request.image.steps) = (64, 64, 1);
        (request.guidance, request.job.idempotency_key) = (Some(scale), "k".to_owned());
        world.gateway.submissions.submit_images(&context(), request).await
    };
    for (incarnation, model) in [(1, "z-image@0123456789ab"), (2, "z-image-turbo@0123456789ab")] {
        world.log.apply(&[register(incarnation, model)]);
        assert_eq!(world.gateway.models.model_is_guided(), incarnation == 1);
        assert_eq!(submit(3.0).await.expect("accepted").duplicate, incarnation == 2);
        assert_eq!(refusal(submit(4.0).await).1, "idempotency_conflict");
    }
}

/// The clock of a new node, which receives the log while it waits for the cluster's time.
struct CatchesUp(Arc<MemoryLog>);

impl Clock for CatchesUp {
    fn now(&self) -> Duration {
        StillClock.now()
    }

    fn wall_ms(&self) -> u64 {
        StillClock.wall_ms()
    }

    fn settled(&self) -> BoxFuture<'_, ()> {
        let raise = Command::RaiseFeatures(RaiseFeatures { level: features::JOB_OPTIONS });
        self.0.apply(&[raise, register(1, "z-image@0123456789ab")]);
        Box::pin(std::future::ready(()))
    }

    fn sleep(&self, duration: Duration) -> BoxFuture<'static, ()> {
        StillClock.sleep(duration)
    }
}

#[tokio::test(start_paused = true)]
async fn a_node_that_has_just_started_gives_a_job_the_models_default_guidance() {
    let mut world = world();
    world.gateway.reconfigure(|parts| parts.clock = Arc::new(CatchesUp(world.log.clone())));
    let reply = world
        .gateway
        .submissions
        .submit_job(&context(), request("k", |_| {}))
        .await
        .expect("accepted");
    let state = world.gateway.replica.view().state;
    let submit = &state.job(reply.job_id.parse().expect("an id")).expect("stored").submit;
    assert!(JobSpec::decode(&submit.kind, &submit.parameters).expect("valid").guidance.is_some());
}
