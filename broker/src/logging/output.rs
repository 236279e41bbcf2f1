//! Writes the log to standard error from a thread of its own, so that the reader of standard error (such as journald)
//! cannot block requests.
//!
//! While the reader keeps up, a task waits until its line is written. So the line is there before a client gets its
//! response, and no line is lost in a crash. If such a wait times out, the output is *stalled* until the thread has
//! caught up: tasks then queue their lines without waiting, and lines that do not fit into the queue are dropped.

use std::io::{self, Write};
use std::sync::Arc;
use std::time::Duration;

use lockgate_monitoring::metrics::Counter;
use parking_lot::{Condvar, Mutex};

use super::limits::{LINE_WAIT, PENDING_BYTES};

#[derive(Default)]
pub(super) struct LogOutput {
    state: Mutex<State>,
    line_added: Condvar,
    lines_written: Condvar,
}

#[derive(Default)]
struct State {
    /// The queued lines that the thread has not taken yet.
    pending: Vec<Vec<u8>>,
    unwritten_bytes: usize,
    queued_lines_total: u64,
    /// Failed writes count too.
    finished_lines_total: u64,
    /// The wait of a task has timed out. No other task waits until the reader has caught up.
    is_stalled: bool,
    dropped_lines: Counter,
}

impl LogOutput {
    pub(super) fn start(target: impl Write + Send + 'static) -> io::Result<Arc<Self>> {
        let output = Arc::new(Self::default());
        let thread_output = output.clone();
        std::thread::Builder::new().name("log".to_owned()).spawn(move || thread_output.write_pending(target))?;
        Ok(output)
    }

    /// Counts dropped lines in this metric, including those so far.
    pub(super) fn count_dropped_in(&self, metric: Counter) {
        let mut state = self.state.lock();
        metric.inc_by(state.dropped_lines.get());
        state.dropped_lines = metric;
    }

    /// Waits until all lines are written or dropped, or the time is up.
    pub(super) fn wait_until_written(&self, limit: Duration) {
        let mut state = self.state.lock();
        self.lines_written.wait_while_for(
            &mut state,
            |state| state.finished_lines_total < state.queued_lines_total,
            limit,
        );
    }

    /// Queues a line, and waits for it to be written unless the output is stalled.
    fn add(&self, line: &[u8]) {
        let mut state = self.state.lock();
        if state.unwritten_bytes >= PENDING_BYTES {
            state.dropped_lines.inc();
            return;
        }

        state.pending.push(line.to_vec());
        state.unwritten_bytes += line.len();
        state.queued_lines_total += 1;
        self.line_added.notify_one();

        if !state.is_stalled {
            let line_number = state.queued_lines_total;
            self.lines_written.wait_while_for(&mut state, |state| state.finished_lines_total < line_number, LINE_WAIT);
            let has_timed_out = state.finished_lines_total < line_number;
            if has_timed_out {
                state.is_stalled = true;
            }
        }
    }

    /// The thread's loop. It holds no lock while it writes.
    fn write_pending(&self, mut target: impl Write) {
        loop {
            let mut state = self.state.lock();
            self.line_added.wait_while(&mut state, |state| state.pending.is_empty());
            let lines = std::mem::take(&mut state.pending);
            drop(state);

            // Each line is a write of its own, because a pipe may mix a large one with those of other processes.
            for line in lines {
                let write_result = target.write_all(&line);

                let mut state = self.state.lock();
                if write_result.is_err() {
                    state.dropped_lines.inc();
                }
                state.unwritten_bytes -= line.len();
                state.finished_lines_total += 1;
                if state.finished_lines_total == state.queued_lines_total {
                    state.is_stalled = false;
                }
                self.lines_written.notify_all();
            }
        }
    }
}

/// The subscriber writes each line with one call. Writes never fail, because the subscriber would report the error with
/// `eprintln!`, which panics if standard error is closed.
impl Write for &LogOutput {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        self.add(line);
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::io::Read;

    use super::*;

    const LONG: Duration = Duration::from_secs(60);

    #[test]
    fn lines_for_a_stalled_reader_are_kept_up_to_the_limit_and_then_counted() {
        let (mut reader, writer) = io::pipe().expect("a pipe");
        let output = LogOutput::start(writer).expect("a thread");
        let dropped_lines = Counter::default();
        output.count_dropped_in(dropped_lines.clone());
        let line = |number: usize| format!("{number:>1023}\n");
        let count = 2 * PENDING_BYTES / 1_024;
        for number in 0..count {
            output.add(line(number).as_bytes());
        }
        let kept = count - dropped_lines.get() as usize;
        assert!((count / 2..count).contains(&kept), "{kept} of {count} lines");

        let mut text = vec![0; kept * 1_024];
        reader.read_exact(&mut text).expect("the kept lines");
        assert!(text.starts_with((0..count / 2).map(line).collect::<String>().as_bytes()));
        output.wait_until_written(LONG);
        let state = output.state.lock();
        assert_eq!((state.unwritten_bytes, state.is_stalled), (0, false));
    }

    #[test]
    fn lines_that_were_dropped_before_the_metric_existed_are_counted() {
        let (reader, writer) = io::pipe().expect("a pipe");
        drop(reader);
        let output = LogOutput::start(writer).expect("a thread");
        output.add(b"starting\n");
        output.wait_until_written(LONG);
        let dropped_lines = Counter::default();
        output.count_dropped_in(dropped_lines.clone());
        output.add(b"started\n");
        output.wait_until_written(LONG);
        assert_eq!(dropped_lines.get(), 2);
    }
}
