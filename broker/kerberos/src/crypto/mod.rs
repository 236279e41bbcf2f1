//! Kerberos' encryption and checksums with AES and SHA-1 (RFC 3961, RFC 3962) or SHA-2 (RFC 8009).
//!
//! A [`Key`] is never used on a message directly: a separate key is derived for each [`Usage`] and [`Purpose`].
//! Encryption puts a random block, the *confounder*, before the plaintext, encrypts both, and appends a truncated HMAC,
//! the *integrity tag*.

mod cts;

use std::fmt;

use ring::hmac;
use subtle::ConstantTimeEq;

use cts::{Aes, BLOCK_BYTES};

/// The supported encryption types, with their numbers in the protocol.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EncryptionType {
    Aes128Sha1 = 17,
    Aes256Sha1 = 18,
    Aes128Sha256 = 19,
    Aes256Sha384 = 20,
}

impl EncryptionType {
    pub(crate) const ALL: [Self; 4] = [Self::Aes128Sha1, Self::Aes256Sha1, Self::Aes128Sha256, Self::Aes256Sha384];

    pub(crate) fn from_number(number: i32) -> Option<Self> {
        Self::ALL.into_iter().find(|kind| *kind as i32 == number)
    }

    pub(crate) fn key_bytes(self) -> usize {
        match self {
            Self::Aes128Sha1 | Self::Aes128Sha256 => 16,
            Self::Aes256Sha1 | Self::Aes256Sha384 => 32,
        }
    }

    pub(crate) fn checksum_bytes(self) -> usize {
        match self {
            Self::Aes128Sha1 | Self::Aes256Sha1 => 12,
            Self::Aes128Sha256 => 16,
            Self::Aes256Sha384 => 24,
        }
    }

    fn has_sha1(self) -> bool {
        matches!(self, Self::Aes128Sha1 | Self::Aes256Sha1)
    }

    /// The first `length` bytes of the HMAC of the concatenated `parts`.
    fn hmac(self, key: &[u8], parts: &[&[u8]], length: usize) -> Vec<u8> {
        let algorithm = match self {
            Self::Aes128Sha1 | Self::Aes256Sha1 => hmac::HMAC_SHA1_FOR_LEGACY_USE_ONLY,
            Self::Aes128Sha256 => hmac::HMAC_SHA256,
            Self::Aes256Sha384 => hmac::HMAC_SHA384,
        };
        let mut context = hmac::Context::with_key(&hmac::Key::new(algorithm, key));
        for part in parts {
            context.update(part);
        }
        context.sign().as_ref()[..length].to_vec()
    }
}

/// An encryption type as `klist -e` names it.
pub(crate) fn type_name(number: i32) -> String {
    let name = match number {
        1..=3 => "des",
        16 => "des3-cbc-sha1",
        17 => "aes128-cts-hmac-sha1-96",
        18 => "aes256-cts-hmac-sha1-96",
        19 => "aes128-cts-hmac-sha256-128",
        20 => "aes256-cts-hmac-sha384-192",
        23 | 24 => "arcfour-hmac (RC4)",
        25 => "camellia128-cts-cmac",
        26 => "camellia256-cts-cmac",
        _ => return format!("type {number}"),
    };
    name.to_owned()
}

/// The kind of a message, with its key usage number in the RFCs. Each kind has its own derived keys, so that a message
/// of one kind cannot be passed off as another kind.
#[derive(Clone, Copy)]
pub(crate) enum Usage {
    Ticket = 2,
    Authenticator = 11,
    Reply = 12,
    AcceptorWrap = 22,
    InitiatorWrap = 24,
}

/// The use of a derived key. The values are RFC 3961's constants for the last byte of the derivation's label.
#[derive(Clone, Copy, PartialEq)]
enum Purpose {
    Checksum = 0x99,
    Encryption = 0xaa,
    Integrity = 0x55,
}

#[derive(Clone, PartialEq, Eq)]
pub(crate) struct Key {
    kind: EncryptionType,
    bytes: Vec<u8>,
}

impl fmt::Debug for Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Key({:?})", self.kind)
    }
}

impl Key {
    /// Returns `None` if the key does not have the length of its type.
    pub(crate) fn new(kind: EncryptionType, bytes: &[u8]) -> Option<Self> {
        (bytes.len() == kind.key_bytes()).then(|| Self { kind, bytes: bytes.to_vec() })
    }

    pub(crate) fn kind(&self) -> EncryptionType {
        self.kind
    }

    pub(crate) fn encrypt(&self, usage: Usage, plain: &[u8]) -> Vec<u8> {
        self.encrypt_with(usage, &rand::random(), plain)
    }

    fn encrypt_with(&self, usage: Usage, confounder: &[u8; BLOCK_BYTES], plain: &[u8]) -> Vec<u8> {
        let plain = [&confounder[..], plain].concat();
        let cipher = Aes::new(&self.derive(usage, Purpose::Encryption)).encrypt(&plain);
        let tag = self.integrity_tag(usage, &plain, &cipher);
        [cipher, tag].concat()
    }

