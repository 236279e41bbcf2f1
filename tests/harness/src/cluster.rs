//! Several brokers on one bucket, which is a folder or an S3-compatible store with a proxy for each broker; or a single
//! broker without a bucket, for tests of both.

use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;
use std::thread;
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use bytes::Bytes;
use kafka_protocol::ResponseError;

use crate::arguments::{BrokerIndex, Brokers, PartitionIndex, WaitMs};
use crate::azure_store::AzureStore;
use crate::batch::{StoredBatch, parse};
use crate::broker::{Broker, Options, binary, free_ports};
use crate::bucket::{BUCKET, Bucket};
use crate::kcat::Kcat;
use crate::operator::admin_login;
use crate::peer_network::PeerNetwork;
use crate::requests::fetch;
use crate::store_proxy::{Faults, StoreProxy};
use crate::wire::{Connection, check, tls_config};

/// Prefix of a cluster in a store.
const PREFIX: &str = "cluster";
/// The prefixes that a broker may use. It must not need others.
const BROKER_PREFIXES: [&str; 9] =
    ["public/", "admin/", "private/", "controller/", "shards/", "floors/", "probe/", "logs/", "set-aside/"];

/// How many brokers the tests with third-party clients run against: `LOCKGATE_BROKERS`, or one (see `make test-cluster`).
pub fn size() -> usize {
    std::env::var("LOCKGATE_BROKERS").ok().and_then(|count| count.parse().ok()).unwrap_or(1)
}

/// A cluster whose brokers are killed when it is dropped.
pub struct Cluster {
    pub brokers: Vec<Broker>,
    /// The proxy between each broker and the store. None if the bucket is a folder.
    pub proxies: Vec<StoreProxy>,
    /// The faults with which each proxy begins.
    faults: Faults,
    /// Serves the folder to the brokers, if they use it as a container in Azure.
    pub azure: Option<AzureStore>,
    /// The network between the brokers. None if the bucket is a folder.
    pub network: Option<PeerNetwork>,
    store: Option<Bucket>,
    /// Contains the bucket, or a copy of the files that clients and operators read from a store. Not used by a single
    /// broker.
    folder: Option<tempfile::TempDir>,
}

impl Cluster {
    /// Starts a single broker when `count` is one, and otherwise a cluster on a folder or, with `LOCKGATE_ON_STORE`, on an
    /// S3-compatible store. `options` returns the options of the broker with a number.
    pub fn of(count: impl Into<Brokers>, options: impl Fn(usize) -> Options) -> Result<Self> {
        let Brokers(count) = count.into();
        match count {
            1 => Ok(Self { brokers: vec![Broker::start(&options(0))?], ..Self::empty() }),
            _ if std::env::var_os("LOCKGATE_ON_STORE").is_some() => Self::of_store(count, options),
            _ => Self::of_folder(count, options),
        }
    }

    /// A cluster whose bucket is a folder, also if it has one broker.
    pub fn of_folder(count: impl Into<Brokers>, options: impl Fn(usize) -> Options) -> Result<Self> {
        let Brokers(count) = count.into();
        Self::in_folder(folder()?, count, options)
    }

    /// Starts a cluster on the objects that are in `bucket` below this folder.
    pub fn in_folder(
        folder: tempfile::TempDir,
        count: impl Into<Brokers>,
        options: impl Fn(usize) -> Options,
    ) -> Result<Self> {
        let Brokers(count) = count.into();
        Self { folder: Some(folder), ..Self::empty() }.start_brokers(count, options)
    }

    /// Starts the brokers at the same time on an empty bucket, each in its own zone, and waits until all are ready.
    pub fn start(count: impl Into<Brokers>, options: &Options) -> Result<Self> {
        let Brokers(count) = count.into();
        Self::of(count, |_| options.clone())
    }

    /// Starts a cluster on an S3-compatible store, and waits until all brokers are ready.
    pub fn start_on_store(count: impl Into<Brokers>, options: &Options) -> Result<Self> {
        let Brokers(count) = count.into();
        Self::of_store(count, |_| options.clone())
    }

