//! Connections to brokers through an SSH host, from the command line and from Terraform.

use std::io::{BufRead, BufReader};
use std::process::{Child, Command, Stdio};
use std::sync::mpsc::{Receiver, channel};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use lockgate_harness::arguments::ErrorCount;
use lockgate_harness::broker::{Broker, Options, binary, free_ports};
use lockgate_harness::command::stdout_of;
use lockgate_harness::kafka::Kafka;
use lockgate_harness::proxy::Proxy;
use lockgate_harness::sshd::Sshd;
use lockgate_harness::step;
use lockgate_harness::terraform::Terraform;
use lockgate_ssh::{SshSession, SshSettings};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpListener;

/// Time limit for a record to reach a waiting consumer, on a loaded machine.
const RECORD_TIMEOUT: Duration = Duration::from_secs(30);

/// The SSH host, and a `PATH` whose `ssh` knows it.
struct SshHost {
    sshd: Sshd,
    path: String,
}

impl SshHost {
    fn start(config: &str) -> Result<Self> {
        let sshd = Sshd::configured(config)?;
        let path = sshd.path_with_config("")?;
        Ok(Self { sshd, path })
    }

    fn lockgate(&self, args: &[&str]) -> Result<Command> {
        let mut command = Command::new(binary("lockgate")?);
        command.env("PATH", &self.path).args(["--ssh", &self.sshd.address()]).args(args);
        Ok(command)
    }

    /// Runs commands for topics, records, groups and benchmarks. Returns the number of commands.
    fn use_cluster(&self, connection: &[&str]) -> Result<usize> {
        let lines = self.sshd.file("lines");
        std::fs::write(&lines, "one\ntwo\n")?;
        let file = lines.to_str().context("UTF-8")?;
        let steps: [(&[&str], &str); 8] = [
            (&["topic", "create", "t"], ""),
            (&["produce", "t", "--file", file], ""),
            (&["consume", "t", "--from-beginning", "--exit-at-end"], "one\ntwo\n"),
            (&["consume", "t", "--from-beginning", "--group", "g", "--max-messages", "2"], "one\ntwo\n"),
            (&["group", "list"], "g "),
            (&["bench", "produce", "t", "--count", "20000"], "20000"),
            (&["bench", "consume", "t"], "20002"),
            (&["topic", "delete", "t", "--yes"], ""),
        ];
        for (args, expected) in steps {
            let output = stdout_of(self.lockgate(connection)?.args(args))?;
            ensure!(output.contains(expected), "{args:?}: {output}");
        }
        Ok(steps.len())
    }

    /// The error of a command that cannot reach its cluster.
    fn error_text(&self, broker: &Broker, variables: &[(&str, &str)]) -> Result<String> {
        let mut command = self.lockgate(&["--cluster", &url(broker), "topic", "list"])?;
        let output = command.envs(variables.iter().copied()).output()?;
        ensure!(output.status.code() == Some(1), "{output:?}");
        Ok(String::from_utf8(output.stderr)?)
    }
}

fn url(broker: &Broker) -> String {
    format!("file://{}", broker.data().display())
}

/// The advertised address could be reached directly, too. So if the SSH host has connected to it, the records went that way.
#[test]
fn every_command_reaches_brokers_through_one_ssh_connection() -> Result<()> {
    let host = SshHost::start("")?;
    let [advertised] = free_ports();
    let broker = Broker::start(&Options { cut_advertised: Some(advertised), ..Options::default() })?;
    let _proxy = Proxy::start(advertised, broker.cut_address(), Duration::from_secs(3600))?;
    let bootstrap = format!("localhost:{}", broker.cut_address().port());

    let commands = host.use_cluster(&["--cluster", &url(&broker), "--bootstrap-servers", &bootstrap])?;
    let connections = host.sshd.connections();
    let tunnels = host.sshd.tunnels();
    ensure!(connections == commands, "{connections} SSH connections of {commands} commands");

    let to = |server: &str| tunnels.iter().filter(|target| *target == server).count();
    // Four commands ask for the bootstrap server alone, and the others for the leaders of partitions, too.
    ensure!(to(&bootstrap) >= commands && to(&format!("localhost:{advertised}")) >= 5, "{tunnels:?}");
    ensure!(to(&bootstrap) + to(&format!("localhost:{advertised}")) == tunnels.len(), "{tunnels:?}");
    Ok(())
}

