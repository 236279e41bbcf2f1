//! The cluster of one drill, and what its operator can do.

use std::fmt;
use std::fs;
use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Error, Result, ensure};
use lockgate_harness::broker::{Broker, Options, binary, free_ports};
use lockgate_harness::cluster::Cluster;
use lockgate_harness::command::Process;
use lockgate_harness::kcat::KcatRecord;
use lockgate_harness::operator::{Operator, admin_login};
use lockgate_harness::previous_release::PreviousRelease;
use lockgate_harness::program::{ProgramEnvironment, needs};
use lockgate_harness::store_proxy::{Faults, StoreProxy};
use lockgate_harness::until;
use lockgate_tools::bench::store::{DataObjects, Delays, MeteredStore};
use lockgate_tools::faults::clocks::WallClock;
use tempfile::NamedTempFile;

use super::TIMEOUT;
use super::faults::Fault;
use super::installation::{ACKNOWLEDGE, Installation};
use super::load::{Load, PARTITIONS, TOPIC};
use super::operations::Operation;

pub(super) const BROKERS: usize = 3;
/// The first machines, and those that may be added.
pub(super) const MACHINES: usize = 2 * BROKERS;
pub(super) const AUTHORITY_CHECK_INTERVAL: Duration = Duration::from_secs(3);
/// An operator repeats a command for so long, which is more than a failover takes.
const COMMAND_RETRY_TIME: Duration = Duration::from_secs(8);
/// The same for `/readyz`, whose checks at the start have a time limit of 25 s.
const READY_RETRY_TIME: Duration = Duration::from_secs(28);
/// With these, no program looks for a region or for keys anywhere else.
const AWS_VARIABLES: [(&str, &str); 3] =
    [("AWS_REGION", "us-east-1"), ("AWS_CONFIG_FILE", "/dev/null"), ("AWS_EC2_METADATA_DISABLED", "true")];

/// The operation has stopped with this message, which names the fault.
#[derive(Debug)]
pub(super) struct Stopped(String);

impl fmt::Display for Stopped {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "the operation has stopped: {}", self.0.trim())
    }
}

/// What the machines have from the start.
pub(super) struct Setup {
    pub(super) installation: Installation,
    /// The release that the installation begins with, if that is not the current one.
    pub(super) previous_release: Option<PreviousRelease>,
    /// The disks of all machines, or none if temporary folders will do.
    pub(super) disks: Vec<PathBuf>,
    /// Whether the clocks of the first brokers can be set.
    pub(super) has_clocks: bool,
}

impl Setup {
    pub(super) fn of_pair(operation: Operation, fault: Fault) -> Result<Self> {
        let previous_release = (operation == Operation::Upgrade).then(PreviousRelease::of_environment).transpose()?;
        let program = match &previous_release {
            Some(previous) => previous.program(),
            None => binary("lockgate")?,
        };
        let mut installation = Installation::new(program, fault == Fault::LogIsUnwritable)?;
        if operation == Operation::NewKeys {
            installation.use_credentials_file()?;
        }

        Ok(Self { installation, previous_release, disks: Vec::new(), has_clocks: fault == Fault::ClockIsWrong })
    }
}

pub(super) struct Drill {
    pub(super) load: Load,
    pub(super) cluster: Cluster,
    pub(super) store: MeteredStore,
    pub(super) installation: Installation,
    /// The clocks of the first brokers, if one of them is to go wrong.
    pub(super) clocks: Vec<WallClock>,
    /// The numbers of the brokers that should run. At first the victim is the last one, so that operations get far.
    pub(super) in_service: Vec<usize>,
    /// The broker that a fault of one machine hits.
    pub(super) victim: usize,
    /// The fault, from when it is caused until it is mended.
    pub(super) fault: Option<Fault>,
    /// The options of all machines, also of those that may be added.
    machines: Vec<Options>,
    bucket_faults: Faults,
    /// The cluster's URL for the operator, who has keys and a proxy of their own.
    url: String,
    _operator_proxy: StoreProxy,
    /// Lasts as long as the brokers, which have their runtime directories there.
    previous_release: Option<PreviousRelease>,
}

