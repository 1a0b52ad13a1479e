//! The graphics cards of this machine, as NVIDIA's driver tells of them.
//!
//! Its library is loaded when the program runs; without a driver there are no cards. A driver can hang with its card,
//! so a thread of its own asks, and whoever looks is told what it found last.

use std::fs;
use std::path::Path;
use std::sync::{Arc, Mutex, PoisonError, Weak, mpsc};
use std::thread;
use std::time::{Duration, Instant};

use atelier_engine::gpu::{Card, Cards};
use nvml_wrapper::Nvml;
use nvml_wrapper::enum_wrappers::device::TemperatureSensor;
use nvml_wrapper::error::NvmlError;

/// Between two questions to the driver.
const PAUSE: Duration = Duration::from_secs(5);
/// What is older is not told any more: the driver hangs.
const AGE_MAX: Duration = Duration::from_secs(30);

/// How long a starting node waits for the number of GPUs. Without persistence mode, the driver
/// needs seconds to initialise each of them.
const COUNT_TIMEOUT: Duration = Duration::from_secs(30);

/// Where NVIDIA's driver has a directory for each card.
const DRIVER: &str = "proc/driver/nvidia/gpus";
/// The driver's program that creates device files.
const MODPROBE: &str = "usr/bin/nvidia-modprobe";
/// The variable that lists the GPUs that a process may use.
pub(crate) const VISIBLE: &str = "CUDA_VISIBLE_DEVICES";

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

/// Lists the GPUs that this process may use, whether or not this build can.
pub(crate) fn visible() -> Vec<String> {
    let count = count().unwrap_or_else(|| gpu_count(Path::new("/")));
    cards(count, std::env::var(VISIBLE).ok().as_deref())
}

/// The cards that this process may use, each as [`VISIBLE`] names it: by its number on this machine, or by its uuid.
fn cards(count: usize, visible: Option<&str>) -> Vec<String> {
    let Some(visible) = visible else { return (0..count).map(|card| card.to_string()).collect() };
    let is_card = |name: &&str| match name.parse::<usize>() {
        Ok(number) => number < count,
        Err(_) => count > 0 && (name.starts_with("GPU-") || name.starts_with("MIG-")),
    };
    // As CUDA reads it: what stands behind a name that means nothing is not seen.
    visible.split(',').map(str::trim).take_while(is_card).map(str::to_owned).collect()
}

/// Counts the GPUs that CUDA can open, in the file system at `root`. A container has no NVML unless
/// it was given the driver's `utility` capability.
///
/// In a container the driver lists all of the host's GPUs, but only the assigned ones have a device
/// file. CUDA numbers those from 0, whatever their minor numbers.
fn gpu_count(root: &Path) -> usize {
    let has_device = |gpu: fs::DirEntry| {
        let information = fs::read_to_string(gpu.path().join("information")).unwrap_or_default();
        let minor = information.lines().find_map(|line| line.strip_prefix("Device Minor:"));
        minor.is_none_or(|minor| root.join(format!("dev/nvidia{}", minor.trim())).exists())
    };
    let gpus = fs::read_dir(root.join(DRIVER)).into_iter().flatten().flatten();
    let found: Vec<bool> = gpus.map(has_device).collect();
    match found.iter().filter(|has_device| **has_device).count() {
        // A freshly booted host may have no device files until CUDA runs this program.
        0 if root.join(MODPROBE).exists() => found.len(),
        count => count,
    }
}

/// Counts the GPUs that this process may open; `None` if NVML is missing, fails or hangs.
fn count() -> Option<usize> {
    count_with(open, COUNT_TIMEOUT)
}

fn count_with(
    open: impl FnOnce() -> Result<Nvml, NvmlError> + Send + 'static,
    timeout: Duration,
) -> Option<usize> {
    let count = || {
        let driver = open()?;
        // NVML also counts the GPUs that a cgroup denies, but CUDA does not number them.
        let is_allowed =
            |index: &u32| !matches!(driver.device_by_index(*index), Err(NvmlError::NoPermission));
        Ok::<_, NvmlError>((0..driver.device_count()?).filter(is_allowed).count())
    };
    ask(count, timeout)
}

/// Returns the model name of a GPU, given its number or its UUID.
pub(crate) fn name(card: String) -> Option<String> {
    let name = move || {
        let driver = open()?;
        let device = match card.parse() {
            Ok(index) => driver.device_by_index(index),
            Err(_) => driver.device_by_uuid(card),
        };
        device?.name()
    };
    ask(name, COUNT_TIMEOUT)
}

