//! Checks dashboards and alerts with Prometheus itself.

use std::fmt::Write;
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::time::Duration;
use std::{fs, thread};

use anyhow::{Context, Result, ensure};
use lockgate_harness::arguments::{Brokers, PartitionIndex};
use lockgate_harness::broker::{Broker, Options, binary, free_ports};
use lockgate_harness::cluster::Cluster;
use lockgate_harness::command::stdout_of;
use lockgate_harness::guide::{Guide, shell};
use lockgate_harness::kcat::Kcat;
use lockgate_harness::operator::admin_login;
use lockgate_harness::program::workspace;
use lockgate_harness::{step, until};
use serde_json::Value;

const TIMEOUT: Duration = Duration::from_secs(60);

fn files() -> PathBuf {
    workspace().join("ansible/roles/monitoring/files")
}

/// Runs a file of `tests/monitoring` with promtool. It compares all annotations, so the rules keep only their summaries.
fn run_cases(name: &str) -> Result<()> {
    let rules = fs::read_to_string(files().join("lockgate.rules.yml"))?;
    let rules = regex::Regex::new(r"(?s) +description: .*?runbook_url: \S+\n")?.replace_all(&rules, "");
    let folder = tempfile::tempdir()?;
    fs::write(folder.path().join("lockgate.rules.yml"), &*rules)?;
    fs::copy(workspace().join("tests/monitoring").join(name), folder.path().join(name))?;
    stdout_of(Command::new("promtool").args(["test", "rules"]).arg(folder.path().join(name))).map(drop)
}

#[test]
fn each_alert_fires_only_for_its_condition() -> Result<()> {
    run_cases("alerts.yml")?;
    let rules = fs::read_to_string(files().join("lockgate.rules.yml"))?;
    let cases = fs::read_to_string(workspace().join("tests/monitoring/alerts.yml"))?;
    for alert in rules.lines().filter_map(|line| line.trim().strip_prefix("- alert: ")) {
        ensure!(cases.contains(&format!("alertname: {alert}\n")), "{alert} has no case that fires");
    }
    Ok(())
}

#[test]
fn dead_host_raises_one_alert_and_planned_work_none() -> Result<()> {
    run_cases("notifications.yml")
}

#[test]
fn each_alert_has_the_description_and_the_link_of_its_runbook() -> Result<()> {
    let rules = files().join("lockgate.rules.yml");
    stdout_of(Command::new("promtool").args(["check", "rules"]).arg(&rules))?;
    let page = fs::read_to_string(workspace().join("docs/alerts.md"))?;
    let link = regex::Regex::new(r"\[([^\]]+)\]\([^)]+\)")?;
    let words = |text: &str| text.split_whitespace().collect::<Vec<_>>().join(" ");

    for rule in fs::read_to_string(rules)?.split("- alert: ").skip(1) {
        let alert = rule.lines().next().context("a name")?;
        let (_, section) =
            page.split_once(&format!("## {alert}\n\n")).with_context(|| format!("{alert} has no runbook"))?;
        let paragraph = link.replace_all(section.split("\n\n").next().unwrap_or(section), "$1");
        let (_severity, description) = paragraph.split_once(". ").context("a severity")?;

        let expected = format!(
            "description: >- {} runbook_url: https://github.com/lockgate/lockgate/blob/main/docs/alerts.md#{} ",
            words(description),
            alert.to_lowercase()
        );
        ensure!((words(rule) + " ").contains(&expected), "{alert} needs the annotations {expected}");
    }
    Ok(())
}

#[test]
fn each_metric_has_a_panel_an_alert_or_a_reason() -> Result<()> {
    let shown = queries()?.into_iter().map(|(_, query)| query).collect::<Vec<_>>().join("\n");
    let shown = shown + &fs::read_to_string(files().join("lockgate.rules.yml"))?;

    let reasons = fs::read_to_string(workspace().join("tests/monitoring/not-shown.txt"))?;
    let excused: Vec<_> =
        reasons.lines().filter(|line| !line.starts_with('#')).filter_map(|line| line.split_once(": ")).collect();
    let excused: Vec<_> = excused.iter().flat_map(|(metrics, _)| metrics.split(", ")).collect();

    let released = fs::read_to_string(workspace().join("tests/interfaces/metrics.txt"))?;
    let mut wrong = Vec::new();
    for (metric, _) in released.lines().filter_map(|line| line.split_once(" is a")) {
        let is_shown =
            regex::Regex::new(&format!(r"\b{metric}(_total|_bucket|_count|_sum|_info)?\b"))?.is_match(&shown);
        wrong.extend((is_shown == excused.contains(&metric)).then_some(metric));
    }
    ensure!(wrong.is_empty(), "each needs a panel or an alert, or else a line in not-shown.txt: {wrong:?}");
    Ok(())
}