fn machine(port: u16, installation: &Installation) -> Options {
    let mut environment = Vec::from(AWS_VARIABLES.map(|(name, value)| (name, value.to_owned())));
    environment.push(("LOCKGATE_TEST_AUTHORITY_CHECK_MS", AUTHORITY_CHECK_INTERVAL.as_millis().to_string()));
    Options {
        port: Some(port),
        program: Some(installation.script().display().to_string()),
        top: vec!["maintenance_interval_ms = 2000".to_owned()],
        limits: vec!["stop_seconds = 8".to_owned()],
        // With the catalog's shard, each broker owns one.
        cluster: vec!["shards = 2".to_owned()],
        environment,
        ..Options::default()
    }
}

/// The value of a metric without labels.
pub(super) fn metric(broker: &Broker, name: &str) -> Option<f64> {
    let metrics = broker.metrics().ok()?;
    metrics.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' ')?.parse().ok())
}

impl Drill {
    /// Starts three brokers and the load, and waits until the journal keeps records.
    pub(super) fn start(setup: Setup) -> Result<Self> {
        let Setup { mut installation, previous_release, disks, has_clocks } = setup;
        installation.set(ACKNOWLEDGE, "journal")?;

        let ports = free_ports::<MACHINES>();
        let mut machines = Vec::from(ports.map(|port| machine(port, &installation)));
        for (number, options) in machines.iter_mut().enumerate() {
            options.disk = disks.get(number).cloned();
            if let Some(previous) = &previous_release {
                options.environment.push(previous.runtime_directory(number)?);
            }
        }

        let mut clocks = Vec::new();
        if has_clocks {
            needs("faults");
            for (number, options) in machines[..BROKERS].iter_mut().enumerate() {
                let clock = WallClock::new(installation.path(&format!("clock-{number}")), 0)?;
                options.environment.extend(clock.environment()?);
                clocks.push(clock);
            }
        }

        let delays = Delays { write: Duration::from_millis(10), read: Duration::from_millis(2) };
        let store = MeteredStore::start(delays, DataObjects::Keep)?;
        let cluster = Cluster::of_store_at(store.address(), BROKERS, |number| machines[number].clone())?;
        cluster.settled()?;
        Operator::of(&cluster.brokers[0])?.create_topic(TOPIC, PARTITIONS, &[("retention.ms", "3600000")])?;
        let mut environment =
            ProgramEnvironment::of_cluster(&cluster, admin_login(&cluster.brokers[0])?, "SCRAM-SHA-512", "");
        // As through a load balancer, the client also finds the machines that come later.
        environment.bootstrap = ports.map(|port| format!("localhost:{port}")).join(",");
        let mut load = Load::new(environment)?;
        load.start()?;
        let keeps_records = |broker| metric(broker, "lockgate_journal_bytes") > Some(0.0);
        until(TIMEOUT, "all brokers are journal members", || cluster.brokers.iter().all(keeps_records).then_some(()))?;

        let victim = cluster.controller()?;
        let mut in_service = Vec::from_iter(0..BROKERS);
        in_service.sort_by_key(|number| *number == victim);
        let (proxy, url) = cluster.restricted_proxy(&["public/", "admin/"])?;
        Ok(Self {
            load,
            cluster,
            store,
            installation,
            clocks,
            in_service,
            victim,
            fault: None,
            machines,
            bucket_faults: Faults::default(),
            url,
            _operator_proxy: proxy,
            previous_release,
        })
    }

    /// The brokers that should run.
    pub(super) fn brokers(&self) -> impl Iterator<Item = &Broker> {
        self.in_service.iter().map(|number| &self.cluster.brokers[*number])
    }

    pub(super) fn began_with_previous_release(&self) -> bool {
        self.previous_release.is_some()
    }

    /// The id that the cluster has given to the broker with this number.
    pub(super) fn id_of(&self, number: usize) -> Result<i32> {
        let operator = Operator::of(&self.cluster.brokers[number])?;
        until(TIMEOUT, "the status shows the broker", || {
            let status = operator.wait(operator.admin().cluster_status()).ok()?;
            status.brokers.iter().find(|broker| broker.zone == format!("zone-{number}")).map(|broker| broker.id)
        })
    }

