//! Reads passwords from a terminal without echo, a file or standard input. They are never flags, since all users of the
//! machine can read the command line.

use std::io::{self, BufRead, IsTerminal, Write};
use std::os::fd::AsFd;
use std::path::{Path, PathBuf};

use lockgate_client::Secret;
use lockgate_common::text;
use rustix::termios::{LocalModes, OptionalActions, Termios, tcgetattr, tcsetattr};

use super::failure::{CliError, CliResult};

/// Reads the password for `user` from the file, else from the terminal (twice), else from standard input.
pub(super) fn read_password(user: &str, file: Option<&PathBuf>) -> CliResult<Secret> {
    let password = match file {
        Some(path) => read_file(path)?,
        None if io::stdin().is_terminal() => {
            let password = prompt_password(&format!("Password for {user}: "))?;
            let repetition = prompt_password("Once more: ")?;
            if repetition != password {
                return Err(CliError::Text("The passwords do not match; nothing was done.".to_owned()));
            }
            password
        }
        None => read_file(Path::new("-"))?,
    };

    if password.is_empty() {
        return Err(CliError::Text(format!("The password for {user} is empty; nothing was done.")));
    }
    Ok(Secret::new(password))
}

/// `-` is standard input.
fn read_file(path: &Path) -> CliResult<String> {
    let result = if path.as_os_str() == "-" { text::first_line(io::stdin().lock()) } else { text::read_secret(path) };
    let password = result.map_err(|error| unreadable(path, error))?;
    warn_of_spaces(path, &password);
    Ok(password)
}

pub(super) fn unreadable(path: &Path, error: io::Error) -> CliError {
    CliError::File(format!("The password file {} cannot be read", path.display()), error)
}

/// Warns of whitespace around a password. It is hard to find otherwise: editors hide it, and the login simply fails.
pub(super) fn warn_of_spaces(path: &Path, password: &str) {
    if password.trim() != password {
        let place = if path.as_os_str() == "-" { Path::new("standard input") } else { path };
        eprintln!(
            "lockgate: warning: the password in {} begins or ends with whitespace, which counts as a part of it",
            place.display()
        );
    }
}

fn prompt_password(prompt: &str) -> CliResult<String> {
    eprint!("{prompt}");
    io::stderr().flush()?;

    let mut line = String::new();
    {
        let _guard = EchoGuard::new()?;
        io::stdin().lock().read_line(&mut line)?;
    }

    eprintln!();
    Ok(line.trim_end_matches(['\r', '\n']).to_owned())
}

/// Disables the terminal's echo until it is dropped.
struct EchoGuard {
    before: Termios,
}

impl EchoGuard {
    fn new() -> io::Result<Self> {
        let stdin = io::stdin();
        let before = tcgetattr(stdin.as_fd())?;
        let mut quiet = before.clone();
        quiet.local_modes.remove(LocalModes::ECHO);
        tcsetattr(stdin.as_fd(), OptionalActions::Flush, &quiet)?;
        Ok(Self { before })
    }
}

impl Drop for EchoGuard {
    fn drop(&mut self) {
        // Fails only if the terminal is closed.
        let _ = tcsetattr(io::stdin().as_fd(), OptionalActions::Now, &self.before);
    }
}
