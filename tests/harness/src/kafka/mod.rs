//! Apache Kafka itself, one node in its own folder, for comparisons with Lockgate. `make kafka-deps` fetches it.

mod oldest;
mod shared;

use std::fs::File;
use std::net::{Ipv4Addr, SocketAddr, TcpStream};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use base64::Engine;
use base64::prelude::BASE64_URL_SAFE_NO_PAD;
use serde::{Deserialize, Serialize};

pub use self::oldest::OldestKafka;
pub use self::shared::SUPER_USER;
use crate::broker::{Usage, free_ports, usage_of};
use crate::program::{QUICK_JVM, installed, workspace};
use crate::until;
use crate::wire::Connection;

/// Time limit of a start. A JVM starts slowly on a loaded machine.
const TIMEOUT: Duration = Duration::from_secs(300);
/// The JVM settings of Kafka's own start script, apart from the heap.
pub(crate) const JVM: [&str; 5] = [
    "-XX:+UseG1GC",
    "-XX:MaxGCPauseMillis=20",
    "-XX:InitiatingHeapOccupancyPercent=35",
    "-Djava.awt.headless=true",
    "-Djdk.attach.allowAttachSelf=true",
];

/// What a comparison sets in addition to the defaults.
#[derive(Clone, Debug)]
pub struct KafkaOptions {
    /// Heap, as `-Xmx` and `-Xms` take it.
    pub heap: &'static str,
    /// Lines for `server.properties`.
    pub properties: Vec<String>,
    /// A private key and its certificate in one PEM file. Adds a listener with TLS and SCRAM.
    pub tls: Option<PathBuf>,
    /// Makes it one of several nodes.
    pub node: Option<KafkaNode>,
    /// A command that runs the server's JVM, with its first arguments.
    pub wrapper: Vec<String>,
}

/// A node of a cluster. Node 1 is also the controller. Replicas are sent with TLS.
#[derive(Clone, Debug)]
pub struct KafkaNode {
    pub id: usize,
    pub cluster_id: String,
    pub controller_port: u16,
    /// A private key and its certificate in one PEM file, the same for all nodes.
    pub certificate: PathBuf,
}

impl KafkaNode {
    /// Node 1 of a new cluster, whose certificate is written to `folder`.
    pub fn first(folder: &Path) -> Result<Self> {
        let made = rcgen::generate_simple_self_signed(["localhost".to_owned()])?;
        let certificate = folder.join("kafka.pem");
        std::fs::write(&certificate, made.signing_key.serialize_pem() + &made.cert.pem())?;
        let [controller_port] = free_ports();
        Ok(Self { id: 1, cluster_id: new_cluster_id(), controller_port, certificate })
    }

    /// Settings that replace those of a single node.
    fn properties(&self, plain_port: u16, sasl_port: u16, replication_port: u16) -> String {
        let Self { id, controller_port, certificate, .. } = self;
        let (roles, controller) = match id {
            1 => ("broker,controller", format!(",CONTROLLER://127.0.0.1:{controller_port}")),
            _ => ("broker", String::new()),
        };
        let store = certificate.display();
        format!(
            "node.id={id}\nprocess.roles={roles}\n\
             listeners=PLAINTEXT://127.0.0.1:{plain_port},SASL_PLAINTEXT://127.0.0.1:{sasl_port},\
             REPLICATION://127.0.0.1:{replication_port}{controller}\n\
             advertised.listeners=PLAINTEXT://localhost:{plain_port},SASL_PLAINTEXT://localhost:{sasl_port},\
             REPLICATION://127.0.0.1:{replication_port}\n\
             listener.security.protocol.map=PLAINTEXT:PLAINTEXT,SASL_PLAINTEXT:SASL_PLAINTEXT,REPLICATION:SSL,CONTROLLER:PLAINTEXT\n\
             inter.broker.listener.name=REPLICATION\nssl.endpoint.identification.algorithm=\n\
             ssl.keystore.type=PEM\nssl.keystore.location={store}\n\
             ssl.truststore.type=PEM\nssl.truststore.location={store}\n\
             default.replication.factor=3\noffsets.topic.replication.factor=3\n\
             transaction.state.log.replication.factor=3\ntransaction.state.log.min.isr=2\n\
             share.coordinator.state.topic.replication.factor=3\nshare.coordinator.state.topic.min.isr=2\n"
        )
    }
}

impl Default for KafkaOptions {
    fn default() -> Self {
        Self { heap: "512M", properties: Vec::new(), tls: None, node: None, wrapper: Vec::new() }
    }
}

#[derive(Clone, Copy, Deserialize, Serialize)]
struct Ports {
    plain: u16,
    sasl: u16,
    tls: u16,
}

impl Ports {
    fn free() -> Self {
        let [plain, sasl, tls] = free_ports();
        Self { plain, sasl, tls }
    }
}

