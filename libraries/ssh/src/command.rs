//! Runs a command on a host, sends its input and collects its output.

use std::pin::pin;

use bytes::BytesMut;
use russh::client::Msg;
use russh::{Channel, ChannelMsg, ChannelReadHalf, ChannelWriteHalf};
use tokio::io::{AsyncRead, AsyncReadExt};

use crate::stream::CloseOnDrop;

/// The most output that is kept of one command, so that a mistake such as reading a device cannot use up all memory.
const MAX_OUTPUT_BYTES: usize = 512 << 20;

/// Input is sent in pieces of this size: the largest that fits into one packet.
const PIECE_BYTES: usize = 32 << 10;

const SSH_EXTENDED_DATA_STDERR: u32 = 1;
/// From the reply, [`receive`] learns whether the server refuses the command.
const WANT_REPLY: bool = true;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CommandOutput {
    /// Exit status. `None` if a signal ended the command.
    pub status: Option<u32>,
    pub stdout: Vec<u8>,
    pub stderr: Vec<u8>,
}

#[derive(Debug)]
pub(crate) enum CommandProblem {
    Disconnected,
    /// The server starts no commands for this user.
    Refused,
    Input(std::io::Error),
    TooMuchOutput,
}

pub(crate) async fn run(
    channel: Channel<Msg>,
    command: &str,
    input: impl AsyncRead + Send + Unpin,
) -> Result<CommandOutput, CommandProblem> {
    let (read_half, write_half) = channel.split();
    let writer = CloseOnDrop::new(write_half);
    writer.channel().exec(WANT_REPLY, command).await.map_err(|_| CommandProblem::Disconnected)?;

    let mut receive_output = pin!(receive(read_half));
    {
        let mut send_input = pin!(send(writer.channel(), input));
        tokio::select! {
            // A command may end before it has read all of its input.
            output = &mut receive_output => return output,
            send_result = &mut send_input => send_result?,
        }
    }
    receive_output.await
}

/// Sends the command's standard input, followed by EOF. Fails only if `input` cannot be read.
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
    let mut has_exited = false;
    while let Some(message) = messages.wait().await {
        match message {
            ChannelMsg::Data { data } => output.stdout.extend_from_slice(&data),
            ChannelMsg::ExtendedData { data, ext: SSH_EXTENDED_DATA_STDERR } => output.stderr.extend_from_slice(&data),
            ChannelMsg::ExitStatus { exit_status } => {
                output.status = Some(exit_status);
                has_exited = true;
            }
            ChannelMsg::ExitSignal { .. } => has_exited = true,
            ChannelMsg::Failure => return Err(CommandProblem::Refused),
            ChannelMsg::Close => break,
            _ => {}
        }

        if output.stdout.len() + output.stderr.len() > MAX_OUTPUT_BYTES {
            return Err(CommandProblem::TooMuchOutput);
        }
    }

    if has_exited { Ok(output) } else { Err(CommandProblem::Disconnected) }
}
