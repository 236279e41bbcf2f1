//! Finds a client's address in the PROXY protocol header at the start of a connection.
//!
//! A header is believed in two cases: it comes from the address of a trusted load balancer, or another broker has
//! signed it when it forwarded the connection.

use std::io;
use std::net::{IpAddr, SocketAddr};

use lockgate_cluster_state::BrokerId;
use ppp::v1;
use ppp::v2::{Addresses, Builder, Command, Header, Protocol, Version};
use ring::hmac;

use super::invalid;
use crate::limits::FORWARD_HEADER_AGE;

/// A header of version 2 can have extra fields (TLVs: type, length, value). This type is from the range for applications.
/// The clouds use 0xE0, 0xEA and 0xEE.
const SIGNATURE_TLV_TYPE: u8 = 0xE7;

/// The signature covers this field.
const TARGET_BROKER_TLV_TYPE: u8 = 0xE8;

const MAC_BYTES: usize = 32;

/// A broker's TLVs. The fields after `target` are encoded in this order in one of them. All numbers are big-endian.
pub(crate) struct Signature {
    pub(super) target: BrokerId,
    time_ms: i64,
    /// The length of the TLS ClientHello that follows the header.
    hello_bytes: u32,
    /// The HMAC-SHA256 of a [`Claim`] and the time.
    mac: [u8; MAC_BYTES],
}

impl Signature {
    fn encode(time_ms: i64, hello_bytes: u32, mac: &[u8]) -> Vec<u8> {
        [&time_ms.to_be_bytes()[..], &hello_bytes.to_be_bytes(), mac].concat()
    }

    fn decode(value: &[u8], target: BrokerId) -> Option<Self> {
        let (time_ms, rest) = value.split_first_chunk::<8>()?;
        let (hello_bytes, mac) = rest.split_first_chunk::<4>()?;
        Some(Self {
            target,
            time_ms: i64::from_be_bytes(*time_ms),
            hello_bytes: u32::from_be_bytes(*hello_bytes),
            mac: mac.try_into().ok()?,
        })
    }

    pub(super) fn hello_bytes(&self) -> usize {
        self.hello_bytes as usize
    }
}

/// The client of a connection, according to the connection's PROXY header.
pub(crate) struct Client {
    pub(crate) address: IpAddr,
    /// The signature of the broker that claims to have forwarded the connection. It still has to be verified.
    pub(crate) signature: Option<Signature>,
}

/// Finds the client of a connection. A load balancer must send a header.
pub(crate) fn client_of(header: Option<&[u8]>, peer: IpAddr, is_load_balancer: bool) -> io::Result<Client> {
    let Some(header) = header else {
        if is_load_balancer {
            return Err(invalid("the PROXY header is missing"));
        }
        return Ok(Client { address: peer, signature: None });
    };

    match v1::Header::try_from(header) {
        // Version 1 is a line of text, which cannot have a signature.
        Ok(line) if is_load_balancer => Ok(Client { address: client_in_version_1(&line, peer), signature: None }),
        Ok(_) => Err(untrusted_header()),
        Err(_not_version_1) => client_in_version_2(header, peer, is_load_balancer),
    }
}

fn untrusted_header() -> io::Error {
    invalid("a PROXY header from an address that is not in proxy_protocol_from")
}

fn client_in_version_1(line: &v1::Header<'_>, peer: IpAddr) -> IpAddr {
    match line.addresses {
        v1::Addresses::Tcp4(addresses) => addresses.source_address.into(),
        v1::Addresses::Tcp6(addresses) => addresses.source_address.to_canonical(),
        v1::Addresses::Unknown => peer,
    }
}

fn client_in_version_2(header: &[u8], peer: IpAddr, is_load_balancer: bool) -> io::Result<Client> {
    let header = Header::try_from(header).map_err(|_| invalid("the PROXY header is not valid"))?;
    let field = |kind: u8| header.tlvs().map_while(Result::ok).find(|tlv| tlv.kind == kind);
    let target = field(TARGET_BROKER_TLV_TYPE).and_then(|tlv| decode_target(&tlv.value));
    let signature = field(SIGNATURE_TLV_TYPE).and_then(|tlv| Signature::decode(&tlv.value, target?));
    if signature.is_none() && !is_load_balancer {
        return Err(untrusted_header());
    }

    let address = match (header.command, header.addresses) {
        (Command::Proxy, Addresses::IPv4(addresses)) => addresses.source_address.into(),
        (Command::Proxy, Addresses::IPv6(addresses)) => addresses.source_address.to_canonical(),
        // This is the load balancer's own connection, such as a health check.
        _ => peer,
    };
    Ok(Client { address, signature })
}

fn decode_target(value: &[u8]) -> Option<BrokerId> {
    Some(BrokerId::from_be_bytes(value.try_into().ok()?))
}

/// The facts that a forwarding broker signs. They include the ClientHello, so that a recorded header cannot be replayed for
/// another TLS session.
pub(super) struct Claim<'a> {
    pub(super) client: IpAddr,
    pub(super) target: BrokerId,
    pub(super) listener: &'a str,
    pub(super) hello: &'a [u8],
}

impl Claim<'_> {
    fn signed_bytes(&self, time_ms: i64) -> Vec<u8> {
        [format!("{} {} {} {time_ms} ", self.client, self.target, self.listener).as_bytes(), self.hello].concat()
    }
}

pub(super) struct SigningKey(hmac::Key);

