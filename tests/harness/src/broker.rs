//! A broker process in its own folder.

use std::fs::File;
use std::io::{Read, Write};
use std::net::{Ipv4Addr, SocketAddr, TcpStream};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
pub use lockgate_seed::ports::free_ports;
use rustix::process::{Pid, Signal, kill_process};

use crate::until;

/// Time limit of a start or stop on a loaded machine. The startup checks of a broker in a cluster alone may take 25 s.
const TIMEOUT: Duration = Duration::from_secs(90);

/// Factor for the failover time and related durations of a cluster. Only development builds apply it. With less, a busy
/// machine would let leases expire.
pub const TIME_SCALE: &str = "0.5";

/// `/tmp` is in memory on many machines, and a journal folder there is not used.
const ON_DISK: &str = "/var/tmp";

/// What a test sets in addition to the defaults.
#[derive(Clone, Debug, Default)]
pub struct Options {
    /// Data folder; one inside the broker's temporary folder when absent. In a cluster, only tools read this folder.
    pub data: Option<PathBuf>,
    /// The folder that a broker in a cluster has to itself, as its setting `data`; a temporary one when absent.
    pub disk: Option<PathBuf>,
    /// Port of the listener with TLS and SASL; a free one when absent.
    pub port: Option<u16>,
    /// An additional listener like the first, whose advertised port is this one (a proxy's).
    pub cut_advertised: Option<u16>,
    /// A plaintext listener on which everyone is a super user.
    pub plaintext: bool,
    /// Free space of the volume that client records must leave (bytes).
    pub reserve_bytes: Option<u64>,
    /// Lines for the `[limits]` table.
    pub limits: Vec<String>,
    /// Lines for the `[groups]` table.
    pub groups: Vec<String>,
    /// Lines for the top of the config file.
    pub top: Vec<String>,
    /// Lines for the listener with TLS and SASL.
    pub listener: Vec<String>,
    /// Lines for the end of the config file: tables of their own.
    pub tables: Vec<String>,
    /// A program that runs instead of `lockgate`, with the same arguments.
    pub program: Option<String>,
    /// Lines for the `[cluster]` table.
    pub cluster: Vec<String>,
    /// Keeps the failover time and the other durations of a release, which tests otherwise scale by [`TIME_SCALE`].
    pub real_timing: bool,
    /// Names [`Broker::journal_folder`] in the environment, instead of leaving it to the default.
    pub journal_folder: bool,
    /// Leaves `log.bucket` at its default. Otherwise it is off, because uploads disturb tests that count requests or empty the bucket.
    pub log_in_bucket: bool,
    /// Environment variables of the process.
    pub environment: Vec<(&'static str, String)>,
    /// Gets the process id at each start.
    pub process: Arc<AtomicU32>,
}

/// A broker that is killed when dropped.
pub struct Broker {
    child: Option<Child>,
    folder: tempfile::TempDir,
    data: PathBuf,
    disk: PathBuf,
    _temporary_disk: tempfile::TempDir,
    environment: Vec<(&'static str, String)>,
    process: Arc<AtomicU32>,
    port: u16,
    cut_port: u16,
    plain_port: u16,
    http_port: u16,
    starts: usize,
    program: String,
}

/// Resource use of a process, from `/proc`.
#[derive(Clone, Copy, Debug)]
pub struct Usage {
    pub resident_bytes: u64,
    /// The part of it that is not the program's file. It depends little on the build.
    pub anonymous_bytes: u64,
    /// The largest resident memory since the start.
    pub peak_bytes: u64,
    pub cpu_seconds: f64,
}

impl Broker {
    /// Starts a broker on an empty folder and waits until it is ready.
    pub fn start(options: &Options) -> Result<Self> {
        let mut broker = Self::launched(options)?;
        broker.wait_ready()?;
        Ok(broker)
    }

