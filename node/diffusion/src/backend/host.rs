//! The machine that this process runs on: its processor and its free memory.

use std::fs::read_to_string;
use std::path::Path;

use crate::isa::Isa;

/// Returns the bytes that this process could still allocate, within the limits of its cgroups.
pub(crate) fn free_memory() -> Option<u64> {
    free_memory_below(Path::new("/"))
}

fn free_memory_below(root: &Path) -> Option<u64> {
    // It includes the page cache that can be reclaimed.
    let system = field(&root.join("proc/meminfo"), "MemAvailable:").map(|kib| kib << 10);
    let groups = read_to_string(root.join("proc/self/cgroup")).unwrap_or_default();
    let limits = groups.lines().flat_map(|line| {
        let (controllers, path) =
            line.split_once(':').and_then(|(_, rest)| rest.split_once(':'))?;
        let version = match controllers {
            "" => &V2,
            _ if controllers.split(',').any(|name| name == "memory") => &V1,
            _ => return None,
        };
        // Each ancestor's limit holds too. In a container only the mount's root may exist.
        let groups = Path::new(path.trim_start_matches('/')).ancestors();
        groups.filter_map(|group| version.free(&root.join(version.mount).join(group))).min()
    });
    limits.chain(system).min()
}

/// The file names of one version of the memory controller.
///
/// Source: Linux, `Documentation/admin-guide/cgroup-v2.rst` and `cgroup-v1/memory.rst`.
struct Controller {
    mount: &'static str,
    limit: &'static str,
    usage: &'static str,
    /// Fields of `memory.stat` for the page cache, which the kernel reclaims before it kills.
    cache: [&'static str; 2],
}

const V2: Controller = Controller {
    mount: "sys/fs/cgroup",
    limit: "memory.max",
    usage: "memory.current",
    cache: ["active_file", "inactive_file"],
};

const V1: Controller = Controller {
    mount: "sys/fs/cgroup/memory",
    limit: "memory.limit_in_bytes",
    usage: "memory.usage_in_bytes",
    cache: ["total_active_file", "total_inactive_file"],
};

impl Controller {
    /// Returns what a group has left; `None` where it has no limit.
    fn free(&self, group: &Path) -> Option<u64> {
        let number = |file| read_to_string(group.join(file)).ok()?.trim().parse::<u64>().ok();
        let cache = self.cache.iter().filter_map(|name| field(&group.join("memory.stat"), name));
        let used = number(self.usage).unwrap_or(0).saturating_sub(cache.sum());
        Some(number(self.limit)?.saturating_sub(used))
    }
}

/// Returns the number that follows a word in a file.
fn field(file: &Path, name: &str) -> Option<u64> {
    let text = read_to_string(file).ok()?;
    text.split_whitespace().skip_while(|word| *word != name).nth(1)?.parse().ok()
}

/// The CPU's name, as the system tells it.
pub(super) fn cpu_name() -> String {
    let info = read_to_string("/proc/cpuinfo").unwrap_or_default();
    let line = info.lines().find(|line| line.starts_with("model name"));
    let name = line.and_then(|line| line.split(':').nth(1)).map_or("CPU", str::trim);
    let threads = std::thread::available_parallelism().map_or(1, usize::from);
    format!("{name}, {threads} threads")
}

/// The level of vector instructions that the matrix product can use.
pub(super) fn cpu_level() -> &'static str {
    match Isa::current() {
        Isa::Base => "base",
        Isa::Avx2 | Isa::AvxVnni => "avx2",
        _ => "avx512",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(files: &[(&str, &str)]) -> Option<u64> {
        let root = tempfile::tempdir().expect("a temporary folder");
        let meminfo = ("proc/meminfo", "MemTotal: 20 kB\nMemAvailable:   10 kB\n");
        for (path, text) in files.iter().chain([&meminfo]) {
            let path = root.path().join(path);
            std::fs::create_dir_all(path.parent().expect("a folder")).expect("a folder");
            std::fs::write(path, text).expect("a file");
        }
        free_memory_below(root.path())
    }

    #[test]
    fn the_tightest_limit_of_a_cgroup_or_its_ancestors_counts() {
        assert_eq!(check(&[]), Some(10_240));
        let service = [
            ("proc/self/cgroup", "0::/system.slice/a.service\n"),
            ("sys/fs/cgroup/system.slice/a.service/memory.max", "max\n"),
            ("sys/fs/cgroup/system.slice/memory.max", "8000\n"),
            ("sys/fs/cgroup/system.slice/memory.current", "5000\n"),
            ("sys/fs/cgroup/system.slice/memory.stat", "inactive_file 3000\nactive_file 1000\n"),
        ];
        assert_eq!(check(&service[..2]), Some(10_240));
        assert_eq!(check(&service), Some(7000), "the page cache counts as free");
        let container = [
            ("proc/self/cgroup", "5:cpu:/other\n4:memory:/docker/abc\n"),
            ("sys/fs/cgroup/memory/memory.limit_in_bytes", "6000\n"),
            ("sys/fs/cgroup/memory/memory.usage_in_bytes", "500\n"),
        ];
        assert_eq!(check(&container), Some(5500));
    }
}
