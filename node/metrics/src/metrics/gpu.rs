//! GPU metrics. Without a driver they have no samples.

use atelier_engine::gpu::Card;
use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::{Registry, Unit};
use std::sync::atomic::AtomicU64;

type Fraction = Family<Gpu, Gauge<f64, AtomicU64>>;

/// What is set at each scrape.
#[derive(Default)]
pub(super) struct Cards {
    utilization: Fraction,
    memory_used: Family<Gpu, Gauge>,
    memory_total: Family<Gpu, Gauge>,
    temperature: Fraction,
    power: Fraction,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct Gpu {
    gpu: u32,
    uuid: String,
}

impl Cards {
    pub(super) fn register(&self, registry: &mut Registry) {
        let help = "Fraction of time that a GPU of this machine was busy";
        let (unit, utilization) = (Unit::Other("ratio".to_owned()), self.utilization.clone());
        registry.register_with_unit("gpu_utilization", help, unit, utilization);
        let help = "GPU memory in use by all processes";
        registry.register_with_unit("gpu_memory_used", help, Unit::Bytes, self.memory_used.clone());
        let help = "Total GPU memory";
        let (unit, total) = (Unit::Bytes, self.memory_total.clone());
        registry.register_with_unit("gpu_memory_total", help, unit, total);
        let help = "GPU temperature";
        let (unit, temperature) = (Unit::Celsius, self.temperature.clone());
        registry.register_with_unit("gpu_temperature", help, unit, temperature);
        let unit = Unit::Other("watts".to_owned());
        registry.register_with_unit("gpu_power", "GPU power draw", unit, self.power.clone());
    }

    pub(super) fn scrape(&self, cards: &[Card]) {
        for family in [&self.utilization, &self.temperature, &self.power] {
            family.clear();
        }
        for family in [&self.memory_used, &self.memory_total] {
            family.clear();
        }
        for card in cards {
            let gpu = Gpu { gpu: card.index, uuid: card.uuid.clone() };
            let bytes = |bytes: u64| i64::try_from(bytes).unwrap_or(i64::MAX);
            self.memory_used.get_or_create(&gpu).set(bytes(card.memory_used));
            self.memory_total.get_or_create(&gpu).set(bytes(card.memory_total));
            let told = [
                (&self.utilization, card.utilization),
                (&self.temperature, card.celsius),
                (&self.power, card.watts),
            ];
            for (family, value) in told {
                if let Some(value) = value {
                    family.get_or_create(&gpu).set(value);
                }
            }
        }
    }
}
