//! Machines that boot systemd on their own network, and Ansible to set them up. They are created within seconds, and
//! end with the process that created them.

use std::fmt::Write;
use std::fs::File;
use std::net::Ipv4Addr;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Output, Stdio};
use std::sync::atomic::{AtomicU16, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};

use crate::bucket::Bucket;
use crate::command::stdout_of;
use crate::program::{installed, workspace};
use crate::until;

const BRIDGE: &str = "lockgate0";
/// Address of the host in the network of the machines.
pub const HOST: Ipv4Addr = Ipv4Addr::new(10, 77, 0, 1);
/// Prefix of the names of the labs' locks, folders and control groups.
const PREFIX: &str = "lockgate-lab-";
const BOOT_TIMEOUT: Duration = Duration::from_secs(60);
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(20);

pub struct Lab {
    machines: Vec<Machine>,
    /// Differs between network namespaces.
    name: String,
    /// All labs use the same addresses, so those in one network namespace wait for each other.
    _turn: File,
    /// Contains SSH keys, the inventory, and the machines' disks.
    folder: tempfile::TempDir,
}

/// A machine of the lab, which is shut down when dropped.
pub struct Machine {
    pub name: &'static str,
    pub address: Ipv4Addr,
    key: PathBuf,
    ssh_port: AtomicU16,
    /// Console output of the machine's systemd.
    console: PathBuf,
    system: Child,
}

/// The output of a playbook.
pub struct PlaybookResult {
    pub text: String,
    /// Tasks that changed something, over all machines.
    pub changes: u32,
}

