//! The canonical encoding of setbacks, awaited workers, file names, disk space and erasures.

use super::Encoder;
use crate::erasure::Erasure;
use crate::features;
use crate::file_names::NamedFile;
use crate::setbacks::Setbacks;
use crate::space::Space;
use crate::state::State;

impl Encoder {
    pub(super) fn resilience(&mut self, state: &State) {
        self.list(state.setbacks.iter(), |out, (job, setbacks)| {
            let Setbacks {
                lost_leases,
                deferrals,
                workers,
                cause,
                error,
                failed_ms,
                result_bytes,
                reserved_by,
            } = setbacks;
            let cause = cause.map_or(0, |cause| cause as u64);
            out.bytes(&job.to_bytes());
            out.tags(&[(*lost_leases).into(), (*deferrals).into(), cause, *failed_ms]);
            out.list(workers, |out, node| out.number(node.0));
            out.text(error);
            if out.level >= features::RECORDED_FACTS {
                out.tags(&[*result_bytes, reserved_by.map_or(0, |token| token.0)]);
            }
        });

        for workers in state.pools.values().flat_map(|pool| [&pool.contents, &pool.awaited]) {
            self.list(workers.iter(), |out, (node, contents)| {
                out.number(node.0);
                out.bytes(&contents.0);
            });
        }

        self.list(state.pools.values(), |out, pool| out.number(pool.is_first.into()));
        self.list(state.file_names.iter(), |out, (tenant, names)| {
            out.text(tenant);
            out.list(names.iter(), |out, (name, file)| {
                let NamedFile { input, bytes, used, is_unused, replaced_unused } = file;
                out.text(name);
                out.text(input);
                out.tags(&[*bytes, used.0]);
                if out.level >= features::RECORDED_FACTS {
                    out.tags(&[(*is_unused).into(), (*replaced_unused).into()]);
                }
            });
        });

        self.list(&state.cluster.space, |out, (node, space)| {
            let Space { free_bytes, full_store_bytes, is_bounded } = space;
            out.number(node.0);
            out.list(*free_bytes, Encoder::number);
            out.list(*full_store_bytes, Encoder::number);
            if out.level >= features::RECORDED_FACTS {
                out.number((*is_bounded).into());
            }
        });
        self.number(state.cluster.restored_ms);
        self.list(state.webhooks.used_ids.iter(), |out, id| out.bytes(&id.to_bytes()));

        self.list(state.cluster.erasures.iter(), |out, (scope, erasure)| {
            let Erasure { begun, begun_ms, generation, changed, files, cleared } = erasure;
            out.text(&scope.tenant);
            out.list(scope.job, |out, job| out.bytes(&job.to_bytes()));
            out.tags(&[begun.0, *begun_ms, *generation, changed.0]);
            out.list(files.iter(), |out, file| out.bytes(&file.0));
            out.list(cleared.iter(), |out, node| out.number(node.0));
        });
    }
}
