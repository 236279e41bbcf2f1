//! `ProxyCommand`: a program that carries the connection, as those of Session Manager, IAP and Teleport do.
//!
//! The SSH traffic runs over the program's standard input and output, or, with `ProxyUseFdpass`, over a socket that the
//! program passes to us. A [`ProxyReport`] collects its standard error and exit status for error messages. When the
//! [`ProxyStream`] is dropped, a second process, the [`WATCHDOG`], stops the program.

use std::io::{self, IoSliceMut, IsTerminal, Write};
use std::mem::MaybeUninit;
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream as StdUnixStream;
use std::pin::Pin;
use std::process::Stdio;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use parking_lot::Mutex;
use rustix::net::{RecvAncillaryBuffer, RecvAncillaryMessage, RecvFlags, recvmsg};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, Interest, ReadBuf};
use tokio::net::UnixStream;
use tokio::process::{Child, ChildStderr, Command};
use tokio::sync::{oneshot, watch};
use tokio::time::timeout;

use crate::error::SshError;
use crate::limits::PROXY_STDERR_BYTES;
use crate::transport::Transport;

/// How long an error waits for the program's exit status and last messages. It is longer than [`WATCHDOG`] takes.
const EXIT_TIMEOUT: Duration = Duration::from_secs(3);

/// Time for the rest of the standard error of a program that has ended. Its children may keep the pipe open.
const STDERR_TIMEOUT: Duration = Duration::from_millis(200);

/// A script that waits until its own input is closed, and then stops the proxy program, whose process id is `$1`: with
/// SIGHUP as OpenSSH does, and with SIGKILL a second later. It is a separate process, so that it works even if ours is
/// killed. Closing the proxy's input is not enough, because some programs, such as `nc`, keep running.
///
/// `read` returns when the input is closed. `kill -s 0` sends no signal, and fails once the program is gone.
const WATCHDOG: &str = r#"read -r line; kill -s HUP "$1"
for n in 1 2 3 4 5 6 7 8 9 10; do sleep 0.1; kill -s 0 "$1" || exit; done; kill -s KILL "$1""#;

/// Exit statuses of a shell that cannot run or find a program.
const NOT_STARTED_EXIT_STATUSES: [i32; 2] = [126, 127];

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ProxyCommand {
    /// The command line with its tokens replaced. It may contain a password, so no message shows it.
    pub(crate) text: String,
    /// `ProxyUseFdpass`: the program returns a connected socket and ends.
    pub(crate) passes_socket: bool,
}

/// The last bytes of the program's standard error, and its exit status.
#[derive(Clone)]
pub(crate) struct ProxyReport {
    stderr: Arc<Mutex<Vec<u8>>>,
    /// Updated once, when the program has ended.
    exit_status: watch::Receiver<ProgramStatus>,
}

#[derive(Clone, Copy)]
enum ProgramStatus {
    Running,
    Exited(i32),
    /// A signal has ended the program, or waiting for it has failed.
    EndedWithoutCode,
}

impl ProgramStatus {
    /// The exit code, if the program has reported a failure with it.
    fn failure_code(self) -> Option<i32> {
        match self {
            Self::Running | Self::EndedWithoutCode | Self::Exited(0) => None,
            Self::Exited(code) => Some(code),
        }
    }
}

/// The connection through the program, which ends when this is dropped.
pub(crate) struct ProxyStream {
    inner: Box<dyn Transport>,
    _stop_on_drop: oneshot::Sender<()>,
}

struct ProxyProcess {
    child: Child,
    /// With `ProxyUseFdpass`, the Unix socket over which the program will pass its connection.
    fdpass_socket: Option<UnixStream>,
}