impl Lab {
    /// Boots machines with these names. Prints a message and returns `None` if that is not possible here.
    pub fn boot(names: &[&'static str]) -> Result<Option<Self>> {
        Self::boot_with(names, None)
    }

    /// With `root_size`, such as `4G`, each machine has a root volume in memory, whose free space does not depend on the
    /// host's disk.
    pub fn boot_with(names: &[&'static str], root_size: Option<&str>) -> Result<Option<Self>> {
        if !rustix::process::geteuid().is_root() {
            println!("SKIPPED: creating machines needs root");
            return Ok(None);
        }

        let locks = installed("lab")?;
        remove_killed_labs(&locks)?;
        let namespace = std::fs::metadata("/proc/self/ns/net")?.ino();
        let name = format!("{PREFIX}{namespace}");
        let turn = File::create(locks.join(&name))?;
        turn.lock()?;

        let _ = ip(&["link", "delete", BRIDGE]);
        let folder = tempfile::Builder::new().prefix(&name).tempdir()?;
        let key = folder.path().join("key");
        stdout_of(Command::new("ssh-keygen").args(["-q", "-t", "ed25519", "-N", "", "-f"]).arg(&key))?;
        let mut lab = Self { machines: Vec::new(), name, _turn: turn, folder };

        // The network may exist already.
        let _ = ip(&["link", "add", BRIDGE, "type", "bridge"]);
        let _ = ip(&["address", "add", &format!("{HOST}/24"), "dev", BRIDGE]);
        ip(&["link", "set", BRIDGE, "up"])?;

        for (name, number) in names.iter().zip(11..) {
            let machine = lab.make(name, Ipv4Addr::new(10, 77, 0, number), root_size)?;
            lab.machines.push(machine);
        }
        for machine in &lab.machines {
            machine.wait()?;
        }
        Ok(Some(lab))
    }

    fn make(&self, name: &'static str, address: Ipv4Addr, root_size: Option<&str>) -> Result<Machine> {
        let folder = self.folder.path().join(name);
        let key = self.key();
        std::fs::create_dir(&folder)?;
        std::fs::copy(key.with_extension("pub"), folder.join("authorized_keys"))?;
        // The kernel may still be removing an interface with the same name.
        let _ = ip(&["link", "delete", &format!("vb-{name}")]);
        let console = folder.join("console");
        let output = File::create(&console)?;
        // The machine ends with this process, however that ends.
        let system = Command::new("setpriv")
            .args(["--pdeathsig", "TERM", "unshare", "--mount"])
            .arg(workspace().join("tests/lab/machine"))
            .args([name, &address.to_string(), BRIDGE])
            .args([&installed("lab/base")?, &folder])
            .args(root_size)
            .stdin(Stdio::null())
            .stdout(output.try_clone()?)
            .stderr(output)
            .spawn()?;
        Ok(Machine { name, address, key, ssh_port: AtomicU16::new(22), console, system })
    }

    pub fn machine(&self, name: &str) -> &Machine {
        self.machines.iter().find(|machine| machine.name == name).expect("a machine that was booted")
    }

    /// The private key for logging in as `root`.
    pub fn key(&self) -> PathBuf {
        self.folder.path().join("key")
    }

    /// A `known_hosts` file with the keys of all machines.
    pub fn known_hosts(&self) -> Result<PathBuf> {
        let mut lines = String::new();
        for machine in &self.machines {
            let key = machine.run("cat /etc/ssh/ssh_host_ed25519_key.pub")?;
            let _ = writeln!(lines, "{} {}", machine.address, key.trim_end());
        }
        let path = self.folder.path().join("known_hosts");
        std::fs::write(&path, lines)?;
        Ok(path)
    }

    /// An S3-compatible store that the machines can reach.
    pub fn store(&self) -> Result<Bucket> {
        Bucket::at(HOST)
    }

    /// Writes the inventory. `vars` apply to all machines.
    pub fn inventory(&self, brokers: &[&str], monitoring: &[&str], vars: &Value) -> Result<()> {
        let group = |names: &[&str]| {
            let hosts = names.iter().map(|name| {
                let host = json!({"ansible_host": self.machine(name).address, "broker_zone": format!("zone-{name}")});
                (name.to_string(), host)
            });
            json!({"hosts": hosts.collect::<serde_json::Map<_, _>>()})
        };
        let mut all = json!({
            "ansible_user": "root",
            "ansible_ssh_private_key_file": self.key(),
            "ansible_python_interpreter": "/usr/bin/python3",
            "broker_host": "{{ ansible_host }}",
            "hardening_client_sources": [HOST],
        });
        let vars = vars.as_object().context("variables have names")?.clone();
        all.as_object_mut().expect("it is one").extend(vars);
        let groups = json!({"lockgate_brokers": group(brokers), "lockgate_monitoring": group(monitoring)});
        let inventory = json!({"all": {"vars": all, "children": groups}});
        Ok(std::fs::write(self.inventory_path(), inventory.to_string())?)
    }

    pub fn inventory_path(&self) -> PathBuf {
        self.folder.path().join("inventory.json")
    }

    /// Runs a playbook of the collection. Fails if the playbook fails.
    pub fn play(&self, playbook: &str, args: &[&str]) -> Result<PlaybookResult> {
        let began = Instant::now();
        let output = self.playing(playbook, args)?.output()?;
        let text = text_of(&output);
        ensure!(output.status.success(), "{playbook} {args:?} failed:\n{text}");
        let changes =
            text.split("changed=").skip(1).filter_map(|rest| rest.split(' ').next()?.parse::<u32>().ok()).sum();
        println!("{playbook} {args:?}: {changes} changes, {:.0?}", began.elapsed());
        Ok(PlaybookResult { text, changes })
    }

    /// The output of a playbook that is expected to fail.
    pub fn refused(&self, playbook: &str, args: &[&str]) -> Result<String> {
        let output = self.playing(playbook, args)?.output()?;
        let text = text_of(&output);
        ensure!(!output.status.success(), "{playbook} {args:?} succeeded unexpectedly:\n{text}");
        Ok(text)
    }

    /// A command that runs Ansible with a playbook of the collection.
    pub fn playing(&self, playbook: &str, args: &[&str]) -> Result<Command> {
        let mut command = self.ansible("ansible-playbook")?;
        command.args(["--inventory", path(&self.inventory_path())?, &format!("lockgate.cluster.{playbook}")]);
        command.args(args);
        Ok(command)
    }

    /// Runs one module of the collection on a machine of the inventory.
    pub fn module(&self, name: &str, module: &str, args: &Value) -> Result<()> {
        let mut command = self.ansible("ansible")?;
        command.args(["--inventory", path(&self.inventory_path())?, name, "--args", &args.to_string()]);
        stdout_of(command.args(["--module-name", &format!("lockgate.cluster.{module}")])).map(drop)
    }

    /// A program with the environment that Ansible needs.
    pub fn ansible(&self, program: &str) -> Result<Command> {
        let path = format!("{}:{}", installed("ansible/bin")?.display(), std::env::var("PATH")?);
        let mut command = Command::new(program);
        command
            .env("PATH", path)
            .env("ANSIBLE_COLLECTIONS_PATH", installed("ansible/collections")?)
            .env("ANSIBLE_HOME", self.folder.path().join("ansible"))
            // All labs have the same addresses, so a shared connection could lead to a machine of another one.
            .env("ANSIBLE_SSH_CONTROL_PATH_DIR", self.folder.path().join("ssh"))
            .env("ANSIBLE_HOST_KEY_CHECKING", "false")
            .env("ANSIBLE_PIPELINING", "true")
            .env("ANSIBLE_NOCOLOR", "true")
            .stdin(Stdio::null());
        Ok(command)
    }

    /// The ends of all brokers' journals, for failures.
    pub fn journals(&self) -> String {
        self.machines.iter().fold(String::new(), |mut all, machine| {
            let journal = machine.run("journalctl --no-pager --lines 30 --unit lockgate");
            let _ = writeln!(all, "--- {}\n{}", machine.name, journal.unwrap_or_else(|error| error.to_string()));
            all
        })
    }
}

impl Drop for Lab {
    fn drop(&mut self) {
        // Stops all machines at the same time. Dropping each one waits for it.
        for machine in &self.machines {
            machine.power_off();
        }
        self.machines.clear();
        let _ = ip(&["link", "delete", BRIDGE]);
        remove_leftovers(&self.name);
    }
}

impl Machine {
    fn wait(&self) -> Result<()> {
        let answers = until(BOOT_TIMEOUT, &format!("{} answers", self.name), || self.run("true").ok());
        answers.map(drop).with_context(|| std::fs::read_to_string(&self.console).unwrap_or_default())
    }

    /// Runs a command on the machine, and returns its output. Fails if the command fails.
    pub fn run(&self, command: &str) -> Result<String> {
        stdout_of(self.with_ssh("ssh").args([&format!("root@{}", self.address), command]))
    }

    /// Copies a file to the machine.
    pub fn send(&self, file: &Path, to: &str) -> Result<()> {
        stdout_of(self.with_ssh("scp").arg(file).arg(format!("root@{}:{to}", self.address))).map(drop)
    }

    /// The private key for logging in as `root`.
    pub fn key(&self) -> &Path {
        &self.key
    }

    fn with_ssh(&self, program: &str) -> Command {
        let options =
            ["StrictHostKeyChecking=no", "UserKnownHostsFile=/dev/null", "LogLevel=ERROR", "ConnectTimeout=5"];
        let mut command = Command::new(program);
        command.arg("-i").arg(&self.key).args(options.iter().flat_map(|option| ["-o", option]));
        command.args(["-o", &format!("Port={}", self.ssh_port.load(Ordering::Relaxed))]);
        command
    }

    /// Makes the machine's SSH server listen on this port only.
    pub fn move_ssh(&self, port: u16) -> Result<()> {
        self.run(&format!("echo 'Port {port}' >/etc/ssh/sshd_config.d/10-port.conf && systemctl reload ssh"))?;
        self.ssh_port.store(port, Ordering::Relaxed);
        self.wait()
    }

    /// Disconnects the machine from the network.
    pub fn disconnect(&self) -> Result<()> {
        ip(&["link", "set", &format!("vb-{}", self.name), "down"])
    }

    pub fn reconnect(&self) -> Result<()> {
        ip(&["link", "set", &format!("vb-{}", self.name), "up"])
    }

    fn power_off(&self) {
        if let Some(pid) = rustix::process::Pid::from_raw(self.system.id().cast_signed()) {
            let _ = rustix::process::kill_process(pid, rustix::process::Signal::TERM);
        }
    }
}

impl Drop for Machine {
    fn drop(&mut self) {
        self.power_off();
        let gone = until(SHUTDOWN_TIMEOUT, "the machine is off", || self.system.try_wait().ok().flatten());
        if gone.is_err() {
            let _ = self.system.kill();
            let _ = self.system.wait();
        }
    }
}

/// A lab holds its lock in this folder for as long as it runs.
fn remove_killed_labs(locks: &Path) -> Result<()> {
    for entry in std::fs::read_dir(locks)? {
        let name = entry?.file_name().to_string_lossy().into_owned();
        if !name.starts_with(PREFIX) {
            continue;
        }
        let lock = File::open(locks.join(&name))?;
        if lock.try_lock().is_ok() {
            remove_leftovers(&name);
        }
    }
    Ok(())
}

/// Removes the control groups and folders of the lab with this name.
fn remove_leftovers(name: &str) {
    // Control groups: the kernel removes their files.
    let groups = ["/sys/fs/cgroup", "-depth", "-type", "d", "-path", &format!("*/{name}*"), "-delete"];
    let _ = Command::new("find").args(groups).stderr(Stdio::null()).status();
    for entry in std::fs::read_dir(std::env::temp_dir()).into_iter().flatten().flatten() {
        if entry.file_name().to_string_lossy().starts_with(name) {
            let _ = std::fs::remove_dir_all(entry.path());
        }
    }
}

fn text_of(output: &Output) -> String {
    format!("{}{}", String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr))
}

fn path(path: &Path) -> Result<&str> {
    path.to_str().context("path is not UTF-8")
}

fn ip(args: &[&str]) -> Result<()> {
    stdout_of(Command::new("ip").args(args)).map(drop)
}
