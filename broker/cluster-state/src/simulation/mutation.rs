//! Deliberate violations of the protocol, which the invariant checker has to detect.

use super::super::{ActiveTime, ClusterNode, ClusterTiming, Message};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Mutation {
    /// Shards are opened without checking the expected epoch.
    NoExpectedEpoch,
    /// Leases from the controller last longer than the failover time.
    LongLease,
    /// A new owner acknowledges writes immediately, although the previous one may still have a lease.
    NoSettling,
    /// Leases from proofs count from the end of the request.
    ProofDatedLate,
    /// Answers omit the age of the controller's proof.
    ProofUndated,
    /// A paused process counts the pause as silence of the others.
    PausesCount,
    /// Leases depend on the monotonic clock only.
    WallClockIgnored,
    /// Failed writes are acknowledged.
    FailureAcknowledged,
    /// An election ignores peers that hear the controller.
    PeersIgnored,
    /// Brokers with an outdated catalog get full leases.
    LaggardsTrusted,
    /// The shards of a suspected broker are served without a wait for its leases.
    SuspicionTrusted,
    /// Catalog changes do not wait for a suspected broker.
    SuspectedForgotten,
    /// A controller that is replaced soon after its election counts as having no leases from the one before.
    EarlierLeasesForgotten,

    /// New journal members count before their row is durable.
    MembersCountEarly,
    /// While journal members change, only the old ones count.
    OldMembersSuffice,
    /// A restarted broker counts as the journal member that it was.
    RestartedMembersCount,
    /// The row of journal members becomes durable before earlier writes.
    RowOvertakes,
    /// A broker that knows a newer owner joins an older one.
    OlderOwnersJoined,
    /// A new owner names journal members before the recovered writes are durable.
    MembersNamedFirst,
    /// Journal members forget what was sent to the bucket.
    ForgottenWhenSent,
    /// A takeover reads from a journal member that still accepts writes of the old owner.
    NotSealed,
    /// The old row of journal members stays after a recovery.
    RowKept,
    /// Unreachable journal members count as lost.
    UnreachableIsLost,
    /// The row of journal members is read before the old owner is fenced.
    RowReadEarly,
    /// Journal members accept writes after a gap.
    GapsAccepted,
    /// A new owner reads the headers before it has written the recovered writes.
    HeadersReadFirst,
    /// A process without the log of its predecessor answers with an empty journal.
    MissingLogIsEmpty,
    /// A predecessor's log is deleted when its successor has joined the cluster.
    LogsDeletedEarly,
    /// A journal member answers for a write before it has flushed it.
    AnswerBeforeFlush,
    /// The first answer from a disk ends the search for the writes.
    FirstDiskCounts,
    /// Journal members acknowledge while the owner has no lease.
    LeaseIgnored,
    /// Recovered writes get other numbers than they had.
    WritesRenumbered,
}

impl Mutation {
    pub(super) const ALL: [Self; 32] = [
        Self::NoExpectedEpoch,
        Self::LongLease,
        Self::NoSettling,
        Self::ProofDatedLate,
        Self::ProofUndated,
        Self::PausesCount,
        Self::WallClockIgnored,
        Self::FailureAcknowledged,
        Self::PeersIgnored,
        Self::LaggardsTrusted,
        Self::SuspicionTrusted,
        Self::SuspectedForgotten,
        Self::EarlierLeasesForgotten,
        Self::MembersCountEarly,
        Self::OldMembersSuffice,
        Self::RestartedMembersCount,
        Self::RowOvertakes,
        Self::OlderOwnersJoined,
        Self::MembersNamedFirst,
        Self::ForgottenWhenSent,
        Self::NotSealed,
        Self::RowKept,
        Self::UnreachableIsLost,
        Self::RowReadEarly,
        Self::GapsAccepted,
        Self::HeadersReadFirst,
        Self::MissingLogIsEmpty,
        Self::LogsDeletedEarly,
        Self::AnswerBeforeFlush,
        Self::FirstDiskCounts,
        Self::LeaseIgnored,
        Self::WritesRenumbered,
    ];

    /// The seed at which the search for a violation begins. It saves time where earlier seeds show none.
    pub(super) fn first_seed(self) -> u64 {
        match self {
            Self::NoSettling => 457,
            Self::ProofUndated => 7,
            Self::MembersCountEarly | Self::RestartedMembersCount => 8,
            Self::RowKept => 10,
            Self::GapsAccepted => 30,
            _ => 1,
        }
    }

    /// Whether the mutation violates the rules of journals.
    pub(super) fn needs_journal(self) -> bool {
        self as usize >= Self::MembersCountEarly as usize
    }

    pub(super) fn alter_timing(self, timing: &mut ClusterTiming) {
        match self {
            Self::LongLease => timing.granted_lease_ms = 20_000,
            Self::NoSettling => timing.settle_ms = 0,
            Self::PausesCount => timing.longest_gap_ms = u64::MAX,
            _ => {}
        }
    }

    pub(super) fn alter_message(self, message: &mut Message) {
        match (self, message) {
            (Self::ProofUndated, Message::Answer(answer)) => answer.proof_offset_ms = 0,
            (Self::LaggardsTrusted, Message::Answer(answer)) => answer.catalog_offset_ms = 0,
            (Self::PeersIgnored, Message::Heard { heard, .. }) => *heard = false,
            (Self::SuspicionTrusted, Message::Heartbeat(heartbeat)) => heartbeat.shard_lease_ms = 0,
            _ => {}
        }
    }

    /// Changes the node's state as the mutation requires. It runs after every event.
    pub(super) fn alter_node(self, node: &mut ClusterNode) {
        match (self, &mut node.controller_state) {
            (Self::SuspectedForgotten, Some(state)) => {
                let suspected = state.registry.iter().find(|(_, broker)| broker.is_suspected());
                let suspected = suspected.map(|(incarnation, _)| incarnation);
                if let Some(broker) = suspected.and_then(|incarnation| state.registry.get_mut(incarnation)) {
                    broker.catalog_lease_end = ActiveTime::default();
                }
            }
            (Self::EarlierLeasesForgotten, _) => node.election.known_since = ActiveTime::default(),
            _ => {}
        }
    }
}
