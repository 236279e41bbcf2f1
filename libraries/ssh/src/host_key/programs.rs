//! Asks other programs about a host's key: `KnownHostsCommand`, and `ssh-keygen` for a revocation list.

use std::io::ErrorKind;
use std::path::Path;
use std::process::{Output, Stdio};
use std::time::Duration;

use russh::keys::{PublicKey, PublicKeyOrCertificate};
use tokio::io::AsyncWriteExt;
use tokio::process::Command;

use super::fingerprint;
use crate::known_hosts::{key_text, public_key};
use crate::text_file;
use crate::tokens::Tokens;

/// The time limit for these programs, which may ask a directory service.
const PROGRAM_TIMEOUT: Duration = Duration::from_secs(20);

/// The start of a key revocation list, as `ssh-keygen -k` writes it.
const REVOCATION_LIST_MARK: &str = "SSHKRL\n";

/// A program that prints lines of `known_hosts`. No shell runs it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct KnownHostsCommand {
    pub(crate) program: String,
    pub(crate) arguments: Vec<String>,
    pub(crate) tokens: Tokens,
}

impl KnownHostsCommand {
    /// Runs the program and returns its output. `name` is the host's name in `known_hosts`.
    ///
    /// `key` is the key that the host has presented. It is `None` before the handshake, when the output only serves to
    /// order the algorithms.
    pub(super) async fn lines(&self, name: &str, key: Option<&PublicKey>) -> Result<String, String> {
        let text = key.map(key_text);
        let (kind, base64) = text.as_ref().and_then(|text| text.split_once(' ')).unwrap_or(("NONE", "NONE"));

        // The tokens are OpenSSH's: `%H` is the host, `%I` the reason for the call, and `%t`, `%K` and `%f` are the
        // key's type, content and fingerprint.
        let tokens = self.tokens.clone().with('H', name).with('t', kind).with('K', base64);
        let tokens = match key {
            Some(key) => tokens.with('I', "HOSTNAME").with('f', fingerprint(key)),
            None => tokens.with('I', "ORDER").with('f', "NONE"),
        };

        let arguments = self.arguments.iter().map(|argument| tokens.expand(argument));
        let output = run(Command::new(&self.program).args(arguments), "").await?;
        if output.status.success() {
            Ok(String::from_utf8_lossy(&output.stdout).into_owned())
        } else {
            Err(failure(&output))
        }
    }
}

/// Whether a file of `RevokedHostKeys`, with public keys or a revocation list, includes the key or its authority.
pub(super) async fn is_revoked(file: &Path, presented: &PublicKeyOrCertificate) -> Result<bool, String> {
    let text = text_file::read(file).map_err(|error| error.to_string())?;
    let key = presented.public_key();
    let certificate = presented.certificate();
    if !text.starts_with(REVOCATION_LIST_MARK) {
        let authority = certificate.map(|certificate| certificate.signature_key());
        let mut revoked_keys = text.lines().filter_map(public_key);
        return Ok(revoked_keys
            .any(|revoked_key| revoked_key.key_data() == key.key_data() || Some(revoked_key.key_data()) == authority));
    }

    let line = match certificate {
        Some(certificate) => certificate.to_openssh().map_err(|error| error.to_string())?,
        None => key_text(&key),
    };
    let output = run(Command::new("ssh-keygen").arg("-Qf").arg(file).arg("/dev/stdin"), &line).await?;
    // `ssh-keygen -Q` exits with 1 for a revoked key.
    match output.status.code() {
        Some(0) => Ok(false),
        Some(1) => Ok(true),
        _ => Err(failure(&output)),
    }
}

async fn run(command: &mut Command, input: &str) -> Result<Output, String> {
    let program = command.as_std().get_program().to_string_lossy().into_owned();
    command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).kill_on_drop(true);

    let output = match tokio::time::timeout(PROGRAM_TIMEOUT, output_for_input(command, input)).await {
        Ok(output) => output,
        Err(_) => Err(ErrorKind::TimedOut.into()),
    };
    output.map_err(|error| format!("{program}: {error}"))
}

async fn output_for_input(command: &mut Command, input: &str) -> std::io::Result<Output> {
    let mut child = command.spawn()?;
    // Writing fails if the program exits without reading. Its exit status is then the more useful error.
    let _ = child.stdin.take().expect("piped").write_all(input.as_bytes()).await;
    child.wait_with_output().await
}

fn failure(output: &Output) -> String {
    format!("{} ({})", String::from_utf8_lossy(&output.stderr).trim(), output.status).trim_start().to_owned()
}
