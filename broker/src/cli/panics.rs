//! Ends the broker after a panic of an essential task, so that its service manager starts it again.

use std::time::Duration;
use std::{process, thread};

use lockgate_common::tasks::on_essential_panic;
use tokio::sync::mpsc::{UnboundedReceiver, unbounded_channel};

/// Time to hand over shards and journals. It is short, because the handover may need the task that has ended.
pub(super) const HANDOVER_TIMEOUT: Duration = Duration::from_secs(10);
/// After this time the process exits, even if its threads wait for that task.
const EXIT_TIMEOUT: Duration = Duration::from_secs(20);

/// Returns a channel that gets an error when an essential task panics. The broker then has to exit with that error.
pub(super) fn watch() -> UnboundedReceiver<anyhow::Error> {
    let (sender, receiver) = unbounded_channel();
    on_essential_panic(move |task| {
        let send_result = sender.send(anyhow::anyhow!("the essential task {task:?} panicked; restart the broker"));
        // Without a receiver, the broker has stopped already, and needs no time limit.
        if send_result.is_ok() {
            _ = thread::Builder::new().spawn(move || {
                thread::sleep(EXIT_TIMEOUT);
                tracing::error!(task, "exit timed out after an essential task panicked");
                process::exit(1);
            });
        }
    });
    receiver
}
