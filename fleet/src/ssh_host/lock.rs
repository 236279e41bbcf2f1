//! The lock of a host. It is a script that keeps running while it receives heartbeats, so the lock is released when the
//! run ends or loses its connection.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use lockgate_ssh::CommandOutput;
use tokio::io::{AsyncWriteExt, DuplexStream, empty};
use tokio::sync::oneshot;
use tokio::time::sleep;

use super::{SHORT_TIMEOUT, SshHost, unreachable};
use crate::host::{HostError, HostLock, HostResult};
use crate::shell::Script;

/// The host waits for four intervals before it releases the lock.
const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(15);
/// The capacity of the pipe for heartbeats. With one byte, the writer notices when the script's session starts to read.
const HEARTBEAT_PIPE_BYTES: usize = 1;
const LOCKED_BY_OTHER_EXIT_STATUS: u32 = 75;

impl SshHost {
    /// Starts `lock.sh`, which holds the lock as long as heartbeats arrive on its input. Since that script does not return
    /// on success, `locked.sh` confirms that the lock carries this run's token.
    pub(super) async fn take_lock(&self, holder: &str) -> HostResult<HostLock> {
        let connection = self.connection().await?;
        let token = format!("{:016x}", rand::random::<u64>());
        let script = Script::new(include_str!("../scripts/lock.sh")).set("holder", holder).set("token", &token);
        let setup = self.setup.clone();
        let (heartbeat_writer, script_input) = tokio::io::duplex(HEARTBEAT_PIPE_BYTES);
        let mut lock_script = tokio::spawn(async move { connection.run(&script, &setup, script_input).await });
        let (heartbeat, lock_script_started) = LockHeartbeat::start(heartbeat_writer);

        tokio::select! {
            // `lock.sh` has ended, so it does not hold the lock.
            ended = &mut lock_script => match ended {
                Ok(Ok(output)) => Err(self.lock_failure(&output)),
                Ok(Err(ssh_error)) => Err(unreachable(ssh_error)),
                Err(task_error) => Err(HostError::Failed(task_error.to_string())),
            },
            confirmation = self.confirm_lock(&token, lock_script_started) => {
                confirmation?;
                self.is_locked.store(true, Ordering::Relaxed);
                Ok(Box::new(SshLock { _heartbeat: heartbeat, is_locked: self.is_locked.clone() }))
            }
        }
    }

    /// Explains why `lock.sh` has ended instead of holding the lock.
    fn lock_failure(&self, output: &CommandOutput) -> HostError {
        if output.status != Some(LOCKED_BY_OTHER_EXIT_STATUS) {
            return self.failure(output);
        }

        let holder = String::from_utf8_lossy(&output.stdout);
        let other = if holder.trim().is_empty() { "another run" } else { holder.trim() };
        HostError::Failed(format!("is in use by {other}; wait until that run has finished"))
    }

    /// Runs `locked.sh`, which succeeds once the host's lock carries this token.
    async fn confirm_lock(&self, token: &str, lock_script_started: oneshot::Receiver<()>) -> HostResult {
        // Wait until `lock.sh` has its session. With `MaxSessions 1`, `locked.sh` could otherwise take the only one.
        let _ = lock_script_started.await;

        let script = Script::new(include_str!("../scripts/locked.sh")).set("token", token);
        self.execute(script, empty(), SHORT_TIMEOUT).await
    }
}

/// Writes heartbeats to the input of `lock.sh`, and signals `started` once that script has its SSH session. The host
/// releases the lock when the heartbeats end.
async fn send_heartbeats(mut pipe: DuplexStream, started: oneshot::Sender<()>) {
    // The pipe holds one byte, so writing two completes only when the session reads from it.
    let _ = pipe.write_all(b"..").await;
    let _ = started.send(());

    while pipe.write_all(b".").await.is_ok() {
        sleep(HEARTBEAT_INTERVAL).await;
    }
}

/// Dropping this aborts the task, so that the host releases the lock.
struct LockHeartbeat(tokio::task::JoinHandle<()>);

impl LockHeartbeat {
    /// The receiver completes once `lock.sh`, which reads from the pipe, has its SSH session.
    fn start(pipe: DuplexStream) -> (Self, oneshot::Receiver<()>) {
        let (started_sender, started_receiver) = oneshot::channel();
        let task = tokio::spawn(send_heartbeats(pipe, started_sender));
        (Self(task), started_receiver)
    }
}

impl Drop for LockHeartbeat {
    fn drop(&mut self) {
        self.0.abort();
    }
}

/// The guard of a host's lock. Dropping it ends the heartbeats, which releases the lock.
struct SshLock {
    _heartbeat: LockHeartbeat,
    is_locked: Arc<AtomicBool>,
}

impl Drop for SshLock {
    fn drop(&mut self) {
        self.is_locked.store(false, Ordering::Relaxed);
    }
}