    /// Applies to all brokers, also to those that are added later.
    pub(super) fn set_bucket_faults(&mut self, faults: Faults) {
        for proxy in &self.cluster.proxies {
            proxy.set(faults.clone());
        }
        self.bucket_faults = faults;
    }

    /// Starts a broker on a new machine, and returns its number.
    pub(super) fn add_machine(&mut self) -> Result<usize> {
        let number = self.cluster.brokers.len();
        self.cluster.launch_another(&self.machines[number])?;
        self.cluster.proxies[number].set(self.bucket_faults.clone());
        self.in_service.push(number);
        Ok(number)
    }

    /// Sends SIGTERM to these brokers at once, and waits until they have ended.
    pub(super) fn stop(&mut self, numbers: &[usize]) -> Result<()> {
        let mut running = numbers.to_vec();
        running.retain(|number| self.cluster.brokers[*number].is_running());
        eprintln!("stopping the brokers {running:?}");
        for number in &running {
            self.cluster.brokers[*number].terminate()?;
        }
        for number in running {
            until(TIMEOUT, "the broker stops", || self.cluster.brokers[number].ended().ok()?)?;
        }
        Ok(())
    }

    pub(super) fn remove_machines(&mut self, numbers: &[usize]) -> Result<()> {
        self.in_service.retain(|number| !numbers.contains(number));
        self.stop(numbers)
    }

    pub(super) fn restart_client_with_current_ca(&mut self) -> Result<()> {
        self.load.stop()?;
        self.copy_ca()?;
        self.load.start()
    }

    fn copy_ca(&self) -> Result<()> {
        Ok(fs::write(self.cluster.brokers[0].ca_path(), self.cluster.object("public/ca.pem")?)?)
    }

    pub(super) fn wait_for_log(&self, number: usize, text: &str) -> Result<()> {
        until(TIMEOUT, &format!("broker {number} logs {text:?}"), || {
            self.cluster.brokers[number].log_text().contains(text).then_some(())
        })
    }

    pub(super) fn wait_until_ready(&mut self, number: usize) -> Result<()> {
        self.repeat(READY_RETRY_TIME, |drill| {
            Ok(match drill.cluster.brokers[number].health("/readyz") {
                Ok((200, _)) => None,
                Ok((_, reason)) => Some(reason),
                Err(error) => Some(error.to_string()),
            })
        })
    }

    pub(super) fn wait_until_balanced(&mut self) -> Result<()> {
        self.wait_for_cluster(&["--wait-balanced"])
    }

    /// Runs `lockgate cluster status` with these options of a wait. If it says to go on, all brokers have to be ready.
    pub(super) fn wait_for_cluster(&mut self, wait: &[&str]) -> Result<()> {
        let count = self.in_service.len().to_string();
        let args = [&["cluster", "status", "--brokers", &count, "--timeout", "4"], wait].concat();
        self.repeat(COMMAND_RETRY_TIME, |drill| drill.failure_of(&args))?;
        let is_ready = |broker: &Broker| matches!(broker.health("/readyz"), Ok((200, _)));
        until(TIMEOUT, "all brokers are ready, as the wait has said", || self.brokers().all(is_ready).then_some(()))
    }

    /// Runs a command through the broker with this number, or through another one if it is down.
    pub(super) fn command(&mut self, number: usize, args: &[&str]) -> Result<()> {
        let is_running = self.cluster.brokers[number].is_running();
        let server = self.cluster.brokers[if is_running { number } else { self.in_service[0] }].bootstrap();
        let args = [&["--bootstrap-servers", &server], args].concat();
        self.repeat(COMMAND_RETRY_TIME, |drill| drill.failure_of(&args))
    }