#[test]
fn apache_kafka_is_reached_through_ssh() -> Result<()> {
    let host = SshHost::start("")?;
    let kafka = Kafka::shared()?;
    let server = format!("localhost:{}", kafka.plaintext_address().port());
    host.use_cluster(&["--bootstrap-servers", &server])?;
    let tunnels = host.sshd.tunnels();
    ensure!(tunnels.iter().all(|target| *target == server), "{tunnels:?}");
    Ok(())
}

#[test]
fn error_names_ssh_host_or_broker_behind_it() -> Result<()> {
    let host = SshHost::start("")?;
    let mut broker = Broker::start(&Options::default())?;

    step("use wrong keys");
    host.sshd.make_key("other", "ed25519")?;
    let other = host.sshd.file("other");
    let other_key = std::fs::read_to_string(&other)?;
    let other_host = std::fs::read_to_string(other.with_extension("pub"))?;
    let address = format!("127.0.0.1:{}", host.sshd.port());
    for (name, value, because) in [
        ("LOCKGATE_SSH_PRIVATE_KEY_FILE", other.to_str().context("UTF-8")?, "publickey"),
        ("LOCKGATE_SSH_PRIVATE_KEY", &other_key, "publickey"),
        ("LOCKGATE_SSH_HOST_KEY", other_host.trim(), "key"),
    ] {
        let error_text = host.error_text(&broker, &[(name, value)])?;
        ensure!(error_text.contains("through SSH") && error_text.contains(because), "{name}: {error_text}");
        ensure!(error_text.contains(&address) && !error_text.contains(&broker.bootstrap()), "{name}: {error_text}");
    }
    ensure!(host.sshd.tunnels().is_empty(), "{:?}", host.sshd.tunnels());

    step("use a ProxyCommand that fails");
    host.sshd.path_with_config("ProxyCommand sh -c 'echo TargetNotConnected >&2; exit 254'")?;
    let error_text = host.error_text(&broker, &[])?;
    ensure!(error_text.contains("through SSH") && error_text.contains("TargetNotConnected"), "{error_text}");

    step("stop the broker behind the SSH host");
    host.sshd.path_with_config(Sshd::PROXY_COMMAND)?;
    stdout_of(&mut host.lockgate(&["--cluster", &url(&broker), "topic", "list"])?)?;
    broker.stop()?;
    let error_text = host.error_text(&broker, &[])?;
    ensure!(error_text.contains(&broker.bootstrap()) && error_text.contains(&host.sshd.address()), "{error_text}");
    ensure!(!error_text.contains("through SSH"), "{error_text}");
    Ok(())
}

#[test]
fn error_names_option_of_sshd_that_forbids_tunnels() -> Result<()> {
    let host = SshHost::start("AllowTcpForwarding no")?;
    let broker = Broker::start(&Options::default())?;
    let error_text = host.error_text(&broker, &[])?;
    ensure!(error_text.contains("AllowTcpForwarding"), "{error_text}");
    Ok(())
}

/// A command whose lines are read as they come. It is killed when dropped.
struct RunningCommand {
    child: Child,
    lines: Receiver<String>,
}

impl RunningCommand {
    fn start(mut command: Command) -> Result<Self> {
        let mut child = command.stdin(Stdio::null()).stdout(Stdio::piped()).spawn()?;
        let output = BufReader::new(child.stdout.take().context("piped")?);
        let (sender, lines) = channel();
        thread::spawn(move || output.lines().map_while(Result::ok).try_for_each(|line| sender.send(line)));
        Ok(Self { child, lines })
    }
}

