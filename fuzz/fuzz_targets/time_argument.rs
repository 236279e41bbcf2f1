//! Times that users type into the command line and the console.

#![no_main]

use libfuzzer_sys::fuzz_target;
use lockgate_client::time_argument::RecordTime;

fuzz_target!(|text: &str| {
    if let Ok(time) = text.parse::<RecordTime>() {
        assert!(time.time_ms(0) >= 0, "a negative time has another meaning in ListOffsets");
    }
});
