//! Wrap tokens (RFC 4121, section 4.2.6.2): messages that are protected with the key of a login.
//!
//! A token is a header of 16 bytes and a body. The body is either signed, or *sealed*, the RFC's word for encrypted.

use std::ops::Range;

use subtle::ConstantTimeEq;

use crate::Malformed;
use crate::crypto::{Key, Usage};

const HEADER_BYTES: usize = 16;
const TOKEN_ID: [u8; 2] = [5, 4];
const FILLER: u8 = 0xff;

// The positions of the header's fields.
const TOKEN_ID_AT: Range<usize> = 0..2;
const FLAGS_AT: usize = 2;
const FILLER_AT: usize = 3;
/// The length of the checksum in a signed token, and of the padding in an encrypted one.
const EXTRA_COUNT_AT: Range<usize> = 4..6;
const RIGHT_ROTATION_AT: Range<usize> = 6..8;
const SEQUENCE_LOW_AT: Range<usize> = 12..16;

const FLAG_SENT_BY_ACCEPTOR: u8 = 1;
const FLAG_SEALED: u8 = 2;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Sender {
    Client,
    Broker,
}

impl Sender {
    fn from_flags(flags: u8) -> Self {
        if flags & FLAG_SENT_BY_ACCEPTOR == 0 { Self::Client } else { Self::Broker }
    }

    fn flags(self) -> u8 {
        match self {
            Self::Client => 0,
            Self::Broker => FLAG_SENT_BY_ACCEPTOR,
        }
    }

    fn key_usage(self) -> Usage {
        match self {
            Self::Client => Usage::InitiatorWrap,
            Self::Broker => Usage::AcceptorWrap,
        }
    }
}

/// The key and the sequence number that client and broker share after a ticket is accepted.
///
/// SASL sends one message in each direction, so the sequence number does not advance. The sequence number in the
/// client's token is not checked, because the Go client sarama always sends 0.
#[derive(Debug)]
pub struct SecurityContext {
    pub(crate) key: Key,
    pub(crate) sequence: u32,
}

impl SecurityContext {
    /// Signs a message for the client.
    pub fn wrap(&self, message: &[u8]) -> Vec<u8> {
        self.sign(Sender::Broker, message)
    }

    /// The message in a client's token, which may be signed or encrypted.
    pub fn unwrap(&self, token: &[u8]) -> Result<Vec<u8>, Malformed> {
        self.open(Sender::Client, token).ok_or(Malformed("the client's wrap token is not of this login"))
    }

    pub(crate) fn sign(&self, sender: Sender, message: &[u8]) -> Vec<u8> {
        let mut header = [0; HEADER_BYTES];
        header[TOKEN_ID_AT].copy_from_slice(&TOKEN_ID);
        header[FLAGS_AT] = sender.flags();
        header[FILLER_AT] = FILLER;
        header[SEQUENCE_LOW_AT].copy_from_slice(&self.sequence.to_be_bytes());

        // The checksum covers the header while its extra count is still zero.
        let checksum = self.key.checksum(sender.key_usage(), &[message, &header]);
        header[EXTRA_COUNT_AT].copy_from_slice(&(checksum.len() as u16).to_be_bytes());
        [&header[..], message, &checksum[..]].concat()
    }

    /// The message in a token. `None` if the token is malformed, not authentic, or not from `sender`.
    pub(crate) fn open(&self, sender: Sender, token: &[u8]) -> Option<Vec<u8>> {
        let (header, body) = token.split_first_chunk::<HEADER_BYTES>()?;
        let mut header = *header;
        let mut body = body.to_vec();
        let token_sender = Sender::from_flags(header[FLAGS_AT]);
        if header[TOKEN_ID_AT] != TOKEN_ID || token_sender != sender || body.is_empty() {
            return None;
        }

        // Windows rotates the body, so that the checksum comes first. Undo that, in the header too: the sender has
        // protected the header with a rotation of zero.
        let rotation = count_at(&header, RIGHT_ROTATION_AT) % body.len();
        body.rotate_left(rotation);
        header[RIGHT_ROTATION_AT].fill(0);

        if header[FLAGS_AT] & FLAG_SEALED != 0 {
            self.decrypt_body(sender.key_usage(), header, &body)
        } else {
            self.verify_body(sender.key_usage(), header, body)
        }
    }

    /// The message in an encrypted body, which holds the message, the padding, and a copy of the header.
    fn decrypt_body(&self, usage: Usage, header: [u8; HEADER_BYTES], body: &[u8]) -> Option<Vec<u8>> {
        let plaintext = self.key.decrypt(usage, body)?;
        let padded_message = plaintext.strip_suffix(&header)?;
        let message_length = padded_message.len().checked_sub(count_at(&header, EXTRA_COUNT_AT))?;
        Some(padded_message[..message_length].to_vec())
    }

    /// The message in a signed body, which holds the message and the checksum.
    fn verify_body(&self, usage: Usage, mut header: [u8; HEADER_BYTES], mut body: Vec<u8>) -> Option<Vec<u8>> {
        let message_length = body.len().checked_sub(self.key.kind().checksum_bytes())?;
        let checksum = body.split_off(message_length);

        // The checksum covers the header with an extra count of zero.
        header[EXTRA_COUNT_AT].fill(0);
        let is_authentic = bool::from(self.key.checksum(usage, &[&body, &header]).ct_eq(&checksum));
        is_authentic.then_some(body)
    }
}

fn count_at(header: &[u8; HEADER_BYTES], field: Range<usize>) -> usize {
    u16::from_be_bytes([header[field.start], header[field.start + 1]]).into()
}
