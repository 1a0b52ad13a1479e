//! The link to a real child process: this very test binary, run again as an engine.
//!
//! The harness prints to standard output, so a shell hands the pipe to the child as descriptor 3.

use crate::support::{eventually, info, ms, spec};
use atelier_engine::port::{
    Engine, EngineCheckpoint, EngineError, EngineEvent, EngineInfo, EngineState, EngineStep,
    Inputs, Output, Point, Preview, Resume, StageTimes, Work,
};
use atelier_engine::process::child::ChildCommand;
use atelier_engine::process::{
    ChildEngine, ChildSettings, DrawFailure, EngineServer, Order, OrderError, Teller, Told,
};
use atelier_engine::text_to_image::TEXT_TO_IMAGE_KIND;
use atelier_proto::client::v1::{self as wire, TextToImage};
use atelier_state::Digest;
use bytes::Bytes;
use prost::Message;
use std::io::Write;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::process::Command;
use tokio::sync::mpsc;
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;

const MODE: &str = "ATELIER_TEST_ENGINE";
const STEP: Duration = Duration::from_millis(20);

// ------------------------------------------------------------------------------------ in the child

/// The engine's process; does nothing when the harness runs it as a test.
#[test]
fn child_process() {
    let Ok(mode) = std::env::var(MODE) else { return };
    if mode == "fails" {
        eprintln!("loading the weights");
        eprintln!("no weights at /models");
        std::process::exit(1);
    }
    let pipe = std::fs::File::options().write(true).open("/dev/fd/3").expect("the shell gave it");
    let mut raw = pipe.try_clone().expect("a descriptor is free");
    let mut server = EngineServer::new(pipe);
    server.loading(1, 2).expect("the peer reads");
    if mode == "mute" {
        std::thread::sleep(Duration::from_secs(60));
    }
    // Computes without a frame, as in a self-test, until it is killed.
    if mode == "spins" {
        loop {
            std::hint::spin_loop();
        }
    }
    if mode == "slow" {
        server.self_tested(ms(20));
    }
    let ready = EngineInfo { class: format!("pid {}", std::process::id()), ..info() };
    let ended = server.run(std::io::stdin(), &ready, |order, told| draw(order, told, &mut raw));
    if let Err(error) = ended {
        eprintln!("{error}");
        std::process::exit(1);
    }
}

/// The first step has none.
fn preview(step: u32) -> Option<Preview> {
    Preview::new(vec![step as u8; step as usize - 1].into())
}

fn repeat_until_stopped(told: &mut Teller<'_>, step: u32, steps: u32) -> Result<(), OrderError> {
    loop {
        let (stage, spent) = ("denoise".to_owned(), StageTimes::default());
        if !told(Told::Step(EngineStep { stage, image: 0, step, steps, spent, preview: None })) {
            told(Told::Checkpoint(Point { image: 0, step, latents: vec![0; 8].into() }));
            return Err(DrawFailure::Stopped.into());
        }
        std::thread::sleep(STEP);
    }
}

