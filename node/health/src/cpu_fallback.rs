//! Reports the engines that compute on the CPU because their GPU is unusable.

use crate::{Message, text, warning, workers};
use atelier_proto::client::v1::{CpuFallback, Finding, Member};
use std::collections::BTreeMap;

/// The causes that get a finding. A worker may invent any number of them.
const CAUSES_MAX: usize = 8;

/// Returns a node's finding about its own engine.
pub fn of_node(node: u64, fallback: &CpuFallback) -> Finding {
    let found = [text::device_gpus_unused(fallback.gpus), cause(fallback)];
    warning(text::check_device(), found, remedy(node, fallback))
}

/// Returns one finding for each cause, with a few of its members and the first one's remedy.
pub fn of_members<'a>(members: impl IntoIterator<Item = &'a Member>) -> Vec<Finding> {
    let mut by_cause = BTreeMap::new();
    for member in members {
        let Some(fallback) = &member.cpu_fallback else { continue };
        let (_, affected) = by_cause.entry(&fallback.cause).or_insert((fallback, Vec::new()));
        affected.push(member);
    }

    let finding = |(first, affected): (&CpuFallback, Vec<&Member>)| {
        let mut found = vec![text::workers_on_cpu(affected.len())];
        found.extend(workers::examples(affected.iter().copied()));
        found.push(cause(first));
        warning(text::check_device(), found, remedy(affected[0].node, first))
    };
    by_cause.into_values().take(CAUSES_MAX).map(finding).collect()
}

fn cause(fallback: &CpuFallback) -> Message {
    match fallback.cause.as_str() {
        "build" => text::gpu_needs_cuda_build(),
        "driver" => text::gpu_driver_unusable(),
        "old_gpu" => text::gpu_too_old(),
        "libraries" => text::gpu_libraries_unusable(),
        _ => text::gpu_failed(),
    }
}

/// The engine's message comes last, because it may end with a command to copy.
fn remedy(node: u64, fallback: &CpuFallback) -> Vec<Message> {
    let mut remedy = vec![text::fix_use_gpu()];
    if !fallback.message.is_empty() {
        remedy.push(text::fix_reported_by(node, &fallback.message));
    }
    remedy
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixtures::ephemeral;

    fn on_cpu(node: u64, cause: &str, message: &str) -> Member {
        let fallback = CpuFallback { cause: cause.into(), message: message.into(), gpus: 1 };
        Member { cpu_fallback: Some(fallback), ..ephemeral(node) }
    }

    #[test]
    fn each_cause_is_one_finding_with_a_whole_remedy() {
        let command = format!("pip install {}", "x".repeat(980));
        let mut members = vec![ephemeral(2), on_cpu(3, "unheard_of", "")];
        members.extend((4..1_004).map(|node| on_cpu(node, "libraries", &command)));

        let findings = of_members(&members);

        let [libraries, unknown] = &findings[..] else { panic!("{findings:?}") };
        let expected = "workers that compute on the CPU beside a GPU: 1000; node 4 (gpu-4); \
                        node 5 (gpu-5); node 6 (gpu-6); no suitable CUDA libraries were found";
        assert_eq!(libraries.found, expected);
        assert!(libraries.fix.ends_with(&format!("node 4 reports: {command}")));
        assert!(unknown.found.ends_with("1; node 3 (gpu-3); the GPU could not be started"));
        assert!(unknown.fix.ends_with("`--backend cpu`"));
    }
}