impl ProxyCommand {
    /// Starts the program. With `ProxyUseFdpass`, it has to return its socket within `socket_timeout`.
    pub(crate) async fn start(
        &self,
        host: &str,
        socket_timeout: Duration,
    ) -> Result<(ProxyStream, ProxyReport), SshError> {
        let shell = std::env::var("SHELL").ok().filter(|shell| !shell.is_empty()).unwrap_or("/bin/sh".to_owned());
        let problem =
            |error| SshError::Settings(format!("the ProxyCommand for {host} cannot be started with {shell}: {error}"));
        let ProxyProcess { mut child, fdpass_socket } = self.spawn(&shell).map_err(problem)?;
        let output = child.stdout.take();
        let input = child.stdin.take();
        let (stop_on_drop, report) = supervise(child).map_err(problem)?;

        let inner: Box<dyn Transport> = match fdpass_socket {
            None => Box::new(tokio::io::join(output.expect("both are piped"), input.expect("both are piped"))),
            Some(socket) => match timeout(socket_timeout, receive_socket(&socket)).await {
                Ok(Ok(stream)) => Box::new(stream),
                Ok(Err(_)) | Err(_) => {
                    drop(stop_on_drop);
                    return Err(report.failure(host, "returned no socket, which ProxyUseFdpass requires").await);
                }
            },
        };
        Ok((ProxyStream { inner, _stop_on_drop: stop_on_drop }, report))
    }

    /// Runs the command line in `shell`.
    ///
    /// The program stays in our process group, so that it may ask for a password on the terminal.
    fn spawn(&self, shell: &str) -> io::Result<ProxyProcess> {
        let mut command = Command::new(shell);
        command.arg("-c").arg(format!("exec {}", self.text)).stderr(Stdio::piped());
        if !self.passes_socket {
            let child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn()?;
            return Ok(ProxyProcess { child, fdpass_socket: None });
        }

        let (our_end, program_end) = StdUnixStream::pair()?;
        let our_end = register_with_tokio(our_end)?;
        let program_end = OwnedFd::from(program_end);
        let child = command.stdin(program_end.try_clone()?).stdout(program_end).spawn()?;
        Ok(ProxyProcess { child, fdpass_socket: Some(our_end) })
    }
}

/// Collects the program's messages, and ends it when the returned sender is dropped.
fn supervise(mut child: Child) -> io::Result<(oneshot::Sender<()>, ProxyReport)> {
    let mut watchdog = match spawn_watchdog(&child) {
        Ok(watchdog) => watchdog,
        Err(error) => {
            let _ = child.start_kill();
            return Err(error);
        }
    };

    let (stop_on_drop, stop_signal) = oneshot::channel();
    let (status_sender, exit_status) = watch::channel(ProgramStatus::Running);
    let report = ProxyReport { stderr: Arc::default(), exit_status };
    let stderr = child.stderr.take().expect("piped");
    let stderr_task = tokio::spawn(collect(stderr, report.stderr.clone()));

    tokio::spawn(async move {
        let status = wait_for_exit(&mut child, &mut watchdog, stop_signal).await;
        let _ = timeout(STDERR_TIMEOUT, stderr_task).await;
        status_sender.send_replace(status);
    });
    Ok((stop_on_drop, report))
}

fn spawn_watchdog(program: &Child) -> io::Result<Child> {
    let script_name = "lockgate-proxy-watchdog";
    let process_id = program.id().expect("not awaited yet").to_string();

    let mut command = Command::new("/bin/sh");
    command.args(["-c", WATCHDOG, script_name, &process_id]);
    // In a process group of its own, the watchdog survives a signal to ours, such as that of Ctrl-C.
    command.process_group(0);
    command.stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::null());
    command.spawn()
}

/// Waits until the program ends by itself, or stops it on `stop_signal`.
async fn wait_for_exit(child: &mut Child, watchdog: &mut Child, stop_signal: oneshot::Receiver<()>) -> ProgramStatus {
    let status = tokio::select! {
        status = child.wait() => {
            // Stop the watchdog, or it might signal another process that reuses the id.
            let _ = watchdog.start_kill();
            status
        }
        _ = stop_signal => {
            // Closing its input makes the watchdog stop the program.
            drop(watchdog.stdin.take());
            child.wait().await
        }
    };

    let _ = watchdog.wait().await;
    match status.ok().and_then(|status| status.code()) {
        Some(code) => ProgramStatus::Exited(code),
        None => ProgramStatus::EndedWithoutCode,
    }
}

