//! Azure virtual machines, single or in a scale set, with their scheduled events.

use anyhow::Context as _;
use async_trait::async_trait;
use reqwest::{Client, RequestBuilder};
use serde::{Deserialize, Serialize};

use super::{CloudInstance, fetch_text};

const MACHINE: &str = "/metadata/instance/compute?api-version=2021-02-01";
const EVENTS: &str = "/metadata/scheduledevents?api-version=2020-07-01";

pub(super) struct AzureInstance {
    pub(super) http: Client,
    pub(super) service: String,
}

#[derive(Deserialize)]
struct VirtualMachine {
    name: String,
    location: String,
    /// The availability zone, which is empty in regions without zones.
    #[serde(default)]
    zone: String,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct ScheduledEvents {
    events: Vec<ScheduledEvent>,
}

/// An event of the scale set, which may affect other machines.
#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct ScheduledEvent {
    event_id: String,
    event_type: String,
    #[serde(default)]
    resources: Vec<String>,
}

/// Approves events, so that they start before their scheduled time.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct EventApproval {
    start_requests: Vec<ApprovedEvent>,
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct ApprovedEvent {
    event_id: String,
}

#[async_trait]
impl CloudInstance for AzureInstance {
    async fn zone(&self) -> anyhow::Result<String> {
        let VirtualMachine { location, zone, .. } = self.machine().await?;
        Ok(if zone.is_empty() { location } else { format!("{location}-{zone}") })
    }

    async fn termination_reason(&self) -> anyhow::Result<Option<&'static str>> {
        Ok(self.termination_events().await?.first().map(|event| match event.event_type.as_str() {
            "Preempt" => "Azure is evicting the spot machine",
            _ => "its scale set is terminating it",
        }))
    }

    async fn allow_termination(&self) -> anyhow::Result<()> {
        // Events that affect other machines are not approved, since their brokers may not be done.
        let own = self.termination_events().await?.into_iter().filter(|event| event.resources.len() == 1);
        let start_requests: Vec<_> = own.map(|ScheduledEvent { event_id, .. }| ApprovedEvent { event_id }).collect();
        if start_requests.is_empty() {
            return Ok(());
        }

        let approval = serde_json::to_string(&EventApproval { start_requests })?;
        let request = self.http.post(format!("{}{EVENTS}", self.service));
        fetch_text(self.with_header(request).body(approval)).await?;
        Ok(())
    }
}

impl AzureInstance {
    fn with_header(&self, request: RequestBuilder) -> RequestBuilder {
        request.header("Metadata", "true")
    }

    async fn get(&self, what: &str) -> anyhow::Result<String> {
        let found = fetch_text(self.with_header(self.http.get(format!("{}{what}", self.service)))).await?;
        found.with_context(|| format!("the machine's metadata service has no value for {what}"))
    }

    async fn machine(&self) -> anyhow::Result<VirtualMachine> {
        Ok(serde_json::from_str(&self.get(MACHINE).await?)?)
    }

    /// The events that terminate this machine.
    async fn termination_events(&self) -> anyhow::Result<Vec<ScheduledEvent>> {
        let ScheduledEvents { mut events } = serde_json::from_str(&self.get(EVENTS).await?)?;
        events.retain(|event| matches!(event.event_type.as_str(), "Preempt" | "Terminate"));
        if !events.is_empty() {
            let VirtualMachine { name, .. } = self.machine().await?;
            events.retain(|event| event.resources.contains(&name));
        }
        Ok(events)
    }
}
