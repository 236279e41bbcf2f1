//! Stores the figures of the benchmarks in the file that `LOCKGATE_FIGURES` names, from which `scripts/figures` writes the manual's
//! tables. Each line has a section, a name and a value, with tabs between them.

use std::fs;
use std::sync::Mutex;

static SECTION: Mutex<String> = Mutex::new(String::new());

/// The following figures replace those of this section.
pub(super) fn begin(part: &str, row: &str) {
    let section = format!("{part}/{row}\t");
    edit(|text| text.lines().filter(|line| !line.starts_with(&section)).map(|line| format!("{line}\n")).collect());
    *SECTION.lock().expect("no panic under the lock") = section;
}

pub(super) fn record(name: &str, value: f64) {
    let section = SECTION.lock().expect("no panic under the lock");
    edit(|text| format!("{text}{section}{name}\t{value:.3}\n"));
}

fn edit(change: impl FnOnce(String) -> String) {
    if let Some(path) = std::env::var_os("LOCKGATE_FIGURES") {
        let text = change(fs::read_to_string(&path).unwrap_or_default());
        fs::write(&path, text).expect("LOCKGATE_FIGURES must name a file that can be written");
    }
}
