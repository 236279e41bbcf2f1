//! The table of coordinators. Code that treats all of them alike iterates over [`CoordinatorKind::ALL`]. Code that
//! treats them differently matches without a wildcard, so that a new row does not compile until each place handles it.

use crate::runtime::StateTopic;
use crate::{group, txn};

/// The columns of the table. The values are Kafka's.
struct Row {
    topic: &'static str,
    partitions: i32,
    /// The topic's `max.message.bytes`.
    max_batch_bytes: usize,
    /// `KeyType` in FindCoordinator requests.
    key_type: i8,
}

/// Generates the enum and its list from the same rows, so that the list cannot miss a variant.
macro_rules! coordinators {
    ($($(#[$doc:meta])* $kind:ident => $row:expr,)+) => {
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum CoordinatorKind {
            $($(#[$doc])* $kind,)+
        }

        impl CoordinatorKind {
            pub const ALL: &[Self] = &[$(Self::$kind),+];

            const fn row(self) -> Row {
                match self {
                    $(Self::$kind => $row,)+
                }
            }
        }
    };
}

coordinators! {
    /// Groups and their committed offsets, by group id.
    Group => Row {
        topic: "__consumer_offsets",
        partitions: 50,
        max_batch_bytes: group::limits::MAX_BATCH_BYTES,
        key_type: 0,
    },
    /// Transactions, by transactional id.
    Transaction => Row {
        topic: "__transaction_state",
        partitions: 50,
        max_batch_bytes: txn::limits::MAX_BATCH_BYTES,
        key_type: 1,
    },
}

impl CoordinatorKind {
    /// The coordinator that stores its state in this topic; `None` for the topics of clients.
    pub fn from_topic(name: &str) -> Option<Self> {
        Self::ALL.iter().copied().find(|kind| kind.topic().name == name)
    }

    /// The coordinator that a FindCoordinator request asks for.
    pub fn from_key_type(key_type: i8) -> Option<Self> {
        Self::ALL.iter().copied().find(|kind| kind.key_type() == key_type)
    }

    pub const fn topic(self) -> StateTopic {
        let row = self.row();
        StateTopic { name: row.topic, max_batch_bytes: row.max_batch_bytes }
    }

    /// The number of partitions of a new topic. An existing topic keeps its own.
    pub const fn default_partitions(self) -> i32 {
        self.row().partitions
    }

    pub const fn key_type(self) -> i8 {
        self.row().key_type
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn topics_and_key_types_are_unique() {
        for &kind in CoordinatorKind::ALL {
            assert_eq!(CoordinatorKind::from_topic(kind.topic().name), Some(kind));
            assert_eq!(CoordinatorKind::from_key_type(kind.key_type()), Some(kind));
        }
        assert_eq!(CoordinatorKind::from_topic("__other"), None);
        assert_eq!(CoordinatorKind::from_key_type(-1), None);
    }
}
