//! Writes from journal members, the row that names them, the rows and names of data objects, and the filters of files.

#![no_main]

use libfuzzer_sys::fuzz_target;
use lockgate_cluster_state::journal::JournalRow;
use lockgate_storage::store::bucket::{fuzz_journal_write, fuzz_object_layout, fuzz_offset_filter};

fuzz_target!(|input: &[u8]| {
    fuzz_journal_write(input);
    fuzz_object_layout(input);
    fuzz_offset_filter(input);
    if let Some(row) = JournalRow::decode(input) {
        assert_eq!(row.encode(), input);
    }
});
