//! Which addresses a mirror may connect to. A user who may create mirrors must not reach the services that give the broker's
//! machine its identity. Loopback and private networks are allowed: that is where sources are.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

/// Metadata services outside of the link-local range: Azure's, Alibaba Cloud's and Oracle Cloud's.
const METADATA_V4: [Ipv4Addr; 3] =
    [Ipv4Addr::new(168, 63, 129, 16), Ipv4Addr::new(100, 100, 100, 200), Ipv4Addr::new(192, 0, 0, 192)];
/// The metadata services of AWS, Google Cloud and Oracle Cloud.
const METADATA_V6_PREFIXES: [[u16; 2]; 3] = [[0xfd00, 0xec2], [0xfd20, 0xce], [0xfd00, 0xc1]];

pub(super) fn is_allowed(address: IpAddr) -> bool {
    match address {
        IpAddr::V4(address) => is_allowed_v4(address),
        IpAddr::V6(address) => is_allowed_v6(address),
    }
}

fn is_allowed_v4(address: Ipv4Addr) -> bool {
    let is_in_network_zero = address.octets()[0] == 0;
    let is_special = is_in_network_zero || address.is_multicast() || address.is_broadcast();
    !is_special && !address.is_link_local() && !METADATA_V4.contains(&address)
}

fn is_allowed_v6(address: Ipv6Addr) -> bool {
    match address.segments() {
        _ if address.is_loopback() => true,
        // These end in an IPv4 address: mapped, compatible, and translated by NAT64.
        [0, 0, 0, 0, 0, 0 | 0xffff, ..] | [0x64, 0xff9b, ..] => {
            is_allowed_v4(Ipv4Addr::from_bits(address.to_bits() as u32))
        }
        [first, second, ..] => {
            !address.is_multicast()
                && !address.is_unicast_link_local()
                && !METADATA_V6_PREFIXES.contains(&[first, second])
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn metadata_and_link_local_addresses_are_refused_in_every_spelling() {
        let refused = "169.254.169.254 169.254.170.2 168.63.129.16 100.100.100.200 192.0.0.192 0.0.0.0 224.0.0.1 \
                       255.255.255.255 :: fe80::1 ff02::1 fd00:ec2::254 fd00:ec2::23 fd20:ce::254 \
                       ::ffff:169.254.169.254 ::169.254.169.254 64:ff9b::169.254.169.254";
        let allowed = "127.0.0.1 10.0.0.1 100.64.0.1 169.253.0.1 192.0.2.1 ::1 fd00:1::1 2001:db8::1 ::ffff:10.0.0.1 \
                       64:ff9b::192.0.2.1";
        for (addresses, expected) in [(refused, false), (allowed, true)] {
            for address in addresses.split(' ') {
                assert_eq!(is_allowed(address.parse().expect(address)), expected, "{address}");
            }
        }
    }
}
