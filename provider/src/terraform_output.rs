//! Writes a line to the standard output of Terraform, the parent process, between its "Still creating" lines. The plugin protocol
//! has no call for that. The standard error is not used, because some CI systems fail a job that writes to it.

use std::fs::{self, File};
use std::io::{self, Write};
use std::os::fd::OwnedFd;
use std::os::unix::fs::FileTypeExt;

use rustix::fs::OFlags;
use rustix::net::SendFlags;
use rustix::process::{Pid, PidfdFlags, PidfdGetfdFlags, getppid, pidfd_getfd, pidfd_open};
use serde_json::json;
use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;

use crate::terminal;

const STDOUT: i32 = 1;

pub(crate) fn print(text: &str) -> io::Result<()> {
    let terraform = getppid().ok_or(io::ErrorKind::NotFound)?;
    let line = if prints_json(terraform)? { json_message(text)? } else { text.to_owned() };
    write_to_stdout_of(terraform, format!("{line}\n").as_bytes())
}

/// Whether Terraform runs with `-json`, so that each line of its output has to be JSON.
fn prints_json(terraform: Pid) -> io::Result<bool> {
    let command_line = fs::read(format!("/proc/{terraform}/cmdline"))?;
    let mut arguments = String::from_utf8_lossy(&command_line).into_owned();
    for name in ["TF_CLI_ARGS", "TF_CLI_ARGS_apply", "TF_CLI_ARGS_destroy", "TF_CLI_ARGS_test"] {
        arguments = format!("{arguments} {}", std::env::var(name).unwrap_or_default());
    }

    // `/proc` separates arguments with NUL bytes, and the variables with spaces.
    let mut words = arguments.split(['\0', ' ']);
    Ok(words.any(|word| matches!(word, "-json" | "--json" | "-json=true" | "--json=true")))
}

/// A message of Terraform's machine-readable output.
fn json_message(text: &str) -> io::Result<String> {
    let now = OffsetDateTime::now_utc().format(&Rfc3339).map_err(io::Error::other)?;
    Ok(json!({"@level": "warn", "@message": text, "@module": "terraform.ui", "@timestamp": now, "type": "log"})
        .to_string())
}

fn write_to_stdout_of(process: Pid, line: &[u8]) -> io::Result<()> {
    let path = format!("/proc/{process}/fd/{STDOUT}");
    let kind = fs::metadata(&path)?.file_type();
    if kind.is_socket() {
        // A socket cannot be opened by its path.
        rustix::net::send(stdout_of(process)?, line, SendFlags::DONTWAIT | SendFlags::NOSIGNAL)?;
        Ok(())
    } else if kind.is_file() && !appends(process)? {
        // Write through the process's own descriptor. A newly opened one would have its own position in the file, and the
        // process would overwrite the line.
        File::from(stdout_of(process)?).write_all(line)
    } else {
        terminal::open(&path)?.write_all(line)
    }
}

/// Duplicates the process's standard output. Linux's security module Yama and the seccomp filters of containers may deny that.
fn stdout_of(process: Pid) -> io::Result<OwnedFd> {
    let pidfd = pidfd_open(process, PidfdFlags::empty())?;
    Ok(pidfd_getfd(pidfd, STDOUT, PidfdGetfdFlags::empty())?)
}

/// Whether the process's standard output was opened for appending. `fdinfo` shows the flags in octal.
fn appends(process: Pid) -> io::Result<bool> {
    let info = fs::read_to_string(format!("/proc/{process}/fdinfo/{STDOUT}"))?;
    let Some(octal_flags) = info.lines().find_map(|line| line.strip_prefix("flags:")) else { return Ok(false) };
    let Ok(flags) = u32::from_str_radix(octal_flags.trim(), 8) else { return Ok(false) };
    Ok(OFlags::from_bits_retain(flags).contains(OFlags::APPEND))
}

#[cfg(test)]
mod tests {
    use std::io::Read;
    use std::os::unix::net::UnixStream;
    use std::process::{Command, Stdio};

    use super::*;

    /// Writes a line into the output of a process, which then prints its own.
    fn write_before_process(output: impl Into<Stdio>) -> io::Result<()> {
        let mut child =
            Command::new("sh").args(["-c", "read _; echo own"]).stdin(Stdio::piped()).stdout(output).spawn()?;
        let written = write_to_stdout_of(Pid::from_child(&child), b"waiting\n");
        child.wait()?;
        written
    }

    #[test]
    fn lines_reach_pipes_sockets_and_files_without_overwriting() -> io::Result<()> {
        const MAY_BE_DENIED: bool = true;
        const ALWAYS_ALLOWED: bool = false;

        let (pipe, pipe_end) = io::pipe()?;
        let (socket, socket_end) = UnixStream::pair()?;
        let appended = tempfile::NamedTempFile::new()?;
        let truncated = tempfile::NamedTempFile::new()?;
        let outputs: [(Box<dyn Read>, OwnedFd, bool); 4] = [
            (Box::new(pipe), pipe_end.into(), ALWAYS_ALLOWED),
            (Box::new(appended.reopen()?), File::options().append(true).open(&appended)?.into(), ALWAYS_ALLOWED),
            (Box::new(socket), OwnedFd::from(socket_end), MAY_BE_DENIED),
            (Box::new(truncated.reopen()?), File::create(&truncated)?.into(), MAY_BE_DENIED),
        ];
        for (reader, output, may_be_denied) in outputs {
            let expected = match write_before_process(output) {
                Err(error) if may_be_denied && error.kind() == io::ErrorKind::PermissionDenied => "own\n",
                written => written.map(|()| "waiting\nown\n")?,
            };
            assert_eq!(io::read_to_string(reader)?, expected);
        }
        Ok(())
    }
}
