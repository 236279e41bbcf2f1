//! Shows an operation's progress: one line for each host on a terminal, plain lines elsewhere, JSON for programs.

use std::collections::BTreeMap;
use std::io::{self, IsTerminal, Write};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use indicatif::{MultiProgress, ProgressBar, ProgressDrawTarget, ProgressStyle};
use lockgate_fleet::{Event, Progress, Step};
use serde::Serialize;

use super::super::output::Output;

const WHOLE_FLEET_LABEL: &str = "fleet";
const MIB: u64 = 1 << 20;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Watched {
    /// An operation that changes nothing. Only a terminal shows its progress, and clears it at the end.
    Reading,
    /// An operation that changes hosts. Its progress is always shown, and stays.
    Changing,
}

pub(super) fn watch(output: Output, watched: Watched) -> Box<dyn Progress> {
    if !output.is_json() && io::stderr().is_terminal() {
        return Box::new(HostBars::new(watched));
    }

    match watched {
        Watched::Reading => Box::new(()),
        Watched::Changing if output.is_json() => Box::new(JsonLines),
        Watched::Changing => Box::new(PlainLines::default()),
    }
}

/// Prints a value on a line of its own. A closed pipe ends the output, not the operation.
pub(super) fn print_json_line(value: &impl Serialize) {
    if let Ok(line) = serde_json::to_string(value) {
        let mut out = io::stdout().lock();
        let _ = writeln!(out, "{line}").and_then(|()| out.flush());
    }
}

struct JsonLines;

impl Progress for JsonLines {
    fn report(&self, event: Event) {
        print_json_line(&event);
    }
}

/// Lines on standard error, for logs. A host that does not change gets no line.
#[derive(Default)]
struct PlainLines(Mutex<StepFilter>);

impl Progress for PlainLines {
    fn report(&self, event: Event) {
        let line = lock(&self.0).next_line(&event);
        if let Some(line) = line {
            eprintln!("{line}");
        }
    }
}

#[derive(Default)]
struct StepFilter {
    last_line_by_host: BTreeMap<String, String>,
}

impl StepFilter {
    /// Returns the line to print for an event, and remembers it. `None` for routine steps and for a repeated line.
    fn next_line(&mut self, event: &Event) -> Option<String> {
        let host = event.host.as_deref().unwrap_or(WHOLE_FLEET_LABEL);
        let text = match &event.step {
            Step::Connecting | Step::Checking => return None,
            // A host without an earlier line had only routine steps, so its end is not worth a line either.
            Step::Done if !self.last_line_by_host.contains_key(host) => return None,
            // Without the byte count, all events of one upload give the same line, which is printed once.
            Step::Uploading { .. } => "uploading".to_owned(),
            step => step_text(step),
        };

        let line = format!("{host}: {text}");
        let previous = self.last_line_by_host.insert(host.to_owned(), line.clone());
        if previous.as_ref() == Some(&line) { None } else { Some(line) }
    }
}

/// One line for each host, which shows its current step.
struct HostBars {
    watched: Watched,
    all: MultiProgress,
    hosts: Mutex<BTreeMap<String, HostBar>>,
}

struct HostBar {
    bar: ProgressBar,
    /// Whether the host had any step besides connecting and checking.
    has_changed: bool,
}

impl HostBars {
    fn new(watched: Watched) -> Self {
        let all = MultiProgress::with_draw_target(ProgressDrawTarget::stderr_with_hz(5));
        Self { watched, all, hosts: Mutex::default() }
    }

    fn add(&self, host: &str) -> HostBar {
        let bar = self.all.add(ProgressBar::new_spinner());
        let style = ProgressStyle::with_template("{spinner} {prefix}: {wide_msg}");
        bar.set_style(style.unwrap_or_else(|_| ProgressStyle::default_spinner()));
        bar.set_prefix(host.to_owned());
        bar.enable_steady_tick(Duration::from_millis(200));
        HostBar { bar, has_changed: false }
    }
}

