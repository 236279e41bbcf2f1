//! Stores the group offsets that a mirror has copied at their coordinators in this cluster.
//!
//! [`store_offsets`] sorts the groups by coordinator and sends requests of limited size. The coordinator's broker handles each
//! request in [`answer_store_offsets`].

use std::collections::BTreeMap;
use std::sync::Arc;

use futures_util::future::join_all;
use kafka_protocol::ResponseError;
use lockgate_cluster_state::Address;
use lockgate_coordinator::group::MirroredOffset;
use lockgate_services::Services;
use lockgate_services::cluster::LeaderLocation;
use serde::{Deserialize, Serialize};

use super::limits::OFFSET_REQUEST_BYTES;
use crate::control;
use crate::source::code_name;

/// The largest JSON of an offset without its metadata (bytes).
const OFFSET_BYTES: usize = 128;
/// Other brokers recognize these two errors by their texts, so the texts must not change.
const LIMIT_REACHED: &str = "limit of groups or offsets reached; delete unused groups here, or select fewer in groups";
const BEHIND_SOURCE: &str = "it has committed here, and is further at the source; stop its consumers there, or delete it here to have it copied again";

/// Why the offsets of a group were not stored. Brokers send it to each other as its text.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[serde(from = "String", into = "String")]
pub(crate) enum StoreOffsetsError {
    #[error("{LIMIT_REACHED}")]
    LimitReached,
    /// The group has committed in this cluster, but has a higher offset at the source.
    #[error("{BEHIND_SOURCE}")]
    BehindSource,
    #[error("{0}")]
    Other(String),
}

impl StoreOffsetsError {
    /// Whether later attempts will fail in the same way until an operator acts.
    pub(super) fn is_lasting(&self) -> bool {
        matches!(self, Self::LimitReached | Self::BehindSource)
    }
}

impl From<String> for StoreOffsetsError {
    fn from(text: String) -> Self {
        match text.as_str() {
            LIMIT_REACHED => Self::LimitReached,
            BEHIND_SOURCE => Self::BehindSource,
            _ => Self::Other(text),
        }
    }
}

impl From<StoreOffsetsError> for String {
    fn from(error: StoreOffsetsError) -> Self {
        error.to_string()
    }
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct GroupOffsets {
    pub(super) group: String,
    pub(super) offsets: Vec<MirroredOffset>,
    /// Whether they are the start offsets of a share group.
    #[serde(default)]
    pub(super) is_share: bool,
}

#[derive(Serialize, Deserialize)]
pub(crate) struct StoreOffsetsRequest {
    mirror_created_ms: i64,
    groups: Vec<GroupOffsets>,
    /// If set, the coordinators only check whether a group is behind its source, and store nothing.
    #[serde(default)]
    only_compares: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "bool", into = "bool")]
pub(crate) enum StoreOutcome {
    /// The offsets were stored, or a request that only compares has found no problem.
    Accepted,
    /// The group has committed in this cluster since the mirror was created.
    KeepsOwnOffsets,
}

impl From<bool> for StoreOutcome {
    fn from(is_accepted: bool) -> Self {
        if is_accepted { Self::Accepted } else { Self::KeepsOwnOffsets }
    }
}

impl From<StoreOutcome> for bool {
    fn from(outcome: StoreOutcome) -> Self {
        outcome == StoreOutcome::Accepted
    }
}

type GroupResult = Result<StoreOutcome, StoreOffsetsError>;
/// One result for each group of the request.
pub(crate) type StoreOffsetsResponse = Vec<GroupResult>;

#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Destination {
    ThisBroker,
    Peer(Address),
}

pub(super) fn encoded_bytes(offset: &MirroredOffset) -> usize {
    OFFSET_BYTES + offset.metadata.len()
}

/// Sends the offsets to their coordinators. Returns a result for each group that has offsets, by the group's id.
pub(super) async fn store_offsets(
    services: &Services,
    mirror_created_ms: i64,
    only_compares: bool,
    groups: Vec<GroupOffsets>,
) -> BTreeMap<String, GroupResult> {
    let mut results = BTreeMap::new();

    let mut by_broker: BTreeMap<Destination, Vec<GroupOffsets>> = BTreeMap::new();
    for group in groups.into_iter().filter(|group| !group.offsets.is_empty()) {
        match coordinator_of(services, &group.group) {
            Some(destination) => by_broker.entry(destination).or_default().push(group),
            None => {
                results.insert(group.group, Err(StoreOffsetsError::Other("it has no coordinator here".to_owned())));
            }
        }
    }

    let requests: Vec<_> = by_broker
        .into_iter()
        .map(|(destination, groups)| send(services, destination, mirror_created_ms, only_compares, groups))
        .collect();
    for (group, result) in join_all(requests).await.into_iter().flatten() {
        // A large group is split over several requests, and so has several results. Its first error is kept.
        let has_failed = results.get(&group).is_some_and(Result::is_err);
        if !has_failed {
            results.insert(group, result);
        }
    }
    results
}

fn coordinator_of(services: &Services, group: &str) -> Option<Destination> {
    match services.cluster.group_coordinator_location(group) {
        LeaderLocation::ThisBroker => Some(Destination::ThisBroker),
        LeaderLocation::Peer(address) => Some(Destination::Peer(address)),
        LeaderLocation::Unavailable => None,
    }
}

