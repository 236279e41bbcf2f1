//! The journal: brokers that keep the newest writes of a shard in memory until the bucket has them, so that producers do
//! not have to wait for the bucket.
//!
//! A write is acknowledged when the bucket has it, or when all journal members have it. The owner *names* the members by
//! writing their list, the *row*, to the shard's own database. The bucket still decides who owns the shard. A new owner
//! fences the old one, and then reads the writes that the bucket lacks, the *tail*, from any one member.
//!
//! * [`JournalOwner`] knows which writes are acknowledged.
//! * [`JournalTails`] are the writes that a broker keeps for others.
//! * [`InheritedTails`] are those of its earlier processes, from the files that [`TailHeader`] describes.
//! * [`TailSearch`] finds the member that a new owner reads from.
//! * [`JournalWaits`] and [`ForgottenMembers`] end the wait for members that do not answer.
//! * [`choose_members`] selects the members of a shard.
//!
//! Invariants, each of which the simulation checks by violating it:
//!
//! * Members are named by incarnation: a restarted broker has lost its memory. With a journal folder it answers for its
//!   predecessors, and never accepts writes in their name. Missing files are a lost member, never an empty journal.
//! * A predecessor's files stay until a later owner serves the shard, or a durable row names the successor.
//! * Members count when their row is durable. The row is a write like any other, so all earlier writes are durable, too.
//!   During a change, a write needs the old and the new members.
//! * A member serves the newest owner that it knows, and refuses older ones. A new owner makes a member refuse them before
//!   it reads.
//! * Members forget only what the owner has seen durable in the bucket.
//! * A new owner reads the row after the old owner is fenced. It makes the recovered writes durable, under their old
//!   numbers, and then removes the row. Only then does it read the headers, write, name members, and serve.
//! * Members acknowledge only while the owner has a lease, because their answers may have waited for long.
//! * A member counts as lost only when another incarnation without its files answers at its address, when an operator says
//!   so, or when it has neither been registered nor answered for the configured time.

mod forgotten;
mod inherited;
mod members;
mod owner;
mod recovery;
mod row;
mod stored;
mod tails;
#[cfg(test)]
mod testing;
mod waits;

use super::message::{Address, Incarnation};

pub use forgotten::ForgottenMembers;
pub use inherited::{InheritedTail, InheritedTails};
pub use members::{choose_members, copies_share_machines, describe_copies};
pub use owner::JournalOwner;
pub use recovery::{SearchStep, TailAnswer, TailSearch};
pub use row::JournalRow;
pub use stored::TailHeader;
pub use tails::{JournalRefusal, JournalTails, JournalWrite};
pub use waits::{AwaitedMember, JournalWaits, MemberReport, MemberState};

/// Number of a write in a shard's database. Each write has the number after the one before it.
pub type Sequence = u64;

/// A broker that keeps writes of a shard.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct JournalMember {
    pub incarnation: Incarnation,
    pub address: Address,
}
