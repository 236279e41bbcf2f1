//! Machines for the brokers of one cluster, its bucket, and clients that use it while the brokers change.

use std::io::Write;
use std::path::PathBuf;
use std::process::{Command, Stdio};

use anyhow::{Context, Result, ensure};

use crate::broker::binary;
use crate::bucket::{BUCKET, Bucket};
use crate::command::stdout_of;
use crate::kcat::Kcat;
use crate::lab::{Lab, Machine};
use crate::sequence::{SequenceProducer, each_once};

/// The user of the clients.
pub const USER: &str = "billing";
const PASSWORD: &str = "billing's own secret";
const CLIENT_PORT: u16 = 9093;
/// The topic of the clients.
const TOPIC: &str = "orders";
/// The bucket accepts all credentials.
const CREDENTIALS: [(&str, &str); 2] = [("AWS_ACCESS_KEY_ID", "test"), ("AWS_SECRET_ACCESS_KEY", "test")];

pub struct LabCluster {
    pub lab: Lab,
    pub store: Bucket,
    pub folder: tempfile::TempDir,
}

impl LabCluster {
    /// The machines that clients connect to. Others may have brokers, too.
    pub const BROKERS: [&str; 3] = ["b1", "b2", "b3"];

    /// Boots these machines, which have to include [`Self::BROKERS`]. Returns `None` if that is not possible here.
    pub fn boot(machines: &[&'static str]) -> Result<Option<Self>> {
        let Some(lab) = Lab::boot(machines)? else { return Ok(None) };
        Ok(Some(Self { store: lab.store()?, folder: tempfile::tempdir()?, lab }))
    }

    pub fn url(&self) -> String {
        format!("s3://{BUCKET}/kafka?endpoint=http://{}", self.store.address())
    }

    /// The command line on this machine, which is not a broker.
    pub fn lockgate(&self, args: &[&str]) -> Result<Command> {
        let mut command = Command::new(binary("lockgate")?);
        command.args(["--cluster", &self.url()]).args(args).envs(CREDENTIALS);
        Ok(command)
    }

    /// The output of a command that succeeds.
    pub fn done(&self, args: &[&str]) -> Result<String> {
        stdout_of(&mut self.lockgate(args)?).with_context(|| self.lab.journals())
    }

    pub fn authority(&self) -> Result<PathBuf> {
        let path = self.folder.path().join("ca.pem");
        std::fs::write(&path, self.done(&["cluster", "ca"])?)?;
        Ok(path)
    }

    /// A user with all permissions on the topic, and its connection settings.
    pub fn user(&self) -> Result<Kcat> {
        let mut create = self.lockgate(&["user", "create", USER, "--mechanism", "SCRAM-SHA-256"])?;
        let mut create = create.stdin(Stdio::piped()).spawn()?;
        create.stdin.take().context("standard input")?.write_all(PASSWORD.as_bytes())?;
        ensure!(create.wait()?.success(), "no user was created");
        let principal = format!("User:{USER}");
        for resource in [["--topic", TOPIC], ["--group", USER]] {
            self.done(&[&["acl", "create", "--principal", &principal, "--operation", "All"], &resource[..]].concat())?;
        }
        let servers = Self::BROKERS.map(|name| format!("{}:{CLIENT_PORT}", self.lab.machine(name).address));
        Ok(Kcat::login(&servers.join(","), &self.authority()?, USER, PASSWORD))
    }

    /// Starts a new flow to the topic `orders`. Clients read the certificate authorities when they start.
    pub fn flow(&self) -> Result<SequenceProducer> {
        self.create_topic()?;
        SequenceProducer::start(&self.user()?, TOPIC)
    }

    /// Like [`Self::flow`], but the producer does not exit when all brokers are down.
    pub fn flow_across_outages(&self) -> Result<SequenceProducer> {
        self.create_topic()?;
        SequenceProducer::start_with(&self.user()?, TOPIC, &["-E"])
    }

    fn create_topic(&self) -> Result<()> {
        if self.done(&["topic", "list"])?.contains("orders ") {
            self.done(&["topic", "delete", TOPIC, "--yes"])?;
        }
        self.done(&["topic", "create", TOPIC, "--partitions", "6"]).map(drop)
    }

    /// Ends the flow, and checks that it is complete.
    pub fn delivered(&self, flow: SequenceProducer) -> Result<()> {
        let count = flow.finish().with_context(|| self.lab.journals())?;
        each_once(&self.user()?.read(TOPIC)?, count)?;
        println!("{count} records, each stored once");
        Ok(())
    }

    /// When the processes of [`Self::BROKERS`] were started.
    pub fn starts(&self) -> Result<Vec<String>> {
        Self::BROKERS.iter().map(|name| started(self.lab.machine(name))).collect()
    }

    /// Waits until this many brokers lead partitions.
    pub fn balanced(&self, brokers: &str) -> Result<()> {
        self.done(&["cluster", "status", "--wait-balanced", "--brokers", brokers]).map(drop)
    }
}

/// When systemd started the broker's process.
pub fn started(machine: &Machine) -> Result<String> {
    machine.run("systemctl show --value --property ExecMainStartTimestampMonotonic lockgate")
}