fn draw(order: &Order, told: &mut Teller<'_>, raw: &mut std::fs::File) -> Result<(), OrderError> {
    let job = &order.job;
    let (first, done) = order.resume.as_ref().map_or((0, 0), |point| (point.image, point.step));
    for step in done + 1..=job.steps {
        std::thread::sleep(STEP);
        let stage = "denoise".to_owned();
        let (image, steps, spent) = (first, job.steps, StageTimes::default());
        let preview = preview(step);
        let goes_on = told(Told::Step(EngineStep { stage, image, step, steps, spent, preview }));
        let due = order.checkpoint_steps > 0 && step.is_multiple_of(order.checkpoint_steps);
        if due || !goes_on {
            told(Told::Checkpoint(Point { image, step, latents: vec![step as u8; 8].into() }));
        }
        if !goes_on {
            return Err(DrawFailure::Stopped.into());
        }
        match job.prompt.as_str() {
            "crash" => {
                eprintln!("CUDA error 700: illegal address");
                std::process::abort();
            }
            "endless" => return repeat_until_stopped(told, step, steps),
            "hang" => std::thread::sleep(Duration::from_secs(60)),
            "garbage" => raw.write_all(&[0xff; 64]).expect("the peer reads"),
            "torn" => {
                raw.write_all(&[0, 0, 1, 0, 1]).expect("the peer reads");
                std::process::exit(0);
            }
            "refuse" => return Err(DrawFailure::Refused("prompt is empty".to_owned()).into()),
            "fail" => return Err(DrawFailure::Failed("out of memory".to_owned()).into()),
            "nan" => return Err(DrawFailure::Numeric("no number".to_owned()).into()),
            "huge" => {
                let data = vec![0; 65 * 1024 * 1024].into();
                told(Told::Picture(Output {
                    image: 0,
                    media_type: "image/png".to_owned(),
                    data,
                    warnings: Vec::new(),
                }));
                return Ok(());
            }
            _ => {}
        }
    }
    let missing = u32::from(job.prompt == "one too few");
    for image in first..job.images - missing {
        let (media_type, data) = ("image/png".to_owned(), describe(order, image)?.into());
        told(Told::Picture(Output { image, media_type, data, warnings: Vec::new() }));
    }
    Ok(())
}

fn describe(order: &Order, image: u32) -> Result<String, OrderError> {
    let TextToImage { prompt, width, height, steps, seed, .. } = &*order.job;
    let mut text = format!("{prompt} {width}x{height} {steps} seed {}", seed + u64::from(image));
    if let Some(guidance) = &order.job.guidance {
        text += &format!(" not {} by {}", guidance.negative_prompt, guidance.scale);
    }
    if let Some(source) = &order.job.source {
        let (image, mask) = (order.input(&source.image)?, order.input(&source.mask)?);
        text += &format!(" from {:?} {:?} by {}", &image[..], &mask[..], source.strength);
    }
    for lora in &order.job.loras {
        let weights = lora.files.clone().and_then(|files| files.weights).unwrap_or_default();
        let path = order.path(&weights.digest)?.display();
        text += &format!(" with {} by {} at {path}", lora.name, lora.weight);
    }
    text.extend(order.job.sampling.as_ref().map(|it| format!(" shift {}", it.shift)));
    Ok(text)
}

// ------------------------------------------------------------------------------------- in the peer

fn child_command(mode: &'static str) -> std::process::Command {
    let mut command = std::process::Command::new("sh");
    let script =
        r#"exec 3>&1 1>/dev/null; exec "$0" --exact engine_link::child_process --nocapture"#;
    command.arg("-c").arg(script).arg(std::env::current_exe().expect("it runs"));
    command.env(MODE, mode);
    command
}

struct Link {
    engine: Arc<ChildEngine>,
    task: JoinHandle<()>,
    shutdown: CancellationToken,
}

fn link(mode: &'static str) -> Link {
    let settings = ChildSettings {
        silence: ms(700),
        start_silence: ms(3000),
        backoff_first: ms(20),
        backoff_max: ms(100),
        ..ChildSettings::default()
    };
    let shutdown = CancellationToken::new();
    let command = Box::new(move || Ok(Command::from(child_command(mode))));
    let (engine, task) = ChildEngine::spawn(command, settings, shutdown.clone());
    Link { engine, task, shutdown }
}

impl Link {
    async fn ready(&self) -> EngineInfo {
        let mut state = self.engine.ready();
        let ready = state.wait_for(|state| matches!(state, EngineState::Ready(_))).await;
        match ready.expect("the keeper lives").clone() {
            EngineState::Ready(info) => info,
            _ => unreachable!("waited for"),
        }
    }

    async fn pid(&self) -> u32 {
        self.ready().await.class.strip_prefix("pid ").expect("a pid").parse().expect("a number")
    }