#[test]
fn configurations_for_the_clouds_agents_are_valid() -> Result<()> {
    let page = Guide::read("docs/cloud-agents.md")?;
    let job = tempfile::NamedTempFile::new()?;
    fs::write(job.path(), page.section("## An agent on each broker")?.block("yaml")?)?;
    stdout_of(Command::new("promtool").args(["check", "config", "--syntax-only"]).arg(job.path()))?;
    let agent: Value = serde_json::from_str(&page.section("## CloudWatch")?.block("json")?)?;
    let declaration = &agent["logs"]["metrics_collected"]["prometheus"]["emf_processor"]["metric_declaration"][0];
    let documented = fs::read_to_string(workspace().join("docs/monitoring.md"))?;
    for selector in declaration["metric_selectors"].as_array().context("no metrics are selected")? {
        let name = selector.as_str().unwrap_or_default().trim_matches(['^', '$']);
        ensure!(documented.contains(&format!("`{name}`")), "{name} is not a metric");
    }
    Ok(())
}

/// A process that is killed when dropped.
struct Service(Child);

impl Service {
    fn start(command: &mut Command) -> Result<Self> {
        let command = command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null());
        Ok(Self(command.spawn().with_context(|| format!("{command:?}"))?))
    }
}

impl Drop for Service {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// Prometheus, configured as if it ran on another machine than these brokers.
struct Prometheus {
    address: String,
    _services: [Service; 2],
    _folder: tempfile::TempDir,
}

impl Prometheus {
    fn start<'a>(brokers: impl Iterator<Item = &'a Broker>) -> Result<Self> {
        let [port, host_port] = free_ports();
        let folder = tempfile::tempdir()?;
        let address = format!("127.0.0.1:{port}");
        let host = format!("127.0.0.1:{host_port}");
        let rules = files().join("lockgate.rules.yml");
        let mut config = format!(
            "global: {{scrape_interval: 1s, evaluation_interval: 1s}}\nrule_files: [{}]\nscrape_configs:\n  \
             - {{job_name: node, static_configs: [{{targets: [{host:?}], labels: {{host: this}}}}]}}\n  \
             - job_name: lockgate\n    static_configs:\n",
            rules.display()
        );
        for (number, broker) in brokers.enumerate() {
            let target = broker.http_address();
            writeln!(config, "      - {{targets: [\"{target}\"], labels: {{cluster: c, host: b{number}}}}}")?;
        }
        fs::write(folder.path().join("prometheus.yml"), config)?;
        let exporter =
            Service::start(Command::new("prometheus-node-exporter").arg(format!("--web.listen-address={host}")))?;
        let prometheus = Service::start(
            Command::new("prometheus")
                .arg(format!("--config.file={}", folder.path().join("prometheus.yml").display()))
                .arg(format!("--storage.tsdb.path={}", folder.path().join("data").display()))
                .arg(format!("--web.listen-address={address}")),
        )?;
        Ok(Self { address, _services: [exporter, prometheus], _folder: folder })
    }

    /// The current result of a query, as JSON.
    fn ask(&self, query: &str) -> Result<Vec<Value>> {
        let url = format!("http://{}", self.address);
        let answer = stdout_of(Command::new("promtool").args(["query", "instant", "--format=json", &url, query]))?;
        Ok(serde_json::from_str(&answer)?)
    }
}

/// Titles and queries of all dashboard panels.
fn queries() -> Result<Vec<(String, String)>> {
    let mut found = Vec::new();
    for entry in fs::read_dir(files().join("dashboards"))? {
        let path = entry?.path();
        let dashboard: Value = serde_json::from_str(&fs::read_to_string(&path)?)?;
        for variable in dashboard["templating"]["list"].as_array().into_iter().flatten() {
            // A variable's query has the form `label_values(query, label)`.
            let query = variable["query"]
                .as_str()
                .or(variable["query"]["query"].as_str())
                .context("a variable has no query")?;
            let asked = query.strip_prefix("label_values(").and_then(|query| query.rsplit_once(','));
            let (asked, label) = asked.with_context(|| format!("{query} finds no values"))?;
            let query = format!("count by ({}) ({asked})", label.trim_end_matches(')'));
            found.push((format!("{}: variable {}", path.display(), variable["name"]), query));
        }
        for panel in dashboard["panels"].as_array().context("no panels")? {
            for target in panel["targets"].as_array().into_iter().flatten() {
                let query = target["expr"].as_str().context("a target has no query")?;
                let all = ["$cluster", "$group", "$topic", "$host"];
                let query = all.iter().fold(query.to_owned(), |query, variable| query.replace(variable, ".*"));
                found.push((format!("{}: {}", path.display(), panel["title"]), query));
            }
        }
    }
    Ok(found)
}