/// Reads the program's standard error, and keeps its last bytes in `tail`.
async fn collect(mut stderr: ChildStderr, tail: Arc<Mutex<Vec<u8>>>) {
    // A person has to see requests such as to touch a security key, or to log in with a browser.
    let is_shown = io::stderr().is_terminal();
    let mut piece = [0; 1024];
    while let Ok(size @ 1..) = stderr.read(&mut piece).await {
        if is_shown {
            let _ = io::stderr().write_all(&piece[..size]);
        }

        let mut tail = tail.lock();
        tail.extend_from_slice(&piece[..size]);
        let excess_bytes = tail.len().saturating_sub(PROXY_STDERR_BYTES);
        tail.drain(..excess_bytes);
    }
}

/// Takes the file descriptor that the next message on a Unix socket carries.
fn receive_descriptor(from: &UnixStream) -> io::Result<OwnedFd> {
    let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(1))];
    let mut messages = RecvAncillaryBuffer::new(&mut space);
    // The descriptor is attached to one byte of ordinary data, which has no meaning.
    let mut data = [0];
    recvmsg(from, &mut [IoSliceMut::new(&mut data)], &mut messages, RecvFlags::empty())?;

    let socket = messages.drain().find_map(|message| match message {
        RecvAncillaryMessage::ScmRights(mut sockets) => sockets.next(),
        _ => None,
    });
    socket.ok_or_else(|| io::Error::from(io::ErrorKind::UnexpectedEof))
}

async fn receive_socket(from: &UnixStream) -> io::Result<UnixStream> {
    let socket = from.async_io(Interest::READABLE, || receive_descriptor(from)).await?;

    rustix::io::fcntl_setfd(&socket, rustix::io::FdFlags::CLOEXEC)?;
    // The socket may be TCP or of any other family. `UnixStream` can read and write all of them.
    let _ = rustix::net::sockopt::set_tcp_nodelay(&socket, true);
    register_with_tokio(socket.into())
}

fn register_with_tokio(socket: StdUnixStream) -> io::Result<UnixStream> {
    socket.set_nonblocking(true)?;
    UnixStream::from_std(socket)
}

impl ProxyReport {
    /// The program's last messages in one line, to follow an error. Empty if there are none.
    pub(crate) fn messages(&self) -> String {
        let text = String::from_utf8_lossy(&self.stderr.lock()).replace(char::is_control, " ");
        let words: Vec<_> = text.split_whitespace().collect();
        if words.is_empty() { String::new() } else { format!(". The ProxyCommand printed: {}", words.join(" ")) }
    }

    /// Explains why no connection was made. `event` continues the sentence "its ProxyCommand …".
    ///
    /// Drop the stream first: this waits for the program to exit.
    pub(crate) async fn failure(&self, host: &str, event: &str) -> SshError {
        let mut exit_status = self.exit_status.clone();
        let _ = timeout(EXIT_TIMEOUT, exit_status.changed()).await;
        let failure_code = exit_status.borrow().failure_code();

        let status_text = failure_code.map_or_else(String::new, |code| format!(" (exit status {code})"));
        let message =
            format!("cannot connect over SSH to {host}: its ProxyCommand {event}{status_text}{}", self.messages());
        match failure_code {
            Some(code) if NOT_STARTED_EXIT_STATUSES.contains(&code) => SshError::Settings(message),
            _ => SshError::Unreachable(message),
        }
    }
}

impl AsyncRead for ProxyStream {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.inner).poll_read(cx, buf)
    }
}

impl AsyncWrite for ProxyStream {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.inner).poll_write(cx, buf)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.inner).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.inner).poll_shutdown(cx)
    }
}