    async fn draw(&self, prompt: &str, steps: u32) -> Result<Vec<Output>, EngineError> {
        let (events, _told) = mpsc::channel(64);
        self.engine.run(request(prompt, steps, 1), events, CancellationToken::new()).await
    }

    async fn end(self) {
        self.shutdown.cancel();
        self.task.await.expect("the keeper ends in good order");
    }
}

fn request(prompt: &str, steps: u32, images: u32) -> Work {
    static WORKS: std::sync::atomic::AtomicU64 = std::sync::atomic::AtomicU64::new(1);
    let parameters =
        TextToImage { prompt: prompt.to_owned(), steps, images, seed: 7, ..Default::default() };
    Work {
        work: WORKS.fetch_add(1, std::sync::atomic::Ordering::SeqCst),
        token: None,
        kind: TEXT_TO_IMAGE_KIND.to_owned(),
        parameters: spec(parameters).encode(),
        inputs: Inputs::default(),
        lora_paths: Default::default(),
        checkpoint_steps: 0,
        resume: None,
    }
}

fn lives(pid: u32) -> bool {
    // A zombie that nobody has waited for is no living child.
    let stat = std::fs::read_to_string(format!("/proc/{pid}/stat")).unwrap_or_default();
    stat.rsplit(')').next().is_some_and(|rest| !rest.is_empty() && !rest.starts_with(" Z"))
}

fn kill_9(pid: u32) {
    let status = std::process::Command::new("kill").arg("-9").arg(pid.to_string()).status();
    assert!(status.expect("kill is there").success());
}

fn crashed(result: Result<Vec<Output>, EngineError>) -> String {
    match result {
        Err(EngineError::Crashed(reason)) => reason,
        other => panic!("expected a crash, got {other:?}"),
    }
}

#[tokio::test]
async fn pictures_and_steps_come_from_the_child() {
    let link = link("draws");
    let (events, mut told) = mpsc::channel(64);
    let pictures = link.engine.run(request("a cat", 3, 2), events, CancellationToken::new()).await;
    let texts: Vec<_> = pictures.unwrap().into_iter().map(|picture| picture.data).collect();
    assert_eq!(texts, ["a cat 64x64 3 seed 7", "a cat 64x64 3 seed 8"]);
    let mut steps = Vec::new();
    while let Ok(event) = told.try_recv() {
        let EngineEvent::Step(step) = event else { panic!("steps alone, got {event:?}") };
        assert_eq!(step.preview, preview(step.step));
        steps.push((step.step, step.steps));
    }
    assert_eq!(steps, [(1, 3), (2, 3), (3, 3)]);
    assert_eq!(link.ready().await.files, info().files, "what was loaded is told");
    // What was left open is the model's to say.
    let text = link.draw("open", 0).await.unwrap().remove(0).data;
    assert_eq!(text, "open 64x64 4 seed 7");
    link.end().await;
}

