//! The table of formats: the numbered versions of stored data. `docs/upgrades.md` has the same rows.
//!
//! A cluster has one format, which includes all lower ones and never falls. It is stored in the catalog, and a broker that does not
//! support it cannot join. A shard marks the formats whose data it may have.

macro_rules! formats {
    ($($(#[$doc:meta])* $variant:ident = $number:literal, $name:literal;)*) => {
        /// A format, named after what it adds. Formats below 5 are not marked in stored data.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub enum Format {
            $($(#[$doc])* $variant = $number,)*
        }

        impl Format {
            /// All formats, the lowest first.
            pub const ALL: &[Self] = &[$(Self::$variant),*];

            pub fn name(self) -> &'static str {
                match self { $(Self::$variant => $name,)* }
            }
        }
    };
}

formats! {
    /// Shards write data objects, and each topic chooses what acknowledges its records.
    DataObjects = 5, "data-objects";
    /// Partitions move between shards.
    PartitionMoves = 6, "partition-moves";
    /// Mirrors, gaps in partitions, and deleted topics that can be restored.
    Mirrors = 7, "mirrors";
    /// Share groups and their records in `__consumer_offsets`.
    ShareGroups = 8, "share-groups";
    /// Streams groups and their records in `__consumer_offsets`.
    StreamsGroups = 9, "streams-groups";
    /// Restore points, and mirrors that copy ACLs, quotas or users, or stop at offsets.
    Backups = 10, "backups";
    /// Namespaces, with their owners and rules.
    Namespaces = 11, "namespaces";
    /// The catalog lists the journals that an operator has given up, and users can have a previous password.
    JournalLosses = 12, "journal-losses";
}

impl Format {
    /// A broker raises the catalog to this format at its start, so only the use of a higher one needs a check.
    pub const BASE: Self = Self::Namespaces;
    pub const NEWEST: Self = Self::ALL[Self::ALL.len() - 1];

    pub const fn number(self) -> u8 {
        self as u8
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn formats_follow_each_other_and_are_documented() {
        let page = std::fs::read_to_string(concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/upgrades.md")).unwrap();
        for (format, number) in Format::ALL.iter().zip(5..) {
            assert_eq!(format.number(), number);
            assert!(page.contains(&format!("\n| {number} | `{}` |", format.name())), "no row for {format:?}");
        }
    }
}
