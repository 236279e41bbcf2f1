//! Brokers of a cluster on a [`MeteredStore`].

use std::path::PathBuf;
use std::process::Command;
use std::sync::Arc;
use std::thread;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use lockgate_harness::arguments::{Brokers, Partitions};
use lockgate_harness::broker::{Broker, Options, binary, free_ports};
use lockgate_harness::operator::Operator;
use lockgate_harness::until;
use object_store::ObjectStoreExt;
use object_store::memory::InMemory;
use slatedb::admin::Admin;
use slatedb::manifest::Segment;

use super::load::{Consumed, Produced, Topic, Until, consume, in_parallel};
use super::peer_traffic::PeerTraffic;
use super::store::{Counts, DataObjects, Delays, MeteredStore, ObjectKind, PREFIX};

/// What `lockgate init` writes.
pub(super) const JOURNAL: &str = "acknowledge = \"journal\"";
const JOURNAL_COPIES: &str = "lockgate_shard_journal_copies{";
const JOURNAL_TIMEOUT: Duration = Duration::from_secs(60);
/// L0 files that a broker merges at once.
const MERGED_L0_FILES: usize = 16;
const TIMEOUT: Duration = Duration::from_secs(300);

/// Differences from one broker with default settings.
#[derive(Clone, Copy)]
pub(super) struct Setup<'a> {
    pub(super) brokers: usize,
    /// The brokers take the zones in turn.
    pub(super) zones: usize,
    /// Lines for the `[cluster]` table.
    pub(super) settings: &'a [&'a str],
    /// Further tables of the config file.
    pub(super) tables: &'a [&'a str],
    pub(super) delays: Delays,
    pub(super) data_objects: DataObjects,
    /// See [`Options::real_timing`].
    pub(super) real_timing: bool,
    /// A folder for each broker. Without any, the journals are in the temporary directory.
    pub(super) journal_folders: &'a [PathBuf],
    /// See [`Options::program`].
    pub(super) program: Option<&'a str>,
    pub(super) environment: &'a [(&'static str, String)],
    /// Further options for each broker.
    pub(super) options: &'a [Options],
}

impl Default for Setup<'_> {
    fn default() -> Self {
        Self {
            brokers: 1,
            zones: 3,
            settings: &[],
            tables: &[],
            delays: Delays::S3,
            data_objects: DataObjects::Keep,
            real_timing: true,
            journal_folders: &[],
            program: None,
            environment: &[],
            options: &[],
        }
    }
}

/// Waits until all journals have three copies. With fewer, a benchmark would measure the bucket or a cheaper journal.
pub(super) fn wait_for_journals(brokers: &[Broker]) -> Result<()> {
    until(JOURNAL_TIMEOUT, "all journals have three copies", || {
        let metrics = brokers.iter().map(Broker::metrics).collect::<Result<String>>().ok()?;
        let journals: Vec<_> = metrics.lines().filter(|line| line.starts_with(JOURNAL_COPIES)).collect();
        (!journals.is_empty() && journals.iter().all(|line| line.ends_with(" 3"))).then_some(())
    })
}

/// The sum of a metric's series on all brokers.
pub(super) fn metric(brokers: &[Broker], name: &str) -> Result<f64> {
    let mut sum = 0.0;
    for broker in brokers {
        for (series, value) in broker.metrics()?.lines().filter_map(|line| line.rsplit_once(' ')) {
            if series.split('{').next() == Some(name) {
                sum += value.parse::<f64>()?;
            }
        }
    }
    Ok(sum)
}

pub(super) struct MeteredCluster {
    // The brokers are the first field, so that they are dropped before their store.
    pub(super) brokers: Vec<Broker>,
    pub(super) store: MeteredStore,
}

impl MeteredCluster {
    pub(super) fn start(setup: Setup) -> Result<Self> {
        let store = MeteredStore::start(setup.delays, setup.data_objects)?;
        let mut cluster = Self { brokers: Vec::new(), store };
        cluster.add_brokers(setup, setup.brokers)?;
        cluster.wait_until_balanced()?;
        Ok(cluster)
    }

    /// Starts them at once, and waits until they are ready.
    pub(super) fn add_brokers(&mut self, setup: Setup, count: impl Into<Brokers>) -> Result<()> {
        let Brokers(count) = count.into();
        let url = self.store.url();
        let settings = setup.settings.join("\n");
        let brokers = in_parallel(self.brokers.len()..self.brokers.len() + count, |index| {
            let [port] = free_ports();
            let zone = index % setup.zones;
            let table = format!(
                "\n[cluster]\nurl = {url:?}\nbind = \"127.0.0.1:{port}\"\nadvertised = \"127.0.0.1:{port}\"\n\
                 zone = \"zone-{zone}\"\n{settings}\n"
            );

            let mut environment = [&MeteredStore::environment(), setup.environment].concat();
            if let Some(folder) = setup.journal_folders.get(index) {
                environment.push(("LOCKGATE_JOURNAL_FOLDER", folder.display().to_string()));
            }

            let further = setup.options.get(index).cloned().unwrap_or_default();
            Broker::start(&Options {
                plaintext: true,
                real_timing: setup.real_timing,
                journal_folder: setup.journal_folders.is_empty(),
                program: setup.program.map(str::to_owned),
                tables: vec![table, setup.tables.join("\n"), further.tables.join("\n")],
                environment,
                ..further
            })
        })?;
        self.brokers.extend(brokers);
        Ok(())
    }