impl Progress for HostBars {
    fn report(&self, event: Event) {
        let name = event.host.unwrap_or_else(|| WHOLE_FLEET_LABEL.to_owned());
        let mut hosts = lock(&self.hosts);
        let host = hosts.entry(name).or_insert_with_key(|name| self.add(name));

        match &event.step {
            Step::Done if !host.has_changed => host.bar.finish_and_clear(),
            Step::Done | Step::Failed { .. } => host.bar.finish_with_message(step_text(&event.step)),
            Step::Connecting | Step::Checking => host.bar.set_message(step_text(&event.step)),
            step => {
                host.has_changed = true;
                host.bar.set_message(step_text(step));
            }
        }
    }
}

impl Drop for HostBars {
    fn drop(&mut self) {
        for host in lock(&self.hosts).values() {
            match self.watched {
                Watched::Reading => host.bar.finish_and_clear(),
                // `abandon` leaves the unfinished step on the screen.
                Watched::Changing if !host.bar.is_finished() => host.bar.abandon(),
                Watched::Changing => {}
            }
        }
    }
}

fn step_text(step: &Step) -> String {
    match step {
        Step::Connecting => "connecting".to_owned(),
        Step::Checking => "checking".to_owned(),
        Step::Uploading { bytes, total: 0 } => format!("uploading, {} MiB", bytes / MIB),
        Step::Uploading { bytes, total } => format!("uploading, {} of {} MiB", bytes / MIB, total.div_ceil(MIB)),
        Step::WaitingUntilConnected { reason } => waiting("until the other hosts can connect", reason),
        Step::Installing => "installing".to_owned(),
        Step::Configuring => "writing its configuration".to_owned(),
        Step::Draining => "moving its shards to other brokers".to_owned(),
        Step::Starting => "starting".to_owned(),
        Step::Restarting => "restarting".to_owned(),
        Step::WaitingUntilReady { reason } => waiting("until it is ready", reason),
        Step::WaitingUntilBalanced { reason } => waiting("until the shards are balanced", reason),
        Step::Stopping => "stopping".to_owned(),
        Step::Done => "done".to_owned(),
        // The error of the command has the reason.
        Step::Failed { .. } => "failed".to_owned(),
    }
}

/// The text of a waiting step. The reason comes from a host, so its control characters are replaced.
fn waiting(condition: &str, reason: &str) -> String {
    let reason = reason.trim().replace(char::is_control, " ");
    if reason.is_empty() { format!("waiting {condition}") } else { format!("waiting {condition}: {reason}") }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn event(host: Option<&str>, step: Step) -> Event {
        Event { host: host.map(str::to_owned), step }
    }

    #[test]
    fn next_line_omits_unchanged_hosts_and_repetitions() {
        let mut filter = StepFilter::default();
        let mut lines = |host, steps: &[Step]| -> Vec<String> {
            steps.iter().filter_map(|step| filter.next_line(&event(host, step.clone()))).collect()
        };
        assert!(lines(Some("a"), &[Step::Connecting, Step::Checking, Step::Done]).is_empty());
        let half = Step::Uploading { bytes: 5, total: 9 };
        let all = Step::Uploading { bytes: 9, total: 9 };
        let waiting = Step::WaitingUntilReady { reason: "the broker is starting\n".to_owned() };
        let steps = [Step::Connecting, half, all, Step::Starting, waiting.clone(), waiting, Step::Done];
        let expected =
            ["b: uploading", "b: starting", "b: waiting until it is ready: the broker is starting", "b: done"];
        assert_eq!(lines(Some("b"), &steps), expected);
        assert_eq!(lines(None, &[Step::WaitingUntilBalanced { reason: String::new() }]).len(), 1);
    }

    /// Programs read these fields, so they stay.
    #[test]
    fn json_of_an_event_is_flat() {
        let json = |host: Option<&str>, step| {
            serde_json::to_string(&Event { host: host.map(str::to_owned), step }).expect("JSON")
        };
        assert_eq!(json(Some("a"), Step::Installing), r#"{"host":"a","step":"installing"}"#);
        let uploading = Step::Uploading { bytes: 1, total: 2 };
        assert_eq!(json(None, uploading), r#"{"host":null,"step":"uploading","bytes":1,"total":2}"#);
    }
}
