//! The mirrors of a source that is a Lockgate cluster. A failback needs them to find the source's copies of this cluster's topics.

use bytes::Bytes;
use kafka_protocol::messages::DescribeClusterRequest;
use lockgate_extensions::{LOCKGATE_TAG, MIRROR_TAG, MirrorRequest, MirrorStatus};
use serde::Serialize;

use super::limits::{SOURCE_ARRAY_ELEMENTS, SOURCE_LIST_BYTES, SOURCE_RESPONSE_FIELDS};
use super::{Api, Result, Source, SourceError};

const DESCRIBE_CLUSTER: Api = Api::new("DescribeCluster", 0, 0);

impl Source {
    /// Sends a read-only request about the source's own mirrors. The list is empty if the source does not support mirrors.
    /// The texts in the statuses are not trusted: show them through [`printable`](super::printable).
    pub async fn mirrors(&self, request: &MirrorRequest) -> Result<Vec<MirrorStatus>> {
        match self.command(MIRROR_TAG, request, "the request for its mirrors").await? {
            Some(json) => statuses_of(self.shared.any_broker.server(), &json),
            None => Ok(Vec::new()),
        }
    }

    /// Sends one of Lockgate's commands in a tagged field of DescribeCluster, and returns the JSON of the answer.
    /// Returns `None` if the source does not know the command. `what` names the command in errors.
    pub(super) async fn command(&self, tag: i32, command: &impl Serialize, what: &str) -> Result<Option<Bytes>> {
        let field = serde_json::json!(command).to_string();
        let request = DescribeClusterRequest::default().with_unknown_tagged_field(tag, field.into());
        let mut response = match self.shared.any_broker.call(DESCRIBE_CLUSTER, &request).await {
            Err(SourceError::Unsupported { .. }) => return Ok(None),
            response => response?,
        };
        SourceError::check_code(response.error_code, || what.to_owned())?;
        Ok(response.unknown_tagged_fields.remove(&LOCKGATE_TAG))
    }
}

pub(super) fn statuses_of(server: &str, json: &[u8]) -> Result<Vec<MirrorStatus>> {
    check_size(server, json, "the status of its mirrors")?;
    serde_json::from_slice(json)
        .map_err(|error| SourceError::malformed(server, &format!("the status of its mirrors: {error}")))
}

/// Refuses JSON that is too large. Its elements are counted too, because `{}` may become a struct of hundreds of bytes.
pub(super) fn check_size(server: &str, json: &[u8], what: &str) -> Result<()> {
    let count = |wanted: &[u8]| json.iter().filter(|byte| wanted.contains(byte)).count();
    if json.len() > SOURCE_LIST_BYTES || count(b"{[") > SOURCE_ARRAY_ELEMENTS || count(b",") > SOURCE_RESPONSE_FIELDS {
        return Err(SourceError::malformed(server, &format!("{what} is too long")));
    }
    Ok(())
}
