//! Processor time, memory and open files of this process, from `/proc`.

use std::fs;

/// Unit of the times in `/proc/self/stat`. Linux uses 100 ticks per second there on all architectures.
const TICKS_PER_SECOND: f64 = 100.0;

/// The resources that this process uses. Values are zero if `/proc` is not available.
#[derive(Clone, Copy, Debug, Default)]
pub struct ProcessUsage {
    pub cpu_seconds: f64,
    pub resident_bytes: u64,
    pub open_files: u64,
}

impl ProcessUsage {
    /// The processor time of this process. Reading it is much cheaper than [`Self::read`].
    pub fn cpu_time() -> std::time::Duration {
        rustix::time::clock_gettime(rustix::time::ClockId::ProcessCPUTime).try_into().unwrap_or_default()
    }

    pub fn read() -> Self {
        let read = |path| fs::read_to_string(path).unwrap_or_default();
        Self {
            cpu_seconds: cpu_seconds(&read("/proc/self/stat")).unwrap_or(0.0),
            resident_bytes: size_field(&read("/proc/self/status"), "VmRSS:").unwrap_or(0),
            open_files: fs::read_dir("/proc/self/fd").map_or(0, |entries| entries.count() as u64),
        }
    }
}

/// The sum of user time and system time in the text of `/proc/self/stat`.
fn cpu_seconds(stat: &str) -> Option<f64> {
    // The numbers of the fields in proc(5). The system time follows the user time.
    const FIRST_FIELD_AFTER_NAME: usize = 3;
    const USER_TIME_FIELD: usize = 14;

    // The command's name is in parentheses and may contain spaces, so fields are counted from its end.
    let (_, fields) = stat.rsplit_once(')')?;
    let mut ticks = fields.split_whitespace().skip(USER_TIME_FIELD - FIRST_FIELD_AFTER_NAME).map(str::parse::<u64>);
    let user = ticks.next()?.ok()?;
    let system = ticks.next()?.ok()?;
    Some((user + system) as f64 / TICKS_PER_SECOND)
}

/// Bytes in a line such as `VmRSS:  2048 kB`.
pub(super) fn size_field(text: &str, name: &str) -> Option<u64> {
    let line = text.lines().find_map(|line| line.strip_prefix(name))?;
    let kib = line.split_whitespace().next()?.parse::<u64>().ok()?;
    Some(kib << 10)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn process_usage_is_parsed_from_proc_files() {
        let stat = "7 (a ) b) S 1 7 7 0 -1 4194560 500 0 0 0 150 50 0 0 20 0 1 0 100 1000 200 18446744073709551615";
        assert_eq!(cpu_seconds(stat), Some(2.0));
        assert_eq!(size_field("VmPeak:\t 9 kB\nVmRSS:\t    2048 kB\n", "VmRSS:"), Some(2 << 20));
        let process = ProcessUsage::read();
        assert!(process.resident_bytes > 0 && process.open_files > 0);
    }
}