    /// The clients of the benchmark do not follow a shard that moves.
    fn wait_until_balanced(&self) -> Result<()> {
        let output = Command::new(binary("lockgate")?)
            .args(["--bootstrap-servers", &self.brokers[0].plaintext_address().to_string(), "cluster", "status"])
            .args(["--wait-balanced", "--timeout", "120", "--brokers", &self.brokers.len().to_string()])
            .output()?;
        ensure!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
        Ok(())
    }

    pub(super) fn create_topic(&self, name: &str, partitions: impl Into<Partitions<usize>>) -> Result<Topic> {
        let Partitions(partitions) = partitions.into();
        let address = self.brokers[0].plaintext_address();
        Operator::plain(address)?.create_topic(name, partitions as i32, &[])?;
        self.wait_until_balanced()?;
        Topic::when_open(address, name, partitions)
    }

    /// Stops all brokers, and starts them with empty caches. Leaders may be others afterwards.
    pub(super) fn restart(&mut self) -> Result<()> {
        self.restart_after(|_| Ok(()))
    }

    /// Restarts all brokers, and changes the store while they are stopped.
    pub(super) fn restart_after(&mut self, change: impl FnOnce(&MeteredStore) -> Result<()>) -> Result<()> {
        in_parallel(&mut self.brokers, Broker::stop)?;
        change(&self.store)?;
        in_parallel(&mut self.brokers, Broker::start_again)?;
        self.wait_until_balanced()
    }

    pub(super) fn find_again(&self, topic: &Topic) -> Result<Topic> {
        topic.find_again(self.brokers[0].plaintext_address())
    }

    /// Restarts the brokers, and reads the whole topic. Also returns the requests to the store during that time.
    pub(super) fn catch_up(&mut self, topic: &Topic, produced: &Produced) -> Result<(Consumed, Counts)> {
        self.restart()?;
        let topic = self.find_again(topic)?;
        self.count(|| consume(&topic, Until::End(produced)))
    }

    /// Runs `work`, and also returns the requests to the store during it. Errors get the brokers' logs.
    pub(super) fn count<T>(&self, work: impl FnOnce() -> Result<T>) -> Result<(T, Counts)> {
        let before = self.store.counts();
        let logs = || self.brokers.iter().map(Broker::log_tail).collect::<Vec<_>>().join("\n---\n");
        Ok((work().with_context(logs)?, self.store.counts().since(&before)))
    }

    /// Waits until SlateDB has written no file for this time. On a busy machine that may be only a pause.
    pub(super) fn wait_for_merges(&self, quiet: Duration) -> Result<()> {
        let puts = || self.store.counts()[ObjectKind::Compacted].puts;
        until(TIMEOUT, "the merges end", || {
            let before = puts();
            thread::sleep(quiet);
            (puts() == before).then_some(())
        })
    }

    /// The most sorted runs of one segment prefix in the first shard for topics.
    pub(super) fn sorted_runs(&self) -> Result<usize> {
        self.most_of_a_prefix(|segment| segment.compacted().len())
    }

    /// Waits until no prefix of that shard has enough L0 files for a merge.
    pub(super) fn wait_for_l0_merges(&self) -> Result<()> {
        until(TIMEOUT, "the L0 files are merged", || match self.most_of_a_prefix(|segment| segment.l0().len()) {
            Ok(MERGED_L0_FILES..) => None,
            result => Some(result.map(drop)),
        })?
    }

    fn most_of_a_prefix(&self, count: impl Fn(&Segment) -> usize) -> Result<usize> {
        let shard = format!("{PREFIX}/shards/1");
        let (key, content) = self.store.last_object(&format!("{shard}/manifest/"))?;
        let copy = Arc::new(InMemory::new());
        tokio::runtime::Builder::new_current_thread().enable_all().build()?.block_on(async {
            copy.put(&key.into(), content.into()).await?;
            let manifest = Admin::builder(shard, copy).build().read_manifest(None).await?.context("no manifest")?;
            Ok(manifest.segments().iter().map(count).max().unwrap_or(0))
        })
    }

    pub(super) fn peer_traffic(&self) -> Result<PeerTraffic> {
        PeerTraffic::between(&self.brokers.iter().map(Broker::process_id).collect::<Result<Vec<_>>>()?)
    }

    pub(super) fn metric(&self, name: &str) -> Result<f64> {
        metric(&self.brokers, name)
    }

    /// Removes the last broker that is not the controller from the list, without stopping it.
    pub(super) fn take_follower(&mut self) -> Result<Broker> {
        let (_, stored) = self.store.last_object(&format!("{PREFIX}/controller/"))?;
        let controller: serde_json::Value = serde_json::from_slice(&stored)?;
        let address = controller["address"].as_str().context("the controller has no address")?;

        let last = self.brokers.len() - 1;
        let is_controller = std::fs::read_to_string(self.brokers[last].config_path())?.contains(address);
        Ok(self.brokers.remove(if is_controller { last - 1 } else { last }))
    }

    pub(super) fn bring_back(&mut self, mut broker: Broker) -> Result<()> {
        broker.start_again()?;
        self.brokers.push(broker);
        self.wait_until_balanced()
    }

    /// The processor time of all brokers together.
    pub(super) fn cpu_seconds(&self) -> Result<f64> {
        self.brokers.iter().map(|broker| Ok(broker.usage()?.cpu_seconds)).sum()
    }

    /// The largest resident memory that one of the brokers has had.
    pub(super) fn peak_bytes(&self) -> Result<u64> {
        self.brokers.iter().try_fold(0, |most: u64, broker| Ok(most.max(broker.usage()?.peak_bytes)))
    }
}
