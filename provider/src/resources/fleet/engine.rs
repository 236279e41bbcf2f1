//! Two traits in front of the *engine*: the crate `lockgate_fleet`, which installs and operates brokers over SSH. Tests
//! replace the engine with hosts in memory.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::Mutex;
use std::time::Duration;

use lockgate_fleet::{Event, Fleet, FleetDefinition, FleetError, FleetPlan, FleetSecrets, HostStatus, Progress, Step};
use tonic::async_trait;

use super::program::{self, Program};

/// What an open fleet is used for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Purpose {
    /// Installing brokers or planning that, for which the program or package is needed.
    Install,
    /// Reading the hosts, or stopping brokers.
    Operate,
}

#[async_trait]
pub(super) trait FleetEngine: Send + Sync + 'static {
    /// Reports all problems that can be found without a connection.
    fn validate(&self, definition: &FleetDefinition) -> Result<(), FleetError>;

    /// Finds the `lockgate` program on this machine, which is uploaded to the hosts. Fails with a message for the user if
    /// there is none, or if the provider cannot upload `version`.
    async fn find_program(&self, version: Option<&str>) -> Result<Program, String>;

    async fn open(
        &self,
        definition: FleetDefinition,
        secrets: FleetSecrets,
        purpose: Purpose,
    ) -> Result<Box<dyn OpenFleet>, FleetError>;
}

/// The operations of [`Fleet`] that the resource uses.
#[async_trait]
pub(super) trait OpenFleet: Send + Sync {
    async fn wait_until_reachable(&self, limit: Duration) -> Result<(), FleetError>;
    async fn read_definition(&self) -> Result<FleetDefinition, FleetError>;
    async fn plan(&self) -> Result<FleetPlan, FleetError>;
    async fn apply(&self) -> Result<(), FleetError>;
    async fn remove(&self, host: &str) -> Result<(), FleetError>;
    async fn remove_all(&self) -> Result<(), FleetError>;
    async fn status(&self) -> Result<BTreeMap<String, HostStatus>, FleetError>;
    fn host_keys(&self) -> BTreeMap<String, String>;
}

/// The engine that connects over SSH.
pub(super) struct SshEngine;

#[async_trait]
impl FleetEngine for SshEngine {
    fn validate(&self, definition: &FleetDefinition) -> Result<(), FleetError> {
        definition.validate()
    }

    async fn find_program(&self, version: Option<&str>) -> Result<Program, String> {
        match version {
            Some(version) if version != program::VERSION => Err(format!(
                "The fleet must run version {version}, but the provider can upload only version {}. Set package to a \
                 .deb or .rpm of version {version}, or use the provider of that version.",
                program::VERSION
            )),
            _ => program::find().await,
        }
    }

    async fn open(
        &self,
        definition: FleetDefinition,
        secrets: FleetSecrets,
        purpose: Purpose,
    ) -> Result<Box<dyn OpenFleet>, FleetError> {
        let needs_program = purpose == Purpose::Install && definition.package.is_none();
        let program = if needs_program {
            program::find().await.map_err(|problem| FleetError::Definition(vec![problem]))?.path
        } else {
            // The program is not uploaded in this case, but `Fleet::new` always takes a path.
            PathBuf::new()
        };
        Ok(Box::new(Fleet::new(definition, secrets, program)?))
    }
}

#[async_trait]
impl OpenFleet for Fleet {
    async fn wait_until_reachable(&self, limit: Duration) -> Result<(), FleetError> {
        Self::wait_until_reachable(self, limit, &LoggedProgress::default()).await
    }

    async fn read_definition(&self) -> Result<FleetDefinition, FleetError> {
        Self::read_definition(self).await
    }

    async fn plan(&self) -> Result<FleetPlan, FleetError> {
        Self::plan(self, &LoggedProgress::default()).await
    }

    async fn apply(&self) -> Result<(), FleetError> {
        Self::apply(self, &LoggedProgress::default()).await?;
        Ok(())
    }

    async fn remove(&self, host: &str) -> Result<(), FleetError> {
        Self::remove(self, host, &LoggedProgress::default()).await
    }

    async fn remove_all(&self) -> Result<(), FleetError> {
        for warning in Self::remove_all(self, &LoggedProgress::default()).await? {
            crate::terminal::print(&format!("lockgate_fleet: {warning}"));
        }
        Ok(())
    }

    async fn status(&self) -> Result<BTreeMap<String, HostStatus>, FleetError> {
        Self::status(self).await
    }

    fn host_keys(&self) -> BTreeMap<String, String> {
        Self::host_keys(self)
    }
}

/// Writes the engine's steps to Terraform's log, since Terraform shows no progress of a provider. Each reason to wait is also
/// printed, once.
#[derive(Default)]
struct LoggedProgress {
    printed_lines: Mutex<BTreeSet<String>>,
}

impl LoggedProgress {
    fn print_once(&self, line: &str) {
        let is_new = match self.printed_lines.lock() {
            Ok(mut printed_lines) => printed_lines.insert(line.to_owned()),
            Err(_poisoned) => return,
        };
        if is_new {
            crate::terminal::print(line);
        }
    }
}

impl Progress for LoggedProgress {
    fn report(&self, event: Event) {
        let host = event.host.unwrap_or_default();
        if let Step::WaitingUntilConnected { reason }
        | Step::WaitingUntilReady { reason }
        | Step::WaitingUntilBalanced { reason } = &event.step
        {
            self.print_once(&format!("lockgate_fleet: waiting for {host}: {reason}"));
        }

        match event.step {
            Step::Uploading { bytes, total } => tracing::debug!(host, bytes, total, "program uploading"),
            step => tracing::info!(host, ?step, "fleet step reached"),
        }
    }
}
