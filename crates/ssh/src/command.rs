//! Commands on a host.

use std::pin::pin;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use bytes::BytesMut;
use russh::client::Msg;
use russh::{Channel, ChannelMsg, ChannelReadHalf, ChannelWriteHalf};
use tokio::io::{AsyncRead, AsyncReadExt};
use tokio::sync::{Notify, Semaphore, SemaphorePermit};

use crate::stream::CloseOnDrop;

/// Commands at once on one connection; others wait. It is the default of `MaxSessions` in OpenSSH's server.
const PARALLEL_COMMANDS: usize = 10;

/// How long a command waits for another one to end if the server allows fewer than [`PARALLEL_COMMANDS`]. Some never end.
const SLOT_TIMEOUT: Duration = Duration::from_secs(60);

/// The same if no command runs here: the server may not have noticed yet that the last one has ended.
const IDLE_SLOT_TIMEOUT: Duration = Duration::from_secs(2);

/// A refused command is tried again after this time, or at once when another one ends.
const RETRY_INTERVAL: Duration = Duration::from_millis(200);

/// Output that is kept of one command, so that a mistake such as reading a device ends with an error and not without memory.
const OUTPUT_BYTES: usize = 512 << 20;

/// Input is sent in pieces of this size: the largest that fits into one packet.
const PIECE_BYTES: usize = 32 << 10;

/// The exit status and output of a command.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CommandOutput {
    /// Exit status. `None` if a signal ended the command.
    pub status: Option<u32>,
    pub stdout: Vec<u8>,
    pub stderr: Vec<u8>,
}

/// Why a command has no output to return.
#[derive(Debug)]
pub(crate) enum CommandProblem {
    Disconnected,
    /// The server starts no commands for this user.
    Refused,
    Input(std::io::Error),
    TooMuchOutput,
}

/// Limits how many commands run at once on a connection.
pub(crate) struct CommandSlots {
    free: Semaphore,
    running: AtomicUsize,
    ended: Notify,
}

/// The right to run one command.
pub(crate) struct CommandSlot<'a> {
    slots: &'a CommandSlots,
    _free: SemaphorePermit<'a>,
    counted: bool,
}

impl CommandSlots {
    pub(crate) fn new() -> Self {
        Self { free: Semaphore::new(PARALLEL_COMMANDS), running: AtomicUsize::new(0), ended: Notify::new() }
    }

    pub(crate) async fn take(&self) -> CommandSlot<'_> {
        let free = self.free.acquire().await.expect("never closed");
        CommandSlot { slots: self, _free: free, counted: false }
    }
}

impl CommandSlot<'_> {
    /// The server has accepted the command.
    pub(crate) fn started(&mut self) {
        self.counted = true;
        self.slots.running.fetch_add(1, Ordering::AcqRel);
    }

    /// After the server had no free slot, for the first time at `refused`: waits for one. `false` if there will be none.
    pub(crate) async fn wait_for_another(&self, refused: Instant) -> bool {
        let is_alone = self.slots.running.load(Ordering::Acquire) == 0;
        let is_in_time = refused.elapsed() < if is_alone { IDLE_SLOT_TIMEOUT } else { SLOT_TIMEOUT };
        if is_in_time {
            let _ = tokio::time::timeout(RETRY_INTERVAL, self.slots.ended.notified()).await;
        }
        is_in_time
    }
}

impl Drop for CommandSlot<'_> {
    fn drop(&mut self) {
        if self.counted {
            self.slots.running.fetch_sub(1, Ordering::AcqRel);
            self.slots.ended.notify_waiters();
        }
    }
}

/// Runs a command on a new channel.
pub(crate) async fn run(
    channel: Channel<Msg>,
    command: &str,
    input: impl AsyncRead + Send + Unpin,
) -> Result<CommandOutput, CommandProblem> {
    let (messages, channel) = channel.split();
    let channel = CloseOnDrop::new(channel);
    channel.channel().exec(true, command).await.map_err(|_| CommandProblem::Disconnected)?;
    let mut output = pin!(receive(messages));
    {
        let mut sending = pin!(send(channel.channel(), input));
        tokio::select! {
            // A command may end before it has read everything.
            output = &mut output => return output,
            sent = &mut sending => sent?,
        }
    }
    output.await
}

async fn send(channel: &ChannelWriteHalf<Msg>, mut input: impl AsyncRead + Unpin) -> Result<(), CommandProblem> {
    let mut buffer = BytesMut::new();
    loop {
        buffer.reserve(PIECE_BYTES);
        let size = (&mut input).take(PIECE_BYTES as u64).read_buf(&mut buffer).await.map_err(CommandProblem::Input)?;
        // An error means that the connection or the command has ended, which the receiver tells in detail.
        if size == 0 {
            let _ = channel.eof().await;
            return Ok(());
        }
        if channel.data_bytes(buffer.split().freeze()).await.is_err() {
            return Ok(());
        }
    }
}

async fn receive(mut messages: ChannelReadHalf) -> Result<CommandOutput, CommandProblem> {
    let mut output = CommandOutput { status: None, stdout: Vec::new(), stderr: Vec::new() };
    let mut ended = false;
    while let Some(message) = messages.wait().await {
        match message {
            ChannelMsg::Data { data } => output.stdout.extend_from_slice(&data),
            ChannelMsg::ExtendedData { data, ext: 1 } => output.stderr.extend_from_slice(&data),
            ChannelMsg::ExitStatus { exit_status } => {
                output.status = Some(exit_status);
                ended = true;
            }
            ChannelMsg::ExitSignal { .. } => ended = true,
            ChannelMsg::Failure => return Err(CommandProblem::Refused),
            ChannelMsg::Close => break,
            _ => {}
        }
        if output.stdout.len() + output.stderr.len() > OUTPUT_BYTES {
            return Err(CommandProblem::TooMuchOutput);
        }
    }
    if ended { Ok(output) } else { Err(CommandProblem::Disconnected) }
}
