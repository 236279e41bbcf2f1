//! What shards ask each other about moved partitions: pages of rows, reads of loans, and their answers.

#![no_main]

use libfuzzer_sys::fuzz_target;
use lockgate_store_bucket::fuzz_shard_messages;

fuzz_target!(|input: &[u8]| fuzz_shard_messages(input));