    /// Starts a cluster on an S3-compatible store that adds this latency to every request.
    pub fn start_with_latency(count: impl Into<Brokers>, latency: Duration, options: &Options) -> Result<Self> {
        let Brokers(count) = count.into();
        Self::start_with_faults(count, Faults { latency, ..Faults::default() }, options)
    }

    /// Starts a cluster on an S3-compatible store that has these faults from the beginning.
    pub fn start_with_faults(count: impl Into<Brokers>, faults: Faults, options: &Options) -> Result<Self> {
        let Brokers(count) = count.into();
        Self { faults, ..Self::on_store()? }.start_brokers(count, |_| options.clone())
    }

    /// Starts a cluster on a stand-in for Azure.
    pub fn start_on_azure(count: impl Into<Brokers>, options: &Options) -> Result<Self> {
        let Brokers(count) = count.into();
        let folder = folder()?;
        let azure = Some(AzureStore::start(folder.path())?);
        Self { azure, folder: Some(folder), ..Self::empty() }.start_brokers(count, |_| options.clone())
    }

    /// Starts a cluster on an S3-compatible store. `options` returns the options of the broker with a number.
    pub fn of_store(count: impl Into<Brokers>, options: impl Fn(usize) -> Options) -> Result<Self> {
        let Brokers(count) = count.into();
        Self::on_store()?.start_brokers(count, options)
    }

    /// Starts a cluster on a store that already runs at this address.
    pub fn of_store_at(
        store: SocketAddr,
        count: impl Into<Brokers>,
        options: impl Fn(usize) -> Options,
    ) -> Result<Self> {
        let Brokers(count) = count.into();
        Self::on_bucket(Bucket::of(store)?)?.start_brokers(count, options)
    }

    fn on_store() -> Result<Self> {
        Self::on_bucket(Bucket::start()?)
    }

    fn on_bucket(bucket: Bucket) -> Result<Self> {
        let store = Some(bucket);
        let network = Some(PeerNetwork::new()?);
        Ok(Self { network, store, folder: Some(folder()?), ..Self::empty() })
    }

    fn empty() -> Self {
        let brokers = Vec::new();
        let proxies = Vec::new();
        Self { brokers, proxies, faults: Faults::default(), azure: None, network: None, store: None, folder: None }
    }

    fn start_brokers(mut self, count: usize, options: impl Fn(usize) -> Options) -> Result<Self> {
        let members = (0..count).map(|index| self.member_options(index, options(index))).collect::<Result<Vec<_>>>()?;
        let starting: Vec<_> =
            members.into_iter().map(|options| thread::spawn(move || Broker::start(&options))).collect();
        let brokers = starting.into_iter().map(|starting| starting.join().map_err(|_| anyhow::anyhow!("panicked"))?);
        self.brokers = brokers.collect::<Result<_>>()?;
        self.copy_trust()?;
        Ok(self)
    }

    /// Adds a broker to the cluster, and waits until it is ready.
    pub fn join(&mut self, options: &Options) -> Result<()> {
        let options = self.member_options(self.brokers.len(), options.clone())?;
        self.brokers.push(Broker::start(&options)?);
        Ok(())
    }

    /// Adds a broker to the cluster without waiting until it is ready.
    pub fn launch_another(&mut self, options: &Options) -> Result<()> {
        let options = self.member_options(self.brokers.len(), options.clone())?;
        self.brokers.push(Broker::launched(&options)?);
        Ok(())
    }

    fn member_options(&mut self, index: usize, mut options: Options) -> Result<Options> {
        let bucket = self.folder.as_ref().context("cannot add brokers to a single broker")?.path().join("bucket");
        let [port] = free_ports();
        options.process = Arc::default();

        let url = match (&self.store, &self.azure) {
            (None, None) => format!("file://{}", bucket.display()),
            (None, Some(azure)) => {
                let (variable, token) = AzureStore::LOGIN;
                options.environment.push((variable, token.to_owned()));
                azure.url("bucket")
            }
            (Some(_), _) => {
                let (proxy, url) = self.restricted_proxy(&BROKER_PREFIXES)?;
                proxy.set(self.faults.clone());
                self.proxies.push(proxy);
                let login = ["AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY"].map(|name| (name, "test".to_owned()));
                options.environment.extend(login);
                url
            }
        };

        let advertised_port = match &self.network {
            Some(network) => network.join(SocketAddr::from((Ipv4Addr::LOCALHOST, port)), options.process.clone())?,
            None => port,
        };
        options.tables.push(format!(
            "\n[cluster]\nurl = {url:?}\nbind = \"127.0.0.1:{port}\"\nadvertised = \"127.0.0.1:{advertised_port}\"\n\
             zone = \"zone-{index}\"\n{}\n",
            options.cluster.join("\n")
        ));
        // The layout of the bucket is that of a data folder, so the same tools read both.
        options.data = Some(bucket);
        Ok(options)
    }

