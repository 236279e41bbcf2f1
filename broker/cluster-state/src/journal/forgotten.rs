//! The journal members that an operator has declared lost.
//!
//! The operator names an address, and means the earlier processes at that address that shards still wait for. Those cannot
//! be listed, because they may be named only in shards that no broker has opened yet. So every process at the address counts
//! as lost for every shard, apart from the [`Exceptions`].

use std::collections::{BTreeMap, BTreeSet};

use super::JournalMember;
use crate::{Address, Incarnation, ShardId, View};

/// The addresses that `lockgate broker forget` has declared lost.
#[derive(Debug, Default)]
pub struct ForgottenMembers {
    addresses: BTreeMap<Address, Exceptions>,
}

/// The processes and shards that one such command does not apply to.
#[derive(Debug, Default)]
struct Exceptions {
    /// At the time of the command, or later.
    registered_processes: BTreeSet<Incarnation>,
    /// At the time of the command, or later. Their next loss needs a new decision.
    owned_shards: BTreeSet<ShardId>,
}

impl ForgottenMembers {
    /// Declares the earlier processes at an address lost, but not `running_process`. That is the address's current process
    /// according to the broker that got the command, whose view may be newer than `view`.
    pub fn forget(&mut self, view: &View, address: Address, running_process: Option<Incarnation>) {
        let mut exceptions = Exceptions::default();
        if let Some(incarnation) = running_process {
            exceptions.registered_processes.insert(incarnation);
        }
        self.addresses.insert(address, exceptions);
        self.observe(view);
    }

    /// Exempts the processes and the owned shards of a view from earlier commands. Call it with every new view.
    pub fn observe(&mut self, view: &View) {
        for (address, exceptions) in &mut self.addresses {
            let brokers_at_address = view.brokers.values().filter(|broker| broker.address == *address);
            exceptions.registered_processes.extend(brokers_at_address.map(|broker| broker.incarnation));
            exceptions.owned_shards.extend(view.shards.keys());
        }
    }

    /// Whether a shard may be opened without the writes of this member.
    pub fn is_lost(&self, shard: ShardId, member: &JournalMember) -> bool {
        let Some(exceptions) = self.addresses.get(&member.address) else { return false };
        let is_exempt =
            exceptions.registered_processes.contains(&member.incarnation) || exceptions.owned_shards.contains(&shard);
        !is_exempt
    }

    /// Applies to a member that is known to lack its writes.
    pub fn is_lost_even_if_running(&self, shard: ShardId, address: &Address) -> bool {
        self.addresses.get(address).is_some_and(|exceptions| !exceptions.owned_shards.contains(&shard))
    }
}

#[cfg(test)]
mod tests {
    use super::super::testing::{OwnedShard, member, view, view_with_owner};
    use super::*;

    const SHARD: ShardId = 3;
    const OTHER_SHARD: ShardId = 4;

    /// Another process at the address of member 1.
    fn at_first_address(number: u128) -> JournalMember {
        JournalMember { address: member(1).address, ..member(number) }
    }

    #[test]
    fn only_earlier_incarnations_at_the_address_are_forgotten() {
        let mut forgotten = ForgottenMembers::default();
        forgotten.forget(&view(&[2]), member(1).address, Some(member(8).incarnation));
        assert!(forgotten.is_lost(SHARD, &at_first_address(7)));
        assert!(!forgotten.is_lost(SHARD, &at_first_address(8)), "it is running");
        assert!(
            forgotten.is_lost_even_if_running(SHARD, &member(1).address)
                && !forgotten.is_lost_even_if_running(SHARD, &member(2).address)
        );
        assert!(!forgotten.is_lost(SHARD, &member(7)), "it has another address");
        forgotten.observe(&view(&[1, 2]));
        forgotten.observe(&view(&[2]));
        assert!(!forgotten.is_lost(SHARD, &member(1)), "it has registered after the command");
        assert!(forgotten.is_lost(SHARD, &at_first_address(7)));
    }

    #[test]
    fn command_ends_for_a_shard_that_has_had_an_owner() {
        let mut forgotten = ForgottenMembers::default();
        forgotten.forget(&view_with_owner(OwnedShard { shard: OTHER_SHARD, epoch: 1 }), member(1).address, None);
        assert!(forgotten.is_lost(SHARD, &member(1)) && !forgotten.is_lost(OTHER_SHARD, &member(1)));
        forgotten.observe(&view_with_owner(OwnedShard { shard: SHARD, epoch: 6 }));
        assert!(!forgotten.is_lost(SHARD, &member(1)));
        forgotten.forget(&view(&[2]), member(1).address, None);
        assert!(forgotten.is_lost(SHARD, &member(1)) && forgotten.is_lost(OTHER_SHARD, &member(1)), "it was repeated");
    }
}