/// Produces and consumes with a quota and a mirror, so that all metrics have values.
fn load(servers: &str, through: &Broker) -> Result<()> {
    let admin = admin_login(through)?;
    let lockgate = |args: &[&str]| -> Result<String> {
        let mut command = Command::new(binary("lockgate")?);
        command.args(["--bootstrap-servers", servers]).args(args).env("LOCKGATE_TLS_CA_FILE", through.ca_path());
        stdout_of(command.env("LOCKGATE_SASL_USERNAME", &admin.user).env("LOCKGATE_SASL_PASSWORD", &admin.password))
    };
    lockgate(&["namespace", "create", "ord", "--limit", "partitions=9"])?;
    lockgate(&["topic", "create", "orders"])?;
    let source = ["--from", "self", "--topic", "orders", "--topic-prefix", "copy-"];
    lockgate(&[&["mirror", "create", "copy"][..], &source].concat())?;
    lockgate(&["quota", "set", "--default-user", "producer_byte_rate=100000"])?;
    let kcat = Kcat::login(servers, &through.ca_path(), &admin.user, &admin.password);
    for _ in 0..3 {
        kcat.produce("orders", PartitionIndex(0), "none", &format!("1:{}\n", "x".repeat(300_000)))?;
    }
    lockgate(&["consume", "orders", "--group", "workers", "--share", "-b", "-n", "1"])?;
    kcat.read_as("billing", "orders").map(drop)
}

#[test]
fn metrics_in_dashboards_and_docs_exist() -> Result<()> {
    let tables = vec!["[schema_registry]\nenabled = true\nbind = \"127.0.0.1:0\"".to_owned()];
    let cluster = Cluster::start(Brokers(2), &Options::default())?;
    let alone = Broker::start(&Options { tables, ..Options::default() })?;
    shell(alone.data(), &format!("lockgate --cluster file://{} schema list", alone.data().display()))?;
    let prometheus = Prometheus::start(cluster.brokers.iter().chain([&alone]))?;
    for (servers, through) in [(cluster.bootstrap(), &cluster.brokers[0]), (alone.bootstrap(), &alone)] {
        load(&servers, through)?;
    }

    step("wait for a result of every query");
    let queries = queries()?;
    ensure!(queries.len() > 30, "only {} queries", queries.len());
    let mut silent = queries;
    let found = until(TIMEOUT, "every query has a result", || {
        silent.retain(|(_, query)| prometheus.ask(query).map_or(true, |series| series.is_empty()));
        thread::sleep(Duration::from_secs(1));
        silent.is_empty().then_some(())
    });
    found.with_context(|| format!("{silent:#?}"))?;

    let broken = prometheus.ask("max(prometheus_rule_evaluation_failures_total) > 0");
    ensure!(broken?.is_empty(), "a rule cannot be evaluated");

    // Scrapers that support Prometheus's own format get only that.
    for broker in [&cluster.brokers[0], &alone] {
        let url = format!("http://{}/metrics", broker.http_address());
        let text = tempfile::NamedTempFile::new()?;
        stdout_of(Command::new("curl").args(["-fsS", "-H", "Accept: text/plain", "-o"]).arg(text.path()).arg(url))?;
        stdout_of(Command::new("promtool").args(["check", "metrics"]).stdin(text.reopen()?))?;
    }

    let exposed = cluster.brokers[0].metrics()? + &alone.metrics()?;
    let documented = fs::read_to_string(workspace().join("docs/monitoring.md"))?;
    let named = regex::Regex::new(r"`((?:lockgate|process)_[a-z_]+)[`{]")?;

    // These need a listener with one address, an issuer that is down, `auto`, a journal, or settings that differ. The tests
    // of those features read them.
    let left_out = [
        "lockgate_forwarded_bytes_total",
        "lockgate_token_keys_left_seconds",
        "lockgate_shard_auto_uses_bucket",
        "lockgate_shard_journal_copies",
        "lockgate_shard_journal_copies_wanted",
        "lockgate_shard_waits_for_journal",
        "lockgate_setting_differs",
        // These need a group with members or with a greatest lag, as in `make test-company`.
        "lockgate_group_catching_up",
        "lockgate_group_exempt",
        "lockgate_group_max_lag_seconds",
        "lockgate_group_overdue",
        "lockgate_group_reading",
        "lockgate_group_stalled_seconds",
        // `make test-incidents` reads these.
        "lockgate_broker_problem",
        "lockgate_bucket_outage_seconds",
        "lockgate_group_uncommitted_lag",
        "lockgate_group_lost_records_total",
        "lockgate_topic_refused_batches_total",
        "lockgate_topic_expired_records_total",
    ];

    let named = named.captures_iter(&documented).map(|name| name[1].to_owned());
    let named = named.filter(|name| !left_out.contains(&name.as_str()));
    let unknown: Vec<_> = named.filter(|name| !exposed.contains(&format!("\n{name}"))).collect();
    ensure!(unknown.is_empty(), "documented, but not exposed: {unknown:?}");
    Ok(())
}