#[tokio::test]
async fn everything_that_a_job_asks_for_reaches_the_child() {
    let link = link("draws");
    let (cat, mask) = (Digest([1; 32]), Digest([2; 32]));
    let weights = Digest([3; 32]);
    let blob = Some(wire::Blob { digest: weights.to_string(), bytes: 9 });
    let files = Some(wire::LoraFiles { weights: blob, config: None });
    let asked = spec(TextToImage {
        prompt: "a dog".to_owned(),
        steps: 1,
        guidance: Some(wire::Guidance { scale: 2.5, negative_prompt: "a cat".to_owned() }),
        source: Some(wire::Source {
            image: cat.to_string(),
            strength: 0.5,
            mask: mask.to_string(),
        }),
        loras: vec![wire::Lora { name: "ink".to_owned(), weight: 0.8, files }],
        sampling: Some(wire::Sampling { shift: 3.0, ..Default::default() }),
        ..TextToImage::default()
    });
    let (kind, parameters) = (asked.kind().to_owned(), asked.encode());
    let pictures =
        Inputs([(cat, Bytes::from_static(&[7])), (mask, Bytes::from_static(&[8]))].into());
    let lora_paths = [(weights, "/ink".into())].into();
    let wanted = Work { kind, parameters, inputs: pictures, lora_paths, ..request("", 1, 1) };
    let draw = async |wanted: Work| {
        let (events, _told) = mpsc::channel(64);
        link.engine.run(wanted, events, CancellationToken::new()).await
    };
    let drawn = draw(wanted.clone()).await.unwrap().remove(0).data;
    let expected =
        "a dog 64x64 1 seed 0 not a cat by 2.5 from [7] [8] by 0.5 with ink by 0.8 at /ink shift 3";
    assert_eq!(drawn, expected);
    let pathless = draw(Work { lora_paths: Default::default(), ..wanted.clone() }).await;
    assert!(matches!(pathless, Err(EngineError::Failed(_))), "{pathless:?}");
    let bare = Work { inputs: Inputs::default(), ..wanted };
    match draw(bare).await {
        Err(EngineError::Failed(text)) => assert!(text.contains("is missing"), "{text}"),
        other => panic!("expected a failed attempt, got {other:?}"),
    }
    link.end().await;
}

fn checkpoints(told: &mut mpsc::Receiver<EngineEvent>) -> Vec<EngineCheckpoint> {
    let mut checkpoints = Vec::new();
    while let Ok(event) = told.try_recv() {
        if let EngineEvent::Checkpoint(checkpoint) = event {
            checkpoints.push(checkpoint);
        }
    }
    checkpoints
}

#[tokio::test]
async fn work_goes_on_from_a_checkpoint_of_the_same_engine_alone() {
    let link = link("draws");
    let EngineInfo { class, model, .. } = link.ready().await;
    let (events, mut told) = mpsc::channel(64);
    let wanted = Work { checkpoint_steps: 2, ..request("a cat", 5, 3) };
    let drawn = link.engine.run(wanted.clone(), events.clone(), CancellationToken::new()).await;
    let whole = drawn.unwrap();
    let made = checkpoints(&mut told);
    let steps: Vec<_> = made.iter().map(|made| (made.point.image, made.point.step)).collect();
    assert_eq!(steps, [(0, 2), (0, 4)]);
    assert_eq!((&made[1].class, &made[1].model), (&class, &model));

    let point = Point { image: 1, step: 4, latents: vec![4; 8].into() };
    let check = async |resume: Resume, images: &[u32], steps: &[(u32, u32)]| {
        let (events, mut told) = mpsc::channel(64);
        let work = wanted.work + 100;
        let wanted = Work { work, resume: Some(resume), ..wanted.clone() };
        let drawn = link.engine.run(wanted, events, CancellationToken::new()).await.unwrap();
        assert_eq!(drawn.iter().map(|picture| picture.image).collect::<Vec<_>>(), images);
        assert_eq!(drawn, whole[whole.len() - drawn.len()..]);
        let mut seen = Vec::new();
        while let Ok(event) = told.try_recv() {
            if let EngineEvent::Step(step) = event {
                seen.push((step.image, step.step));
            }
        }
        assert_eq!(seen, steps);
    };
    let ours = Resume { class, model, point };
    check(ours.clone(), &[1, 2], &[(1, 5)]).await;
    let anew = [(0, 1), (0, 2), (0, 3), (0, 4), (0, 5)];
    check(Resume { class: "another".to_owned(), ..ours.clone() }, &[0, 1, 2], &anew).await;
    check(Resume { model: "another".to_owned(), ..ours.clone() }, &[0, 1, 2], &anew).await;
    let beyond = |image, step| Point { image, step, ..ours.point.clone() };
    check(Resume { point: beyond(3, 1), ..ours.clone() }, &[0, 1, 2], &anew).await;
    check(Resume { point: beyond(0, 6), ..ours.clone() }, &[0, 1, 2], &anew).await;
    link.end().await;
}