    /// Starts a broker without waiting until it is ready.
    pub fn launched(options: &Options) -> Result<Self> {
        let folder = tempfile::Builder::new().prefix("lockgate-test-").tempdir()?;
        let data = options.data.clone().unwrap_or_else(|| folder.path().join("data"));
        let temporary_disk = tempfile::Builder::new().prefix("lockgate-disk-").tempdir_in(ON_DISK)?;
        let disk = options.disk.clone().unwrap_or_else(|| temporary_disk.path().to_owned());
        let program = options.program.clone().unwrap_or_else(|| "lockgate".to_owned());

        let [port, cut_port, plain_port, http_port] = free_ports();
        let mut environment = options.environment.clone();
        if !options.real_timing {
            environment.push(("LOCKGATE_TEST_TIME_SCALE", TIME_SCALE.to_owned()));
        }

        let mut broker = Self {
            child: None,
            folder,
            data,
            disk,
            _temporary_disk: temporary_disk,
            environment,
            process: options.process.clone(),
            port: options.port.unwrap_or(port),
            cut_port,
            plain_port,
            http_port,
            starts: 0,
            program,
        };

        // The brokers of a cluster share `Options::data`, and each needs a journal folder of its own.
        if options.tables.iter().any(|table| table.contains("[cluster]")) {
            broker.environment.push(("LOCKGATE_DATA", broker.disk.display().to_string()));
            if !options.log_in_bucket {
                broker.environment.push(("LOCKGATE_LOG__BUCKET", "false".to_owned()));
            }
        }
        if options.journal_folder {
            std::fs::create_dir_all(broker.journal_folder())?;
            broker.environment.push(("LOCKGATE_JOURNAL_FOLDER", broker.journal_folder().display().to_string()));
        }

        std::fs::write(broker.config_path(), broker.config(options))?;
        broker.launch()?;
        Ok(broker)
    }

    fn config(&self, options: &Options) -> String {
        let mut text = format!("data = {:?}\n", self.data);
        text += &format!("reserve_bytes = {}\n", options.reserve_bytes.unwrap_or(64 << 20));
        if options.plaintext {
            text += "super_users = [\"User:admin\", \"User:terraform\", \"User:ANONYMOUS\"]\n";
        }
        for line in &options.top {
            text += &format!("{line}\n");
        }

        text += &format!("\n[[listeners]]\nname = \"clients\"\nbind = \"127.0.0.1:{}\"\n", self.port);
        text += &format!("advertised = \"localhost:{}\"\nprotocol = \"SASL_SSL\"\n", self.port);
        for line in &options.listener {
            text += &format!("{line}\n");
        }
        if let Some(advertised) = options.cut_advertised {
            text += &format!("\n[[listeners]]\nname = \"cut\"\nbind = \"127.0.0.1:{}\"\n", self.cut_port);
            text += &format!("advertised = \"localhost:{advertised}\"\nprotocol = \"SASL_SSL\"\n");
        }
        if options.plaintext {
            text += &format!("\n[[listeners]]\nname = \"plain\"\nbind = \"127.0.0.1:{}\"\n", self.plain_port);
            text += &format!("advertised = \"localhost:{}\"\nprotocol = \"PLAINTEXT\"\n", self.plain_port);
        }

        text += &format!("\n[http]\nbind = \"127.0.0.1:{}\"\n\n[limits]\n", self.http_port);
        for line in options.limits.iter().chain(&options.tables) {
            text += &format!("{line}\n");
        }
        text += "\n[groups]\n";
        for line in &options.groups {
            text += &format!("{line}\n");
        }
        text
    }

    /// The folder that a broker in a cluster has to itself. It outlasts restarts.
    pub fn disk(&self) -> &Path {
        &self.disk
    }

    pub fn journal_folder(&self) -> PathBuf {
        self.disk.join("journal")
    }

    /// Whether the journal folder has the marker which says that a shard may need it.
    pub fn is_disk_needed(&self) -> bool {
        self.journal_folder().join("needed").exists()
    }

    pub fn config_path(&self) -> PathBuf {
        self.folder.path().join("lockgate.toml")
    }

    /// Starts the process (again, on the same data and ports) and returns how long it took to be ready.
    pub fn start_again(&mut self) -> Result<Duration> {
        let started = Instant::now();
        self.launch()?;
        self.wait_ready()?;
        Ok(started.elapsed())
    }

    /// Starts the process again without waiting until it is ready.
    pub fn launch(&mut self) -> Result<()> {
        self.launch_with_log(self.open_log()?.into())
    }

    fn open_log(&self) -> Result<File> {
        Ok(File::options().create(true).append(true).open(self.log_path())?)
    }

    /// Like [`Self::launch`], with another standard error than the log file.
    pub fn launch_with_log(&mut self, log: Stdio) -> Result<()> {
        ensure!(self.child.is_none(), "the broker is already running");
        let binary = binary(&self.program)?;
        let child = Command::new(&binary)
            .arg("serve")
            .arg("--config")
            .arg(self.config_path())
            .envs(self.environment.iter().map(|(name, value)| (name, value)))
            .stdin(Stdio::null())
            .stdout(self.open_log()?)
            .stderr(log)
            .spawn()
            .with_context(|| format!("{} could not be started", binary.display()))?;
        self.process.store(child.id(), Ordering::Relaxed);
        self.child = Some(child);
        self.starts += 1;
        Ok(())
    }

