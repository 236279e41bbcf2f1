//! Encoding of proposals and updates of the catalog.
//!
//! An update can be as large as the whole catalog, so [`UpdateParts`] splits it, and [`UpdateAssembler`] joins it again.

use std::iter::Peekable;
use std::vec;

use bytes::Bytes;
use lockgate_catalog::CatalogError;
use lockgate_catalog::replication::{CatalogProposal, CatalogUpdate, ProposeError};
use lockgate_common::limits;

use super::{MalformedMessage, PROTOCOL, proto, refusal};
use proto::propose_response::Outcome;

/// Size of a record in addition to its content, in memory and in a message (bytes).
const RECORD_OVERHEAD_BYTES: usize = size_of::<Bytes>();

impl From<CatalogProposal> for proto::ProposeRequest {
    fn from(proposal: CatalogProposal) -> Self {
        Self { version: PROTOCOL, catalog_version: proposal.version, records: proposal.records }
    }
}

impl From<proto::ProposeRequest> for CatalogProposal {
    fn from(request: proto::ProposeRequest) -> Self {
        Self { version: request.catalog_version, records: request.records }
    }
}

impl From<Result<u64, ProposeError>> for proto::ProposeResponse {
    fn from(outcome: Result<u64, ProposeError>) -> Self {
        let outcome = match outcome {
            Ok(version) => Outcome::Taken(version),
            Err(ProposeError::Outdated(version)) => Outcome::Outdated(version),
            Err(ProposeError::NoController(reason)) => Outcome::NoController(shortened(reason)),
            Err(ProposeError::Unknown(error)) => Outcome::Unknown(shortened(reason_of(error))),
        };
        Self { outcome: Some(outcome) }
    }
}

/// The reason without the prefix of log errors, which the receiver adds again.
fn reason_of(error: CatalogError) -> String {
    match error {
        CatalogError::Log(reason) => reason.to_string(),
        other => other.to_string(),
    }
}

fn shortened(mut reason: String) -> String {
    reason.truncate(reason.floor_char_boundary(limits::PEER_TEXT_BYTES));
    reason
}

/// Decodes the response to a proposal. `Ok` has the new version of the catalog.
pub(in crate::rpc) fn outcome(response: proto::ProposeResponse) -> Result<u64, ProposeError> {
    let unknown = |reason: String| ProposeError::Unknown(CatalogError::Log(shortened(reason).into()));
    match response.outcome {
        Some(Outcome::Taken(version)) => Ok(version),
        Some(Outcome::Outdated(version)) => Err(ProposeError::Outdated(version)),
        Some(Outcome::NoController(reason)) => Err(ProposeError::NoController(shortened(reason))),
        Some(Outcome::Unknown(reason)) => Err(unknown(reason)),
        None => Err(unknown("the controller's response has no outcome".to_owned())),
    }
}

/// Splits an update into parts of at most [`limits::PEER_PART_BYTES`], unless a single record is larger.
pub(in crate::rpc) fn parts(update: CatalogUpdate) -> UpdateParts {
    let CatalogUpdate { base, version, records } = update;
    UpdateParts { base, version, records: records.into_iter().peekable(), has_returned_last_part: false }
}

pub(in crate::rpc) struct UpdateParts {
    /// The version to which the records apply, or `None` if they are the whole catalog.
    base: Option<u64>,
    version: u64,
    records: Peekable<vec::IntoIter<Bytes>>,
    /// An update without records still has one part.
    has_returned_last_part: bool,
}

impl Iterator for UpdateParts {
    type Item = proto::CatalogPart;

    fn next(&mut self) -> Option<proto::CatalogPart> {
        if self.has_returned_last_part {
            return None;
        }

        let mut records = Vec::new();
        let mut free_bytes = limits::PEER_PART_BYTES;
        // The first record is taken even if it exceeds the limit, because records are never split.
        while let Some(record) =
            self.records.next_if(|record| records.is_empty() || counted_bytes(record) <= free_bytes)
        {
            free_bytes = free_bytes.saturating_sub(counted_bytes(&record));
            records.push(record);
        }

        self.has_returned_last_part = self.records.peek().is_none();
        Some(proto::CatalogPart {
            version: PROTOCOL,
            base: self.base,
            catalog_version: self.version,
            records,
            last: self.has_returned_last_part,
        })
    }
}

fn counted_bytes(record: &Bytes) -> usize {
    record.len() + RECORD_OVERHEAD_BYTES
}

/// Assembles updates from their parts.
#[derive(Default)]
pub(in crate::rpc) struct UpdateAssembler {
    incomplete_update: Option<PartialUpdate>,
}

struct PartialUpdate {
    update: CatalogUpdate,
    /// The [`counted_bytes`] of its records so far.
    bytes: usize,
}

impl UpdateAssembler {
    pub(in crate::rpc) fn is_incomplete(&self) -> bool {
        self.incomplete_update.is_some()
    }

    /// Adds the next part. Returns the whole update if this was its last part.
    pub(in crate::rpc) fn add(&mut self, part: proto::CatalogPart) -> Result<Option<CatalogUpdate>, tonic::Status> {
        super::check_version(part.version)?;
        self.append(part).map_err(refusal)
    }

    /// Appends a part to the current update. Returns the update if it is complete now.
    fn append(&mut self, part: proto::CatalogPart) -> Result<Option<CatalogUpdate>, MalformedMessage> {
        let base = part.base;
        let version = part.catalog_version;
        let PartialUpdate { mut update, bytes: earlier_bytes } = match self.incomplete_update.take() {
            Some(partial_update) => partial_update,
            None => PartialUpdate { update: CatalogUpdate { base, version, records: Vec::new() }, bytes: 0 },
        };

        if update.base != base || update.version != version {
            return Err(MalformedMessage::new("catalog_version", "differs from that of the earlier parts"));
        }
        if base.is_some_and(|base| base >= version) {
            return Err(MalformedMessage::new("base", "must be lower than catalog_version"));
        }

        let part_bytes: usize = part.records.iter().map(counted_bytes).sum();
        let bytes = earlier_bytes + part_bytes;
        if bytes > limits::PEER_UPDATE_BYTES {
            return Err(MalformedMessage::new("records", "exceed the size limit"));
        }

        if update.records.is_empty() {
            update.records = part.records;
        } else {
            update.records.extend(part.records);
        }

        if part.last {
            return Ok(Some(update));
        }
        self.incomplete_update = Some(PartialUpdate { update, bytes });
        Ok(None)
    }
}
