//! Snappy in the two forms that Kafka clients write: xerial's framing (Java), or one raw block (librdkafka and others).

use std::io::{self, Read};

use super::invalid;

/// Block size of xerial's framing, as the Java client writes it.
const XERIAL_BLOCK_LEN: usize = 32 * 1024;
const MAGIC: [u8; 8] = [0x82, b'S', b'N', b'A', b'P', b'P', b'Y', 0];
/// Bytes of magic, version and lowest compatible version.
const HEADER_LEN: usize = 16;
const VERSION: i32 = 1;
/// Maximum decompressed bytes per compressed byte: the densest element of the format has 3 bytes, and stands for 64.
const MAX_EXPANSION_RATIO: usize = 22;

/// Decompresses one block after the other.
pub(super) struct SnappyBlocks<'a> {
    unread_input: &'a [u8],
    /// Whether the input has xerial's framing: a header, and then blocks that each follow their length.
    has_xerial_framing: bool,
    decompressed_block: Vec<u8>,
    position_in_block: usize,
}

impl<'a> SnappyBlocks<'a> {
    pub(super) fn new(bytes: &'a [u8]) -> Self {
        let has_xerial_framing = bytes.len() >= HEADER_LEN && bytes.starts_with(&MAGIC);
        let rest = if has_xerial_framing { &bytes[HEADER_LEN..] } else { bytes };
        Self { unread_input: rest, has_xerial_framing, decompressed_block: Vec::new(), position_in_block: 0 }
    }

    /// Reads like [`Read::read`], but refuses a block that decompresses to more than `limit` bytes.
    pub(super) fn read(&mut self, buf: &mut [u8], limit: usize) -> io::Result<usize> {
        while self.position_in_block == self.decompressed_block.len() {
            let Some(compressed) = self.next_block()? else { return Ok(0) };
            let len = snap::raw::decompress_len(compressed).map_err(invalid_data)?;
            if len > limit {
                return Err(invalid("the decompressed records exceed the size limit"));
            }
            if len / MAX_EXPANSION_RATIO > compressed.len() {
                return Err(invalid("a snappy block is too short for the length that it declares"));
            }

            self.decompressed_block.resize(len, 0);
            let written =
                snap::raw::Decoder::new().decompress(compressed, &mut self.decompressed_block).map_err(invalid_data)?;
            self.decompressed_block.truncate(written);
            self.position_in_block = 0;
        }

        let mut unread_bytes = &self.decompressed_block[self.position_in_block..];
        let read_len = unread_bytes.read(buf)?;
        self.position_in_block += read_len;
        Ok(read_len)
    }

    /// Takes the next compressed block off the input. Returns `None` at the end.
    fn next_block(&mut self) -> io::Result<Option<&'a [u8]>> {
        if !self.has_xerial_framing {
            let block = std::mem::take(&mut self.unread_input);
            return Ok(if block.is_empty() { None } else { Some(block) });
        }

        // Streams may follow each other, so the four bytes of a block's length may instead be the start of another header.
        // Like Java, this skips such a header even if the rest of its magic is wrong.
        while self.unread_input.starts_with(&MAGIC[..4]) {
            let (header, rest) = self
                .unread_input
                .split_first_chunk::<HEADER_LEN>()
                .ok_or_else(|| invalid("a snappy header is truncated"))?;
            // The version follows the eight bytes of the magic.
            let version = i32::from_be_bytes([header[8], header[9], header[10], header[11]]);
            if header.starts_with(&MAGIC) && version < VERSION {
                return Err(invalid("the version of the snappy framing is not supported"));
            }
            self.unread_input = rest;
        }

        // Java ignores trailing bytes that are too few for a block's length.
        let Some((len_bytes, rest)) = self.unread_input.split_first_chunk() else { return Ok(None) };
        let len = usize::try_from(i32::from_be_bytes(*len_bytes))
            .map_err(|_| invalid("a snappy block length is negative"))?;
        let (block, rest) = rest.split_at_checked(len).ok_or_else(|| invalid("a snappy block is truncated"))?;
        self.unread_input = rest;
        Ok(Some(block))
    }
}

/// Compresses with xerial's framing.
pub(super) fn compress(bytes: &[u8]) -> io::Result<Vec<u8>> {
    let mut out = Vec::with_capacity(HEADER_LEN + bytes.len() / 2);
    out.extend_from_slice(&MAGIC);
    out.extend_from_slice(&VERSION.to_be_bytes());
    // The lowest compatible version is the same.
    out.extend_from_slice(&VERSION.to_be_bytes());

    let mut encoder = snap::raw::Encoder::new();
    let mut block = vec![0; snap::raw::max_compress_len(XERIAL_BLOCK_LEN)];
    for chunk in bytes.chunks(XERIAL_BLOCK_LEN) {
        let len = encoder.compress(chunk, &mut block).map_err(invalid_data)?;
        out.extend_from_slice(&(len as i32).to_be_bytes());
        out.extend_from_slice(&block[..len]);
    }
    Ok(out)
}

fn invalid_data(error: snap::Error) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, error)
}
