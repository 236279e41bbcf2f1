//! What an operator does with Lockgate's own mirrors.

use std::net::SocketAddr;
use std::time::Duration;

use anyhow::{Context, Result};
use lockgate_extensions::{MirrorRequest, MirrorSecrets, MirrorSource, MirrorSpec, MirrorState, MirrorStatus};

use crate::arguments::{Offset, PartitionIndex};
use crate::operator::Operator;
use crate::until;

/// Covers restarts of brokers and the timeout of a transaction on a loaded machine.
pub const TIMEOUT: Duration = Duration::from_secs(240);

/// Mirrors these topics and all groups, from listeners without TLS and authentication.
pub fn plain_spec(servers: &[SocketAddr], topics: &[&str]) -> MirrorSpec {
    let bootstrap_servers = servers.iter().map(SocketAddr::to_string).collect();
    MirrorSpec {
        source: MirrorSource { bootstrap_servers, ..MirrorSource::default() },
        topics: topics.iter().map(|topic| topic.to_string()).collect(),
        groups: vec!["*".to_owned()],
        ..MirrorSpec::default()
    }
}

/// A mirror in the operator's cluster.
pub struct MirrorHandle<'a> {
    operator: &'a Operator,
    name: String,
}

impl Operator {
    pub fn mirror(&self, name: &str) -> MirrorHandle<'_> {
        MirrorHandle { operator: self, name: name.to_owned() }
    }

    pub fn create_mirror(&self, name: &str, spec: MirrorSpec, secrets: MirrorSecrets) -> Result<MirrorHandle<'_>> {
        let mirror = self.mirror(name);
        mirror.send(|name| MirrorRequest::Create {
            name,
            spec: Box::new(spec),
            secrets,
            dry_run: false,
            own_login: false,
            no_groups: false,
        })?;
        Ok(mirror)
    }
}

impl MirrorHandle<'_> {
    /// Sends the request that `request` makes of the mirror's name.
    pub fn send(&self, request: impl FnOnce(String) -> MirrorRequest) -> Result<MirrorStatus> {
        Ok(self.operator.wait(self.operator.admin().change_mirror(&request(self.name.clone())))?)
    }

    pub fn status(&self) -> Result<MirrorStatus> {
        Ok(self.operator.wait(self.operator.admin().mirror_status(&self.name))?)
    }

    /// Waits for a status. The error has the last one.
    pub fn until(&self, what: &str, holds: impl Fn(&MirrorStatus) -> bool) -> Result<MirrorStatus> {
        until(TIMEOUT, what, || self.status().ok().filter(&holds)).with_context(|| format!("{:#?}", self.status()))
    }

    /// Waits until a partition of this topic has reached an offset.
    pub fn reaches(
        &self,
        topic: &str,
        partition: impl Into<PartitionIndex>,
        end: impl Into<Offset>,
    ) -> Result<MirrorStatus> {
        let PartitionIndex(partition) = partition.into();
        let Offset(end) = end.into();
        self.until(&format!("{topic}-{partition} reaches offset {end}"), |status| {
            let partitions =
                status.topics.iter().filter(|found| found.name == topic).flat_map(|found| &found.partitions);
            partitions.filter(|found| found.partition == partition).any(|found| found.end >= Some(end))
        })
    }

    /// Promotes all topics, and waits until they are writable.
    pub fn promote(&self) -> Result<MirrorStatus> {
        self.send(|name| MirrorRequest::Promote { name, topics: Vec::new(), dry_run: false, force: false })?;
        self.promoted()
    }

    pub fn promoted(&self) -> Result<MirrorStatus> {
        self.until("the mirror is promoted", |status| status.state == MirrorState::Promoted)
    }
}
