//! Runs a command on a host, sends its input and collects its output.

use std::pin::pin;

use bytes::BytesMut;
use russh::client::Msg;
use russh::{Channel, ChannelMsg, ChannelReadHalf, ChannelWriteHalf};
use tokio::io::{AsyncRead, AsyncReadExt};

use crate::stream::CloseOnDrop;

/// The most output that is kept of one command, so that a mistake such as reading a device cannot use up all memory.
const OUTPUT_BYTES: usize = 512 << 20;

/// Input is sent in pieces of this size: the largest that fits into one packet.
const PIECE_BYTES: usize = 32 << 10;

/// The type of extended data that carries the standard error (`SSH_EXTENDED_DATA_STDERR`).
const STDERR_DATA: u32 = 1;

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

/// Runs a command on a new channel.
pub(crate) async fn run(
    channel: Channel<Msg>,
    command: &str,
    input: impl AsyncRead + Send + Unpin,
) -> Result<CommandOutput, CommandProblem> {
    let (messages, channel) = channel.split();
    let channel = CloseOnDrop::new(channel);
    let want_reply = true;
    channel.channel().exec(want_reply, command).await.map_err(|_| CommandProblem::Disconnected)?;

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

        // Sending fails when the connection or the command has ended, which `receive` reports in detail.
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
            ChannelMsg::ExtendedData { data, ext: STDERR_DATA } => output.stderr.extend_from_slice(&data),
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
