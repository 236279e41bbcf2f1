//! Encoding of the requests between the owner of a shard and its journal members.

use lockgate_cluster_state::journal::Sequence;
use lockgate_cluster_state::{Epoch, Incarnation, ShardId};

use super::{JOURNAL_PROTOCOL, MalformedMessage, WireFormat, incarnation, proto, uuid_bytes};

/// A broker keeps the writes of a shard's owner.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct JournalMembership {
    /// The process that keeps the writes.
    pub member: Incarnation,
    pub shard: ShardId,
    /// Epoch of the owner.
    pub epoch: Epoch,
    /// Number of the write that named the member.
    pub joined: Sequence,
}

impl WireFormat for JournalMembership {
    type Proto = proto::Membership;

    fn encode(&self) -> proto::Membership {
        let Self { member, shard, epoch, joined } = *self;
        proto::Membership { version: JOURNAL_PROTOCOL, incarnation: uuid_bytes(member.0), shard, epoch, joined }
    }

    fn decode(proto: proto::Membership) -> Result<Self, MalformedMessage> {
        let proto::Membership { incarnation: member, shard, epoch, joined, .. } = proto;
        Ok(Self { member: incarnation("membership.incarnation", &member)?, shard, epoch, joined })
    }
}
