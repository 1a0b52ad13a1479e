use rayon::prelude::*;

use super::*;
use crate::controlnet::tensors;
use crate::plan::vae::{Budget, VaeWork};
use crate::plan::{PassWork, Work};
use crate::storage::Int8Layers;
use crate::synthetic::published_config;
use crate::transformer::control::{Architecture, Version};
use crate::weights::Encoding;

const GB: u64 = 1_000_000_000;

fn gpu(capability_major: i32, gib: f64) -> Gpu {
    let memory_bytes = (gib * f64::from(1 << 30)) as u64;
    Gpu { memory_bytes, is_integrated: false, capability_major, has_int8: true }
}

fn auto(gpu: Gpu, files: Encoding, host_bytes: u64) -> Result<Setup, PlanError> {
    gpu.setup(&Survey::uniform(&published_config(), files), None, Auto, Some(host_bytes))
}

#[test]
fn auto_follows_the_file_the_memory_and_the_compute_capability() {
    let failed = Gpu { has_int8: false, ..gpu(8, 11.6) };
    for (gpu, files, precision, is_streamed) in [
        (gpu(8, 15.5), Encoding::Bf16, Bf16, true),
        (gpu(8, 31.3), Encoding::Bf16, Bf16, false),
        (gpu(8, 11.6), Encoding::Bf16, Int8, false),
        (gpu(12, 11.6), Encoding::Bf16, Int8, false),
        (gpu(9, 11.6), Encoding::Bf16, Q8_0, false),
        (gpu(9, 79.1), Encoding::I8, Int8, false),
        (failed, Encoding::Bf16, Q8_0, false),
        (failed, Encoding::I8, Bf16, false),
        (gpu(8, 11.6), Encoding::Q8_0, Bf16, false),
        (gpu(8, 7.6), Encoding::Q4K, Bf16, false),
        (gpu(8, 7.6), Encoding::Bf16, Int8, true),
        (gpu(8, 7.6), Encoding::Q8_0, Int8, true),
        (gpu(8, 7.6), Encoding::I8, Int8, true),
        (gpu(9, 7.6), Encoding::Bf16, Q8_0, true),
        (gpu(8, 5.6), Encoding::Q6K, Q8_0, true),
    ] {
        let setup = auto(gpu, files.clone(), 28 * GB).expect("it fits");

        let chosen = (setup.formats.main.choice(), setup.streamed_layers.count > 0);
        assert_eq!(chosen, (precision, is_streamed), "{files} on {gpu:?}");
        assert!(setup.plan.device_bytes() <= gpu.memory_bytes && !setup.plan.is_tiled);
    }
}

#[test]
fn a_small_host_streams_fewer_layers_or_is_named_in_the_refusal() {
    let [large, small, tiny] = [14, 8, 4].map(|gb| auto(gpu(8, 7.6), Encoding::Bf16, gb * GB));

    let [large, small] = [large, small].map(|setup| setup.expect("it fits"));
    assert!(large.host_bytes() < 10 * GB && small.host_bytes() <= 8 * GB);
    assert!(small.streamed_layers.count < large.streamed_layers.count);
    assert!(tiny.expect_err("too small").advice.contains("the host"));
}

#[test]
fn an_integrated_gpu_streams_nothing() {
    let integrated = Gpu { is_integrated: true, ..gpu(8, 11.6) };
    assert!(auto(integrated, Encoding::Bf16, 64 * GB).is_err());
}

#[test]
fn autos_int8_leaves_the_text_encoder_in_q8_0() {
    for (files, host_gb) in [(Encoding::I8, 64), (Encoding::I8, 14), (Encoding::Bf16, 64)] {
        let formats = auto(gpu(8, 11.6), files, host_gb * GB).expect("it fits").formats;
        assert_eq!(
            (formats.main.int8, formats.text_encoder.choice()),
            (Int8Layers::AsStored, Q8_0)
        );
    }
}

#[test]
fn auto_runs_every_job_that_int8_runs_on_a_host_at_its_limit() {
    let (config, jobs) = (published_config(), jobs());
    let survey = Survey::uniform(&config, Encoding::Q8_0);
    let mut rounded = 0;
    for host_mb in (4_500..6_500).step_by(100) {
        let plan = |asked| gpu(8, 7.6).setup(&survey, None, asked, Some(host_mb * 1_000_000));
        let Ok(int8) = plan(Int8) else { continue };

        let auto = plan(Auto).expect("it fits in INT8");

        let runs = accepted(&survey, &auto, &jobs);
        assert!(accepted(&survey, &int8, &jobs).iter().all(|job| runs.contains(job)), "{host_mb}");
        rounded += usize::from(auto.formats.text_encoder.choice() == Int8);
    }
    assert!(rounded > 0, "no host was small enough");
}

#[test]
fn a_host_that_cannot_hold_wide_layers_keeps_the_narrow_precision() {
    let [short, ample] = [14, 28].map(|gb| auto(gpu(8, 15.5), Encoding::Bf16, gb * GB));

    let [short, ample] = [short, ample].map(|setup| setup.expect("it fits"));
    assert_eq!((short.formats.main.choice(), short.passed_over), (Int8, Some(Bf16)));
    assert_eq!((ample.formats.main.choice(), ample.passed_over), (Bf16, None));
}

#[test]
fn a_gpu_that_fits_every_job_beside_the_whole_model_takes_no_host_memory_for_weights() {
    let setup = auto(gpu(8, 47.4), Encoding::Bf16, 64 * GB).expect("it fits");
    assert_eq!((setup.plan.placement, setup.streamed_layers.count), (Placement::Device, 0));
}

