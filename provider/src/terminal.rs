//! Prints progress messages, at a terminal or into the log of a CI job. Terraform shows a provider's messages only after its call
//! has ended, so without this an apply could not say what it is waiting for.

use std::fs::{File, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::OpenOptionsExt;

use rustix::fs::OFlags;

const TERMINAL: &str = "/dev/tty";

/// Writes a line to the terminal from which Terraform was started. Without a terminal, and in automation, the line goes
/// to Terraform's output.
pub(crate) fn print(text: &str) {
    if cfg!(test) {
        return;
    }

    let line: String = text.chars().map(|character| if character.is_control() { ' ' } else { character }).collect();
    let in_automation = std::env::var_os("TF_IN_AUTOMATION").is_some_and(|value| !value.is_empty());
    let terminal = if in_automation { None } else { open(TERMINAL).ok() };

    let result = match terminal {
        Some(mut terminal) => terminal.write_all(format!("{line}\n").as_bytes()),
        #[cfg(target_os = "linux")]
        None => crate::terraform_output::print(&line),
        #[cfg(not(target_os = "linux"))]
        None => Ok(()),
    };
    if let Err(error) = result {
        tracing::debug!(%error, "progress not printed");
    }
}

/// Opens a terminal, pipe or file so that neither this call nor a write waits.
pub(crate) fn open(path: &str) -> io::Result<File> {
    // `NOCTTY` keeps a terminal from becoming the controlling terminal of this process.
    let flags = OFlags::NOCTTY | OFlags::NONBLOCK;
    OpenOptions::new().append(true).custom_flags(flags.bits().cast_signed()).open(path)
}