impl Drop for RunningCommand {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

#[test]
fn consumer_continues_after_ssh_connection_was_lost() -> Result<()> {
    let host = SshHost::start("")?;
    let broker = Broker::start(&Options::default())?;
    let url = url(&broker);
    let directly = |args: &[&str]| stdout_of(Command::new(binary("lockgate")?).args(["--cluster", &url]).args(args));
    directly(&["topic", "create", "t"])?;
    let consumer = RunningCommand::start(host.lockgate(&["--cluster", &url, "consume", "t", "--from-beginning"])?)?;
    let lines = host.sshd.file("lines");

    for round in 1..=3 {
        std::fs::write(&lines, format!("{round}\n"))?;
        directly(&["produce", "t", "--file", lines.to_str().context("UTF-8")?])?;
        let line = consumer.lines.recv_timeout(RECORD_TIMEOUT).with_context(|| format!("record {round}"))?;
        ensure!(line == round.to_string(), "{line} instead of {round}");
        ensure!(host.sshd.connections() == round, "{} connections in round {round}", host.sshd.connections());
        host.sshd.cut();
    }
    Ok(())
}

#[test]
fn terraform_manages_cluster_through_ssh() -> Result<()> {
    step("apply through the SSH host");
    let host = SshHost::start("")?;
    let broker = Broker::start(&Options::default())?;
    let config = format!(
        r#"
variable "key" {{
  type      = string
  sensitive = true
  ephemeral = true
}}

resource "terraform_data" "bastion" {{
  input = {:?}
}}

provider "lockgate" {{
  cluster = {:?}
  ssh = {{
    host        = terraform_data.bastion.output
    private_key = var.key
    host_key    = {:?}
  }}
}}

resource "lockgate_topic" "t" {{
  name = "t"
}}

resource "lockgate_user" "alice" {{
  username            = "alice"
  password_wo         = "correct horse battery staple"
  password_wo_version = 1
}}
"#,
        host.sshd.address(),
        url(&broker),
        host.sshd.host_key()?
    );
    let mut terraform = Terraform::new(&config)?;
    terraform.set("PATH", &host.path);
    terraform.set("TF_VAR_key", &std::fs::read_to_string(host.sshd.private_key_file())?);
    terraform.apply()?.includes("3 added")?;
    terraform.plans_nothing()?;
    let tunnels = host.sshd.tunnels();
    ensure!(!tunnels.is_empty() && tunnels.iter().all(|target| *target == broker.bootstrap()), "{tunnels:?}");

    step("plan through a proxy command");
    let direct = host.sshd.connections();
    host.sshd.path_with_config(Sshd::PROXY_COMMAND)?;
    terraform.plans_nothing()?;
    ensure!(host.sshd.connections() == direct && host.sshd.tunnels().len() > tunnels.len(), "the proxy was not used");

    step("refuse wrong keys");
    host.sshd.make_key("other", "ed25519")?;
    terraform.set("TF_VAR_key", &std::fs::read_to_string(host.sshd.file("other"))?);
    let refused = terraform.run(&["plan"])?;
    refused.refused(ErrorCount(1), "The brokers cannot be reached through SSH")?;
    terraform.set("TF_VAR_key", "no key");
    terraform.run(&["plan"])?.refused(ErrorCount(1), "private key")
}

/// Servers wait for an acknowledgement between two small packets, and a system that delays it does so by 40 ms.
#[tokio::test]
async fn large_request_gets_its_response_without_delay() -> Result<()> {
    const REQUEST: usize = 256 << 10;
    let sshd = Sshd::start()?;
    let settings = SshSettings {
        private_key_file: Some(sshd.private_key_file()),
        known_hosts_file: Some(sshd.known_hosts_file()),
        config_file: Some("none".into()),
        ..SshSettings::default()
    };
    let session = SshSession::connect(&sshd.address().parse().map_err(anyhow::Error::msg)?, &settings).await?;

    let listener = TcpListener::bind("127.0.0.1:0").await?;
    let mut stream = session.open_tcp("127.0.0.1", listener.local_addr()?.port()).await?;
    let (mut server, _) = listener.accept().await?;
    server.set_nodelay(true)?;
    let respond = async move {
        let mut request = vec![0; REQUEST];
        while server.read_exact(&mut request).await.is_ok() {
            server.write_all(b"response").await?;
        }
        anyhow::Ok(())
    };
    tokio::spawn(respond);

    let mut times = Vec::new();
    for _ in 0..31 {
        let began = Instant::now();
        stream.write_all(&[1; REQUEST]).await?;
        stream.read_exact(&mut [0; 8]).await?;
        times.push(began.elapsed());
    }
    times.sort();
    ensure!(times[15] < Duration::from_millis(35), "{times:?}");
    Ok(())
}