/// The published ControlNets: lite, 1.0 and 2.1.
const CONTROLNETS: [Architecture; 3] = [
    Architecture { version: Version::V2_1, layers: 3 },
    Architecture { version: Version::V1, layers: 6 },
    Architecture { version: Version::V2_1, layers: 15 },
];

#[derive(Debug, Clone, Copy, PartialEq)]
struct Job {
    edge: u32,
    is_guided: bool,
    /// Indexes into [`CONTROLNETS`], one for each pass.
    controlnets: [Option<usize>; 2],
    lora_bytes: u64,
}

fn jobs() -> Vec<Job> {
    let nets = [None, Some(0), Some(1), Some(2)];
    let mut jobs = Vec::new();
    for edge in (512..=2048).step_by(256) {
        for (first, second) in (0..4).flat_map(|first| (0..=first).map(move |it| (first, it))) {
            for (is_guided, lora_bytes) in [(false, 0), (true, 0), (false, GB / 2), (true, 2 * GB)]
            {
                let controlnets = [nets[first], nets[second]];
                jobs.push(Job { edge, is_guided, controlnets, lora_bytes });
            }
        }
    }
    jobs
}

/// Returns those of `jobs` that a pipeline with this setup accepts.
fn accepted(survey: &Survey, setup: &Setup, jobs: &[Job]) -> Vec<Job> {
    let (config, precision) = (survey.config, setup.formats.main.precision);
    let net_bytes = CONTROLNETS
        .map(|net| survey.controlnet_bytes(&tensors(&config.transformer, net), setup.formats));

    let fits = |job: &&Job| {
        let nets: u64 = job.controlnets.iter().flatten().map(|net| net_bytes[*net]).sum();
        let adapters = job.lora_bytes + (nets as f64 * setup.controlnet_weight) as u64;
        let device_bytes = setup.budget.device_bytes.saturating_sub(adapters);
        let size = [job.edge; 2];
        let pass = PassWork {
            work: Work { is_guided: job.is_guided, ..Work::plain(size, false) },
            route: VaeWork::new(config, precision, size)
                .route(Budget { device_bytes, ..setup.budget }),
            is_controlled: job.controlnets[0].is_some(),
            streams_text: setup.plan.placement == Placement::Host,
        };
        Some(adapters + pass.bytes(config, precision)) <= setup.work_bytes_max
    };
    jobs.iter().filter(fits).copied().collect()
}

#[test]
fn more_memory_never_fits_fewer_jobs() {
    let (config, jobs) = (published_config(), jobs());
    // Layers are streamed below 28 GB, where the step is shorter than a layer.
    let sizes = (7_500..28_000).step_by(173).chain((28_000..=80_000).step_by(2_000));
    let pinned = Some(Placement::Device);
    let cases = [
        (Encoding::Bf16, 8, Auto, None, 28_000),
        (Encoding::Bf16, 9, Auto, None, 64_000),
        (Encoding::Bf16, 8, Auto, None, 14_000),
        (Encoding::Bf16, 8, Auto, None, 9_000),
        (Encoding::Bf16, 9, Auto, None, 8_000),
        (Encoding::Bf16, 8, Auto, pinned, 8_000),
        (Encoding::Q8_0, 8, Auto, None, 14_000),
        (Encoding::Q8_0, 8, Auto, None, 9_500),
        (Encoding::Q8_0, 8, Auto, None, 4_800),
        (Encoding::Q4K, 8, Auto, None, 8_000),
        (Encoding::I8, 12, Auto, None, 14_000),
        (Encoding::I8, 12, Auto, None, 5_500),
        (Encoding::Bf16, 8, Bf16, None, 14_000),
        (Encoding::Bf16, 8, Int8, None, 8_000),
    ];

    cases.into_par_iter().for_each(|(files, capability, asked, text_encoder, host_mb)| {
        let (survey, host_bytes) = (Survey::uniform(&config, files.clone()), host_mb * 1_000_000);
        let (mut before, mut work_before) = (Vec::new(), None);
        for megabytes in sizes.clone() {
            let gpu = Gpu { memory_bytes: megabytes * 1_000_000, ..gpu(capability, 0.0) };
            let setup = gpu.setup(&survey, text_encoder, asked, Some(host_bytes));
            let now = setup.as_ref().map_or(Vec::new(), |setup| accepted(&survey, setup, &jobs));

            let case = format!("{files} as {asked} on {gpu:?}, host of {host_mb} MB");
            assert_eq!(before.iter().find(|job| !now.contains(job)), None, "{case}");
            if let Ok(setup) = setup {
                assert!(setup.plan.device_bytes() <= gpu.memory_bytes, "{case}");
                assert!(setup.host_bytes() <= host_bytes, "{case}");
                assert!(setup.work_bytes_max >= work_before, "{case}");
                work_before = setup.work_bytes_max;
            }
            before = now;
        }
        assert_eq!(before.len(), jobs.len(), "80 GB fit every job");
    });
}

#[test]
fn a_gpu_of_24_gb_runs_the_published_controlnets_and_the_largest_guided_image() {
    let config = published_config();
    let survey = Survey::uniform(&config, Encoding::Bf16);
    let plain = Job { edge: 1024, is_guided: false, controlnets: [None; 2], lora_bytes: 0 };
    let jobs = [
        Job { controlnets: [Some(1), None], ..plain },
        Job { controlnets: [Some(2), None], ..plain },
        Job { edge: 2048, is_guided: true, ..plain },
    ];

    let setup = gpu(8, 23.1).setup(&survey, None, Auto, Some(17 * GB)).expect("it fits");

    assert_eq!(setup.formats.main.choice(), Bf16);
    assert_eq!(accepted(&survey, &setup, &jobs), jobs);
}
