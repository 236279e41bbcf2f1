//! Reads the source's groups and their committed offsets.

use std::collections::BTreeMap;

use kafka_protocol::ResponseError;
use kafka_protocol::messages::describe_share_group_offsets_request::DescribeShareGroupOffsetsRequestGroup;
use kafka_protocol::messages::{
    DescribeShareGroupOffsetsRequest, DescribeShareGroupOffsetsResponse, FindCoordinatorRequest, GroupId,
    ListGroupsRequest, ListGroupsResponse, OffsetFetchRequest, OffsetFetchResponse,
};
use lockgate_common::names::TopicName;

use super::limits::{SOURCE_GROUPS, SOURCE_LIST_BYTES};
use super::{Api, Result, ServerAddress, Source, SourceConnection, SourceError, SourceMetadata};

const LIST_GROUPS: Api = Api::new("ListGroups", 0, 4);
const FIND_COORDINATOR: Api = Api::new("FindCoordinator", 0, 3);
/// Version 2 is the first that can ask for all topics, and version 7 the first with `require_stable`.
const OFFSET_FETCH: Api = Api::new("OffsetFetch", 2, 7);
const STABLE_OFFSET_FETCH: Api = Api::new("OffsetFetch", 7, 7);
const SHARE_OFFSETS: Api = Api::new("DescribeShareGroupOffsets", 0, 0);

/// Which offsets of a group are read.
#[derive(Clone, Copy)]
enum OffsetKind {
    Committed { require_stable: bool },
    ShareStart,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GroupOffset {
    pub topic: String,
    pub partition: i32,
    pub offset: i64,
    pub metadata: String,
}

#[derive(Default)]
struct ListedGroups {
    /// The protocol type of each group, by the group's id.
    protocol_types: BTreeMap<String, String>,
    /// The size of the ids and protocol types that were listed.
    bytes: usize,
}

impl ListedGroups {
    fn add(&mut self, server: &str, response: ListGroupsResponse) -> Result<()> {
        SourceError::check_code(response.error_code, || format!("ListGroups at {server}"))?;
        for group in response.groups {
            // Behind a proxy, each broker may list all groups, so an id counts only the first time.
            let previous = self.protocol_types.insert(group.group_id.to_string(), group.protocol_type.to_string());
            if previous.is_none() {
                self.bytes += group.group_id.len();
            }
            self.bytes += group.protocol_type.len();
            if self.protocol_types.len() > SOURCE_GROUPS || self.bytes > SOURCE_LIST_BYTES {
                return Err(SourceError::malformed(server, "ListGroups has too many groups"));
            }
        }
        Ok(())
    }
}

impl Source {
    /// The groups of all brokers with their protocol types, which are empty for groups that only commit offsets.
    /// Fails if any broker fails.
    pub async fn list_groups(&self, metadata: &SourceMetadata) -> Result<BTreeMap<String, String>> {
        let requests = metadata.brokers.values().map(|server| (server.clone(), ListGroupsRequest::default())).collect();
        let mut groups = ListedGroups::default();
        let mut first_error = None;
        self.call_brokers::<ListGroupsRequest>(LIST_GROUPS, requests, |server, response| {
            if first_error.is_some() {
                return;
            }
            first_error = match response {
                Ok(response) => groups.add(server, response).err(),
                Err(error) => Some(error),
            };
        })
        .await;

        match first_error {
            Some(error) => Err(error),
            None => Ok(groups.protocol_types),
        }
    }

    /// All committed offsets of a group.
    pub async fn group_offsets(&self, group: &str) -> Result<Vec<GroupOffset>> {
        self.read_offsets(group, OffsetKind::Committed { require_stable: false }).await
    }

    /// Works like [`Self::group_offsets`], but fails with `UNSTABLE_OFFSET_COMMIT` while a transaction has pending offsets, if the
    /// source can tell.
    pub async fn stable_group_offsets(&self, group: &str) -> Result<Vec<GroupOffset>> {
        self.read_offsets(group, OffsetKind::Committed { require_stable: true }).await
    }

    /// The start offsets of a share group. The list is empty for other groups, and if the source has no share groups.
    pub async fn share_start_offsets(&self, group: &str) -> Result<Vec<GroupOffset>> {
        self.read_offsets(group, OffsetKind::ShareStart).await
    }

    /// Reads a group's offsets from its coordinator, which is looked up unless it is cached.
    async fn read_offsets(&self, group: &str, kind: OffsetKind) -> Result<Vec<GroupOffset>> {
        // The cached coordinator is taken out, and `offsets_from` puts it back if it answers.
        let cached_coordinator = self.shared.coordinator_by_group.lock().remove(group);
        if let Some(server) = cached_coordinator {
            match self.offsets_from(&server, group, kind).await {
                // The broker does not answer, or is no longer the coordinator, so the coordinator is looked up again.
                Err(error) if error.code().is_none_or(|code| code == ResponseError::NotCoordinator) => {}
                result => return result,
            }
        }

        let request = FindCoordinatorRequest::default().with_key(group.to_owned().into());
        let connection = &self.shared.any_broker;
        let response = connection.call(FIND_COORDINATOR, &request).await?;
        SourceError::check_code(response.error_code, || format!("FindCoordinator for group {group}"))?;
        let server = ServerAddress::new(&response.host, response.port)
            .ok_or_else(|| SourceError::malformed(connection.server(), "FindCoordinator has no valid address"))?;
        self.offsets_from(&server, group, kind).await
    }

