//! Three brokers beside Prometheus and Alertmanager, which are configured as `docs/monitoring.md` says.

use std::collections::BTreeMap;
use std::fs;
use std::net::TcpListener;
use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use lockgate_harness::arguments::{BrokerIndex, Brokers};
use lockgate_harness::broker::{Options, free_ports};
use lockgate_harness::cluster::Cluster;
use lockgate_harness::command::{Process, stdout_of};
use lockgate_harness::console::{LinkSession, ask};
use lockgate_harness::guide::{Guide, Prompt};
use lockgate_harness::http::{Request, reply};
use lockgate_harness::program::{needs, workspace};
use lockgate_harness::until;
use regex::{Captures, Regex};
use serde_json::Value;

pub(super) const TIMEOUT: Duration = Duration::from_secs(180);

/// An alert as Alertmanager's receiver gets it.
#[derive(Clone, Debug)]
pub(super) struct Alert {
    pub(super) name: String,
    pub(super) labels: BTreeMap<String, String>,
    pub(super) summary: String,
}

/// How long the rules wait before an alert fires.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Waits {
    Shortened,
    /// Only those for lag and commits are shortened.
    ShortenedForConsumers,
    Real,
}

pub(super) struct WatchedCluster {
    pub(super) cluster: Cluster,
    /// A shell in which `lockgate` is the cluster's administrator.
    pub(super) prompt: Prompt,
    prometheus_url: String,
    received: Arc<Mutex<Vec<Alert>>>,
    _servers: Vec<Process>,
}

impl WatchedCluster {
    /// Returns when Prometheus has scraped all brokers. `options` returns those of the broker with a number.
    pub(super) fn start(options: impl Fn(usize) -> Options) -> Result<Self> {
        Self::watch(
            Cluster::of_folder(Brokers(3), |number| Options { real_timing: true, ..options(number) })?,
            Waits::Shortened,
        )
    }

    /// The same on an S3-compatible store, with a proxy for each broker.
    pub(super) fn start_on_store(options: impl Fn(usize) -> Options) -> Result<Self> {
        Self::watch(
            Cluster::of_store(Brokers(3), |number| Options { real_timing: true, ..options(number) })?,
            Waits::Shortened,
        )
    }

