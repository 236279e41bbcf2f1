//! The table of Kafka APIs that the broker serves, with every property that differs from API to API.
//!
//! Requests outside the table are not decoded. ApiVersions advertises the table, and `handlers` derives its dispatch
//! from it. A new API needs a row here, a request handler in `handlers` and an authorization rule in `auth::guard`.

pub use kafka_protocol::messages::ApiKey;

/// Calls a macro with the whole table. Its columns are the fields of [`Api`].
///
/// A version is listed once it is implemented and tested. It has to be among the `VERSIONS` of the request type.
#[macro_export]
macro_rules! for_each_api {
    ($callback:ident) => {
        $callback! {
        // API                         versions handler        throttle    pipelining  on      relay    work     request type
        //                                                     time                    disconnect
        // Produce versions 0 to 2 are advertised but refused: librdkafka 2.0 stops compressing if Produce starts at 3.
        [Produce                       0..=13  Produce         AtEnd       Produce     Cancel  Refused  Request  ProduceRequest]
        [Fetch                         4..=18  Fetch           SinceV1     Read        Cancel  Refused  Request  FetchRequest]
        [ListOffsets                   1..=11  Service         SinceV2     Read        Cancel  Allowed  Request  ListOffsetsRequest]
        [Metadata                      0..=13  Service         SinceV3     Sequential  Finish  Refused  Request  MetadataRequest]
        [OffsetCommit                  2..=10  Service         SinceV3     Member      Cancel  Allowed  Request  OffsetCommitRequest]
        [OffsetFetch                   1..=10  Service         SinceV3     Read        Cancel  Allowed  Listing  OffsetFetchRequest]
        [FindCoordinator               0..=6   Service         SinceV1     Read        Cancel  Refused  Request  FindCoordinatorRequest]
        [JoinGroup                     0..=9   Service         SinceV2     Rebalance   Cancel  Refused  Request  JoinGroupRequest]
        [Heartbeat                     0..=4   Service         SinceV1     Rebalance   Cancel  Refused  Request  HeartbeatRequest]
        [LeaveGroup                    0..=5   Service         SinceV1     Rebalance   Cancel  Refused  Request  LeaveGroupRequest]
        [SyncGroup                     0..=5   Service         SinceV1     Rebalance   Cancel  Refused  Request  SyncGroupRequest]
        [DescribeGroups                0..=6   Service         SinceV1     Sequential  Cancel  Allowed  Listing  DescribeGroupsRequest]
        [ListGroups                    0..=5   Service         SinceV1     Sequential  Cancel  Allowed  Listing  ListGroupsRequest]
        [SaslHandshake                 0..=1   Authentication  Absent      Sequential  Cancel  Refused  Request  SaslHandshakeRequest]
        [ApiVersions                   0..=5   Authentication  AtEnd       Sequential  Cancel  Refused  Request  ApiVersionsRequest]
        [CreateTopics                  2..=7   Service         SinceV2     Sequential  Finish  Refused  State    CreateTopicsRequest]
        [DeleteTopics                  1..=6   Service         SinceV1     Sequential  Finish  Refused  State    DeleteTopicsRequest]
        [DeleteRecords                 0..=2   Service         SinceV0     Sequential  Finish  Allowed  State    DeleteRecordsRequest]
        [InitProducerId                0..=5   Service         SinceV0     Sequential  Finish  Refused  Request  InitProducerIdRequest]
        [OffsetForLeaderEpoch          2..=4   Service         SinceV2     Sequential  Cancel  Refused  Request  OffsetForLeaderEpochRequest]
        [DescribeAcls                  1..=3   Service         SinceV0     Sequential  Cancel  Refused  Listing  DescribeAclsRequest]
        [CreateAcls                    1..=3   Service         SinceV0     Sequential  Finish  Refused  State    CreateAclsRequest]
        [DeleteAcls                    1..=3   Service         SinceV0     Sequential  Finish  Refused  State    DeleteAclsRequest]
        [DescribeConfigs               1..=4   Service         SinceV0     Sequential  Cancel  Refused  Listing  DescribeConfigsRequest]
        [AlterConfigs                  0..=2   Service         SinceV0     Sequential  Finish  Refused  State    AlterConfigsRequest]
        [SaslAuthenticate              0..=2   Authentication  Absent      Sequential  Cancel  Refused  Request  SaslAuthenticateRequest]
        [CreatePartitions              0..=3   Service         SinceV0     Sequential  Finish  Refused  State    CreatePartitionsRequest]
        [DeleteGroups                  0..=3   Service         SinceV0     Sequential  Cancel  Allowed  State    DeleteGroupsRequest]
        [IncrementalAlterConfigs       0..=1   Service         SinceV0     Sequential  Finish  Refused  State    IncrementalAlterConfigsRequest]
        [OffsetDelete                  0..=0   Service         AfterError  Sequential  Cancel  Allowed  State    OffsetDeleteRequest]
        [DescribeClientQuotas          0..=1   Service         SinceV0     Sequential  Cancel  Refused  Listing  DescribeClientQuotasRequest]
        [AlterClientQuotas             0..=1   Service         SinceV0     Sequential  Finish  Refused  State    AlterClientQuotasRequest]
        [DescribeUserScramCredentials  0..=0   Service         SinceV0     Sequential  Cancel  Refused  Listing  DescribeUserScramCredentialsRequest]
        [AlterUserScramCredentials     0..=0   Service         SinceV0     Sequential  Finish  Refused  State    AlterUserScramCredentialsRequest]
        [DescribeCluster               0..=2   Service         SinceV0     Sequential  Cancel  Refused  State    DescribeClusterRequest]
        [DescribeTopicPartitions       0..=0   Service         SinceV0     Sequential  Cancel  Refused  Listing  DescribeTopicPartitionsRequest]
        [DescribeLogDirs               1..=5   Service         SinceV0     Sequential  Cancel  Allowed  Listing  DescribeLogDirsRequest]
        [ElectLeaders                  0..=2   Service         SinceV0     Sequential  Finish  Refused  State    ElectLeadersRequest]
        [ListConfigResources           0..=1   Service         SinceV0     Sequential  Cancel  Refused  Listing  ListConfigResourcesRequest]
        [AlterPartitionReassignments   0..=1   Service         SinceV0     Sequential  Finish  Refused  State    AlterPartitionReassignmentsRequest]
        [ListPartitionReassignments    0..=0   Service         SinceV0     Sequential  Cancel  Refused  Listing  ListPartitionReassignmentsRequest]
        [AddPartitionsToTxn            0..=5   Service         SinceV0     Sequential  Cancel  Refused  Request  AddPartitionsToTxnRequest]
        [AddOffsetsToTxn               0..=4   Service         SinceV0     Sequential  Cancel  Refused  Request  AddOffsetsToTxnRequest]
        [EndTxn                        0..=5   Service         SinceV0     Sequential  Cancel  Refused  Request  EndTxnRequest]
        [WriteTxnMarkers               1..=1   Service         Absent      Sequential  Finish  Allowed  State    WriteTxnMarkersRequest]
        [TxnOffsetCommit               0..=6   Service         SinceV0     Sequential  Finish  Refused  Request  TxnOffsetCommitRequest]
        [DescribeProducers             0..=0   Service         SinceV0     Sequential  Cancel  Allowed  Listing  DescribeProducersRequest]
        [DescribeTransactions          0..=0   Service         SinceV0     Sequential  Cancel  Allowed  Listing  DescribeTransactionsRequest]
        [ListTransactions              0..=2   Service         SinceV0     Sequential  Cancel  Allowed  Listing  ListTransactionsRequest]
        [ConsumerGroupHeartbeat        0..=1   Service         SinceV0     Member      Cancel  Refused  Request  ConsumerGroupHeartbeatRequest]
        [ConsumerGroupDescribe         0..=1   Service         SinceV0     Sequential  Cancel  Allowed  Listing  ConsumerGroupDescribeRequest]
        [ShareGroupHeartbeat           1..=1   Service         SinceV0     Member      Cancel  Refused  Request  ShareGroupHeartbeatRequest]
        [ShareGroupDescribe            1..=1   Service         SinceV0     Sequential  Cancel  Allowed  Listing  ShareGroupDescribeRequest]
        [ShareFetch                    1..=2   ShareFetch      SinceV0     Sequential  Cancel  Refused  Request  ShareFetchRequest]
        [ShareAcknowledge              1..=2   Service         SinceV0     Sequential  Cancel  Refused  Request  ShareAcknowledgeRequest]
        [DescribeShareGroupOffsets     0..=1   Service         SinceV0     Sequential  Cancel  Allowed  Listing  DescribeShareGroupOffsetsRequest]
        [AlterShareGroupOffsets        0..=0   Service         SinceV0     Sequential  Cancel  Allowed  State    AlterShareGroupOffsetsRequest]
        [DeleteShareGroupOffsets       0..=0   Service         SinceV0     Sequential  Cancel  Allowed  State    DeleteShareGroupOffsetsRequest]
        [StreamsGroupHeartbeat         0..=1   Service         SinceV0     Member      Finish  Refused  Request  StreamsGroupHeartbeatRequest]
        [StreamsGroupDescribe          0..=1   Service         SinceV0     Sequential  Cancel  Allowed  Listing  StreamsGroupDescribeRequest]
        [UpdateFeatures                0..=2   Service         SinceV0     Sequential  Cancel  Refused  Request  UpdateFeaturesRequest]
        }
    };
}
pub use for_each_api;