#[tokio::test]
async fn kill_9_in_the_midst_is_a_crash_and_another_child_draws_on() {
    let link = link("draws");
    let first = link.pid().await;
    let (result, ()) = tokio::join!(link.draw("slow", 45), async {
        tokio::time::sleep(ms(100)).await;
        kill_9(first);
    });
    let reason = crashed(result);
    assert!(reason.contains("the engine's process ended"), "{reason}");
    assert!(!matches!(*link.engine.ready().borrow(), EngineState::Ready(ref info) if info.class
        == format!("pid {first}")));
    assert_eq!(link.draw("again", 1).await.unwrap().len(), 1);
    assert_ne!(link.pid().await, first);
    assert!(!lives(first));
    link.end().await;
}

#[tokio::test]
async fn an_abort_tells_the_last_words() {
    let link = link("draws");
    let reason = crashed(link.draw("crash", 5).await);
    assert!(reason.contains("CUDA error 700: illegal address"), "{reason}");
    assert!(reason.contains("SIGABRT"), "{reason}");
    assert_eq!(link.draw("again", 1).await.unwrap().len(), 1);
    link.end().await;
}

#[tokio::test]
async fn a_hang_is_killed_after_the_silence() {
    let link = link("draws");
    let first = link.pid().await;
    let asked = Instant::now();
    let reason = crashed(link.draw("hang", 5).await);
    assert!(reason.contains("silent for 700ms"), "{reason}");
    assert!(asked.elapsed() >= ms(700), "{:?}", asked.elapsed());
    assert!(!lives(first), "it hangs no more");
    assert_eq!(link.draw("again", 1).await.unwrap().len(), 1);
    link.end().await;
}

#[tokio::test]
async fn a_child_with_a_slow_self_test_has_longer_and_is_killed_all_the_same() {
    let link = link("slow");
    let reason = crashed(link.draw("hang", 5).await);
    assert!(reason.contains("silent for 1.32s"), "66 self-tests at 64×64: {reason}");
    link.end().await;
}

#[tokio::test]
async fn steps_keep_a_slow_child_alive_beyond_the_silence() {
    let link = link("draws");
    assert_eq!(link.draw("slow", 48).await.unwrap().len(), 1);
    link.end().await;
}

#[tokio::test]
async fn bad_frames_are_crashes() {
    let link = link("draws");
    let reason = crashed(link.draw("garbage", 5).await);
    assert!(reason.contains("at most 67108864 are allowed"), "{reason}");
    let reason = crashed(link.draw("torn", 5).await);
    assert!(reason.contains("ended within a frame"), "{reason}");
    let reason = crashed(link.draw("one too few", 1).await);
    assert!(reason.contains("received 0 of 1 images"), "{reason}");
    assert_eq!(link.draw("again", 1).await.unwrap().len(), 1);
    link.end().await;
}

#[tokio::test]
async fn refusals_and_failures_leave_the_child_alive() {
    let link = link("draws");
    let first = link.pid().await;
    let refused = |text: &str| Err(EngineError::Refused(text.to_owned()));
    assert_eq!(link.draw("refuse", 1).await, refused("prompt is empty"));
    let failed = EngineError::Failed("out of memory".to_owned());
    assert_eq!(link.draw("fail", 1).await, Err(failed));
    // A picture that no frame holds: the child's side of the bound.
    let huge = link.draw("huge", 1).await;
    assert!(
        matches!(&huge, Err(EngineError::Refused(text)) if text.contains("67108864")),
        "{huge:?}"
    );
    // What the parameters themselves forbid never reaches the child.
    let wide = TextToImage { width: 3000, ..TextToImage::default() };
    let (events, _told) = mpsc::channel(64);
    let request = Work { parameters: wide.encode_to_vec().into(), ..request("", 1, 1) };
    let wide = link.engine.run(request.clone(), events.clone(), CancellationToken::new()).await;
    assert_eq!(wide, refused("width 3000 is not from 64 to 2048; use 2048"));
    let speech = Work { kind: "speech/v1".to_owned(), ..request };
    let speech = link.engine.run(speech, events, CancellationToken::new()).await;
    assert!(matches!(speech, Err(EngineError::Refused(_))), "{speech:?}");
    assert_eq!(link.pid().await, first);
    link.end().await;
}