    /// Returns `None` if the message was encrypted with another key, or was changed.
    pub(crate) fn decrypt(&self, usage: Usage, message: &[u8]) -> Option<Vec<u8>> {
        let length = message.len().checked_sub(self.kind.checksum_bytes())?;
        if length < BLOCK_BYTES {
            return None;
        }

        let (cipher, tag) = message.split_at(length);
        let mut plain = Aes::new(&self.derive(usage, Purpose::Encryption)).decrypt(cipher);
        let is_authentic = bool::from(self.integrity_tag(usage, &plain, cipher).ct_eq(tag));
        // The first block is the random confounder.
        is_authentic.then(|| plain.split_off(BLOCK_BYTES))
    }

    pub(crate) fn checksum(&self, usage: Usage, parts: &[&[u8]]) -> Vec<u8> {
        self.kind.hmac(&self.derive(usage, Purpose::Checksum), parts, self.kind.checksum_bytes())
    }

    fn integrity_tag(&self, usage: Usage, plain: &[u8], cipher: &[u8]) -> Vec<u8> {
        // With SHA-1 the tag covers the plain text. With SHA-2 it covers the zero IV and the ciphertext.
        let parts: &[&[u8]] = if self.kind.has_sha1() { &[plain] } else { &[&[0; BLOCK_BYTES], cipher] };
        self.kind.hmac(&self.derive(usage, Purpose::Integrity), parts, self.kind.checksum_bytes())
    }

    fn derive(&self, usage: Usage, purpose: Purpose) -> Vec<u8> {
        // The label is the usage as a 32-bit big-endian number, followed by the purpose.
        let label = [0, 0, 0, usage as u8, purpose as u8];
        if self.kind.has_sha1() { self.derive_with_aes(&label) } else { self.derive_with_hmac(&label, purpose) }
    }

    /// Derives a key from this one with the function KDF-HMAC-SHA2 of RFC 8009.
    fn derive_with_hmac(&self, label: &[u8], purpose: Purpose) -> Vec<u8> {
        const COUNTER: [u8; 4] = 1_u32.to_be_bytes();
        const SEPARATOR: [u8; 1] = [0];

        let length = if purpose == Purpose::Encryption { self.kind.key_bytes() } else { self.kind.checksum_bytes() };
        let length_in_bits = (8 * length as u32).to_be_bytes();
        self.kind.hmac(&self.bytes, &[&COUNTER, label, &SEPARATOR, &length_in_bits], length)
    }

    /// Derives a key from this one with the function DK of RFC 3961.
    fn derive_with_aes(&self, label: &[u8]) -> Vec<u8> {
        let aes = Aes::new(&self.bytes);
        let first_block = aes.encrypt_block(fold(label));
        let second_block = aes.encrypt_block(first_block);
        [first_block, second_block].as_flattened()[..self.kind.key_bytes()].to_vec()
    }
}

/// RFC 3961's n-fold to one block: copies of the input, each rotated by 13 more bits, are added up in ones' complement.
fn fold(input: &[u8]) -> [u8; BLOCK_BYTES] {
    // The copies are cut into blocks. There are as many as it takes for a block to end exactly at the end of a copy.
    let mut block_count = 1_usize;
    while !(block_count * BLOCK_BYTES).is_multiple_of(input.len()) {
        block_count += 1;
    }

    let mut sum = 0_u128;
    for index in 0..block_count {
        // In ones' complement, the carry is added back at the lowest bit.
        let (low, carry) = sum.overflowing_add(block_of_rotated_copies(input, index));
        sum = low + u128::from(carry);
    }
    sum.to_be_bytes()
}

/// The block at `index` in the sequence of [`bit_of_rotated_copies`], as a big-endian number.
fn block_of_rotated_copies(input: &[u8], index: usize) -> u128 {
    const BLOCK_BITS: usize = 8 * BLOCK_BYTES;

    let mut block = 0_u128;
    for position in index * BLOCK_BITS..(index + 1) * BLOCK_BITS {
        block = (block << 1) | u128::from(bit_of_rotated_copies(input, position));
    }
    block
}

/// The bit at `position` in an endless sequence of copies of `input`, where copy n is rotated right by 13 × n bits.
fn bit_of_rotated_copies(input: &[u8], position: usize) -> u8 {
    let input_bits = 8 * input.len();
    let copy_number = position / input_bits;
    let position_in_copy = position % input_bits;
    let rotation = (13 * copy_number) % input_bits;
    let position_in_input = (position_in_copy + input_bits - rotation) % input_bits;

    // Positions count from the highest bit of each byte.
    (input[position_in_input / 8] >> (7 - position_in_input % 8)) & 1
}

#[cfg(test)]
mod tests;
