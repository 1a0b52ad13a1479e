//! What a streamed text encoder copies for each new prompt, as the emulator records it.

use atelier_diffusion::plan::RESIDENT_MARGIN_BYTES;
use atelier_diffusion::{
    AnyPipeline, BackendChoice, LoadSettings, ModelSource, Placement, PrecisionChoice, Request,
    Watch,
};

use crate::TOY;
/// Two layers of seven matrices.
const MATRICES: usize = 14;

/// Prints, for each of some prompts, the weights that were copied from pinned memory and the waits.
#[test]
fn the_gpu_opens_and_encodes_prompts() {
    tracing_subscriber::fmt().with_max_level(tracing::Level::WARN).with_ansi(false).init();
    let log = std::env::var("CARD_TRANSFERS").expect("the parent sets it");
    let source = ModelSource::of_directory(TOY.as_ref()).expect("the toy");
    let precision = PrecisionChoice::Bf16;
    let mut settings = LoadSettings { backend: BackendChoice::Cuda, ..LoadSettings::default() };
    let estimate = AnyPipeline::estimate_in(&settings, precision, &source).expect("a plan");
    // The layers stay beside a small image, and give way to a large one.
    settings.memory_bytes = Some(estimate.engine_bytes + RESIDENT_MARGIN_BYTES + 50_000_000);
    settings.text_encoder = std::env::var("TEXT_ENCODER").ok().and_then(|it| it.parse().ok());
    let watch = &mut Watch { progress: &mut |_| {}, bytes: None };
    let model = AnyPipeline::load_in(&settings, precision, &source, watch).expect("the toy");
    assert_eq!(model.plan().placement, Placement::Host);

    let jobs = [("a cat", 64), ("a dog", 64), ("a fox", 2048), ("a pig", 64), ("a frog", 64)];
    let counts = jobs.map(|(prompt, edge)| {
        std::fs::write(&log, "").expect("a file");
        model.begin(&Request::new(prompt, edge, edge)).expect("a valid request");
        let lines = std::fs::read_to_string(&log).expect("a file");
        ["pinned", "wait"].map(|word| lines.matches(word).count())
    });
    println!("copies={:?} waits={} .", counts.map(|it| it[0]), counts.map(|it| it[1])[2]);
    let mut run =
        model.begin(&Request { steps: 1, ..Request::new("a dog", 64, 64) }).expect("valid");
    run.step().expect("finite latents");
    println!("latents={:?} .", &run.latents()[..8]);
}

/// Returns the copies, the waits of the third prompt, the latents, and all output.
fn encode(variable: &[(&str, &str)]) -> (String, usize, String, String) {
    let log = tempfile::NamedTempFile::new().expect("a file");
    let variables = [&[("CARD_TRANSFERS", log.path().to_str().expect("UTF-8"))], variable].concat();
    let output = super::run("startup::transfers::the_gpu_opens_and_encodes_prompts", &variables);
    let field = |start: &str, end: &str| {
        let found = output.split_once(start).and_then(|(_, rest)| rest.split_once(end));
        found.unwrap_or_else(|| panic!("no {start} in {output}")).0.to_owned()
    };
    let waits = field("waits=", " .").parse().expect("a number");
    (field("copies=", " waits"), waits, field("latents=", " ."), output)
}

#[test]
fn layers_stay_in_spare_memory_and_the_others_are_copied_without_waiting() {
    let (copies, waits, latents, _) = encode(&[]);
    assert_eq!(copies, format!("{:?}", [MATRICES, 0, MATRICES, MATRICES, 0]));

    let (copies, _, on_request, _) = encode(&[("TEXT_ENCODER", "host")]);
    assert_eq!(copies, format!("{:?}", [MATRICES; 5]));

    let (copies, waits_unpinned, unpinned, output) = encode(&[("CARD_PINS", "false")]);
    assert_eq!(copies, "[0, 0, 0, 0, 0]");
    assert!(output.contains("cannot pin"), "{output}");
    assert_eq!(waits_unpinned, waits + MATRICES);
    assert!(latents == on_request && latents == unpinned);
}