#[tokio::test]
async fn a_child_that_keeps_computing_no_numbers_is_replaced() {
    let link = link("draws");
    let first = link.pid().await;
    let failed = |text: &str| Err(EngineError::Failed(text.to_owned()));
    // A picture clears the count; another kind of failure neither counts nor clears it.
    for between in ["a cat", "fail"] {
        assert_eq!(link.draw("nan", 1).await, failed("no number"));
        assert_eq!(link.draw("nan", 1).await, failed("no number"));
        assert_eq!(link.draw(between, 1).await.is_ok(), between == "a cat");
    }
    assert_eq!(link.pid().await, first);
    let reason = crashed(link.draw("nan", 1).await);
    assert!(reason.contains("3 attempts in a row") && reason.contains("no number"), "{reason}");
    assert_eq!(link.draw("again", 1).await.unwrap().len(), 1);
    assert_ne!(link.pid().await, first);
    link.end().await;
}

#[tokio::test]
async fn invalid_output_with_a_lora_does_not_restart_the_engine() {
    let link = link("draws");
    let first = link.pid().await;
    let weights = Digest([3; 32]);
    let blob = Some(wire::Blob { digest: weights.to_string(), bytes: 9 });
    let files = Some(wire::LoraFiles { weights: blob, config: None });
    let loras = vec![wire::Lora { name: "ink".to_owned(), weight: 0.8, files }];
    let job = spec(TextToImage { prompt: "nan".to_owned(), steps: 1, loras, ..Default::default() });

    for _ in 0..4 {
        let (kind, parameters) = (job.kind().to_owned(), job.encode());
        let lora_paths = [(weights, "/ink".into())].into();
        let work = Work { kind, parameters, lora_paths, ..request("", 1, 1) };
        let (events, _told) = mpsc::channel(64);
        let result = link.engine.run(work, events, CancellationToken::new()).await;
        assert_eq!(result, Err(EngineError::Failed("no number".to_owned())));
    }
    assert_eq!(link.pid().await, first);
    link.end().await;
}

#[tokio::test]
async fn a_stop_is_obeyed_at_the_next_step_and_the_child_lives_on() {
    let link = link("draws");
    let first = link.pid().await;
    let stop = CancellationToken::new();
    let (events, mut told) = mpsc::channel(64);
    let drawn = link.engine.run(request("endless", 45, 1), events, stop.clone());
    let (result, ()) = tokio::join!(drawn, async {
        told.recv().await.expect("a step comes");
        stop.cancel();
    });
    assert_eq!(result, Err(EngineError::Stopped));
    let left = checkpoints(&mut told);
    assert_eq!(left.len(), 1, "where it stopped, though none was asked for: {left:?}");
    assert!(left[0].point.step < 45, "it stopped before the end: {left:?}");
    // A dropped future stops the work as well: the same child takes the next request.
    let dropped = tokio::time::timeout(ms(100), link.draw("endless", 45)).await;
    assert!(dropped.is_err());
    assert_eq!(link.draw("again", 1).await.unwrap().len(), 1);
    assert_eq!(link.pid().await, first);
    link.end().await;
}