    /// There is an Alertmanager only with [`Waits::Shortened`]. Other tests ask [`Self::fired`].
    pub(super) fn watch(cluster: Cluster, waits: Waits) -> Result<Self> {
        cluster.settled()?;
        let prompt = Prompt::new(format!(
            "export LOCKGATE_CLUSTER=file://{} LOCKGATE_BOOTSTRAP_SERVERS={}",
            cluster.bucket().display(),
            cluster.bootstrap()
        ))?;
        let [prometheus_port, alertmanager_port] = free_ports();
        let received = Arc::default();
        let folder = prompt.folder.path();
        let mut servers = Vec::new();
        if waits == Waits::Shortened {
            servers.push(start_alertmanager(folder, alertmanager_port, start_receiver(Arc::clone(&received))?)?);
        }
        servers.push(start_prometheus(folder, prometheus_port, alertmanager_port, &cluster, waits)?);
        let prometheus_url = format!("http://127.0.0.1:{prometheus_port}");
        let watched = Self { cluster, prompt, prometheus_url, received, _servers: servers };
        watched.until_true(r#"sum(up{job="lockgate", cluster!="", host!=""}) == 3"#)?;
        Ok(watched)
    }

    /// The series that a query returns now.
    pub(super) fn query(&self, query: &str) -> Result<Vec<Value>> {
        let url = format!("{}/api/v1/query", self.prometheus_url);
        let answer =
            stdout_of(Command::new("curl").args(["-fsS", &url, "--data-urlencode", &format!("query={query}")]))?;
        let answer: Value = serde_json::from_str(&answer)?;
        answer["data"]["result"].as_array().cloned().context("no result")
    }

    /// Waits until a query returns a series.
    pub(super) fn until_true(&self, query: &str) -> Result<()> {
        until(TIMEOUT, query, || {
            std::thread::sleep(Duration::from_secs(1));
            self.query(query).ok()?.pop().map(drop)
        })
    }

    /// The labels of all alerts about the brokers that have fired in Prometheus.
    pub(super) fn fired(&self) -> Result<Vec<Value>> {
        let series = self.query(r#"last_over_time(ALERTS{alertstate="firing", alertname!~"Host.*"}[1d])"#)?;
        Ok(series.into_iter().map(|series| series["metric"].clone()).collect())
    }

    /// The alerts about the brokers that the receiver has got, in order.
    pub(super) fn received(&self) -> Vec<Alert> {
        self.received.lock().expect("no panic under the lock").clone()
    }

    /// Waits until the receiver has got this alert.
    pub(super) fn alert(&self, name: &str) -> Result<Alert> {
        let found = until(TIMEOUT, name, || self.received().into_iter().find(|alert| alert.name == name));
        found.with_context(|| format!("received: {:?}\n{}", self.received(), self.cluster.log_tails()))
    }

    /// Waits for this alert, and fails if another one came before it.
    pub(super) fn first_alert(&self, name: &str) -> Result<Alert> {
        let alert = self.alert(name)?;
        let received = self.received();
        ensure!(received[0].name == name, "{name} is not the first of {received:#?}");
        Ok(alert)
    }

    /// Runs the first command of the alert's runbook, with the alert's group as `NAME`. It has to print `cause` on either stream.
    pub(super) fn runbook_prints(&self, alert: &Alert, cause: &str) -> Result<String> {
        let runbook = Guide::read("broker/console/runbooks.md")?.section(&format!("## {}", alert.name))?;
        let mut code = runbook.text().split('`').skip(1).step_by(2);
        let command = code.find(|code| code.contains(' ')).context("the runbook has no command")?;
        ensure!(command.starts_with("lockgate "), "the runbook begins with {command}");
        let command = command.replace('\n', " ").replace("NAME", alert.labels.get("group").map_or("", String::as_str));
        let output = self.prompt.prints(&format!("(set +x; {command}) 2>&1 || true"), cause)?;
        eprintln!("{}: {}\n$ {command}\n{output}", alert.name, alert.summary);
        Ok(output)
    }
}

/// The console of the first broker, with the administrator logged in.
pub(super) struct Console(LinkSession);

impl Console {
    pub(super) fn open(cluster: &Cluster) -> Result<Self> {
        LinkSession::open(&ask(&mut cluster.connect(BrokerIndex(0))?, &"LoginLink".into())?).map(Self)
    }

    /// The page has this text, apart from tags and white space.
    pub(super) fn shows(&self, page: &str, part: &str) -> Result<()> {
        let url = format!("{}/{page}", self.0.url.trim_end_matches('/'));
        let html = stdout_of(Command::new("curl").args(["--silent", &url, "--cookie"]).arg(self.0.cookies.path()))?;
        let text = Regex::new(r"(<[^>]*>|\s)+")?.replace_all(&html, " ");
        ensure!(text.contains(part), "the page {page:?} lacks {part:?}: {text}");
        Ok(())
    }
}

/// Starts a webhook, and returns its port.
fn start_receiver(received: Arc<Mutex<Vec<Alert>>>) -> Result<u16> {
    let listener = TcpListener::bind("127.0.0.1:0")?;
    let port = listener.local_addr()?.port();
    std::thread::spawn(move || -> Result<()> {
        loop {
            let (stream, _) = listener.accept()?;
            let notification: Value = serde_json::from_slice(&Request::read(&stream)?.body)?;
            for alert in notification["alerts"].as_array().context("no alerts")? {
                let labels: BTreeMap<String, String> = serde_json::from_value(alert["labels"].clone())?;
                let name = labels["alertname"].clone();
                let summary = alert["annotations"]["summary"].as_str().unwrap_or_default().to_owned();
                // The disk and the memory of the test's machine are not part of an incident.
                if !name.starts_with("Host") {
                    received.lock().expect("no panic under the lock").push(Alert { name, labels, summary });
                }
            }
            reply(&stream, "200 OK", b"{}")?;
        }
    });
    Ok(port)
}

/// Uses the configuration of the monitoring role, without its delays.
fn start_alertmanager(folder: &Path, port: u16, receiver_port: u16) -> Result<Process> {
    let template = fs::read_to_string(workspace().join("ansible/roles/monitoring/templates/alertmanager.yml.j2"))?;
    let (config, _) = template.split_once("{% if").context("no receivers")?;
    let config = Regex::new(r"(group_wait|group_interval): \w+")?.replace_all(config, "$1: 1s");
    let webhook = format!("{{url: 'http://127.0.0.1:{receiver_port}', send_resolved: false}}");
    let config = format!("{config}receivers: [{{name: operators, webhook_configs: [{webhook}]}}]\n");
    fs::write(folder.join("alertmanager.yml"), config)?;
    let options = ["--config.file=alertmanager.yml", "--storage.path=alerts", "--cluster.listen-address="];
    start_server(Command::new("prometheus-alertmanager").args(options), folder, port)
}

fn start_prometheus(
    folder: &Path,
    port: u16,
    alertmanager_port: u16,
    cluster: &Cluster,
    waits: Waits,
) -> Result<Process> {
    needs("prometheus");
    fs::write(folder.join("lockgate.rules.yml"), rules(waits)?)?;
    fs::write(folder.join("lockgate.token"), "not needed on loopback")?;
    fs::copy(cluster.brokers[0].ca_path(), folder.join("lockgate-ca.pem"))?;
    let documented = Guide::read("docs/monitoring.md")?.section("## Prometheus")?.block("yaml")?;
    let documented = documented
        .replace("/etc/prometheus/", "")
        .replace("https://broker:9644", &format!("http://{}", cluster.brokers[0].http_address()))
        .replace("refresh_interval: 30s", "refresh_interval: 2s")
        // All brokers are on one machine, so the port stays in the label `host`.
        .replace(r"(.*):\d+", "(.*)");
    let (scrape, evaluation) = match waits {
        Waits::Shortened => (2, 1),
        Waits::ShortenedForConsumers => (3, 3),
        Waits::Real => (15, 15),
    };
    let mut config = format!("global: {{scrape_interval: {scrape}s, evaluation_interval: {evaluation}s}}\n");
    if waits == Waits::Shortened {
        config += &format!(
            "alerting: {{alertmanagers: [{{static_configs: [{{targets: ['127.0.0.1:{alertmanager_port}']}}]}}]}}\n"
        );
    }
    config += &documented;
    fs::write(folder.join("prometheus.yml"), config)?;
    let options = ["--config.file=prometheus.yml", "--storage.tsdb.path=series"];
    start_server(Command::new("prometheus").args(options), folder, port)
}

/// A wait of N minutes becomes one of 20 + N seconds. That keeps the order of the waits, and the brokers' own timeouts stay shorter.
fn rules(waits: Waits) -> Result<String> {
    let rules = fs::read_to_string(workspace().join("ansible/roles/monitoring/files/lockgate.rules.yml"))?;
    let shorten = |wait: &Captures| format!("{}for: {}s", &wait[1], 20 + wait[2].parse::<u32>().expect("digits"));
    match waits {
        Waits::Real => Ok(rules),
        Waits::ShortenedForConsumers => {
            let waits = Regex::new(r"(?s)(alert: LockgateGroup(?:Lags|NotCommitting).*?)for: \d+m")?;
            // These rules look back for a minute, so a shorter wait would fire at a single sample.
            Ok(waits.replace_all(&rules, "${1}for: 90s").into_owned())
        }
        Waits::Shortened => {
            let rules = Regex::new(r"( )for: (\d+)m")?.replace_all(&rules, shorten);
            Ok(rules.replace("open_transaction_seconds) > 300", "open_transaction_seconds) > 5"))
        }
    }
}

fn start_server(command: &mut Command, folder: &Path, port: u16) -> Result<Process> {
    command.arg(format!("--web.listen-address=127.0.0.1:{port}")).arg("--log.level=error");
    Ok(Process(command.current_dir(folder).stdin(Stdio::null()).spawn().with_context(|| format!("{command:?}"))?))
}
