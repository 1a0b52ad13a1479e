//! The canonical encoding of ephemeral workers and usage.

use super::Encoder;
use crate::capacity::WorkerMemory;
use crate::features;
use crate::fleet::{Admission, Fleet, ModelDefaults, WorkerKey};
use crate::usage::{Consumption, KeyUsage, Speed, Totals, Usage};

impl Encoder {
    pub(super) fn fleet(&mut self, fleet: &Fleet) {
        let Fleet { ephemeral, is_used, defaults, .. } = fleet;
        self.list(ephemeral, |out, (node, nonce)| out.tags(&[node.0, *nonce]));
        self.number(u64::from(*is_used));
        self.list(defaults, |out, (label, &ModelDefaults { width, height, steps, guided })| {
            out.text(label);
            out.tags(&[width.into(), height.into(), steps.into(), guided.into()]);
        });
    }

    pub(super) fn memory(&mut self, fleet: &Fleet) {
        self.list(&fleet.memory, |out, (node, memory)| {
            let WorkerMemory { class, model, spare_bytes, bits_per_thousand_weights } = memory;
            out.text(class);
            out.text(model);
            out.tags(&[node.0, *spare_bytes, *bits_per_thousand_weights]);
        });
    }

    pub(super) fn admissions(&mut self, fleet: &Fleet) {
        self.list(fleet.admissions.iter(), |out, (node, Admission { key, receipt_key })| {
            out.tags(&[node.0, key.is_some().into(), key.unwrap_or(0)]);
            out.bytes(receipt_key);
        });
        self.list(fleet.keys.values(), |out, key| {
            let WorkerKey { id, name, created_ms, expires_ms, hash, pool } = &**key;
            out.tags(&[*id, *created_ms, *expires_ms]);
            out.text(name);
            out.bytes(&hash.0);
            if out.level >= features::POOLS {
                out.text(pool.as_deref().unwrap_or_default());
            }
        });
        self.number(fleet.last_id);
    }

    pub(super) fn usage(&mut self, usage: &Usage, level: u32) {
        let Usage { days, keys, speed: Speed { pixel_steps, engine_us }, charged } = usage;
        self.list(days.iter(), |out, (day, tenants)| {
            out.number(*day);
            out.list(tenants.iter(), |out, (tenant, &Totals { jobs, images, consumed })| {
                let Consumption { pixel_steps, engine_us, tokens, packed_files: _ } = consumed;
                out.text(tenant);
                out.tags(&[jobs, images, pixel_steps, engine_us, tokens]);
            });
        });
        self.list(keys.iter(), |out, (key, KeyUsage { jobs, images })| {
            out.tags(&[*key, jobs.period, jobs.count, images.period, images.count]);
        });
        self.tags(&[*pixel_steps, *engine_us]);
        if level >= features::CAUSES {
            self.list(charged.iter(), |out, job| out.bytes(&job.to_bytes()));
        }
    }
}
