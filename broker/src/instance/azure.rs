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
    pub(super) metadata_url: String,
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
    event_status: String,
    /// The names of the affected machines.
    #[serde(default)]
    resources: Vec<String>,
}

impl ScheduledEvent {
    /// Why the event stops its machines. `None` for one that only pauses them.
    fn stop_reason(&self) -> Option<&'static str> {
        match self.event_type.as_str() {
            "Preempt" => Some("Azure is evicting the spot machine"),
            "Terminate" => Some("its scale set is terminating it"),
            "Reboot" => Some("Azure is rebooting it"),
            "Redeploy" => Some("Azure is moving it to another host"),
            _ => None,
        }
    }

    /// Other events are not approved, since the brokers on the other machines may not be done.
    fn affects_one_machine(&self) -> bool {
        self.resources.len() == 1
    }

    fn needs_handover(&self) -> bool {
        if matches!(self.event_type.as_str(), "Preempt" | "Terminate") {
            return true;
        }
        // A reboot is still listed as started when the machine is back. One that cannot be approved would keep the broker idle
        // until its time, which may be days away, so the shards are handed over when the machine shuts down.
        self.event_status == "Scheduled" && self.affects_one_machine()
    }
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
        let events = self.stopping_events().await?;
        Ok(events.iter().find(|event| event.needs_handover()).and_then(ScheduledEvent::stop_reason))
    }

    async fn is_notice_withdrawn(&self) -> anyhow::Result<bool> {
        Ok(self.stopping_events().await?.is_empty())
    }

    async fn allow_termination(&self) -> anyhow::Result<()> {
        let mut start_requests = Vec::new();
        for event in self.stopping_events().await? {
            if event.needs_handover() && event.affects_one_machine() {
                start_requests.push(ApprovedEvent { event_id: event.event_id });
            }
        }
        if start_requests.is_empty() {
            return Ok(());
        }

        let approval = serde_json::to_string(&EventApproval { start_requests })?;
        let request = self.http.post(format!("{}{EVENTS}", self.metadata_url));
        fetch_text(self.with_header(request).body(approval)).await?;
        Ok(())
    }
}

impl AzureInstance {
    fn with_header(&self, request: RequestBuilder) -> RequestBuilder {
        request.header("Metadata", "true")
    }

    async fn get(&self, path: &str) -> anyhow::Result<String> {
        let request = self.http.get(format!("{}{path}", self.metadata_url));
        let text = fetch_text(self.with_header(request)).await?;
        text.with_context(|| format!("the machine's metadata service has no value for {path}"))
    }

    async fn machine(&self) -> anyhow::Result<VirtualMachine> {
        Ok(serde_json::from_str(&self.get(MACHINE).await?)?)
    }

    /// The events that terminate or reboot this machine.
    async fn stopping_events(&self) -> anyhow::Result<Vec<ScheduledEvent>> {
        let ScheduledEvents { mut events } = serde_json::from_str(&self.get(EVENTS).await?)?;
        events.retain(|event| event.stop_reason().is_some());
        if !events.is_empty() {
            let VirtualMachine { name, .. } = self.machine().await?;
            events.retain(|event| event.resources.contains(&name));
        }
        Ok(events)
    }
}