/// A broker and controller in one process. Its node id is 1, as Lockgate's.
pub struct Kafka {
    ownership: Ownership,
    folder: PathBuf,
    ports: Ports,
    started: Duration,
}

enum Ownership {
    /// A process of this test, which is killed when dropped.
    Own { child: Child, command: Box<Command>, _folder: tempfile::TempDir },
    /// The shared process. Dropping the lock passes it on to the next test.
    Shared { _lock: File },
}

impl Kafka {
    /// Starts a process for a measurement, with Kafka's own JVM settings. Other tests use [`Kafka::shared`].
    pub fn start(options: &KafkaOptions) -> Result<Self> {
        Self::start_with(options, &JVM)
    }

    /// Starts a process for a test that kills it.
    pub fn start_quickly(options: &KafkaOptions) -> Result<Self> {
        Self::start_with(options, &QUICK_JVM)
    }

    fn start_with(options: &KafkaOptions, jvm_flags: &[&str]) -> Result<Self> {
        let temporary = tempfile::Builder::new().prefix("kafka-test-").tempdir()?;
        let folder = temporary.path().to_owned();
        let ports = Ports::free();
        let properties = format(&folder, ports, options)?;

        let began = Instant::now();
        let mut jvm = java(options.heap, jvm_flags)?;
        if let [program, arguments @ ..] = &options.wrapper[..] {
            let mut wrapper = Command::new(program);
            wrapper.args(arguments).args(jvm.get_args());
            jvm = wrapper;
        }

        let mut command = Box::new(server(jvm, &folder, &properties)?);
        let mut child = command.spawn()?;
        let ready = wait_ready(&mut child, local(ports.plain));
        let kafka = Self {
            ownership: Ownership::Own { child, command, _folder: temporary },
            folder,
            ports,
            started: began.elapsed(),
        };
        ready.with_context(|| kafka.log_tail())?;
        Ok(kafka)
    }

    /// Sends SIGKILL, and starts the process again on the same data and ports.
    pub fn crash(&mut self) -> Result<()> {
        let Ownership::Own { child, command, .. } = &mut self.ownership else {
            bail!("a shared Kafka cannot be killed")
        };
        child.kill()?;
        child.wait()?;
        *child = command.spawn()?;
        wait_ready(child, local(self.ports.plain)).with_context(|| self.log_tail())
    }

    /// How long the process took from its start to its first response.
    pub fn started_in(&self) -> Duration {
        self.started
    }

    /// The listener where every client is the super user ANONYMOUS.
    pub fn plaintext_address(&self) -> SocketAddr {
        local(self.ports.plain)
    }

    /// The listener with SCRAM and without TLS.
    pub fn sasl_address(&self) -> SocketAddr {
        local(self.ports.sasl)
    }

    /// The listener with TLS and SCRAM, if there is one. That of a cluster's node also serves replicas, and has no SCRAM.
    pub fn tls_address(&self) -> SocketAddr {
        local(self.ports.tls)
    }

    pub fn usage(&self) -> Result<Usage> {
        usage_of(self.process_id()?)
    }

    pub fn process_id(&self) -> Result<u32> {
        match &self.ownership {
            Ownership::Own { child, .. } => Ok(child.id()),
            Ownership::Shared { .. } => bail!("a shared Kafka cannot be measured"),
        }
    }

    /// The process's output.
    pub fn log_text(&self) -> String {
        let text = std::fs::read(self.folder.join("kafka.log")).unwrap_or_default();
        String::from_utf8_lossy(&text).into_owned()
    }

    /// The end of the process's output, for failures.
    pub fn log_tail(&self) -> String {
        let text = self.log_text();
        let lines: Vec<&str> = text.lines().collect();
        format!("Kafka's log ends with:\n{}", lines[lines.len().saturating_sub(40)..].join("\n"))
    }
}

impl Drop for Kafka {
    fn drop(&mut self) {
        if let Ownership::Own { child, .. } = &mut self.ownership {
            let _ = child.kill();
            let _ = child.wait();
        }
    }
}

