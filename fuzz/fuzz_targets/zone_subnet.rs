//! An entry of `cluster.zone_subnets`.

#![no_main]

use libfuzzer_sys::fuzz_target;
use lockgate_config::ZoneSubnet;

fuzz_target!(|text: &str| {
    if let Ok(subnet) = text.parse::<ZoneSubnet>() {
        assert_eq!(subnet.to_string().parse(), Ok(subnet));
    }
});
