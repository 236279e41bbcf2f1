//! Terraform's lock file: whatever it contains, the block that is written into it is the one that is read back.

#![no_main]

// The crate of the command line would add minutes to the instrumented build.
#[path = "../../cli/src/init/lock_file.rs"]
mod lock_file;

use libfuzzer_sys::fuzz_target;
use lock_file::Lock;

const ADDRESS: &str = "a";

fuzz_target!(|input: &[u8]| {
    let input = String::from_utf8_lossy(input);
    for text in [input.to_string(), format!("provider \"{ADDRESS}\" {{\n{input}")] {
        let lock = Lock::find(&text, ADDRESS).unwrap_or_default();
        assert_eq!(Lock::find(&lock.put(&text, ADDRESS), ADDRESS), Some(lock));
    }
});