    /// Reads a group's offsets from `server`. If that succeeds, caches the server as the group's coordinator.
    async fn offsets_from(&self, server: &ServerAddress, group: &str, kind: OffsetKind) -> Result<Vec<GroupOffset>> {
        let connection = self.shared_connection(server);
        let offsets = match kind {
            OffsetKind::Committed { require_stable } => {
                read_committed_offsets(&connection, group, require_stable).await?
            }
            OffsetKind::ShareStart => read_start_offsets(&connection, group).await?,
        };

        let mut coordinator_by_group = self.shared.coordinator_by_group.lock();
        // Emptying a full cache bounds its memory.
        if coordinator_by_group.len() >= SOURCE_GROUPS {
            coordinator_by_group.clear();
        }
        coordinator_by_group.insert(group.to_owned(), server.clone());
        Ok(offsets)
    }
}

/// Falls back to an older OffsetFetch if the source has none with `require_stable`.
async fn read_committed_offsets(
    connection: &SourceConnection,
    group: &str,
    require_stable: bool,
) -> Result<Vec<GroupOffset>> {
    let id = GroupId(group.to_owned().into());
    let request = OffsetFetchRequest::default().with_group_id(id).with_topics(None);
    let stable_request = request.clone().with_require_stable(require_stable);
    let response = match connection.call(STABLE_OFFSET_FETCH, &stable_request).await {
        Err(SourceError::Unsupported { .. }) => connection.call(OFFSET_FETCH, &request).await?,
        response => response?,
    };
    offsets_of(group, response)
}

async fn read_start_offsets(connection: &SourceConnection, group: &str) -> Result<Vec<GroupOffset>> {
    let id = GroupId(group.to_owned().into());
    let request_group = DescribeShareGroupOffsetsRequestGroup::default().with_group_id(id).with_topics(None);
    let request = DescribeShareGroupOffsetsRequest::default().with_groups(vec![request_group]);
    match connection.call(SHARE_OFFSETS, &request).await {
        Err(SourceError::Unsupported { .. }) => Ok(Vec::new()),
        response => start_offsets_of(group, response?),
    }
}

/// Whether a partition's error code says that its topic is gone, or hidden from the mirror. Its offset is then left out.
fn is_unavailable_topic(code: i16) -> bool {
    code == ResponseError::TopicAuthorizationFailed.code() || code == ResponseError::UnknownTopicOrPartition.code()
}

/// Whether an error code says that there is no such share group.
fn is_missing_share_group(code: i16) -> bool {
    // Kafka answers UNSUPPORTED_VERSION while its share groups are switched off.
    code == ResponseError::GroupIdNotFound.code() || code == ResponseError::UnsupportedVersion.code()
}

/// The committed offsets in a response. Invalid topic names, and partitions without an offset (-1), are left out.
pub(super) fn offsets_of(group: &str, response: OffsetFetchResponse) -> Result<Vec<GroupOffset>> {
    if response.error_code == ResponseError::GroupIdNotFound.code() {
        return Ok(Vec::new());
    }
    let what = || format!("OffsetFetch for group {group}");
    SourceError::check_code(response.error_code, what)?;

    let mut offsets = Vec::new();
    for topic in response.topics.iter().filter(|topic| TopicName::parse(&topic.name).is_ok()) {
        for partition in topic.partitions.iter().filter(|partition| !is_unavailable_topic(partition.error_code)) {
            SourceError::check_code(partition.error_code, what)?;
            if partition.committed_offset >= 0 && partition.partition_index >= 0 {
                offsets.push(GroupOffset {
                    topic: topic.name.to_string(),
                    partition: partition.partition_index,
                    offset: partition.committed_offset,
                    metadata: partition.metadata.as_deref().unwrap_or_default().to_owned(),
                });
            }
        }
    }
    Ok(offsets)
}

/// Works like [`offsets_of`] for the start offsets of a share group.
pub(super) fn start_offsets_of(group: &str, response: DescribeShareGroupOffsetsResponse) -> Result<Vec<GroupOffset>> {
    let what = || format!("DescribeShareGroupOffsets for group {group}");

    let mut offsets = Vec::new();
    for description in response.groups.iter().filter(|description| !is_missing_share_group(description.error_code)) {
        SourceError::check_code(description.error_code, what)?;
        for topic in description.topics.iter().filter(|topic| TopicName::parse(&topic.topic_name).is_ok()) {
            for partition in topic.partitions.iter().filter(|partition| !is_unavailable_topic(partition.error_code)) {
                SourceError::check_code(partition.error_code, what)?;
                if partition.start_offset >= 0 && partition.partition_index >= 0 {
                    offsets.push(GroupOffset {
                        topic: topic.topic_name.to_string(),
                        partition: partition.partition_index,
                        offset: partition.start_offset,
                        metadata: String::new(),
                    });
                }
            }
        }
    }
    Ok(offsets)
}