    /// Another proxy to the store, which allows only these folders. Also returns the cluster's URL through it.
    pub fn restricted_proxy(&self, folders: &[&str]) -> Result<(StoreProxy, String)> {
        let store = self.store.as_ref().context("the bucket is a folder")?;
        let proxy = StoreProxy::start(store.address(), BUCKET, PREFIX)?;
        proxy.allow_only(folders);
        let url = format!("s3://{BUCKET}/{PREFIX}?endpoint={}", proxy.endpoint());
        Ok((proxy, url))
    }

    /// The text of an object below the cluster's URL.
    pub fn object(&self, name: &str) -> Result<String> {
        match &self.store {
            None => Ok(std::fs::read_to_string(self.bucket().join(name))?),
            Some(store) => Ok(String::from_utf8(store.get(&format!("{PREFIX}/{name}"))?.to_vec())?),
        }
    }

    /// Writes an object below the cluster's URL.
    pub fn put_object(&self, name: &str, text: &str) -> Result<()> {
        self.store.as_ref().context("the bucket is a folder")?.put(&format!("{PREFIX}/{name}"), text)
    }

    /// The contents of the first thousand objects in a folder below the cluster's URL, without those that are deleted meanwhile.
    pub fn objects_in(&self, folder: &str) -> Result<Vec<Bytes>> {
        let store = self.store.as_ref().context("the bucket is a folder")?;
        Ok(store.list(&format!("{PREFIX}/{folder}/"))?.iter().filter_map(|key| store.get(key).ok()).collect())
    }

    /// Deletes the first thousand objects in a folder below the cluster's URL.
    pub fn delete_objects_in(&self, folder: &str) -> Result<()> {
        let store = self.store.as_ref().context("the bucket is a folder")?;
        store.list(&format!("{PREFIX}/{folder}/"))?.iter().try_for_each(|key| store.delete(key))
    }

    /// Copies the files that clients and operators read from a store into the folder where they look for them.
    fn copy_trust(&self) -> Result<()> {
        let Some(store) = &self.store else { return Ok(()) };
        for place in ["public", "admin"] {
            for key in store.list(&format!("{PREFIX}/{place}/"))? {
                let path = self.bucket().join(Path::new(&key).strip_prefix(PREFIX)?);
                std::fs::create_dir_all(path.parent().context("a key without a folder")?)?;
                std::fs::write(path, store.get(&key)?)?;
            }
        }
        Ok(())
    }

    /// Waits until every broker has its share and nothing has to move. Some clients do not retry when a partition has
    /// no leader for a moment.
    pub fn settled(&self) -> Result<()> {
        self.settled_with(BrokerIndex(0), self.brokers.len())
    }

    /// Waits until the cluster has settled with `count` running brokers. `through` is the number of one of them.
    pub fn settled_with(&self, through: impl Into<BrokerIndex>, count: impl Into<Brokers>) -> Result<()> {
        let BrokerIndex(through) = through.into();
        let Brokers(count) = count.into();
        let through = &self.brokers[through];
        let count = count.to_string();
        let admin = admin_login(through)?;
        let output = Command::new(binary("lockgate")?)
            .args(["--bootstrap-servers", &through.bootstrap(), "cluster", "status"])
            .args(["--wait-balanced", "--timeout", "90", "--brokers", &count])
            .env("LOCKGATE_TLS_CA_FILE", through.ca_path())
            .env("LOCKGATE_SASL_USERNAME", &admin.user)
            .env("LOCKGATE_SASL_PASSWORD", &admin.password)
            .output()?;
        ensure!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
        Ok(())
    }