    pub fn wait_ready(&mut self) -> Result<()> {
        let http = self.http_port;
        let mut ended = None;
        let child = self.child.as_mut().context("no process")?;
        until(TIMEOUT, "the broker becomes ready", || {
            ended = child.try_wait().ok().flatten();
            let answer = http_get(http, "/readyz");
            if answer.as_ref().is_ok_and(|(status, _)| *status != 200) {
                // Every request leaves a socket in TIME_WAIT for a minute, and waiting for a cluster may take many
                // requests.
                std::thread::sleep(Duration::from_millis(50));
            }
            (ended.is_some() || answer.is_ok_and(|(status, _)| status == 200)).then_some(())
        })
        .with_context(|| self.log_tail())?;
        if let Some(status) = ended {
            self.child = None;
            anyhow::bail!("the broker exited with {status} before it was ready\n{}", self.log_tail());
        }
        Ok(())
    }

    /// Sends SIGKILL, and returns after the process has ended.
    pub fn kill(&mut self) -> Result<()> {
        let mut child = self.child.take().context("no process")?;
        child.kill()?;
        child.wait()?;
        Ok(())
    }

    /// Sends SIGKILL without waiting: a process that is blocked on its disk ends only when the disk answers.
    pub fn kill_later(&mut self) -> Result<Child> {
        let mut child = self.child.take().context("no process")?;
        child.kill()?;
        Ok(child)
    }

    /// Sends SIGTERM, and returns how the process ended.
    pub fn stop(&mut self) -> Result<ExitStatus> {
        let mut child = self.child.take().context("no process")?;
        kill_process(pid(&child)?, Signal::TERM)?;
        let ended = until(TIMEOUT, "the broker stops", || child.try_wait().ok().flatten());
        if ended.is_err() {
            child.kill()?;
        }
        ended.with_context(|| self.log_tail())
    }

    /// Sends SIGTERM without waiting. [`Broker::ended`] tells how the process ended.
    pub fn terminate(&self) -> Result<()> {
        self.signal(Signal::TERM)
    }

    /// Sends SIGSTOP: the process is paused until [`Broker::resume`].
    pub fn pause(&self) -> Result<()> {
        self.signal(Signal::STOP)
    }

    /// Sends SIGCONT, which ends a pause.
    pub fn resume(&self) -> Result<()> {
        self.signal(Signal::CONT)
    }

    /// Sends SIGHUP, which makes the broker reload its config.
    pub fn reload(&self) -> Result<()> {
        self.signal(Signal::HUP)
    }

    fn signal(&self, signal: Signal) -> Result<()> {
        Ok(kill_process(pid(self.child.as_ref().context("no process")?)?, signal)?)
    }

    /// How the process ended, if it ended by itself. It can then be started again.
    pub fn ended(&mut self) -> Result<Option<ExitStatus>> {
        let Some(child) = &mut self.child else { return Ok(None) };
        let status = child.try_wait()?;
        if status.is_some() {
            self.child = None;
        }
        Ok(status)
    }

    pub fn is_running(&mut self) -> bool {
        self.child.as_mut().is_some_and(|child| matches!(child.try_wait(), Ok(None)))
    }

    /// Address of the listener with TLS and SASL.
    pub fn address(&self) -> SocketAddr {
        SocketAddr::from((Ipv4Addr::LOCALHOST, self.port))
    }

    /// Address that the proxy forwards to.
    pub fn cut_address(&self) -> SocketAddr {
        SocketAddr::from((Ipv4Addr::LOCALHOST, self.cut_port))
    }

    pub fn plaintext_address(&self) -> SocketAddr {
        SocketAddr::from((Ipv4Addr::LOCALHOST, self.plain_port))
    }

    pub fn bootstrap(&self) -> String {
        format!("localhost:{}", self.port)
    }

    pub fn data(&self) -> &Path {
        &self.data
    }

    /// Moves on to another data folder; takes effect at the next start.
    pub fn use_data(&mut self, data: &Path) -> Result<()> {
        let text = std::fs::read_to_string(self.config_path())?;
        std::fs::write(self.config_path(), text.replace(&format!("{:?}", self.data), &format!("{data:?}")))?;
        self.data = data.to_owned();
        Ok(())
    }

    /// Runs another program from the next start on, as [`Options::program`] does.
    pub fn use_program(&mut self, program: &str) {
        program.clone_into(&mut self.program);
    }

    pub fn ca_path(&self) -> PathBuf {
        self.data.join("public/ca.pem")
    }

    /// Address of the operations listener.
    pub fn http_address(&self) -> SocketAddr {
        SocketAddr::from((Ipv4Addr::LOCALHOST, self.http_port))
    }

