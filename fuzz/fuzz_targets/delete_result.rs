//! A store's response to DeleteObjects.

#![no_main]

use libfuzzer_sys::fuzz_target;
use lockgate_client::bucket::s3_deletions::normalize_result;

fuzz_target!(|body: &str| {
    let result = normalize_result(body);
    if body.contains("<Error") && !body.contains("NoSuchKey") {
        assert_eq!(result, body);
    }
});
