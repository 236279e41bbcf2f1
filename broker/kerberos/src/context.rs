//! Wrap tokens (RFC 4121, section 4.2.6.2): messages that are protected with the key of a login.

use subtle::ConstantTimeEq;

use crate::Malformed;
use crate::crypto::{Key, Usage};

const HEADER: usize = 16;
const TOKEN_ID: [u8; 2] = [5, 4];
const SENT_BY_ACCEPTOR: u8 = 1;
const SEALED: u8 = 2;

/// What client and broker share after a ticket is accepted. SASL sends one message in each direction, so sequence numbers do not
/// advance. The client's is not checked: sarama always sends 0.
#[derive(Debug)]
pub struct SecurityContext {
    pub(crate) key: Key,
    pub(crate) sequence: u32,
}

impl SecurityContext {
    /// Signs a message for the client.
    pub fn wrap(&self, message: &[u8]) -> Vec<u8> {
        self.sign(SENT_BY_ACCEPTOR, Usage::AcceptorWrap, message)
    }

    /// The message in a client's token, which may be signed or encrypted.
    pub fn unwrap(&self, token: &[u8]) -> Result<Vec<u8>, Malformed> {
        self.open(0, Usage::InitiatorWrap, token).ok_or(Malformed("the client's wrap token is not of this login"))
    }

    pub(crate) fn sign(&self, flags: u8, usage: Usage, message: &[u8]) -> Vec<u8> {
        let mut header = [TOKEN_ID[0], TOKEN_ID[1], flags, 0xff, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0];
        header[12..].copy_from_slice(&self.sequence.to_be_bytes());
        let checksum = self.key.checksum(usage, &[message, &header]);
        header[5] = checksum.len() as u8;
        [&header[..], message, &checksum[..]].concat()
    }

    pub(crate) fn open(&self, sender: u8, usage: Usage, token: &[u8]) -> Option<Vec<u8>> {
        let (header, body) = token.split_first_chunk::<HEADER>()?;
        let mut header = *header;
        let mut body = body.to_vec();
        if header[..2] != TOKEN_ID || header[2] & SENT_BY_ACCEPTOR != sender {
            return None;
        }
        let [extra, rotation] = [4, 6].map(|at| usize::from(u16::from_be_bytes([header[at], header[at + 1]])));
        // Windows moves the checksum to the front.
        let rotation = rotation.checked_rem(body.len())?;
        body.rotate_left(rotation);
        header[6..8].fill(0);
        if header[2] & SEALED != 0 {
            let plain = self.key.decrypt(usage, &body)?;
            let padded = plain.strip_suffix(&header)?;
            return Some(padded[..padded.len().checked_sub(extra)?].to_vec());
        }
        header[4..6].fill(0);
        let checksum = body.split_off(body.len().checked_sub(self.key.kind().checksum_bytes())?);
        bool::from(self.key.checksum(usage, &[&body, &header]).ct_eq(&checksum)).then_some(body)
    }
}
