//! The figures of the broker's machine and control group that alerts need. They are read at each scrape.

use super::process::size_field;
use super::scrape::Scrape;
use crate::cgroup::CgroupMemory;

#[derive(Debug, Default, PartialEq, Eq)]
struct Capacity {
    free_bytes: u64,
    total_bytes: u64,
}

/// Writes the free amount and the size of each resource. If they are unknown, both are zero, so that their ratio raises
/// no alert.
pub(super) fn write(scrape: &mut Scrape) {
    let meminfo = std::fs::read_to_string("/proc/meminfo").unwrap_or_default();
    let memory = memory(&meminfo).unwrap_or_default();
    scrape.single(
        "lockgate_machine_memory_available_bytes",
        "Memory of the machine that programs can use",
        memory.free_bytes,
    );
    scrape.single("lockgate_machine_memory_size_bytes", "Memory of the machine", memory.total_bytes);

    let cgroup = CgroupMemory::read().unwrap_or_default();
    scrape.single("lockgate_cgroup_memory_available_bytes", "Memory left in the control group", cgroup.available);
    scrape.single("lockgate_cgroup_memory_limit_bytes", "Memory limit of the control group", cgroup.limit);

    let root = root_volume().unwrap_or_default();
    scrape.single("lockgate_machine_root_free_bytes", "Free space of the machine's root volume", root.free_bytes);
    scrape.single("lockgate_machine_root_size_bytes", "Size of the machine's root volume", root.total_bytes);
}

fn memory(meminfo: &str) -> Option<Capacity> {
    Some(Capacity { free_bytes: size_field(meminfo, "MemAvailable:")?, total_bytes: size_field(meminfo, "MemTotal:")? })
}

fn root_volume() -> Option<Capacity> {
    // A read-only image is always full, and must not raise an alert. It is recognized by having no free block at all,
    // because the service's sandbox sets the read-only flag on every root volume.
    let volume = rustix::fs::statvfs("/").ok().filter(|volume| volume.f_bfree > 0)?;

    let free_bytes = volume.f_bavail.saturating_mul(volume.f_frsize);
    let total_bytes = volume.f_blocks.saturating_mul(volume.f_frsize);
    Some(Capacity { free_bytes, total_bytes })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn memory_is_known_only_with_both_values() {
        let meminfo = "MemTotal:        4096 kB\nMemFree:          512 kB\nMemAvailable:    2048 kB\n";
        assert_eq!(memory(meminfo), Some(Capacity { free_bytes: 2 << 20, total_bytes: 4 << 20 }));
        assert_eq!(memory("MemTotal:        4096 kB\nMemFree:          512 kB\n"), None);
    }

    #[test]
    fn free_memory_and_space_are_within_their_sizes() {
        let mut scrape = Scrape::default();
        write(&mut scrape);
        let text = scrape.into_text();
        let bytes = |name: &str| -> u64 {
            let start = format!("lockgate_machine_{name}_bytes ");
            text.lines().find_map(|line| line.strip_prefix(&start)?.parse().ok()).expect("a sample")
        };
        assert!((1..bytes("memory_size")).contains(&bytes("memory_available")));
        assert!((1..=bytes("root_size")).contains(&bytes("root_free")));
    }
}
