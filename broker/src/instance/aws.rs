//! Amazon EC2 instances, with version 2 of the metadata service, and lifecycle hooks of their auto scaling group.

use std::time::Duration;

use anyhow::{Context as _, ensure};
use async_trait::async_trait;
use lockgate_bucket::http;
use object_store::aws::{AwsAuthorizer, AwsCredential};
use object_store::client::{HttpRequest, HttpRequestBody};
use reqwest::{Client, StatusCode, Url};
use serde::Deserialize;

use super::{CloudInstance, fetch_text};

/// Lifecycle hook for new instances: the group waits until the broker is ready and has its shards.
const READY_HOOK: &str = "ready";
/// Lifecycle hook for terminating instances: the group waits until no shard needs the broker or its disk.
const DRAINED_HOOK: &str = "drained";
/// A hook can only be completed while the group waits for it, which may begin after the broker is done. So it is tried
/// for three minutes, which is longer than a spot instance runs after its termination notice.
const HOOK_ATTEMPTS: usize = 60;
const HOOK_RETRY_DELAY: Duration = Duration::from_secs(if cfg!(test) { 0 } else { 3 });
const SCALING_CONNECT_TIMEOUT: Duration = Duration::from_secs(3);

pub(super) struct Ec2Instance {
    pub(super) http: Client,
    pub(super) metadata_url: String,
    pub(super) auto_scaling_group: Option<String>,
    /// By default the region's.
    pub(super) auto_scaling_endpoint: Option<String>,
}

/// The result of an attempt to complete a lifecycle hook.
#[derive(PartialEq)]
enum HookOutcome {
    Completed,
    GroupIsNotWaiting,
}

/// A response of EC2 Auto Scaling.
struct ScalingResponse {
    status: StatusCode,
    text: String,
}

impl ScalingResponse {
    fn check(&self) -> anyhow::Result<()> {
        ensure!(self.status.is_success(), "EC2 Auto Scaling returned {}: {}", self.status, self.text);
        Ok(())
    }
}

/// The response of `iam/security-credentials/<role>`.
#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct RoleCredentials {
    access_key_id: String,
    secret_access_key: String,
    token: String,
}

#[async_trait]
impl CloudInstance for Ec2Instance {
    async fn zone(&self) -> anyhow::Result<String> {
        self.require_metadata("placement/availability-zone").await
    }

    async fn termination_reason(&self) -> anyhow::Result<Option<&'static str>> {
        if self.read_metadata("spot/instance-action").await?.is_some() {
            return Ok(Some("EC2 is reclaiming the spot instance"));
        }

        let target_state = self.read_metadata("autoscaling/target-lifecycle-state").await?;
        if target_state.is_some_and(|state| state.trim() == "Terminated") {
            return Ok(Some("its auto scaling group is terminating it"));
        }
        Ok(None)
    }

    async fn report_ready(&self) -> anyhow::Result<()> {
        let Some(group) = &self.auto_scaling_group else { return Ok(()) };

        // It is no error if the group never waits: the broker was restarted, and has completed the hook before.
        self.complete_hook(group, READY_HOOK).await?;
        Ok(())
    }

    async fn allow_termination(&self) -> anyhow::Result<()> {
        let Some(group) = &self.auto_scaling_group else { return Ok(()) };

        if self.complete_hook(group, DRAINED_HOOK).await? == HookOutcome::Completed {
            return Ok(());
        }

        // The hook has timed out, and the group retains the instance until it is asked to terminate it. That may start
        // the hook again.
        self.call("TerminateInstanceInAutoScalingGroup", &[("ShouldDecrementDesiredCapacity", "false")])
            .await?
            .check()?;
        self.complete_hook(group, DRAINED_HOOK).await?;
        Ok(())
    }
}

impl Ec2Instance {
    /// Reads a value with a new session token. Returns `None` if the service has no such value.
    async fn read_metadata(&self, name: &str) -> anyhow::Result<Option<String>> {
        let request = self.http.put(format!("{}/latest/api/token", self.metadata_url));
        let token = fetch_text(request.header("X-aws-ec2-metadata-token-ttl-seconds", "60")).await?;
        let token = token.context("the instance's metadata service returned no token")?;

        let request = self.http.get(format!("{}/latest/meta-data/{name}", self.metadata_url));
        fetch_text(request.header("X-aws-ec2-metadata-token", token)).await
    }

    async fn require_metadata(&self, name: &str) -> anyhow::Result<String> {
        let value = self.read_metadata(name).await?;
        value.with_context(|| format!("the instance's metadata service has no value for {name}"))
    }

    /// Completes a lifecycle hook, as soon as the group waits for it.
    async fn complete_hook(&self, group: &str, hook: &str) -> anyhow::Result<HookOutcome> {
        let parameters =
            [("AutoScalingGroupName", group), ("LifecycleActionResult", "CONTINUE"), ("LifecycleHookName", hook)];

        for _ in 0..HOOK_ATTEMPTS {
            let response = self.call("CompleteLifecycleAction", &parameters).await?;
            if !response.text.contains("No active Lifecycle Action") {
                response.check()?;
                return Ok(HookOutcome::Completed);
            }
            tokio::time::sleep(HOOK_RETRY_DELAY).await;
        }
        Ok(HookOutcome::GroupIsNotWaiting)
    }

    /// Calls an action of EC2 Auto Scaling for this instance.
    async fn call(&self, action: &str, parameters: &[(&str, &str)]) -> anyhow::Result<ScalingResponse> {
        let instance = self.require_metadata("instance-id").await?;
        let region = self.require_metadata("placement/region").await?;
        let endpoint = match &self.auto_scaling_endpoint {
            Some(endpoint) => endpoint.clone(),
            None => format!("https://autoscaling.{region}.{}", self.require_metadata("services/domain").await?),
        };
        let common = [("Action", action), ("Version", "2011-01-01"), ("InstanceId", &instance)];
        let url = Url::parse_with_params(&endpoint, common.iter().chain(parameters))?;

        // This request is only built to be signed. Its headers go into the one that is sent.
        let mut request = HttpRequest::new(HttpRequestBody::empty());
        *request.uri_mut() = url.as_str().parse()?;
        AwsAuthorizer::new(&self.credential().await?, "autoscaling", &region).try_authorize(&mut request, None)?;

        let client = http::client(SCALING_CONNECT_TIMEOUT).map_err(anyhow::Error::msg)?;
        let response = client.get(url).headers(request.headers().clone()).send().await?;
        let status = response.status();
        let text = response.text().await?;
        Ok(ScalingResponse { status, text })
    }

    /// The credential of the instance's role.
    async fn credential(&self) -> anyhow::Result<AwsCredential> {
        const ROLES: &str = "iam/security-credentials/";
        let roles = self.require_metadata(ROLES).await?;
        let role = roles.lines().next().unwrap_or_default();

        let json = self.require_metadata(&format!("{ROLES}{role}")).await?;
        let RoleCredentials { access_key_id, secret_access_key, token } =
            serde_json::from_str(&json).map_err(|error| {
                anyhow::anyhow!("the credentials of the role {role} are malformed at column {}", error.column())
            })?;
        Ok(AwsCredential { key_id: access_key_id, secret_key: secret_access_key, token: Some(token) })
    }
}
