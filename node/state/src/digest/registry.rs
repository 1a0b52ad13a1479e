//! The canonical encoding of the model registry.

use super::Encoder;
use crate::features;
use crate::job::Digest;
use crate::registry::{
    Blob, LoraFiles, Manifest, NodeModels, ProbeRun, Registry, Rollback, Rollout, RolloutPlan,
    StorageFault, Version,
};

impl Encoder {
    pub(super) fn registry(&mut self, registry: &Registry) {
        let Registry { versions, active, pinned, previous, rollout, loras, nodes } = registry;
        self.list(versions, |out, Version { name, manifest, added_ms }| {
            out.text(name);
            out.manifest(manifest);
            out.number(*added_ms);
        });
        self.list(*active, Self::digest);
        self.number(u64::from(*pinned));
        self.list(*previous, Self::digest);
        self.list(rollout, Self::rollout);
        self.list(loras, |out, (name, LoraFiles { weights, config })| {
            out.text(name);
            out.blob(*weights);
            out.list(*config, Self::blob);
        });
        self.list(nodes, |out, (node, NodeModels { own, stored, fault })| {
            out.number(node.0);
            out.list(own, Self::manifest);
            out.list(stored.iter().copied(), Self::digest);
            out.list(fault, |out, StorageFault { version, kind, detail }| {
                out.digest(*version);
                out.number(*kind as u64);
                out.text(detail);
            });
        });
    }

    fn manifest(&mut self, manifest: &Manifest) {
        self.digest(manifest.id());
        if self.level >= features::RECORDED_FACTS {
            self.list(manifest.variant_origin(), |out, origin| out.text(origin.code()));
        }
    }

    fn rollout(&mut self, rollout: &Rollout) {
        let Rollout {
            number,
            from,
            plan: RolloutPlan { to, share_percent, soak_s, manual, reverts, request_id },
            candidate,
            phase,
            canary,
            canaries,
            switched,
            started_ms,
            phase_ms,
            leases,
            candidate_leases,
            succeeded,
            failed,
            strikes,
            stable_probes,
            candidate_probes,
            rollback,
        } = rollout;
        self.digest(*from);
        self.digest(*to);
        self.text(candidate);
        self.tags(&[number.0, *request_id, *phase as u64, *started_ms, *phase_ms]);
        self.tags(&[*leases, *candidate_leases, *succeeded]);
        self.tags(&[*share_percent, *soak_s, *canaries, *strikes].map(u64::from));
        self.tags(&[*manual, *reverts].map(u64::from));
        self.list(canary, |out, node| out.number(node.0));
        self.list(switched, |out, node| out.number(node.0));
        self.list(failed, |out, job| out.bytes(&job.to_bytes()));
        self.list(stable_probes, Self::probes);
        self.list(candidate_probes, Self::probes);
        self.list(rollback, |out, Rollback { cause, node, detail }| {
            out.tags(&[*cause as u64, node.map_or(0, |node| node.0)]);
            out.text(detail);
        });
    }

    fn probes(&mut self, ProbeRun { work, images }: &ProbeRun) {
        self.number(*work);
        self.list(images, |out, (image, elapsed_ms)| {
            out.artifact(image);
            out.number(*elapsed_ms);
        });
    }

    fn blob(&mut self, Blob { digest, bytes }: Blob) {
        self.digest(digest);
        self.number(bytes);
    }

    fn digest(&mut self, digest: Digest) {
        self.hasher.update(&digest.0);
    }

    /// Encodes 1 before each item and 0 after the last.
    pub(super) fn list<I: IntoIterator>(
        &mut self,
        items: I,
        mut each: impl FnMut(&mut Self, I::Item),
    ) {
        for item in items {
            self.number(1);
            each(self, item);
        }
        self.number(0);
    }
}