impl SigningKey {
    pub(super) fn new(secret: &str) -> Self {
        Self(hmac::Key::new(hmac::HMAC_SHA256, secret.as_bytes()))
    }

    /// Builds a PROXY header of version 2 with the client's address and a [`Signature`] of the claim.
    pub(super) fn header(&self, claim: &Claim<'_>, now_ms: i64) -> io::Result<Vec<u8>> {
        let mac = hmac::sign(&self.0, &claim.signed_bytes(now_ms));
        let hello_bytes = claim.hello.len() as u32;
        let signature = Signature::encode(now_ms, hello_bytes, mac.as_ref());

        // The format needs a source and a destination with ports, but the target broker reads only the source's IP address.
        let address = SocketAddr::new(claim.client, 0);
        let builder = Builder::with_addresses(Version::Two | Command::Proxy, Protocol::Stream, (address, address));
        builder
            .write_tlv(SIGNATURE_TLV_TYPE, &signature)?
            .write_tlv(TARGET_BROKER_TLV_TYPE, &claim.target.to_be_bytes())?
            .build()
    }

    pub(super) fn verify(&self, claim: &Claim<'_>, signature: &Signature, now_ms: i64) -> io::Result<()> {
        let time_ms = signature.time_ms;
        hmac::verify(&self.0, &claim.signed_bytes(time_ms), &signature.mac)
            .map_err(|_| invalid("the PROXY header is not signed by a broker of this cluster for this one"))?;

        let is_recent = u128::from(now_ms.abs_diff(time_ms)) <= FORWARD_HEADER_AGE.as_millis();
        if is_recent { Ok(()) } else { Err(invalid("the PROXY header of a broker has expired; check the clocks")) }
    }
}

#[cfg(test)]
mod tests {
    use rand::RngExt;

    use super::*;

    const PEER: IpAddr = IpAddr::V4(std::net::Ipv4Addr::new(10, 0, 0, 1));

    fn accepts(key: &SigningKey, header: &[u8], claim: &Claim<'_>, now_ms: i64) -> Option<IpAddr> {
        let Client { address: client, signature } = client_of(Some(header), PEER, false).ok()?;
        key.verify(&Claim { client, ..*claim }, &signature?, now_ms).ok().map(|()| client)
    }

    #[test]
    fn signature_holds_only_for_what_was_signed() {
        let key = SigningKey::new("key");
        let mut rng = lockgate_seed::rng(0);
        for client in ["192.0.2.7", "2001:db8::7"].map(|text| text.parse().unwrap()) {
            let claim = Claim { client, target: 2, listener: "public", hello: b"hello" };
            let header = key.header(&claim, 1_000).unwrap();
            assert_eq!(client_of(Some(&header), PEER, false).unwrap().signature.unwrap().target, 2);
            assert_eq!(accepts(&key, &header, &claim, 61_000), Some(client));
            assert_eq!(accepts(&key, &header, &claim, 200_000), None);
            assert_eq!(accepts(&SigningKey::new("other"), &header, &claim, 1_000), None);
            for other in
                [Claim { target: 3, ..claim }, Claim { listener: "other", ..claim }, Claim { hello: b"other", ..claim }]
            {
                assert_eq!(accepts(&key, &header, &other, 1_000), None);
            }
            for _ in 0..2_000 {
                let mut changed = header.clone();
                changed[rng.random_range(0..header.len())] = rng.random();
                assert!(accepts(&key, &changed, &claim, 1_000).is_none_or(|found| found == client));
            }
        }
    }

    #[test]
    fn version_1_counts_only_from_a_load_balancer() {
        let mut rng = lockgate_seed::rng(0);
        for (line, client) in [
            ("PROXY TCP4 192.0.2.7 10.0.0.2 1 2\r\n", "192.0.2.7"),
            ("PROXY TCP6 ::ffff:192.0.2.7 ::1 1 2\r\n", "192.0.2.7"),
            ("PROXY UNKNOWN\r\n", "10.0.0.1"),
        ] {
            assert_eq!(client_of(Some(line.as_bytes()), PEER, true).unwrap().address.to_string(), client);
            for _ in 0..20_000 {
                let mut changed = line.as_bytes().to_vec();
                changed[rng.random_range(0..line.len())] = rng.random();
                changed.truncate(rng.random_range(0..2 * line.len()));
                assert!(client_of(Some(&changed), PEER, false).is_err());
            }
        }
    }

    #[test]
    fn load_balancers_must_send_a_header_and_others_must_not() {
        let address: SocketAddr = "192.0.2.7:1".parse().unwrap();
        let header =
            |command| Builder::with_addresses(Version::Two | command, Protocol::Stream, (address, address)).build();
        let proxy = header(Command::Proxy).unwrap();
        let local = header(Command::Local).unwrap();

        let behind_load_balancer =
            |header: Option<&[u8]>| client_of(header, PEER, true).ok().map(|client| client.address);
        assert_eq!(behind_load_balancer(Some(&proxy)), Some(address.ip()));
        assert_eq!(behind_load_balancer(Some(&local)), Some(PEER));
        assert_eq!(behind_load_balancer(None), None);

        let from_other_peer = |header: Option<&[u8]>| client_of(header, PEER, false).ok().map(|client| client.address);
        assert_eq!(from_other_peer(Some(&proxy)), None);
        assert_eq!(from_other_peer(None), Some(PEER));
    }
}
