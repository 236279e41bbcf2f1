//! State files, indexes, batch headers and the write-ahead log as found on the disk.

#![no_main]

use libfuzzer_sys::fuzz_target;

fuzz_target!(|input: &[u8]| lockgate_store_disk::fuzz_files(input));