/// Sends groups to one broker, one request after the other. Returns each group's id and result, once for each request that has it.
async fn send(
    services: &Services,
    destination: Destination,
    mirror_created_ms: i64,
    only_compares: bool,
    groups: Vec<GroupOffsets>,
) -> Vec<(String, GroupResult)> {
    let mut results = Vec::new();
    for groups in split(groups) {
        let names: Vec<_> = groups.iter().map(|group| group.group.clone()).collect();
        let request = StoreOffsetsRequest { mirror_created_ms, groups, only_compares };
        let response = match &destination {
            Destination::Peer(address) => control::store_offsets(&services.cluster, address.clone(), request).await,
            Destination::ThisBroker => Ok(answer_store_offsets(services, request).await),
        };
        let group_results = match response {
            Ok(group_results) => group_results,
            // A failed request fails each of its groups.
            Err(reason) => vec![Err(StoreOffsetsError::Other(reason)); names.len()],
        };
        results.extend(names.into_iter().zip(group_results));
    }
    results
}

fn split(groups: Vec<GroupOffsets>) -> Vec<Vec<GroupOffsets>> {
    let mut requests = Vec::new();
    let mut request = Vec::<GroupOffsets>::new();
    let mut bytes = 0;
    for GroupOffsets { group, offsets, is_share } in groups {
        for offset in offsets {
            if bytes >= OFFSET_REQUEST_BYTES {
                requests.push(std::mem::take(&mut request));
                bytes = 0;
            }

            bytes += encoded_bytes(&offset);
            match request.last_mut().filter(|last| last.group == group) {
                Some(last) => last.offsets.push(offset),
                None => {
                    bytes += group.len();
                    request.push(GroupOffsets { group: group.clone(), offsets: vec![offset], is_share });
                }
            }
        }
    }

    requests.push(request);
    requests
}

/// Stores all groups concurrently, so that they share flushes.
pub(crate) async fn answer_store_offsets(services: &Services, request: StoreOffsetsRequest) -> StoreOffsetsResponse {
    let StoreOffsetsRequest { mirror_created_ms, groups, only_compares } = request;
    let stores: Vec<_> =
        groups.into_iter().map(|group| store_group(services, group, mirror_created_ms, only_compares)).collect();
    join_all(stores).await
}

async fn store_group(
    services: &Services,
    group_offsets: GroupOffsets,
    mirror_created_ms: i64,
    only_compares: bool,
) -> GroupResult {
    let GroupOffsets { group, offsets, is_share } = group_offsets;
    let group = Arc::from(group);
    if services.groups.is_behind_source(&group, mirror_created_ms, &offsets).map_err(refused)? {
        return Err(StoreOffsetsError::BehindSource);
    }
    if only_compares {
        return Ok(StoreOutcome::Accepted);
    }

    let result = if is_share {
        services.mirrored_offsets().store_for_share_group(&group, mirror_created_ms, offsets).await
    } else {
        services.mirrored_offsets().store(&group, mirror_created_ms, offsets).await
    };
    result.map(StoreOutcome::from).map_err(refused)
}

fn refused(code: ResponseError) -> StoreOffsetsError {
    match code {
        ResponseError::InvalidCommitOffsetSize => StoreOffsetsError::LimitReached,
        code => StoreOffsetsError::Other(format!("its coordinator here answers {}", code_name(code))),
    }
}

#[cfg(test)]
mod tests {
    use lockgate_common::limits::PEER_REQUEST_BYTES;
    use uuid::Uuid;

    use super::*;

    #[test]
    fn errors_travel_between_brokers_as_their_texts() {
        for (error, text) in [
            (StoreOffsetsError::LimitReached, LIMIT_REACHED),
            (StoreOffsetsError::BehindSource, BEHIND_SOURCE),
            (StoreOffsetsError::Other("any other".to_owned()), "any other"),
        ] {
            let json = serde_json::to_value(vec![GroupResult::Err(error.clone())]).expect("JSON");
            assert_eq!(json, serde_json::json!([{"Err": text}]));
            let results: StoreOffsetsResponse = serde_json::from_value(json).expect("a response");
            assert_eq!(results, [Err(error)]);
        }
    }

    #[test]
    fn large_groups_are_split_into_requests_that_fit_between_brokers() {
        let offset = |partition| MirroredOffset {
            topic: Uuid::max(),
            partition,
            offset: i64::MAX,
            metadata: "\0".repeat(4_096),
        };
        let group = |name: &str, count| GroupOffsets {
            group: name.to_owned(),
            offsets: (0..count).map(offset).collect(),
            is_share: false,
        };
        let requests = split(vec![group("a", 1), group("b", 200), group("c", 1)]);
        let names = |request: &Vec<GroupOffsets>| request.iter().map(|one| one.group.as_str()).collect::<String>();
        assert_eq!(requests.iter().map(names).collect::<Vec<_>>(), ["ab", "bc"]);
        assert_eq!(requests.iter().flatten().map(|group| group.offsets.len()).sum::<usize>(), 202);
        assert!(serde_json::to_vec(&requests[0]).expect("JSON").len() < PEER_REQUEST_BYTES / 2);
    }
}
