//! OpenSSH's server on a loopback port, for the current user, with keys, config and log of its own.

use std::collections::HashMap;
use std::fs;
use std::io::ErrorKind;
use std::net::{Ipv4Addr, Shutdown, TcpListener, TcpStream};
use std::os::fd::OwnedFd;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::thread;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use tempfile::TempDir;

use crate::command::stdout_of;

/// The full path of the server, because Debian does not have it in the `PATH` of users.
const SSHD: &str = "/usr/sbin/sshd";

/// File name of the key that may log in.
pub const CLIENT_KEY: &str = "client";

/// Runs until dropped. Each connection has a server process of its own, which ends with the connection, so nothing remains even if the test
/// is killed.
pub struct Sshd {
    folder: TempDir,
    user: String,
    port: u16,
    shared: Arc<Shared>,
}

#[derive(Default)]
struct Shared {
    stopped: AtomicBool,
    accepted: AtomicUsize,
    open: Mutex<HashMap<usize, TcpStream>>,
}

impl Sshd {
    /// A line of a client's config that reaches this server without its port, and so is not among its [`Self::connections`].
    pub const PROXY_COMMAND: &str = "ProxyCommand /usr/sbin/sshd -i -f DIR/sshd_config -E DIR/log";

    /// Accepts [`CLIENT_KEY`], and allows commands and forwarding.
    pub fn start() -> Result<Self> {
        Self::configured("")
    }

    /// Starts with more lines of `sshd_config`, which win over the usual ones. `DIR` stands for the fixture's folder.
    pub fn configured(lines: &str) -> Result<Self> {
        crate::program::needs("ssh");
        ensure!(Path::new(SSHD).exists(), "{SSHD} is missing: scripts/requirements ssh");

        let folder = tempfile::tempdir()?;
        let path = folder.path().display().to_string();
        let user = stdout_of(Command::new("id").arg("-un"))?.trim().to_owned();
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
        let port = listener.local_addr()?.port();
        let sshd = Self { folder, user, port, shared: Arc::default() };

        sshd.make_key("host", "ed25519")?;
        let public = sshd.make_key(CLIENT_KEY, "ed25519")?;
        fs::write(sshd.file("authorized_keys"), public)?;
        fs::write(sshd.file("known_hosts"), format!("[127.0.0.1]:{port} {}\n", sshd.host_key()?))?;

        // Bash reads the user's ~/.bashrc only in a first shell, and that file may take long or print something.
        let config = format!(
            "{lines}\nHostKey DIR/host\nAuthorizedKeysFile DIR/authorized_keys\nStrictModes no\nUsePAM no\nPidFile none\n\
             PermitRootLogin yes\nPasswordAuthentication no\nKbdInteractiveAuthentication no\nPrintMotd no\nPrintLastLog no\n\
             LogLevel DEBUG1\nSetEnv SHLVL=9\n"
        );
        fs::write(sshd.file("sshd_config"), config.replace("DIR", &path))?;
        // The system's service makes this folder when it starts.
        if sshd.user == "root" {
            fs::create_dir_all("/run/sshd")?;
        }
        stdout_of(Command::new(SSHD).args(["-t", "-f"]).arg(sshd.file("sshd_config")))?;

        let shared = sshd.shared.clone();
        let folder = sshd.folder.path().to_owned();
        thread::spawn(move || accept(&listener, &folder, &shared));
        Ok(sshd)
    }

    /// The address in the form that `--ssh` takes: `USER@127.0.0.1:PORT`.
    pub fn address(&self) -> String {
        format!("{}@127.0.0.1:{}", self.user, self.port)
    }

    pub fn user(&self) -> &str {
        &self.user
    }

    pub fn port(&self) -> u16 {
        self.port
    }

    /// A file of the fixture: `authorized_keys`, `known_hosts`, `sshd_config`, keys, and whatever a test puts there.
    pub fn file(&self, name: &str) -> PathBuf {
        self.folder.path().join(name)
    }

    /// A key that may log in.
    pub fn private_key_file(&self) -> PathBuf {
        self.file(CLIENT_KEY)
    }

    /// A `known_hosts` file that lists this server.
    pub fn known_hosts_file(&self) -> PathBuf {
        self.file("known_hosts")
    }

    /// The server's public key without a comment: `ssh-ed25519 AAAA…`.
    pub fn host_key(&self) -> Result<String> {
        let text = fs::read_to_string(self.file("host.pub"))?;
        let fields: Vec<_> = text.split_whitespace().take(2).collect();
        Ok(fields.join(" "))
    }