/// Loads NVML, which GKE and WSL2 may keep outside the loader's path.
fn open() -> Result<Nvml, NvmlError> {
    Nvml::init().or_else(|error| {
        let folders = atelier_diffusion::cuda::driver_folders();
        let mut libraries = folders.iter().map(|folder| folder.join("libnvidia-ml.so.1"));
        let library = libraries.find(|library| library.exists()).ok_or(error)?;
        Nvml::builder().lib_path(library.as_os_str()).init()
    })
}

/// Asks the driver on another thread, since it can hang.
fn ask<T: Send + 'static>(
    question: impl FnOnce() -> Result<T, NvmlError> + Send + 'static,
    timeout: Duration,
) -> Option<T> {
    let (sender, receiver) = mpsc::channel();
    let thread = thread::Builder::new().name("gpu-query".to_owned());
    thread.spawn(move || sender.send(question())).ok()?;
    let answer = receiver.recv_timeout(timeout);
    answer.inspect_err(|_| tracing::warn!("the NVIDIA driver does not respond")).ok()?.ok()
}

/// Looks again and again, until nobody wants to know.
fn watch(seen: &Weak<Seen>) {
    let Ok(driver) = open() else { return };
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

#[cfg(test)]
mod tests {
    use std::process::Command;

    use super::*;

    const SOURCE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/fixtures/nvml.c");

    #[test]
    fn cards_are_those_of_the_driver_that_this_process_may_use() {
        let root = tempfile::tempdir().expect("a temporary directory");
        let check = |visible: Option<&str>, expected: &[&str]| {
            assert_eq!(cards(gpu_count(root.path()), visible), expected, "{visible:?}");
        };
        check(None, &[]);
        check(Some("0,GPU-7"), &[]);
        for bus in ["0000:01:00.0", "0000:41:00.0", "0000:c1:00.0"] {
            fs::create_dir_all(root.path().join(DRIVER).join(bus)).expect("a directory");
        }
        check(None, &["0", "1", "2"]);
        check(Some("2, 0"), &["2", "0"]);
        check(Some("1,3,0"), &["1"]);
        check(Some("GPU-7,MIG-8"), &["GPU-7", "MIG-8"]);
        check(Some("-1"), &[]);
        check(Some(""), &[]);
    }

    #[test]
    fn a_container_counts_only_the_gpus_that_have_a_device_file() {
        let root = tempfile::tempdir().expect("a temporary directory");
        let write = |path: &str, text: &str| {
            let path = root.path().join(path);
            fs::create_dir_all(path.parent().expect("a folder")).expect("a folder");
            fs::write(path, text).expect("a file");
        };
        let found = || cards(gpu_count(root.path()), None);
        for minor in 0..4 {
            let text = format!("Model: \t\t NVIDIA L4\nDevice Minor: \t {minor}\n");
            write(&format!("{DRIVER}/0000:0{minor}:00.0/information"), &text);
        }
        assert_eq!(found(), [""; 0], "a container without GPUs");
        write(MODPROBE, "");
        assert_eq!(found().len(), 4, "a host before CUDA's first use");
        write("dev/nvidia1", "");
        write("dev/nvidia3", "");
        assert_eq!(found(), ["0", "1"]);
    }

    #[test]
    fn only_gpus_that_may_be_opened_are_counted() {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let library = directory.path().join("libnvidia-ml.so.1");
        let mut compiler = Command::new("cc");
        compiler.args(["-shared", "-fPIC", "-w", "-o"]).arg(&library).arg(SOURCE);
        assert!(compiler.status().expect("builds need cc too").success());
        let open = move || Nvml::builder().lib_path(library.as_os_str()).init();
        assert_eq!(count_with(open, COUNT_TIMEOUT), Some(1));
    }

    #[test]
    fn a_driver_that_is_missing_or_hangs_gives_no_count() {
        assert_eq!(count_with(|| Err(NvmlError::DriverNotLoaded), COUNT_TIMEOUT), None);
        let (_release, released) = mpsc::channel::<()>();
        let hang = move || released.recv().map_or(Err(NvmlError::Unknown), |()| Nvml::init());
        assert_eq!(count_with(hang, Duration::from_millis(10)), None);
    }
}