    pub fn metrics(&self) -> Result<String> {
        let (status, body) = http_get(self.http_port, "/metrics")?;
        ensure!(status == 200, "/metrics answers {status}");
        Ok(body)
    }

    /// The response to a health check of this path: the status, and the reason if it is not 200.
    pub fn health(&self, path: &str) -> Result<(u16, String)> {
        http_get(self.http_port, path)
    }

    pub fn log_path(&self) -> PathBuf {
        self.folder.path().join("lockgate.log")
    }

    pub fn log_text(&self) -> String {
        std::fs::read(self.log_path()).map(|text| String::from_utf8_lossy(&text).into_owned()).unwrap_or_default()
    }

    /// The end of the broker's log, for failures.
    pub fn log_tail(&self) -> String {
        let text = self.log_text();
        let lines: Vec<&str> = text.lines().collect();
        format!("the broker's log ends with:\n{}", lines[lines.len().saturating_sub(40)..].join("\n"))
    }

    pub fn usage(&self) -> Result<Usage> {
        usage_of(self.process_id()?)
    }

    pub fn process_id(&self) -> Result<u32> {
        Ok(self.child.as_ref().context("no process")?.id())
    }

    /// File descriptors that the process has open.
    pub fn open_files(&self) -> Result<usize> {
        let id = self.process_id()?;
        Ok(std::fs::read_dir(format!("/proc/{id}/fd"))?.count())
    }
}

/// The current and total resource use of the process.
pub fn usage_of(pid: u32) -> Result<Usage> {
    let status = std::fs::read_to_string(format!("/proc/{pid}/status"))?;
    let bytes = |name: &str| -> Result<u64> {
        let value = status.lines().find_map(|line| line.strip_prefix(name)).with_context(|| format!("no {name}"))?;
        Ok(value.trim().trim_end_matches(" kB").parse::<u64>()? << 10)
    };
    Ok(Usage {
        resident_bytes: bytes("VmRSS:")?,
        anonymous_bytes: bytes("RssAnon:")?,
        peak_bytes: bytes("VmHWM:")?,
        cpu_seconds: cpu_seconds(pid)?,
    })
}

/// Processor time of all threads that a process has had. `/proc` counts in ticks of 10 ms, which is too coarse for a
/// small test.
fn cpu_seconds(pid: u32) -> Result<f64> {
    let mut clock = 0;
    let mut time = libc::timespec { tv_sec: 0, tv_nsec: 0 };
    // SAFETY: each call writes only into the one place that it is given.
    let failures =
        unsafe { [libc::clock_getcpuclockid(pid as i32, &mut clock), libc::clock_gettime(clock, &mut time)] };
    ensure!(failures == [0; 2], "process {pid} has no clock: {}", std::io::Error::last_os_error());
    Ok(time.tv_sec as f64 + time.tv_nsec as f64 / 1e9)
}

impl Drop for Broker {
    fn drop(&mut self) {
        if let Some(mut child) = self.child.take() {
            let _ = child.kill();
            let _ = child.wait();
        }
        if std::thread::panicking() {
            eprintln!("{}", self.log_tail());
        }
    }
}

fn pid(child: &Child) -> Result<Pid> {
    Pid::from_raw(i32::try_from(child.id())?).context("process id 0")
}

/// A binary of this workspace, beside the test's own; `LOCKGATE_BIN` names another folder.
pub fn binary(name: &str) -> Result<PathBuf> {
    let folder = match std::env::var_os("LOCKGATE_BIN") {
        Some(folder) => PathBuf::from(folder),
        None => {
            let exe = std::env::current_exe()?;
            let folder = exe.parent().context("the program has no parent folder")?;
            // Cargo puts a test program in `build/PACKAGE/HASH/out`, below the folder that has the other programs.
            let levels_up = if folder.ends_with("out") { 4 } else { 0 };
            folder.ancestors().nth(levels_up).context("the test program is outside of cargo's folder")?.to_owned()
        }
    };
    let path = folder.join(name);
    ensure!(path.is_file(), "{} is missing: make build", path.display());
    Ok(path)
}

fn http_get(port: u16, path: &str) -> Result<(u16, String)> {
    let mut stream = TcpStream::connect((Ipv4Addr::LOCALHOST, port))?;
    stream.set_read_timeout(Some(Duration::from_secs(20)))?;
    write!(stream, "GET {path} HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n")?;
    let mut answer = String::new();
    stream.read_to_string(&mut answer)?;
    let status = answer.split(' ').nth(1).context("no status line")?.parse()?;
    let body = answer.split_once("\r\n\r\n").map(|(_, body)| body.to_owned()).unwrap_or_default();
    Ok((status, body))
}