#[tokio::test]
async fn works_wait_for_one_another_and_one_that_waits_stops_at_once() {
    let link = link("draws");
    link.ready().await;
    let asked = Instant::now();
    let stop = CancellationToken::new();
    let (events, _told) = mpsc::channel(64);
    let third = async {
        tokio::time::sleep(ms(50)).await;
        let drawn = link.engine.run(request("third", 30, 1), events, stop.clone());
        let (result, ()) = tokio::join!(drawn, async {
            tokio::time::sleep(ms(50)).await;
            stop.cancel();
        });
        (result, asked.elapsed())
    };
    let second = async { (link.draw("second", 30).await, asked.elapsed()) };
    let (first, second, third) = tokio::join!(link.draw("first", 30), second, third);
    assert_eq!((first.unwrap().len(), second.0.unwrap().len()), (1, 1));
    assert!(asked.elapsed() >= 60 * STEP, "one after the other");
    assert_eq!(third.0, Err(EngineError::Stopped));
    assert!(third.1 < second.1, "it did not wait for its turn");
    link.end().await;
}

#[tokio::test]
async fn an_engine_that_never_starts_is_unfit_and_says_why() {
    let link = link("fails");
    let asked = tokio::time::timeout(Duration::from_secs(20), link.draw("a cat", 1)).await;
    let result = asked.expect("unfit comes soon");
    let Err(EngineError::Unfit(reason)) = result else { panic!("got {result:?}") };
    assert!(reason.contains("no weights at /models"), "{reason}");
    assert!(matches!(&*link.engine.ready().borrow(), EngineState::Unfit(text) if *text == reason));
    link.end().await;
}

/// Starts an engine and returns why it becomes unfit.
async fn unfit_reason(command: ChildCommand) -> String {
    let settings =
        ChildSettings { start_silence: ms(700), start_failures_max: 1, ..ChildSettings::default() };
    let shutdown = CancellationToken::new();
    let (engine, task) = ChildEngine::spawn(command, settings, shutdown.clone());
    let reason = eventually("unfit", || match engine.ready().borrow().clone() {
        EngineState::Unfit(reason) => Some(reason),
        _ => None,
    })
    .await;
    Link { engine, task, shutdown }.end().await;
    reason
}

fn command_of(mode: &'static str) -> ChildCommand {
    Box::new(move || Ok(Command::from(child_command(mode))))
}

#[tokio::test]
async fn a_child_that_hangs_while_it_loads_is_killed() {
    let reason = unfit_reason(command_of("mute")).await;
    // Starting the process may count as one busy period.
    let is_early = reason.contains("silent for 700ms") || reason.contains("silent for 1.4s");
    assert!(is_early && reason.contains("SIGKILL") && !reason.contains("memory"), "{reason}");
}

#[tokio::test]
async fn a_child_that_computes_while_it_starts_gets_six_times_as_long() {
    let reason = unfit_reason(command_of("spins")).await;
    assert!(reason.contains("silent for 4.2s"), "{reason}");
}

#[tokio::test]
async fn an_error_printed_after_the_pipe_closed_is_the_reason() {
    let script = "exec >&-; sleep 0.2; echo 'error: no weights' >&2; exit 1";
    let reason = unfit_reason(shell(script)).await;
    assert!(reason.ends_with("error: no weights (exit status: 1)"), "{reason}");
    let reason = unfit_reason(shell("kill -9 $$")).await;
    assert!(reason.ends_with("possibly for lack of memory"), "{reason}");
}

#[tokio::test]
async fn an_engine_that_would_ignore_the_job_is_unfit() {
    // A frame of two bytes: `Ready` with no field set.
    let reason = unfit_reason(shell(r"printf '\0\0\0\2\22\0'; read line")).await;
    assert!(reason.contains("older than this node"), "{reason}");
}

fn shell(script: &'static str) -> ChildCommand {
    Box::new(move || {
        let mut command = Command::new("sh");
        command.args(["-c", script]);
        Ok(command)
    })
}

