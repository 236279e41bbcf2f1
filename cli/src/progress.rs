//! Progress bars on stderr, if that is a terminal.

use std::io::IsTerminal;
use std::time::Duration;

use indicatif::{ProgressBar, ProgressDrawTarget, ProgressStyle};

pub(super) struct Progress(ProgressBar);

impl Progress {
    /// A bar that counts bytes, or a spinner if the total is unknown.
    pub(super) fn bytes(total: Option<u64>, is_hidden: bool) -> Self {
        let template = match total {
            Some(_) => "{bar:30} {bytes}/{total_bytes} {bytes_per_sec}",
            None => "{spinner} {bytes} {bytes_per_sec}",
        };
        Self::new(total, template, is_hidden)
    }

    pub(super) fn records(total: u64, is_hidden: bool) -> Self {
        Self::new(Some(total), "{bar:30} {pos}/{len} {per_sec}", is_hidden)
    }

    fn new(total: Option<u64>, template: &str, is_hidden: bool) -> Self {
        let hidden = is_hidden || !std::io::stderr().is_terminal();
        let target = if hidden { ProgressDrawTarget::hidden() } else { ProgressDrawTarget::stderr_with_hz(5) };
        let bar = ProgressBar::with_draw_target(total, target);
        bar.set_style(ProgressStyle::with_template(template).unwrap_or_else(|_| ProgressStyle::default_bar()));
        bar.enable_steady_tick(Duration::from_millis(200));
        Self(bar)
    }

    pub(super) fn advance(&self, amount: u64) {
        self.0.inc(amount);
    }

    pub(super) fn finish(&self) {
        self.0.finish_and_clear();
    }
}

impl Drop for Progress {
    fn drop(&mut self) {
        self.finish();
    }
}
