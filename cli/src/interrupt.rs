//! The signals that stop a command: Ctrl-C, and the SIGTERM of `timeout`, systemd and container engines.

use std::io;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use tokio::signal::unix::{SignalKind, signal};

/// Exit status after Ctrl-C, as in shells.
const EXIT_INTERRUPTED: u8 = 130;
/// Exit status after SIGTERM, as in shells.
const EXIT_TERMINATED: u8 = 143;
/// Time for cleaning up after SIGTERM. A command that is stuck, as on a full pipe, still has to end.
const CLEAN_UP_TIMEOUT: Duration = Duration::from_secs(20);

static IS_LISTENING: AtomicBool = AtomicBool::new(false);
static IS_TERMINATED: AtomicBool = AtomicBool::new(false);

/// Ends at Ctrl-C or SIGTERM. It notices them from this call on, even before it is polled.
pub(crate) fn interrupted() -> impl Future<Output = ()> + Send + 'static {
    let mut interrupt = signal(SignalKind::interrupt()).expect("SIGINT can be handled");
    let mut terminate = signal(SignalKind::terminate()).expect("SIGTERM can be handled");
    IS_LISTENING.store(true, Ordering::SeqCst);
    async move {
        tokio::select! {
            _ = interrupt.recv() => {}
            _ = terminate.recv() => IS_TERMINATED.store(true, Ordering::SeqCst),
        }
    }
}

pub(crate) fn exit_status() -> u8 {
    if IS_TERMINATED.load(Ordering::SeqCst) { EXIT_TERMINATED } else { EXIT_INTERRUPTED }
}

/// Makes sure that SIGTERM ends the process. That includes process 1 of a container, for which the kernel drops signals
/// without a handler.
pub(crate) fn enforce_termination() -> io::Result<()> {
    let mut terminate = signal(SignalKind::terminate())?;
    tokio::spawn(async move {
        if terminate.recv().await.is_none() {
            return;
        }
        if IS_LISTENING.load(Ordering::SeqCst) {
            tokio::time::sleep(CLEAN_UP_TIMEOUT).await;
        }
        std::process::exit(EXIT_TERMINATED.into());
    });
    Ok(())
}
