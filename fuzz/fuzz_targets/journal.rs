//! Writes from journal members, and the row that names them.

#![no_main]

use libfuzzer_sys::fuzz_target;
use lockgate_cluster_state::journal::JournalRow;
use lockgate_storage::store::bucket::fuzz_journal_write;

fuzz_target!(|input: &[u8]| {
    fuzz_journal_write(input);
    if let Some(row) = JournalRow::decode(input) {
        assert_eq!(row.encode(), input);
    }
});