    /// The URL of the cluster.
    pub fn bucket(&self) -> PathBuf {
        self.brokers[0].data().to_owned()
    }

    /// Starts all brokers that do not run, and waits until all are ready. None becomes ready while a shard waits for another.
    pub fn start_together(&mut self) -> Result<()> {
        for broker in &mut self.brokers {
            if !broker.is_running() {
                broker.ended()?;
                broker.launch()?;
            }
        }
        for broker in &mut self.brokers {
            broker.wait_ready()?;
        }
        Ok(())
    }

    pub fn is_running(&mut self) -> bool {
        self.brokers.iter_mut().all(Broker::is_running)
    }

    /// A connection of the administrator to the broker with this number.
    pub fn connect(&self, number: impl Into<BrokerIndex>) -> Result<Connection> {
        let BrokerIndex(number) = number.into();
        let broker = &self.brokers[number];
        Connection::login(broker.address(), tls_config(&broker.ca_path())?, &admin_login(broker)?)
    }

    /// All batches of a partition, read from its leader. Some brokers may have ended.
    pub fn batches(&self, topic: &str, partition: impl Into<PartitionIndex>) -> Result<Vec<StoredBatch>> {
        let PartitionIndex(partition) = partition.into();
        let login = admin_login(&self.brokers[0])?;
        let tls = tls_config(&self.brokers[0].ca_path())?;
        for broker in &self.brokers {
            let Ok(mut connection) = Connection::login(broker.address(), tls.clone(), &login) else { continue };
            let mut found = Vec::new();
            let mut next = 0;
            loop {
                let fetched = fetch(&mut connection, topic, partition, next, WaitMs(0))?;
                if fetched.code == ResponseError::NotLeaderOrFollower.code() {
                    break;
                }
                check(fetched.code, "Fetch")?;
                let (batches, _) = parse(fetched.records);
                let Some(last) = batches.last() else { return Ok(found) };
                next = last.base_offset + i64::from(last.last_offset_delta) + 1;
                found.extend(batches);
            }
        }
        bail!("partition {partition} of {topic} has no leader")
    }

    /// The ends of all brokers' logs, for failures.
    pub fn log_tails(&self) -> String {
        self.brokers.iter().map(Broker::log_tail).collect::<Vec<_>>().join("\n---\n")
    }

    /// Addresses of all brokers, as clients take them.
    pub fn bootstrap(&self) -> String {
        self.brokers.iter().map(Broker::bootstrap).collect::<Vec<_>>().join(",")
    }

    /// kcat as the administrator, which starts from these servers.
    pub fn kcat(&self, servers: &str) -> Result<Kcat> {
        let broker = self.brokers.first().context("a cluster without brokers")?;
        let login = admin_login(broker)?;
        Ok(Kcat::login(servers, &broker.ca_path(), &login.user, &login.password))
    }

    /// The index of the current controller, by the newest controller object.
    pub fn controller(&self) -> Result<usize> {
        let newest = match &self.store {
            None => newest_of(&self.bucket().join("controller"))?,
            Some(store) => {
                let key = store.list(&format!("{PREFIX}/controller/"))?.pop().context("no controller yet")?;
                store.get(&key)?.to_vec()
            }
        };
        let stored: serde_json::Value = serde_json::from_slice(&newest)?;
        let address = stored["address"].as_str().context("no address")?;
        let is_it =
            |broker: &Broker| std::fs::read_to_string(broker.config_path()).is_ok_and(|text| text.contains(address));
        self.brokers.iter().position(is_it).context("the controller is not a broker of this cluster")
    }
}

fn folder() -> Result<tempfile::TempDir> {
    Ok(tempfile::Builder::new().prefix("lockgate-bucket-").tempdir()?)
}

fn newest_of(folder: &Path) -> Result<Vec<u8>> {
    let mut objects: Vec<_> = std::fs::read_dir(folder)?.map(|entry| Ok(entry?.path())).collect::<Result<_>>()?;
    objects.sort();
    Ok(std::fs::read(objects.last().context("no controller yet")?)?)
}