macro_rules! define_apis {
    ($([$key:ident $min:literal..=$max:literal $handler:ident $throttle_time:ident $pipelining:ident
        $on_disconnect:ident $relay:ident $work:ident $request:ident])*) => {
        pub const APIS: &[Api] = &[$(Api {
            key: ApiKey::$key,
            min: $min,
            max: $max,
            handler: Handler::$handler,
            throttle_time: ThrottleTime::$throttle_time,
            pipelining: Pipelining::$pipelining,
            on_disconnect: OnDisconnect::$on_disconnect,
            relay: Relay::$relay,
            work: Work::$work,
        }),*];
    };
}
for_each_api!(define_apis);

/// One row of the table.
#[derive(Clone, Copy, Debug)]
pub struct Api {
    pub key: ApiKey,
    pub min: i16,
    pub max: i16,
    pub handler: Handler,
    pub throttle_time: ThrottleTime,
    pub pipelining: Pipelining,
    pub on_disconnect: OnDisconnect,
    pub relay: Relay,
    pub work: Work,
}

impl Api {
    pub(super) fn find(code: i16) -> Option<&'static Self> {
        APIS.iter().find(|api| api.key as i16 == code)
    }

    pub fn supports(&self, version: i16) -> bool {
        (self.min..=self.max).contains(&version)
    }
}

