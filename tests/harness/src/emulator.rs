//! Azure Blob Storage and Google Cloud Storage for machines of the lab, which hold everything in memory.

use std::io::{BufRead, BufReader};
use std::net::Ipv4Addr;
use std::process::{Child, Command, Stdio};

use anyhow::{Context, Result};

use crate::program::{installed, workspace};

/// An emulator, which stops when it is dropped or when this process ends.
pub struct Emulator {
    child: Child,
    /// Prefix of a cluster in its bucket.
    pub url: String,
    /// The variable that replaces a cloud identity.
    pub login: String,
}

impl Emulator {
    /// Starts the emulator of Azure. It has no identities, so all clients need credentials.
    pub fn of_azure(host: Ipv4Addr) -> Result<Self> {
        let mut program = Command::new("node");
        program.arg(workspace().join("tests/stores/azurite.js")).arg(installed("azurite")?);
        Self::start(program, host, "AZURE_STORAGE_ACCOUNT_KEY=$AZURE_STORAGE_ACCOUNT_KEY")
    }

    /// Starts the emulator of Google Cloud Storage, which allows all requests.
    pub fn of_google(host: Ipv4Addr) -> Result<Self> {
        Self::start(Command::new(installed("google")?), host, "GOOGLE_SKIP_SIGNATURE=true")
    }

    fn start(mut program: Command, host: Ipv4Addr, login: &str) -> Result<Self> {
        // It serves as long as its standard input is open.
        let command = format!("echo \"$LOCKGATE_TEST_URL {login}\"; exec cat");
        program.args(["sh", "-c", &command]).env("LOCKGATE_TEST_HOST", host.to_string());
        let mut child = program.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn()?;
        let mut line = String::new();
        BufReader::new(child.stdout.take().context("no output")?).read_line(&mut line)?;
        let (url, login) = line.trim().split_once(' ').context("the emulator did not start")?;
        Ok(Self { child, url: url.to_owned(), login: login.to_owned() })
    }
}

impl Drop for Emulator {
    fn drop(&mut self) {
        drop(self.child.stdin.take());
        let _ = self.child.wait();
    }
}
