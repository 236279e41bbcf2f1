//! The figures of the broker's machine and control group that alerts need. They are read at each scrape.

use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::{Registry, Unit};

use super::observed::gauge;
use super::process::size_field;
use crate::cgroup::CgroupMemory;

/// Both values of a pair are zero if they are unknown, so that their ratio raises no alert.
#[derive(Default)]
pub(super) struct MachineGauges {
    memory_available: Gauge,
    memory_size: Gauge,
    cgroup_available: Gauge,
    cgroup_limit: Gauge,
    root_free: Gauge,
    root_size: Gauge,
}

impl MachineGauges {
    pub(super) fn register(&self, registry: &mut Registry) {
        for (name, help, metric) in [
            (
                "lockgate_machine_memory_available",
                "Memory of the machine that programs can use",
                &self.memory_available,
            ),
            ("lockgate_machine_memory_size", "Memory of the machine", &self.memory_size),
            ("lockgate_cgroup_memory_available", "Memory left in the control group", &self.cgroup_available),
            ("lockgate_cgroup_memory_limit", "Memory limit of the control group", &self.cgroup_limit),
            ("lockgate_machine_root_free", "Free space of the machine's root volume", &self.root_free),
            ("lockgate_machine_root_size", "Size of the machine's root volume", &self.root_size),
        ] {
            registry.register_with_unit(name, help, Unit::Bytes, metric.clone());
        }
    }

    pub(super) fn read(&self) {
        let meminfo = std::fs::read_to_string("/proc/meminfo").unwrap_or_default();
        let (available, size) = memory(&meminfo).unwrap_or_default();
        self.memory_available.set(gauge(available));
        self.memory_size.set(gauge(size));
        let cgroup = CgroupMemory::read().unwrap_or_default();
        self.cgroup_available.set(gauge(cgroup.available));
        self.cgroup_limit.set(gauge(cgroup.limit));
        let (free, size) = root_volume().unwrap_or_default();
        self.root_free.set(gauge(free));
        self.root_size.set(gauge(size));
    }
}

/// Available and total bytes.
fn memory(meminfo: &str) -> Option<(u64, u64)> {
    size_field(meminfo, "MemAvailable:").zip(size_field(meminfo, "MemTotal:"))
}

/// Free and total bytes.
fn root_volume() -> Option<(u64, u64)> {
    // A root without a single free block is a read-only image. The flag for that is always set in the service's sandbox.
    let volume = rustix::fs::statvfs("/").ok().filter(|volume| volume.f_bfree > 0)?;
    Some((volume.f_bavail.saturating_mul(volume.f_frsize), volume.f_blocks.saturating_mul(volume.f_frsize)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn memory_is_known_only_with_both_values() {
        let meminfo = "MemTotal:        4096 kB\nMemFree:          512 kB\nMemAvailable:    2048 kB\n";
        assert_eq!(memory(meminfo), Some((2 << 20, 4 << 20)));
        assert_eq!(memory("MemTotal:        4096 kB\nMemFree:          512 kB\n"), None);
    }

    #[test]
    fn machine_is_read_only_on_request() {
        let gauges = MachineGauges::default();
        gauges.register(&mut Registry::default());
        assert_eq!((gauges.memory_size.get(), gauges.root_size.get()), (0, 0));
        gauges.read();
        assert!((1..gauges.memory_size.get()).contains(&gauges.memory_available.get()));
        assert!((1..=gauges.root_size.get()).contains(&gauges.root_free.get()));
    }
}
