//! AES in CBC mode with ciphertext stealing and a zero IV (RFC 3962, section 5).
//!
//! Ciphertext stealing makes the ciphertext exactly as long as the plaintext. It needs at least one whole block, which
//! every Kerberos message has: the message begins with its confounder.

use aes::cipher::{BlockCipherDecrypt, BlockCipherEncrypt, KeyInit};
use aes::{Aes128, Aes256, Block};

pub(super) const BLOCK_BYTES: usize = 16;

pub(super) enum Aes {
    Bits128(Box<Aes128>),
    Bits256(Box<Aes256>),
}

impl Aes {
    pub(super) fn new(key: &[u8]) -> Self {
        match Aes128::new_from_slice(key) {
            Ok(cipher) => Self::Bits128(Box::new(cipher)),
            Err(_) => Self::Bits256(Box::new(Aes256::new_from_slice(key).expect("a key has 16 or 32 bytes"))),
        }
    }

    pub(super) fn encrypt_block(&self, block: [u8; BLOCK_BYTES]) -> [u8; BLOCK_BYTES] {
        let mut block = Block::from(block);
        match self {
            Self::Bits128(cipher) => cipher.encrypt_block(&mut block),
            Self::Bits256(cipher) => cipher.encrypt_block(&mut block),
        }
        block.into()
    }

    fn decrypt_block(&self, block: [u8; BLOCK_BYTES]) -> [u8; BLOCK_BYTES] {
        let mut block = Block::from(block);
        match self {
            Self::Bits128(cipher) => cipher.decrypt_block(&mut block),
            Self::Bits256(cipher) => cipher.decrypt_block(&mut block),
        }
        block.into()
    }

    /// Encrypts the text, padded with zeros, in CBC mode.
    /// Then swaps the last two blocks, and cuts the result to the text's length.
    pub(super) fn encrypt(&self, plain: &[u8]) -> Vec<u8> {
        assert!(plain.len() >= BLOCK_BYTES, "a message begins with its confounder");

        let mut previous = [0; BLOCK_BYTES];
        let mut blocks = Vec::new();
        for chunk in plain.chunks(BLOCK_BYTES) {
            previous = self.encrypt_block(xor(previous, chunk));
            blocks.push(previous);
        }

        if let [.., before_last, last] = blocks.as_mut_slice() {
            std::mem::swap(before_last, last);
        }
        blocks.as_flattened()[..plain.len()].to_vec()
    }

    pub(super) fn decrypt(&self, cipher: &[u8]) -> Vec<u8> {
        assert!(cipher.len() >= BLOCK_BYTES, "a message begins with its confounder");

        // Undo the cut and the swap, which leaves ordinary CBC.
        let mut blocks: Vec<_> = cipher.chunks(BLOCK_BYTES).map(padded_with_zeros).collect();
        let cut_at = cipher.len() - (blocks.len() - 1) * BLOCK_BYTES;
        if let [.., final_cbc_block, cut_block] = blocks.as_mut_slice() {
            // The final CBC block decrypts to the padded plaintext XOR the block that was cut. The padding is zeros, so
            // from `cut_at` on, the result consists of exactly the bytes that were cut off.
            let decrypted_block = self.decrypt_block(*final_cbc_block);
            cut_block[cut_at..].copy_from_slice(&decrypted_block[cut_at..]);
            std::mem::swap(final_cbc_block, cut_block);
        }

        let mut previous = [0; BLOCK_BYTES];
        let mut plain = Vec::with_capacity(blocks.len() * BLOCK_BYTES);
        for block in blocks {
            plain.extend_from_slice(&xor(self.decrypt_block(block), &previous));
            previous = block;
        }
        plain.truncate(cipher.len());
        plain
    }
}

fn padded_with_zeros(chunk: &[u8]) -> [u8; BLOCK_BYTES] {
    let mut block = [0; BLOCK_BYTES];
    block[..chunk.len()].copy_from_slice(chunk);
    block
}

/// If `other` is shorter than a block, it counts as padded with zeros.
fn xor(mut block: [u8; BLOCK_BYTES], other: &[u8]) -> [u8; BLOCK_BYTES] {
    for (byte, other) in block.iter_mut().zip(other) {
        *byte ^= other;
    }
    block
}