/// Writes the settings and formats the data folder. Returns the path of the settings.
fn format(folder: &Path, ports: Ports, options: &KafkaOptions) -> Result<PathBuf> {
    let Ports { plain: plain_port, sasl: sasl_port, tls: tls_port } = ports;
    let [own_controller_port] = free_ports();
    let controller_port = options.node.as_ref().map_or(own_controller_port, |node| node.controller_port);
    let (tls_listener, tls_advertised, tls_settings) = match &options.tls {
        Some(store) => (
            format!(",SASL_SSL://127.0.0.1:{tls_port}"),
            format!(",SASL_SSL://localhost:{tls_port}"),
            format!("ssl.keystore.type=PEM\nssl.keystore.location={}\n", store.display()),
        ),
        None => Default::default(),
    };

    let properties = folder.join("server.properties");
    let mut text = format!(
        "process.roles=broker,controller\nnode.id=1\ncontroller.quorum.bootstrap.servers=127.0.0.1:{controller_port}\n\
         listeners=PLAINTEXT://127.0.0.1:{plain_port},SASL_PLAINTEXT://127.0.0.1:{sasl_port},CONTROLLER://127.0.0.1:{controller_port}{tls_listener}\n\
         advertised.listeners=PLAINTEXT://localhost:{plain_port},SASL_PLAINTEXT://localhost:{sasl_port}{tls_advertised}\n\
         listener.security.protocol.map=PLAINTEXT:PLAINTEXT,SASL_PLAINTEXT:SASL_PLAINTEXT,SASL_SSL:SASL_SSL,CONTROLLER:PLAINTEXT\n\
         controller.listener.names=CONTROLLER\ninter.broker.listener.name=PLAINTEXT\n\
         sasl.enabled.mechanisms=SCRAM-SHA-256,SCRAM-SHA-512\n\
         {jaas}{tls_settings}\
         authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer\n\
         super.users=User:ANONYMOUS\nlog.dirs={data}\n\
         offsets.topic.replication.factor=1\ntransaction.state.log.replication.factor=1\n\
         transaction.state.log.min.isr=1\nshare.coordinator.state.topic.replication.factor=1\n\
         share.coordinator.state.topic.min.isr=1\noffsets.topic.num.partitions=4\n\
         transaction.state.log.num.partitions=4\n",
        jaas = jaas(),
        data = folder.join("data").display(),
    );
    text += &options.node.as_ref().map_or(String::new(), |node| node.properties(plain_port, sasl_port, tls_port));
    for line in &options.properties {
        text += &format!("{line}\n");
    }
    std::fs::write(&properties, text)?;

    let cluster_id = options.node.as_ref().map_or_else(new_cluster_id, |node| node.cluster_id.clone());
    let joins = options.node.as_ref().is_some_and(|node| node.id > 1);
    let controllers = if joins { "--no-initial-controllers" } else { "--standalone" };
    let formatted = java(options.heap, &QUICK_JVM)?
        // The id is in the same argument as its flag, because it may begin with a dash.
        .args(["kafka.tools.StorageTool", "format", controllers, &format!("--cluster-id={cluster_id}"), "-c"])
        .arg(&properties)
        .output()?;
    let stderr = String::from_utf8_lossy(&formatted.stderr);
    ensure!(formatted.status.success(), "Kafka's folder could not be formatted: {stderr}");
    Ok(properties)
}

fn server(mut java: Command, folder: &Path, properties: &Path) -> Result<Command> {
    let log = File::create(folder.join("kafka.log"))?;
    java.arg("kafka.Kafka").arg(properties).stdin(Stdio::null()).stdout(log.try_clone()?).stderr(log);
    Ok(java)
}

fn wait_ready(child: &mut Child, address: SocketAddr) -> Result<()> {
    let mut ended = None;
    until(TIMEOUT, "Kafka answers", || {
        ended = child.try_wait().ok().flatten();
        let answers = || {
            TcpStream::connect(address).ok()?;
            Connection::plain(address).ok()?.api_versions().ok()
        };
        (ended.is_some() || answers().is_some()).then_some(())
    })?;
    ensure!(ended.is_none(), "Kafka exited during its start");
    Ok(())
}

fn local(port: u16) -> SocketAddr {
    SocketAddr::from((Ipv4Addr::LOCALHOST, port))
}

fn new_cluster_id() -> String {
    BASE64_URL_SAFE_NO_PAD.encode(uuid::Uuid::new_v4().as_bytes())
}

/// The login modules for each listener with SASL and each mechanism.
fn jaas() -> String {
    let lines = ["sasl_plaintext", "sasl_ssl"].iter().flat_map(|listener| {
        ["scram-sha-256", "scram-sha-512"].map(|mechanism| {
            format!(
                "listener.name.{listener}.{mechanism}.sasl.jaas.config=org.apache.kafka.common.security.scram.ScramLoginModule \
                 required;\n"
            )
        })
    });
    lines.collect()
}

/// A command that starts a JVM with Kafka's classes.
fn java(heap: &str, flags: &[&str]) -> Result<Command> {
    let classes: PathBuf = installed("kafka/server")?.join("*");
    let log = workspace().join("tests/kafka/log4j2.properties");
    let mut command = Command::new("java");
    command.args([&format!("-Xmx{heap}"), &format!("-Xms{heap}")]).args(flags);
    command.arg(format!("-Dlog4j2.configurationFile={}", log.display()));
    command.arg("-cp").arg(classes);
    Ok(command)
}
