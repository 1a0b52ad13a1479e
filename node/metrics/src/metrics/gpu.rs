//! GPU metrics. Without a driver they have no samples.

use super::Scrape;
use atelier_engine::gpu::Card;

pub(super) fn report(scrape: &mut Scrape, gpus: Vec<Card>) {
    let mut gpus =
        scrape.table(gpus, |gpu| vec![("gpu", gpu.index.to_string()), ("uuid", gpu.uuid.clone())]);

    gpus.gauge(
        "gpu_utilization_ratio",
        "Fraction of time that a GPU of this machine was busy",
        |gpu| gpu.utilization,
    );
    gpus.gauge("gpu_memory_used_bytes", "GPU memory in use by all processes", |gpu| {
        gpu.memory_used
    });
    gpus.gauge("gpu_memory_total_bytes", "Total GPU memory", |gpu| gpu.memory_total);
    gpus.gauge("gpu_temperature_celsius", "GPU temperature", |gpu| gpu.celsius);
    gpus.gauge("gpu_power_watts", "GPU power draw", |gpu| gpu.watts);
}
