//! Members and views for the unit tests of journals.

use uuid::Uuid;

use super::JournalMember;
use crate::{BrokerView, Epoch, Incarnation, ShardId, ShardView, View};

pub(super) fn member(number: u128) -> JournalMember {
    JournalMember { incarnation: Incarnation(Uuid::from_u128(number)), address: format!("b{number}:9").into() }
}

/// These members are registered, and no shard has an owner.
pub(super) fn view(numbers: &[u128]) -> View {
    let broker = |number: &u128| {
        let JournalMember { incarnation, address } = member(*number);
        let broker = BrokerView {
            incarnation,
            machine: "".into(),
            address,
            listeners: [].into(),
            zone: "".into(),
            metrics: None,
            draining: false,
        };
        (*number as i32, broker)
    };
    View { brokers: numbers.iter().map(broker).collect(), ..View::default() }
}

pub(super) struct OwnedShard {
    pub(super) shard: ShardId,
    pub(super) epoch: Epoch,
}

/// Only member 2 is registered, and it is the owner.
pub(super) fn view_with_owner(OwnedShard { shard, epoch }: OwnedShard) -> View {
    let mut view = view(&[2]);
    view.shards.insert(shard, ShardView { owner: 2, incarnation: member(2).incarnation, epoch });
    view
}
