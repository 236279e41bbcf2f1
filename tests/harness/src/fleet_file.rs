//! A `fleet.toml` and the command line that uses it.

use std::fmt::Write;
use std::io::{BufRead, BufReader};
use std::path::{Path, PathBuf};
use std::process::{Command, Output, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};

use crate::broker::binary;
use crate::lab::Lab;

/// What the hosts need to access the bucket. The bucket accepts all credentials, so tests look for this one where it does not belong.
pub const SECRET: &str = "a-secret-of-the-bucket";

pub struct FleetFile {
    path: PathBuf,
    /// The program `lockgate` to run.
    program: PathBuf,
    variables: Vec<(&'static str, String)>,
}

/// What a command printed with `--json`, with the time of each line since its start.
pub struct FleetRun {
    pub lines: Vec<(Duration, Value)>,
    pub duration: Duration,
}

impl FleetFile {
    /// A file in `folder` with machines of a lab, as brokers of the cluster or as single brokers.
    pub fn write(folder: &Path, lab: &Lab, cluster: Option<&str>, hosts: &[&str], more: &str) -> Result<Self> {
        std::fs::write(
            folder.join("environment"),
            format!("AWS_ACCESS_KEY_ID=test\nAWS_SECRET_ACCESS_KEY={SECRET}\n"),
        )?;
        // These JSON strings are TOML strings, too.
        let mut text = String::new();
        if let Some(cluster) = cluster {
            let _ = writeln!(text, "cluster = {}\nenvironment_file = \"environment\"", json!(cluster));
        }
        let _ = writeln!(text, "{more}\n[ssh]\nuser = \"root\"");
        let _ =
            writeln!(text, "private_key_file = {}\nknown_hosts_file = {}", json!(lab.key()), json!(lab.known_hosts()?));
        text.push_str("[hosts]\n");
        for name in hosts {
            let _ =
                writeln!(text, "{name} = {{ address = \"{}\", zone = \"zone-{name}\" }}", lab.machine(name).address);
        }
        Self::with_text(folder, &text)
    }

    pub fn with_text(folder: &Path, text: &str) -> Result<Self> {
        let path = folder.join("fleet.toml");
        std::fs::write(&path, text)?;
        Ok(Self { path, program: binary("lockgate")?, variables: Vec::new() })
    }

    /// Uses another program, which also is the one that gets uploaded.
    pub fn with_program(self, program: PathBuf) -> Self {
        Self { program, ..self }
    }

    /// Sets an environment variable of its commands.
    pub fn with_variable(mut self, name: &'static str, value: String) -> Self {
        self.variables.push((name, value));
        self
    }

    pub fn command(&self, args: &[&str]) -> Command {
        let mut command = Command::new(&self.program);
        command.arg("fleet").args(args).arg("--file").arg(&self.path);
        // The keys and the jump host of the user who runs the tests have no part in them.
        command.env_remove("SSH_AUTH_SOCK").env_remove("LOCKGATE_SSH").stdin(Stdio::null());
        command.envs(self.variables.iter().cloned());
        command
    }

    /// The output of a command that succeeds.
    pub fn done(&self, args: &[&str]) -> Result<String> {
        let began = Instant::now();
        let Output { status, stdout, stderr } = self.command(args).output()?;
        let printed = String::from_utf8(stdout)?;
        let error_output = String::from_utf8_lossy(&stderr);
        ensure!(status.success(), "fleet {args:?}: {status}\n{printed}{error_output}");
        ensure!(!printed.contains(SECRET) && !error_output.contains(SECRET), "fleet {args:?} prints a secret");
        println!("fleet {args:?}: {:.1?}", began.elapsed());
        Ok(printed)
    }

    /// The exit status and the errors of a command that fails.
    pub fn refused(&self, args: &[&str]) -> Result<(Option<i32>, String)> {
        let output = self.command(args).output()?;
        ensure!(
            !output.status.success(),
            "fleet {args:?} succeeded unexpectedly: {}",
            String::from_utf8_lossy(&output.stdout)
        );
        Ok((output.status.code(), String::from_utf8(output.stderr)?))
    }

    /// Runs a command that succeeds with `--json`.
    pub fn run(&self, args: &[&str]) -> Result<FleetRun> {
        let errors = tempfile::NamedTempFile::new()?;
        let began = Instant::now();
        let mut command = self.command(&[args, &["--json"]].concat());
        let mut child = command.stdout(Stdio::piped()).stderr(errors.reopen()?).spawn()?;
        let mut lines = vec![];
        for line in BufReader::new(child.stdout.take().context("standard output")?).lines() {
            let line = line?;
            lines.push((began.elapsed(), serde_json::from_str(&line).with_context(|| line.clone())?));
        }
        let status = child.wait()?;
        let run = FleetRun { lines, duration: began.elapsed() };
        let error_output = std::fs::read_to_string(errors.path())?;
        ensure!(status.success(), "fleet {args:?}: {status}\n{error_output}\n{}", run.text());
        println!("fleet {args:?}: {:.1?}, {:.1?} of them for uploads", run.duration, run.uploading());
        Ok(run)
    }
}

impl FleetRun {
    /// The time in which at least one host received the program.
    pub fn uploading(&self) -> Duration {
        let steps = |wanted: bool| {
            self.lines.iter().filter(move |line| (line.1["step"] == "uploading") == wanted).map(|(at, _)| *at)
        };
        let Some(first) = steps(true).next() else { return Duration::ZERO };
        let last = steps(true).next_back().unwrap_or(first);
        // The last report comes before the end of the upload.
        steps(false).find(|at| *at >= last).unwrap_or(last) - first
    }

    /// Names of the hosts that had this step.
    pub fn hosts(&self, step: &str) -> Vec<&str> {
        let mut hosts: Vec<_> = self
            .lines
            .iter()
            .filter(|(_, line)| line["step"] == step)
            .filter_map(|(_, line)| line["host"].as_str())
            .collect();
        hosts.sort_unstable();
        hosts.dedup();
        hosts
    }

    /// The last line: the changes of each host.
    pub fn changes(&self) -> Result<&Value> {
        let (_, last) = self.lines.last().context("nothing was printed")?;
        last.get("hosts").with_context(|| format!("no changes: {last}"))
    }

    pub fn text(&self) -> String {
        self.lines.iter().map(|(at, line)| format!("{at:.1?} {line}\n")).collect()
    }
}
