//! Members of classic groups, with their requests and responses.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use kafka_protocol::ResponseError;
use tokio::sync::oneshot;
use tokio::time::Instant;
use uuid::Uuid;

use super::records::GroupMemberValue;

/// A protocol (for consumers an assignor) that a member supports, with its metadata for the leader.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GroupProtocol {
    pub name: Arc<str>,
    pub metadata: Bytes,
}

#[derive(Clone, Debug)]
pub struct JoinRequest {
    pub group: Arc<str>,
    /// Empty for a new member.
    pub member: Arc<str>,
    /// The instance id of a static member, which keeps its place when it restarts.
    pub instance: Option<Arc<str>>,
    pub client_id: Arc<str>,
    pub client_host: Arc<str>,
    pub session_timeout: Duration,
    pub rebalance_timeout: Duration,
    pub protocol_type: Arc<str>,
    pub protocols: Vec<GroupProtocol>,
    /// Whether a new member has to join again with the id from the first response, so that a lost response leaves no
    /// member behind (from version 4).
    pub require_known_member_id: bool,
    /// Whether the client supports leaders that skip the assignment (from version 9).
    pub may_skip_assignment: bool,
    /// Why the client joins, in its own words. May be empty.
    pub reason: Arc<str>,
}

/// The generation that a member has joined.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct JoinResponse {
    pub generation: i32,
    pub protocol_type: Option<Arc<str>>,
    pub protocol: Option<Arc<str>>,
    pub leader: Arc<str>,
    pub member: Arc<str>,
    pub skip_assignment: bool,
    /// All members if this is the leader, otherwise empty.
    pub members: Vec<JoinResponseMember>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct JoinResponseMember {
    pub id: Arc<str>,
    pub instance: Option<Arc<str>>,
    pub metadata: Bytes,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct JoinError {
    pub code: ResponseError,
    /// The id for the next attempt. May be empty.
    pub member: Arc<str>,
}

pub type JoinResult = Result<JoinResponse, JoinError>;

/// A SyncGroup request. Only the leader sends assignments.
#[derive(Clone, Debug)]
pub struct SyncRequest {
    pub identity: MemberIdentity,
    pub protocol_type: Option<Arc<str>>,
    pub protocol: Option<Arc<str>>,
    pub assignments: Vec<(Arc<str>, Bytes)>,
}

/// The group, generation and ids in a member's request.
#[derive(Clone, Debug)]
pub struct MemberIdentity {
    pub group: Arc<str>,
    pub generation: i32,
    pub member: Arc<str>,
    pub instance: Option<Arc<str>>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SyncResponse {
    pub protocol_type: Option<Arc<str>>,
    pub protocol: Option<Arc<str>>,
    pub assignment: Bytes,
}

pub type SyncResult = Result<SyncResponse, ResponseError>;

/// A member of a classic group. If its client disconnects, its waiting requests stay until the session expires.
#[derive(Debug)]
pub(super) struct ClassicMember {
    pub(super) id: Arc<str>,
    pub(super) instance: Option<Arc<str>>,
    pub(super) client_id: Arc<str>,
    pub(super) client_host: Arc<str>,
    pub(super) session_timeout: Duration,
    pub(super) rebalance_timeout: Duration,
    pub(super) protocols: Vec<GroupProtocol>,
    pub(super) assignment: Bytes,
    pub(super) awaits_first_generation: bool,
    /// `None` unless a JoinGroup is waiting. The same holds for `sync_reply` and a SyncGroup.
    pub(super) join_reply: Option<oneshot::Sender<JoinResult>>,
    pub(super) sync_reply: Option<oneshot::Sender<SyncResult>>,
    /// `None` if the session ran out while a request was waiting. The response to that
    /// request starts a new session.
    pub(super) session_deadline: Option<Instant>,
}

impl ClassicMember {
    pub(super) fn new(id: Arc<str>, join: JoinRequest, reply: oneshot::Sender<JoinResult>) -> Self {
        Self {
            id,
            instance: join.instance,
            client_id: join.client_id,
            client_host: join.client_host,
            session_timeout: join.session_timeout,
            rebalance_timeout: join.rebalance_timeout,
            protocols: join.protocols,
            assignment: Bytes::new(),
            awaits_first_generation: true,
            join_reply: Some(reply),
            sync_reply: None,
            session_deadline: None,
        }
    }

    /// A member from the group's record, with a new session.
    pub(super) fn from_record(value: GroupMemberValue, protocol: Option<&Arc<str>>, now: Instant) -> Self {
        let session_timeout = duration_from_ms(value.session_timeout_ms);
        let protocols = match protocol {
            Some(name) => vec![GroupProtocol { name: Arc::clone(name), metadata: value.subscription }],
            None => Vec::new(),
        };

        Self {
            id: value.id,
            instance: value.instance_id,
            client_id: value.client_id,
            client_host: value.client_host,
            session_timeout,
            rebalance_timeout: duration_from_ms(value.rebalance_timeout_ms),
            protocols,
            assignment: value.assignment,
            awaits_first_generation: false,
            join_reply: None,
            sync_reply: None,
            session_deadline: Some(now + session_timeout),
        }
    }

    pub(super) fn to_record(&self, protocol: &str, assignment: Bytes) -> GroupMemberValue {
        GroupMemberValue {
            id: Arc::clone(&self.id),
            instance_id: self.instance.clone(),
            client_id: Arc::clone(&self.client_id),
            client_host: Arc::clone(&self.client_host),
            rebalance_timeout_ms: duration_to_ms(self.rebalance_timeout),
            session_timeout_ms: duration_to_ms(self.session_timeout),
            subscription: self.metadata(protocol),
            assignment,
        }
    }

    pub(super) fn update(&mut self, join: JoinRequest) {
        self.client_id = join.client_id;
        self.client_host = join.client_host;
        self.session_timeout = join.session_timeout;
        self.rebalance_timeout = join.rebalance_timeout;
        self.protocols = join.protocols;
    }

    /// Returns the member's metadata for a protocol, or empty bytes if it does not support the protocol.
    pub(super) fn metadata(&self, protocol: &str) -> Bytes {
        let supported = self.protocols.iter().find(|supported| &*supported.name == protocol);
        supported.map(|supported| supported.metadata.clone()).unwrap_or_default()
    }

    pub(super) fn supports(&self, protocol: &str) -> bool {
        self.protocols.iter().any(|supported| &*supported.name == protocol)
    }

    pub(super) fn restart_session(&mut self, now: Instant) {
        self.session_deadline = Some(now + self.session_timeout);
    }

    pub(super) fn answer_join(&mut self, result: JoinResult) {
        if let Some(reply) = self.join_reply.take() {
            // The client may have disconnected.
            let _ = reply.send(result);
        }
    }

    /// Answers a waiting SyncGroup. Returns whether there was one.
    pub(super) fn answer_sync(&mut self, result: SyncResult) -> bool {
        let Some(reply) = self.sync_reply.take() else { return false };
        let _ = reply.send(result);
        true
    }

    /// Answers waiting requests with an error. `member` is the member id for the JoinGroup response, and may be empty.
    pub(super) fn refuse(&mut self, code: ResponseError, member: Arc<str>) {
        self.answer_join(Err(JoinError { code, member }));
        self.answer_sync(Err(code));
    }

    /// Returns the member's approximate size in the group's record. In memory, it takes
    /// [`super::limits::MEMBER_BYTES`] more.
    pub(super) fn bytes(&self) -> usize {
        let instance_bytes = self.instance.as_ref().map_or(0, |instance| instance.len());
        let name_bytes = self.id.len() + instance_bytes + self.client_id.len() + self.client_host.len();
        name_bytes + protocol_bytes(&self.protocols) + self.assignment.len()
    }
}

pub(super) fn protocol_bytes(protocols: &[GroupProtocol]) -> usize {
    protocols.iter().map(|protocol| protocol.name.len() + protocol.metadata.len()).sum()
}

/// A new member id: the instance or client id, and a UUID.
pub(super) fn new_member_id(join: &JoinRequest) -> Arc<str> {
    format!("{}-{}", join.instance.as_deref().unwrap_or(&join.client_id), Uuid::new_v4()).into()
}

/// Converts a duration from a request. Negative ones become zero.
pub fn duration_from_ms(ms: i32) -> Duration {
    Duration::from_millis(u64::try_from(ms).unwrap_or(0))
}

pub fn duration_to_ms(duration: Duration) -> i32 {
    i32::try_from(duration.as_millis()).unwrap_or(i32::MAX)
}
