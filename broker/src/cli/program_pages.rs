//! Releases the pages of the program that only the start has used.
//!
//! Linux maps 64 KiB of a file around each page that is touched. So after the start, the program's code makes up most
//! of an idle broker's resident memory.

use rustix::mm::{Advice, madvise};

/// Unmaps the pages of the program's code. The kernel maps a page again, from the page cache, when its code next runs.
pub(super) fn release() {
    let maps = std::fs::read_to_string("/proc/self/maps").unwrap_or_default();
    // The program's code is the mapping that contains this function.
    let own_address = release as *const () as usize;
    let Some(code) = maps.lines().filter_map(code_range).find(|range| range.contains(&own_address)) else { return };

    // SAFETY: The range is a mapping of a file that cannot be written, so its content stays the same.
    if let Err(error) = unsafe { madvise(code.start as *mut _, code.len(), Advice::LinuxDontNeed) } {
        tracing::debug!(%error, "program pages not released");
    }
}

/// The addresses in a line of `/proc/self/maps`, if it is code from a file.
fn code_range(line: &str) -> Option<std::ops::Range<usize>> {
    let (addresses, rest) = line.split_once(" r-xp ")?;
    let has_path = rest.contains(" /");
    if !has_path {
        return None;
    }

    let (start, end) = addresses.split_once('-')?;
    Some(usize::from_str_radix(start, 16).ok()?..usize::from_str_radix(end, 16).ok()?)
}