#[tokio::test]
async fn a_program_that_is_not_there_is_unfit() {
    let told = unfit_reason(Box::new(|| Ok(Command::new("/nowhere/atelierd")))).await;
    assert!(told.starts_with("cannot start /nowhere/atelierd"), "{told}");
    let told = unfit_reason(Box::new(|| Err("no card is cuda:9".to_owned()))).await;
    assert_eq!(told, "no card is cuda:9");
}

#[tokio::test]
async fn an_unfit_engine_is_retried_with_a_growing_back_off_and_recovers() {
    let settings = ChildSettings {
        backoff_first: ms(20),
        backoff_max: ms(20),
        start_failures_max: 1,
        ..ChildSettings::default()
    };
    let (started, mut starts) = mpsc::unbounded_channel();
    let mut modes = ["fails"; 5].into_iter();
    let command = Box::new(move || {
        started.send(Instant::now()).unwrap();
        Ok(Command::from(child_command(modes.next().unwrap_or("draws"))))
    });
    let shutdown = CancellationToken::new();
    let (engine, task) = ChildEngine::spawn(command, settings, shutdown.clone());
    let link = Link { engine, task, shutdown };
    assert!(matches!(link.draw("a cat", 1).await, Err(EngineError::Unfit(_))));

    let mut state = link.engine.ready();
    let next = state.wait_for(|state| !matches!(state, EngineState::Unfit(_))).await;
    let next = next.expect("the keeper lives").clone();
    assert!(matches!(next, EngineState::Ready(_)), "it is unfit until it is ready: {next:?}");
    assert_eq!(link.draw("a cat", 1).await.unwrap().len(), 1);
    let starts: Vec<_> = std::iter::from_fn(|| starts.try_recv().ok()).collect();
    assert_eq!(starts.len(), 6);
    assert!(starts[5] - starts[4] >= ms(320), "the pause has doubled four times");
    link.end().await;
}

#[tokio::test]
async fn shutdown_ends_the_child_even_while_it_draws_or_loads() {
    let drawing = link("draws");
    let pid = drawing.pid().await;
    let draws = drawing.engine.clone();
    let (events, _told) = mpsc::channel(64);
    let drawn = tokio::spawn(async move {
        draws.run(request("slow", 45, 1), events, CancellationToken::new()).await
    });
    tokio::time::sleep(ms(50)).await;
    drawing.end().await;
    assert_eq!(drawn.await.unwrap(), Err(EngineError::Stopped));
    assert!(!lives(pid));

    let loading = link("mute");
    let mut state = loading.engine.ready();
    let told = EngineState::Loading { bytes: 1, total: 2 };
    state.wait_for(|state| *state == told).await.unwrap();
    loading.end().await;
}

#[tokio::test]
async fn a_child_whose_peer_dies_ends_by_itself() {
    use atelier_proto::engine::v1::{Draw, EngineReply, EngineRequest, engine_request::Request};
    use std::process::Stdio;
    let mut command = child_command("draws");
    command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::null());
    let mut child = command.spawn().unwrap();
    let mut answers = child.stdout.take().unwrap();
    let mut requests = child.stdin.take().unwrap();
    let read = || atelier_engine::process::frame::read_frame::<EngineReply>(&mut answers);
    let first = std::iter::repeat_with(read).take(2).map(|frame| frame.unwrap().unwrap()).last();
    assert!(format!("{first:?}").contains("Ready"), "{first:?}");
    let draw =
        Draw { work: 1, prompt: "slow".to_owned(), steps: u32::MAX, images: 1, ..Draw::default() };
    let draw = EngineRequest { request: Some(Request::Draw(draw)) };
    atelier_engine::process::frame::write_frame(&mut requests, &draw).unwrap();
    // The pipe of the answers stays open and is read, so that only the end of the requests can
    // tell.
    let reader = std::thread::spawn(move || std::io::copy(&mut answers, &mut std::io::sink()));
    drop(requests);
    eventually("its end", || child.try_wait().unwrap()).await;
    reader.join().unwrap().unwrap();
}