    /// Runs `lockgate`, and returns its error output if it fails, with the text of `/readyz` if the error points there.
    pub(super) fn failure_of(&self, args: &[&str]) -> Result<Option<String>> {
        let errors = NamedTempFile::new()?;
        let mut command = Command::new(binary("lockgate")?);
        command.args(["--cluster", &self.url]).args(args).envs(AWS_VARIABLES);
        command.env("AWS_ACCESS_KEY_ID", "operator").env("AWS_SECRET_ACCESS_KEY", "test");
        let mut process = Process(command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(errors.reopen()?).spawn()?);
        let status = until(TIMEOUT, &format!("{args:?} ends"), || process.0.try_wait().ok()?)?;
        if status.success() {
            return Ok(None);
        }
        let mut message = fs::read_to_string(errors.path())?;
        if message.contains("/readyz has the reason") {
            let answers = self.brokers().filter_map(|broker| broker.health("/readyz").ok());
            let reasons: Vec<_> = answers.map(|(_, reason)| reason).collect();
            // If only some brokers have the reason, another one is about to answer.
            if reasons.iter().all(|reason| *reason == reasons[0]) {
                message.extend(reasons.into_iter().next());
            }
        }
        Ok(Some(message))
    }

    /// Repeats a step until it returns no reason to wait. Fails with [`Stopped`] if the reason still names the fault after
    /// `retry_time`, or if a broker exits because of it.
    fn repeat(&mut self, retry_time: Duration, attempt: impl Fn(&Self) -> Result<Option<String>>) -> Result<()> {
        let fault = self.fault;
        let names_fault = |message: &str| fault.is_some_and(|fault| fault.is_named_in(message));
        let began = Instant::now();
        let mut first_named = None;
        let mut last_reason = String::new();
        while let Some(mut reason) = attempt(self)? {
            // The controller knows nothing of a broker that is not registered, unless a shard waits for it. The operator asks it.
            if reason.contains("brokers accept shards, but") && began.elapsed() >= TIMEOUT / 3 {
                reason.extend(self.brokers().filter_map(|broker| broker.health("/readyz").ok()).map(|(_, text)| text));
            }
            if let Some(message) = self.last_line_of_ended_broker()? {
                ensure!(names_fault(&message), "a broker has exited: {message}");
                return Err(Error::msg(Stopped(message)));
            }
            if names_fault(&reason) && first_named.get_or_insert_with(Instant::now).elapsed() >= retry_time {
                return Err(Error::msg(Stopped(reason)));
            }
            ensure!(began.elapsed() < TIMEOUT, "the operation is stuck, and does not name the cause: {reason}");
            if reason != last_reason {
                eprintln!("after {} s: {}", began.elapsed().as_secs(), reason.trim());
                last_reason = reason;
            }
            thread::sleep(Duration::from_millis(500));
        }
        Ok(())
    }

    fn last_line_of_ended_broker(&mut self) -> Result<Option<String>> {
        for number in &self.in_service {
            let broker = &mut self.cluster.brokers[*number];
            if broker.ended()?.is_some() {
                return Ok(Some(broker.log_text().lines().last().unwrap_or_default().to_owned()));
            }
        }
        Ok(None)
    }

    /// Waits until the cluster serves again, ends the load, and checks every acknowledged record.
    pub(super) fn check_records(&mut self) -> Result<()> {
        self.wait_until_balanced()?;
        // A loss also ends the producer. That error comes last, because the check tells more.
        let delivered = self.load.wait_for_progress().and_then(|()| self.load.stop());
        let has_flushed = |broker| metric(broker, "lockgate_undurable_bytes") == Some(0.0);
        until(TIMEOUT, "the bucket has all records", || self.brokers().all(has_flushed).then_some(()))?;
        self.copy_ca()?;
        self.load.check(&self.read(TOPIC)?)?;
        delivered
    }

    pub(super) fn read(&self, topic: &str) -> Result<Vec<KcatRecord>> {
        let servers: Vec<_> = self.brokers().map(Broker::bootstrap).collect();
        let kcat = self.cluster.kcat(&servers.join(","))?;
        // kcat gives up if it has no metadata after 5 s.
        until(TIMEOUT, "the topic is read", || kcat.read(topic).inspect_err(|error| eprintln!("{error:#}")).ok())
    }

    pub(super) fn print_logs(&self) {
        for (number, broker) in self.cluster.brokers.iter().enumerate() {
            eprintln!("--- log of broker {number}\n{}", broker.log_text());
        }
    }
}
