//! Apache Kafka's brokers respond from their copy of the controllers' log, so for a moment after a change they return
//! the old state. A request after a change therefore waits until the broker has applied a later one.

use std::net::SocketAddr;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use anyhow::{Context, Result};
use kafka_protocol::messages::ApiKey;
use kafka_protocol::messages::describe_configs_request::DescribeConfigsResource;
use kafka_protocol::messages::incremental_alter_configs_request::{AlterConfigsResource, AlterableConfig};
use kafka_protocol::messages::{DescribeConfigsRequest, IncrementalAlterConfigsRequest};
use kafka_protocol::protocol::StrBytes;

use lockgate_harness::arguments::ApiVersion;
use lockgate_harness::until;
use lockgate_harness::wire::{Connection, check};

/// A topic whose configs are only changed to detect when brokers are up to date.
pub(super) const TOPIC: &str = "settle";
const CONFIG: &str = "retention.ms";
/// Requests that brokers forward to the controller.
const CHANGES: [ApiKey; 11] = [
    ApiKey::CreateTopics,
    ApiKey::DeleteTopics,
    ApiKey::CreatePartitions,
    ApiKey::AlterConfigs,
    ApiKey::IncrementalAlterConfigs,
    ApiKey::CreateAcls,
    ApiKey::DeleteAcls,
    ApiKey::AlterUserScramCredentials,
    ApiKey::AlterClientQuotas,
    ApiKey::ElectLeaders,
    ApiKey::UpdateFeatures,
];

pub(crate) struct Settling {
    address: SocketAddr,
    changed: bool,
}

impl Settling {
    pub(crate) fn of(address: SocketAddr) -> Self {
        Self { address, changed: false }
    }

    /// Call this before each request. A change does not wait for the previous one, since both go to the controller.
    pub(super) fn before(&mut self, key: i16) -> Result<()> {
        let change = CHANGES.iter().any(|change| *change as i16 == key);
        if self.changed && !change {
            self.settle()?;
        }
        self.changed = change;
        Ok(())
    }

    /// Waits until the broker has applied all changes so far.
    pub(crate) fn settle(&self) -> Result<()> {
        // A busy broker applies several changes in one step, and shows their configs before it creates their logs. The
        // second change is in a later step.
        let mut connection = Connection::plain(self.address)?;
        Self::change_and_wait(&mut connection)?;
        Self::change_and_wait(&mut connection)
    }

    fn change_and_wait(connection: &mut Connection) -> Result<()> {
        static VALUES: AtomicU64 = AtomicU64::new(1_000_000);
        let value = text(&VALUES.fetch_add(1, Ordering::Relaxed).to_string());
        let config = AlterableConfig::default().with_name(text(CONFIG)).with_value(Some(value.clone()));
        let resource = AlterConfigsResource::default()
            .with_resource_type(2)
            .with_resource_name(text(TOPIC))
            .with_configs(vec![config]);
        let change = IncrementalAlterConfigsRequest::default().with_resources(vec![resource]);
        let answer = connection.call(&change, ApiVersion(1))?;
        check(answer.responses.first().context("the response lacks the topic")?.error_code, "a config")?;
        let resource = DescribeConfigsResource::default()
            .with_resource_type(2)
            .with_resource_name(text(TOPIC))
            .with_configuration_keys(Some(vec![text(CONFIG)]));
        let question = DescribeConfigsRequest::default().with_resources(vec![resource]);
        until(Duration::from_secs(30), "the broker has applied a change", || {
            let answer = connection.call(&question, ApiVersion(4)).ok()?;
            let shown = answer.results.first()?.configs.first()?.value.clone();
            (shown.as_ref() == Some(&value)).then_some(())
        })
    }
}

fn text(text: &str) -> StrBytes {
    StrBytes::from_string(text.to_owned())
}
