//! Reads the machine's clocks for the state machine.

use std::sync::Arc;

use lockgate_cluster_state::{ClockReading, MonotonicTime};
use lockgate_common::clock::Clock;
use rustix::time::{ClockId, clock_gettime};

#[cfg(target_os = "linux")]
const BOOT_TIME: ClockId = ClockId::Boottime;
/// On macOS, this clock continues during sleep.
#[cfg(not(target_os = "linux"))]
const BOOT_TIME: ClockId = ClockId::Monotonic;

/// The machine's two clocks: `CLOCK_BOOTTIME`, which continues while the machine sleeps, and the wall clock.
#[derive(Clone)]
pub(super) struct MachineClocks {
    wall: Arc<dyn Clock>,
}

impl MachineClocks {
    pub(super) fn new(wall: Arc<dyn Clock>) -> Self {
        Self { wall }
    }

    pub(super) fn now(&self) -> ClockReading {
        let monotonic = clock_gettime(BOOT_TIME);
        let ms = (monotonic.tv_sec as u64).saturating_mul(1_000).saturating_add(monotonic.tv_nsec as u64 / 1_000_000);
        ClockReading { monotonic: MonotonicTime::from_millis(ms), wall_ms: self.wall.now_ms() }
    }
}
