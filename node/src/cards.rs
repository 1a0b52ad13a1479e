//! The graphics cards of this machine, as NVIDIA's driver tells of them.
//!
//! Its library is loaded when the program runs; without a driver there are no cards. A driver can hang with its card,
//! so a thread of its own asks, and whoever looks is told what it found last.

use std::sync::{Arc, Mutex, PoisonError, Weak};
use std::thread;
use std::time::{Duration, Instant};

use atelier_peer::ports::cards::{Card, Cards};
use nvml_wrapper::Nvml;
use nvml_wrapper::enum_wrappers::device::TemperatureSensor;
use nvml_wrapper::error::NvmlError;

/// Between two questions to the driver.
const PAUSE: Duration = Duration::from_secs(5);
/// What is older is not told any more: the driver hangs.
const AGE_MAX: Duration = Duration::from_secs(30);

/// What was found last, and when.
struct Seen(Mutex<(Instant, Vec<Card>)>);

impl Cards for Seen {
    fn look(&self) -> Vec<Card> {
        let seen = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if seen.0.elapsed() < AGE_MAX { seen.1.clone() } else { Vec::new() }
    }
}

/// Begins to watch the cards. Where there is no driver, none is ever seen.
pub(crate) fn start() -> Arc<dyn Cards> {
    let seen = Arc::new(Seen(Mutex::new((Instant::now(), Vec::new()))));
    let watched = Arc::downgrade(&seen);
    let thread = thread::Builder::new().name("cards".to_owned());
    if let Err(error) = thread.spawn(move || watch(&watched)) {
        tracing::warn!(%error, "GPU monitoring is unavailable");
    }
    seen
}

/// Looks again and again, until nobody wants to know.
fn watch(seen: &Weak<Seen>) {
    let Ok(driver) = Nvml::init() else { return };
    loop {
        let found = look(&driver);
        let Some(seen) = seen.upgrade() else { return };
        *seen.0.lock().unwrap_or_else(PoisonError::into_inner) = (Instant::now(), found);
        drop(seen);
        thread::sleep(PAUSE);
    }
}

fn look(driver: &Nvml) -> Vec<Card> {
    let count = driver.device_count().unwrap_or(0);
    (0..count).filter_map(|index| card(driver, index).ok()).collect()
}

fn card(driver: &Nvml, index: u32) -> Result<Card, NvmlError> {
    let device = driver.device_by_index(index)?;
    let memory = device.memory_info()?;
    Ok(Card {
        index,
        uuid: device.uuid()?,
        memory_used: memory.used,
        memory_total: memory.total,
        // Cards that are divided do not tell it.
        utilization: device.utilization_rates().ok().map(|rates| f64::from(rates.gpu) / 100.0),
        celsius: device.temperature(TemperatureSensor::Gpu).ok().map(f64::from),
        watts: device.power_usage().ok().map(|milliwatts| f64::from(milliwatts) / 1_000.0),
    })
}