/// The part of the broker that handles the requests of an API.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Handler {
    /// The connection's authentication. Only these requests are allowed before a client is authenticated.
    Authentication,
    /// The produce path, which appends before the response to an earlier request is ready.
    Produce,
    /// The fetch path, whose responses refer to records in files.
    Fetch,
    /// The fetch path of share groups, whose responses also refer to records in files.
    ShareFetch,
    /// An implementation of `RequestHandler` in the crate `lockgate-handlers`.
    Service,
}

/// Where a response has its throttle time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ThrottleTime {
    /// The response has none: clients are throttled without being told.
    Absent,
    /// It follows fields of variable length, where only the handler can set it.
    AtEnd,
    /// It is the first field in all versions.
    SinceV0,
    /// It is the first field since version 1.
    SinceV1,
    /// It is the first field since version 2.
    SinceV2,
    /// It is the first field since version 3.
    SinceV3,
    /// It follows the error code, which is the first field.
    AfterError,
}

/// Whether a request may start while earlier requests of its connection still wait for their responses.
///
/// A response must never show an older state than an earlier response of the same connection. See
/// `docs/decisions/0004-concurrent-requests-on-one-connection.md`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Pipelining {
    /// The next batch is appended while earlier ones wait for the disk.
    Produce,
    /// A consumer's read is evaluated when all earlier requests have their responses. Later `Rebalance` and `Member`
    /// requests can start before the read is answered.
    Read,
    /// Requests of a classic group, whose members may share a connection. A JoinGroup waits for the other members, so
    /// their requests must be able to start behind it.
    Rebalance,
    /// Commits, and heartbeats with a member epoch.
    /// They wait for an earlier OffsetFetch, whose answer they would change.
    Member,
    /// A request starts when all earlier ones are answered, and the next one when it is answered itself.
    Sequential,
}

impl Pipelining {
    /// Whether a request of this class and a request of the class `other` may be in progress at the same time.
    pub fn overlaps(self, other: Self) -> bool {
        match self {
            Self::Produce => other == Self::Produce,
            Self::Read | Self::Rebalance | Self::Member => matches!(other, Self::Read | Self::Rebalance | Self::Member),
            Self::Sequential => false,
        }
    }
}

/// What happens to a request whose client disconnects.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OnDisconnect {
    /// The handler is cancelled. An operation that a coordinator has already started still completes.
    Cancel,
    /// The handler runs to its end, because it makes a change in several steps. This includes Metadata and
    /// StreamsGroupHeartbeat, which may create topics.
    Finish,
}

/// Whether a broker answers a request that an administrator has sent to another broker.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Relay {
    /// The request is not relayed: applications find the right broker themselves, or every broker can answer it.
    Refused,
    /// The request is relayed: administrators send it, and only one broker knows the answer.
    Allowed,
}

/// What the work for a request grows with. That decides whether it may run on a thread that also serves sockets.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Work {
    /// It grows only with the request, so a small request is handled at once. Applications send these all the time.
    Request,
    /// It also grows with the broker's state, such as the catalog or a group, so even a small request may take long.
    State,
    /// As with `State`, and the response grows too. The handler changes nothing, so it can be repeated when there is memory for that.
    Listing,
}

/// Decodes a frame from the network as the broker does.
#[cfg(fuzzing)]
pub fn fuzz_request(frame: &[u8]) {
    let Ok(request) = super::EncodedRequest::parse(bytes::Bytes::copy_from_slice(frame)) else { return };
    if !request.has_supported_version() {
        return;
    }

    super::api_versions::client_software(&request);

    macro_rules! decode {
        ($([$key:ident $min:literal..=$max:literal $handler:ident $throttle_time:ident $pipelining:ident
            $on_disconnect:ident $relay:ident $work:ident $request:ident])*) => {
            match request.api.key {
                $(ApiKey::$key => drop(request.decode::<kafka_protocol::messages::$request>()),)*
                _ => {}
            }
        };
    }
    for_each_api!(decode);
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::schema;

    #[test]
    fn every_served_version_has_a_schema() {
        for api in APIS {
            for version in api.min..=api.max {
                let refused = schema::check(api.key as i16, version, &[]);
                let unknown = matches!(refused, Err(schema::MalformedRequest::UnknownVersion { .. }));
                assert!(!unknown || api.key == ApiKey::Produce && version < 3, "{:?} version {version}", api.key);
            }
        }
    }
}