    /// Makes a key pair without a passphrase, and returns the line with the public key.
    pub fn make_key(&self, name: &str, kind: &str) -> Result<String> {
        let file = self.file(name);
        stdout_of(Command::new("ssh-keygen").args(["-q", "-N", "", "-C", name, "-t", kind, "-f"]).arg(&file))?;
        Ok(fs::read_to_string(file.with_extension("pub"))?)
    }

    /// A `PATH` for programs under test whose `ssh` reads `config` instead of `~/.ssh/config`. Write it as in the manual, with `DIR` for the
    /// fixture's folder; this server, its key and its `known_hosts` are set already for addresses that the config does not mention.
    pub fn path_with_config(&self, config: &str) -> Result<String> {
        let folder = self.folder.path().display().to_string();
        let config = format!(
            "{config}\nHost *\n  IdentityFile DIR/{CLIENT_KEY}\n  IdentityAgent none\n  UserKnownHostsFile DIR/known_hosts\n"
        );
        fs::write(self.file("ssh_config"), config.replace("DIR", &folder))?;
        let ssh = stdout_of(Command::new("sh").args(["-c", "command -v ssh"]))?;
        let programs = self.file("bin");
        fs::create_dir_all(&programs)?;
        let program = programs.join("ssh");
        fs::write(&program, format!("#!/bin/sh\nexec {} -F '{folder}/ssh_config' \"$@\"\n", ssh.trim()))?;
        fs::set_permissions(&program, fs::Permissions::from_mode(0o755))?;
        Ok(format!("{}:{}", programs.display(), std::env::var("PATH").unwrap_or_default()))
    }

    /// Connections so far, whether they logged in or not.
    pub fn connections(&self) -> usize {
        self.shared.accepted.load(Ordering::Relaxed)
    }

    /// Connections that have not ended.
    pub fn open_connections(&self) -> usize {
        self.shared.open.lock().expect("no panic").len()
    }

    /// Targets of the TCP connections that clients have asked for, such as `localhost:9092`, the oldest first.
    pub fn tunnels(&self) -> Vec<String> {
        let log = self.log();
        let targets =
            log.lines().filter_map(|line| line.split_once("server_request_direct_tcpip: ")?.1.split_once("target "));
        targets.map(|(_, target)| target.trim().replace(" port ", ":")).collect()
    }

    /// Cuts all connections.
    pub fn cut(&self) {
        for (_, stream) in self.shared.open.lock().expect("no panic").drain() {
            let _ = stream.shutdown(Shutdown::Both);
        }
    }

    pub fn log(&self) -> String {
        fs::read(self.file("log")).map(|log| String::from_utf8_lossy(&log).into_owned()).unwrap_or_default()
    }
}

impl Drop for Sshd {
    fn drop(&mut self) {
        self.shared.stopped.store(true, Ordering::Relaxed);
        self.cut();
        if thread::panicking() {
            let log = self.log();
            let start = log.len().saturating_sub(4_000);
            eprintln!("end of the log of sshd:\n{}", String::from_utf8_lossy(&log.as_bytes()[start..]));
        }
    }
}

fn accept(listener: &TcpListener, folder: &Path, shared: &Arc<Shared>) {
    listener.set_nonblocking(true).expect("a socket of our own");
    while !shared.stopped.load(Ordering::Relaxed) {
        match listener.accept() {
            Ok((stream, _)) => {
                if let Err(error) = serve(stream, folder, shared) {
                    eprintln!("sshd cannot serve a connection: {error:#}");
                }
            }
            Err(error) if error.kind() == ErrorKind::WouldBlock => thread::sleep(Duration::from_millis(2)),
            Err(_) => break,
        }
    }
}

fn serve(stream: TcpStream, folder: &Path, shared: &Arc<Shared>) -> Result<()> {
    stream.set_nonblocking(false)?;
    let number = shared.accepted.fetch_add(1, Ordering::Relaxed);
    shared.open.lock().expect("no panic").insert(number, stream.try_clone()?);
    let socket = || anyhow::Ok(Stdio::from(OwnedFd::from(stream.try_clone()?)));
    let mut child = Command::new(SSHD)
        .args(["-i", "-f"])
        .arg(folder.join("sshd_config"))
        .arg("-E")
        .arg(folder.join("log"))
        .stdin(socket()?)
        .stdout(socket()?)
        .stderr(Stdio::null())
        .spawn()
        .context(SSHD)?;
    let shared = shared.clone();
    thread::spawn(move || {
        let _ = child.wait();
        shared.open.lock().expect("no panic").remove(&number);
    });
    Ok(())
}
