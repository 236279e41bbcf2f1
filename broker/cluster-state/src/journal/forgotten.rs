//! The journal members that an operator has declared lost.
//!
//! The operator names an address, and means the earlier processes at that address that shards still wait for. Those cannot
//! be listed, because they may be named only in shards that no broker has opened yet. So every process at the address counts
//! as lost for every shard, apart from the [`Exceptions`].

use std::collections::{BTreeMap, BTreeSet};

use super::JournalMember;
use crate::{Address, Incarnation, ShardId, View};

/// What `lockgate broker forget` has said to this broker.
#[derive(Debug, Default)]
pub struct ForgottenMembers {
    addresses: BTreeMap<Address, Exceptions>,
}

/// What a command does not cover.
#[derive(Debug, Default)]
struct Exceptions {
    /// Processes that were registered at the address at the time of the command, or later.
    incarnations: BTreeSet<Incarnation>,
    /// Shards that had an owner at the time of the command, or later. Their next loss needs a new decision.
    shards: BTreeSet<ShardId>,
}

impl ForgottenMembers {
    /// Declares the earlier processes at an address lost. `running` is the process there in the view of the broker that
    /// got the command, which may be newer than `view`.
    pub fn forget(&mut self, view: &View, address: Address, running: Option<Incarnation>) {
        let mut exceptions = Exceptions::default();
        if let Some(running) = running {
            exceptions.incarnations.insert(running);
        }
        self.addresses.insert(address, exceptions);
        self.observe(view);
    }

    /// Exempts the processes and the owned shards of a view from earlier commands. It has to see every view.
    pub fn observe(&mut self, view: &View) {
        for (address, exceptions) in &mut self.addresses {
            let running = view.brokers.values().filter(|broker| broker.address == *address);
            exceptions.incarnations.extend(running.map(|broker| broker.incarnation));
            exceptions.shards.extend(view.shards.keys());
        }
    }

    /// Whether a shard may be opened without the writes of this member.
    pub fn contains(&self, shard: ShardId, member: &JournalMember) -> bool {
        self.addresses.get(&member.address).is_some_and(|exceptions| {
            !exceptions.incarnations.contains(&member.incarnation) && !exceptions.shards.contains(&shard)
        })
    }
}

#[cfg(test)]
mod tests {
    use super::super::testing::{member, serve, view};
    use super::*;

    /// Another process at the address of member 1.
    fn at_first_address(number: u128) -> JournalMember {
        JournalMember { address: member(1).address, ..member(number) }
    }

    #[test]
    fn only_earlier_incarnations_at_the_address_are_forgotten() {
        let mut forgotten = ForgottenMembers::default();
        forgotten.forget(&view(&[2]), member(1).address, Some(member(8).incarnation));
        assert!(forgotten.contains(3, &at_first_address(7)));
        assert!(!forgotten.contains(3, &at_first_address(8)), "it is running");
        assert!(!forgotten.contains(3, &member(7)), "it has another address");
        forgotten.observe(&view(&[1, 2]));
        forgotten.observe(&view(&[2]));
        assert!(!forgotten.contains(3, &member(1)), "it has registered after the command");
        assert!(forgotten.contains(3, &at_first_address(7)));
    }

    #[test]
    fn command_ends_for_a_shard_that_has_had_an_owner() {
        let mut forgotten = ForgottenMembers::default();
        forgotten.forget(&serve(view(&[2]), 4, 1), member(1).address, None);
        assert!(forgotten.contains(3, &member(1)) && !forgotten.contains(4, &member(1)));
        forgotten.observe(&serve(view(&[2]), 3, 6));
        assert!(!forgotten.contains(3, &member(1)));
        forgotten.forget(&view(&[2]), member(1).address, None);
        assert!(forgotten.contains(3, &member(1)) && forgotten.contains(4, &member(1)), "it was repeated");
    }
}
