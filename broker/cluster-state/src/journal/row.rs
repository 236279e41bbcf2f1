//! The row that names the journal members in a shard's database.

use std::str;

use uuid::Uuid;

use super::JournalMember;
use crate::{Epoch, Incarnation};

const VERSION: u8 = 1;

/// The members of a shard, as stored in its database.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct JournalRow {
    /// Epoch of the owner that named them.
    pub epoch: Epoch,
    pub members: Vec<JournalMember>,
}

impl JournalRow {
    /// Writes the version and the epoch, and then for each member its incarnation, the length of its address, and the
    /// address. Numbers are big-endian.
    pub fn encode(&self) -> Vec<u8> {
        let mut row = vec![VERSION];
        row.extend(self.epoch.to_be_bytes());
        for JournalMember { incarnation, address } in &self.members {
            row.extend(incarnation.0.as_bytes());
            row.extend((address.len() as u16).to_be_bytes());
            row.extend(address.as_bytes());
        }
        row
    }

    /// Returns `None` if the row is damaged, or has a later version.
    pub fn decode(row: &[u8]) -> Option<Self> {
        let (version, after_version) = row.split_first()?;
        let (epoch, mut rest) = after_version.split_first_chunk()?;

        let mut members = Vec::new();
        while let Some((incarnation, after_incarnation)) = rest.split_first_chunk() {
            let (length_bytes, after_length) = after_incarnation.split_first_chunk()?;
            let address_len = usize::from(u16::from_be_bytes(*length_bytes));
            let (address, after_address) = after_length.split_at_checked(address_len)?;
            let incarnation = Incarnation(Uuid::from_bytes(*incarnation));
            members.push(JournalMember { incarnation, address: str::from_utf8(address).ok()?.into() });
            rest = after_address;
        }

        if *version != VERSION || !rest.is_empty() {
            return None;
        }
        Some(Self { epoch: u64::from_be_bytes(*epoch), members })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Buckets contain these bytes: with another meaning, acknowledged records would be lost.
    #[test]
    fn journal_row_format_never_changes() {
        let member = JournalMember { incarnation: Incarnation(Uuid::from_u128(0x0102 << 112)), address: "b:9".into() };
        let row = JournalRow { epoch: 258, members: vec![member] };
        let incarnation = [&[1, 2][..], &[0; 14]].concat();
        assert_eq!(row.encode(), [&[1, 0, 0, 0, 0, 0, 0, 1, 2][..], &incarnation, b"\0\x03b:9"].concat());
    }

    #[test]
    fn journal_row_round_trip_and_damaged_rows_are_refused() {
        let member = |number: u128, address: &str| JournalMember {
            incarnation: Incarnation(Uuid::from_u128(number)),
            address: address.into(),
        };
        for members in [vec![], vec![member(1, "b1:9")], vec![member(1, "b1:9"), member(u128::MAX, "[::1]:9094")]] {
            let row = JournalRow { epoch: 1 << 40, members };
            let bytes = row.encode();
            assert_eq!(JournalRow::decode(&bytes), Some(row.clone()));
            for cut in 0..bytes.len() {
                assert!(JournalRow::decode(&bytes[..cut]).is_none_or(|fewer| row.members.starts_with(&fewer.members)));
            }
            let mut later = bytes.clone();
            let mut no_text = bytes.clone();
            later[0] = 2;
            no_text.push(0xff);
            assert_eq!((JournalRow::decode(&later), JournalRow::decode(&no_text)), (None, None));
        }
    }
}
