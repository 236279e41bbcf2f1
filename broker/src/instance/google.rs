//! Google Compute Engine instances. A managed instance group shuts them down without a notice; systemd then stops the
//! broker.

use anyhow::Context as _;
use async_trait::async_trait;
use reqwest::Client;

use super::{CloudInstance, fetch_text};

pub(super) struct GoogleInstance {
    pub(super) http: Client,
    pub(super) metadata_url: String,
}

#[async_trait]
impl CloudInstance for GoogleInstance {
    /// The metadata server returns `projects/<number>/zones/<zone>`.
    async fn zone(&self) -> anyhow::Result<String> {
        let zone = self.get("zone").await?;
        Ok(zone.rsplit('/').next().unwrap_or_default().trim().to_owned())
    }

    async fn termination_reason(&self) -> anyhow::Result<Option<&'static str>> {
        let is_preempted = self.get("preempted").await?.trim() == "TRUE";
        Ok(is_preempted.then_some("Google is preempting the spot instance"))
    }
}

impl GoogleInstance {
    async fn get(&self, name: &str) -> anyhow::Result<String> {
        let request = self.http.get(format!("{}/computeMetadata/v1/instance/{name}", self.metadata_url));
        let value = fetch_text(request.header("Metadata-Flavor", "Google")).await?;
        value.with_context(|| format!("the instance's metadata server has no value for {name}"))
    }
}
