//! One Apache Kafka for all tests of a run, because each start takes many seconds of CPU time. The tests take turns
//! through a file lock, and each finds it without topics, ACLs, users, quotas and configs of groups.

use std::fs::File;
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result};
use lockgate_client::admin::{
    AclFilter, AlterMode, Alteration, ConfigChange, ConfigResource, ConfigSource, QuotaAlteration, QuotaEntity,
    QuotaMatch,
};

use super::{Kafka, KafkaOptions, Ownership, Ports, QUICK_JVM, java, server};
use crate::operator::Operator;
use crate::program::workspace;
use crate::until;
use crate::wire::Connection;

/// Runs a command until the process `$1` ends, however it ends, and then removes the folder `$2`.
const WATCHDOG: &str = r#"
owner=$1 folder=$2
shift 2
"$@" &
while kill -0 "$owner" 2>/dev/null; do
    kill -0 $! 2>/dev/null || exit 1
    sleep 0.5
done
kill -9 $!
wait
rm -rf "$folder"
"#;

/// A super user that a test may create, to log in with SASL.
pub const SUPER_USER: &str = "boss";

fn options() -> KafkaOptions {
    let properties = vec![
        format!("super.users=User:ANONYMOUS;User:{SUPER_USER}"),
        "auto.create.topics.enable=false".to_owned(),
        "group.initial.rebalance.delay.ms=0".to_owned(),
        // On a busy machine the controller would fence its own broker, which changes leaders and epochs.
        "broker.session.timeout.ms=120000".to_owned(),
        // Kafka gets as many partitions as Lockgate has, because the descriptions of transactions contain the partition.
        "offsets.topic.num.partitions=50".to_owned(),
        "share.coordinator.state.topic.num.partitions=1".to_owned(),
    ];
    KafkaOptions { properties, ..KafkaOptions::default() }
}

impl Kafka {
    /// Waits until no other test uses the shared Kafka, and starts it if this is the first one. It ends with nextest,
    /// or with this process if nextest did not start it.
    pub fn shared() -> Result<Self> {
        let (kafka, was_running) = Self::acquire()?;
        if was_running {
            kafka.clear().with_context(|| kafka.log_tail())?;
        }
        Ok(kafka)
    }

    /// A Kafka without transactional ids and producer ids, which cannot be deleted: the shared one if this test is its
    /// first user, otherwise a second process.
    pub fn unused() -> Result<Self> {
        match Self::acquire()? {
            (kafka, false) => Ok(kafka),
            (_, true) => Self::start_with(&options(), &QUICK_JVM),
        }
    }

    /// Locks the shared Kafka and starts it if necessary. Also returns whether it was running already.
    fn acquire() -> Result<(Self, bool)> {
        let under_nextest = std::env::var_os("NEXTEST").is_some();
        let owner = if under_nextest { std::os::unix::process::parent_id() } else { std::process::id() };
        let run = workspace().join("target/shared-kafka").join(owner.to_string());
        std::fs::create_dir_all(&run)?;
        let lock = File::create(run.join("lock"))?;
        lock.lock()?;

        let folder = run.join("kafka");
        let running = running_at(&folder);
        let ports = running.unwrap_or_else(Ports::free);
        let kafka = Self { ownership: Ownership::Shared { _lock: lock }, folder, ports, started: Duration::ZERO };
        if running.is_none() {
            kafka.start_for(owner, &run)?;
        }
        Ok((kafka, running.is_some()))
    }

    fn start_for(&self, owner: u32, run: &Path) -> Result<()> {
        let _ = std::fs::remove_dir_all(&self.folder);
        std::fs::create_dir(&self.folder)?;
        let options = options();
        let properties = super::format(&self.folder, self.ports, &options)?;
        let java = java(options.heap, &QUICK_JVM)?;
        let mut watchdog = Command::new("sh");
        watchdog.args(["-c", WATCHDOG, "sh", &owner.to_string()]).arg(run);
        // Nextest signals the process group of a test that is interrupted or too slow.
        watchdog.arg(java.get_program()).args(java.get_args()).process_group(0);
        let mut child = server(watchdog, &self.folder, &properties)?.spawn()?;
        super::wait_ready(&mut child, self.plaintext_address()).with_context(|| self.log_tail())?;
        Ok(std::fs::write(self.folder.join("ports"), serde_json::to_string(&self.ports)?)?)
    }

    /// Deletes what earlier tests have left. Kafka shows changes with a delay, so this repeats until nothing is found.
    fn clear(&self) -> Result<()> {
        let operator = Operator::plain(self.plaintext_address())?;
        until(Duration::from_secs(60), "Kafka is empty", || match operator.wait(delete_all(&operator)) {
            Ok(0) => Some(Ok(())),
            Ok(_) => None,
            Err(error) => Some(Err(error)),
        })?
    }
}

fn running_at(folder: &Path) -> Option<Ports> {
    let ports: Ports = serde_json::from_slice(&std::fs::read(folder.join("ports")).ok()?).ok()?;
    Connection::plain(super::local(ports.plain)).ok()?.api_versions().ok()?;
    Some(ports)
}

/// Returns how many objects there were. Groups do not count: Kafka keeps one until its members time out.
async fn delete_all(operator: &Operator) -> Result<usize> {
    let admin = operator.admin();
    let groups = admin.list_groups().await?;
    admin.delete_groups(&groups.iter().map(|listed| listed.group.as_str()).collect::<Vec<_>>()).await?;

    let topics = admin.list_topics().await?;
    let topics: Vec<_> = topics.iter().filter(|topic| !topic.internal).map(|topic| topic.name.as_str()).collect();
    admin.delete_topics(&topics).await?;

    let acls = admin.list_acls(&AclFilter::default()).await?;
    admin.delete_acls(&[AclFilter::default()]).await?;

    let users = admin.describe_users(None).await?;
    for (user, credentials) in &users {
        // Kafka refuses a request that names a user twice.
        for credential in credentials.iter().flatten() {
            admin.alter_users(Vec::new(), &[(user, credential.mechanism)]).await?;
        }
    }

    let quotas = admin.list_quotas(&QuotaEntity::default(), QuotaMatch::Partial).await?;
    for quota in &quotas {
        let changes = quota.values.keys().map(|key| (key.clone(), None)).collect();
        admin.alter_quotas(&[QuotaAlteration { entity: quota.entity.clone(), changes }], AlterMode::Apply).await?;
    }

    let group_configs = delete_group_configs(operator).await?;
    Ok(topics.len() + acls.len() + users.len() + quotas.len() + group_configs)
}

/// Returns how many there were. They outlast their groups.
async fn delete_group_configs(operator: &Operator) -> Result<usize> {
    let admin = operator.admin();
    let mut count = 0;
    for group in admin.list_configured_groups().await? {
        for (resource, entries) in admin.describe_configs(&[ConfigResource::Group(group)]).await? {
            let own_entries = entries?.into_iter().filter(|entry| entry.source == ConfigSource::Group);
            let changes: Vec<_> = own_entries.map(|entry| (entry.name, ConfigChange::Delete)).collect();
            count += changes.len();
            admin.alter_configs(&[Alteration { resource, changes }], AlterMode::Apply).await?;
        }
    }
    Ok(count)
}
