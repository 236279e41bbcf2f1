//! lz4 frames. Like Kafka's Java client, this reads only the first frame, requires independent blocks, and ignores
//! content size and content checksum. Frames with linked blocks are refused, but are read if a log has them.
//!
//! A frame is a header, blocks that each follow their length, and an end mark. *Linked* blocks refer to the output of earlier ones.

use std::io::{self, Read, Write};

use lz4_flex::frame::{BlockMode, BlockSize, FrameDecoder, FrameEncoder, FrameInfo};
use twox_hash::XxHash32;

use super::invalid;

const MAGIC: [u8; 4] = 0x184d_2204u32.to_le_bytes();
/// Bytes of magic, flags and block size.
const MIN_DESCRIPTOR_LEN: usize = 6;
const CONTENT_SIZE_LEN: usize = 8;
const CHECKSUM_LEN: usize = 4;
/// A block of length 0.
const END_MARK: [u8; 4] = [0; 4];

// The bits of the flags byte in the frame header.
const VERSION_BITS: u8 = 0b1100_0000;
const VERSION: u8 = 0b0100_0000;
const INDEPENDENT: u8 = 1 << 5;
const BLOCK_CHECKSUMS: u8 = 1 << 4;
const HAS_CONTENT_SIZE: u8 = 1 << 3;
const CONTENT_CHECKSUM: u8 = 1 << 2;
/// One reserved bit, and the one for a dictionary id.
const RESERVED: u8 = 0b11;

const UNCOMPRESSED_BLOCK_BIT: u32 = 1 << 31;
const MAX_EXPANSION_RATIO: usize = 255;

/// The four bytes before each block.
struct BlockHeader {
    /// The length of the block as it is stored, without its checksum. The end mark has 0.
    len: usize,
    is_compressed: bool,
}

impl BlockHeader {
    fn parse(bytes: [u8; 4]) -> Self {
        let bits = u32::from_le_bytes(bytes);
        Self { len: (bits & !UNCOMPRESSED_BLOCK_BIT) as usize, is_compressed: bits & UNCOMPRESSED_BLOCK_BIT == 0 }
    }
}

/// The frame header.
struct Lz4FrameDescriptor {
    /// The length of the header (bytes).
    len: usize,
    max_decompressed_block_len: usize,
    block_checksums: bool,
    content_checksum: bool,
}

impl Lz4FrameDescriptor {
    fn read(frame: &[u8]) -> io::Result<Self> {
        if !frame.starts_with(&MAGIC) {
            return Err(invalid("not a valid lz4 frame"));
        }
        let Some(&[flags, block_size_code]) = frame.get(MAGIC.len()..MIN_DESCRIPTOR_LEN) else {
            return Err(truncated_frame());
        };

        if flags & VERSION_BITS != VERSION || flags & RESERVED != 0 {
            return Err(invalid("the lz4 frame uses a dictionary, or a version that Kafka's clients do not read"));
        }
        if flags & INDEPENDENT == 0 {
            return Err(invalid(
                "the lz4 frame has linked blocks, which Kafka's clients do not read: set the producer's lz4 library to \
                 independent blocks",
            ));
        }

        // The frame format defines these four block sizes.
        let max_decompressed_block_len = match block_size_code {
            0x40 => 64 << 10,
            0x50 => 256 << 10,
            0x60 => 1 << 20,
            0x70 => 4 << 20,
            _ => return Err(invalid("the lz4 frame has an unknown block size")),
        };

        let content_size_len = if flags & HAS_CONTENT_SIZE != 0 { CONTENT_SIZE_LEN } else { 0 };
        let checksum_at = MIN_DESCRIPTOR_LEN + content_size_len;
        // The checksum is the second byte of the header's hash.
        let checksum = frame.get(checksum_at).ok_or_else(truncated_frame)?;
        let header_hash = XxHash32::oneshot(0, &frame[MAGIC.len()..checksum_at]);
        if *checksum != (header_hash >> 8) as u8 {
            return Err(invalid("lz4 frame header checksum mismatch"));
        }

        Ok(Self {
            len: checksum_at + 1,
            max_decompressed_block_len,
            block_checksums: flags & BLOCK_CHECKSUMS != 0,
            content_checksum: flags & CONTENT_CHECKSUM != 0,
        })
    }
}

fn truncated_frame() -> io::Error {
    invalid("the lz4 frame is truncated")
}

pub(crate) const LEGACY_CHECK_PREFIX_LEN: usize = MAGIC.len() + 1;
pub(crate) const LEGACY_CHECK_SUFFIX_LEN: usize = END_MARK.len() + CHECKSUM_LEN;

/// Whether Kafka's Java client cannot read this stored frame: it has linked
/// blocks, has no end mark, or is in lz4's older format without frames. `start` and `end` are its first and last bytes.
pub(crate) fn is_legacy_frame(start: &[u8], end: &[u8]) -> bool {
    let has_checksum = start.get(MAGIC.len()).is_some_and(|flags| flags & CONTENT_CHECKSUM != 0);
    let checksum_len = if has_checksum { CHECKSUM_LEN } else { 0 };
    let before_checksum = &end[..end.len().saturating_sub(checksum_len)];
    has_legacy_blocks(start) || !before_checksum.ends_with(&END_MARK)
}

/// Whether data that begins with `start` is in lz4's older format without frames, or has linked blocks.
fn has_legacy_blocks(start: &[u8]) -> bool {
    !start.starts_with(&MAGIC) || start.get(MAGIC.len()).is_some_and(|flags| flags & INDEPENDENT == 0)
}

/// Refuses frames that Kafka's Java client cannot read. The blocks are not decompressed.
pub(super) fn check(frame: &[u8]) -> io::Result<()> {
    let descriptor = Lz4FrameDescriptor::read(frame)?;
    let mut rest = &frame[descriptor.len..];
    loop {
        let (block_header, body) = rest.split_first_chunk().ok_or_else(truncated_frame)?;
        let BlockHeader { len, is_compressed } = BlockHeader::parse(*block_header);
        let is_end_mark = len == 0;

        let has_checksum = if is_end_mark { descriptor.content_checksum } else { descriptor.block_checksums };
        let checksum_len = if has_checksum { CHECKSUM_LEN } else { 0 };
        rest = body.get(len + checksum_len..).ok_or_else(truncated_frame)?;

        // Kafka's Java client stops at a block that decompresses to nothing: one byte without literals.
        // The upper four bits of that byte are the number of literals.
        let is_empty_block = is_compressed && len == 1 && body[0] >> 4 == 0;
        if is_end_mark || is_empty_block {
            return Ok(());
        }
    }
}

/// Decompresses a frame, including the legacy ones that appends refuse.
pub(super) enum Lz4Frame<'a> {
    Independent(Lz4Blocks<'a>),
    Legacy(Box<FrameDecoder<&'a [u8]>>),
}

impl<'a> Lz4Frame<'a> {
    pub(super) fn new(bytes: &'a [u8]) -> io::Result<Self> {
        if has_legacy_blocks(bytes) {
            return Ok(Self::Legacy(Box::new(FrameDecoder::new(bytes))));
        }
        let descriptor = Lz4FrameDescriptor::read(bytes)?;
        let rest = &bytes[descriptor.len..];
        Ok(Self::Independent(Lz4Blocks {
            unread_input: rest,
            descriptor,
            decompressed_block: Vec::new(),
            unread_range: 0..0,
        }))
    }
}

impl Read for Lz4Frame<'_> {
    fn read(&mut self, buf: &mut [u8]) -> io::Result<usize> {
        match self {
            Self::Independent(blocks) => blocks.read(buf),
            Self::Legacy(decoder) => decoder.read(buf),
        }
    }
}

/// Decompresses independent blocks one after the other.
pub(super) struct Lz4Blocks<'a> {
    unread_input: &'a [u8],
    descriptor: Lz4FrameDescriptor,
    decompressed_block: Vec<u8>,
    unread_range: std::ops::Range<usize>,
}

impl Read for Lz4Blocks<'_> {
    /// An empty block ends the stream, as in Kafka's Java client.
    fn read(&mut self, buf: &mut [u8]) -> io::Result<usize> {
        if self.unread_range.is_empty() {
            self.next_block()?;
        }
        let mut unread_bytes = &self.decompressed_block[self.unread_range.clone()];
        let read_len = unread_bytes.read(buf)?;
        self.unread_range.start += read_len;
        Ok(read_len)
    }
}

impl Lz4Blocks<'_> {
    /// Decompresses the next block into the buffer. At the end of the frame, `self.block` stays empty.
    fn next_block(&mut self) -> io::Result<()> {
        // Legacy frames may have no end mark.
        let Some((block_header, rest)) = self.unread_input.split_first_chunk() else { return Ok(()) };
        let BlockHeader { len, is_compressed } = BlockHeader::parse(*block_header);
        let is_end_mark = len == 0;
        if is_end_mark {
            self.unread_input = &[];
            return Ok(());
        }

        if len > self.descriptor.max_decompressed_block_len {
            return Err(invalid("an lz4 block exceeds the block size of its frame"));
        }
        let (block, mut rest) = rest.split_at_checked(len).ok_or_else(|| invalid("an lz4 block is truncated"))?;
        if self.descriptor.block_checksums {
            let (checksum, after_checksum) =
                rest.split_first_chunk().ok_or_else(|| invalid("an lz4 block is truncated"))?;
            if u32::from_le_bytes(*checksum) != XxHash32::oneshot(0, block) {
                return Err(invalid("lz4 block checksum mismatch"));
            }
            rest = after_checksum;
        }
        self.unread_input = rest;

        let decompressed_len = if is_compressed {
            let max_decompressed_len =
                self.descriptor.max_decompressed_block_len.min(len.saturating_mul(MAX_EXPANSION_RATIO));
            self.decompressed_block.resize(max_decompressed_len, 0);
            lz4_flex::block::decompress_into(block, &mut self.decompressed_block)
                .map_err(|error| io::Error::new(io::ErrorKind::InvalidData, error))?
        } else {
            self.decompressed_block.clear();
            self.decompressed_block.extend_from_slice(block);
            len
        };
        self.unread_range = 0..decompressed_len;
        Ok(())
    }
}

pub(super) fn compress(bytes: &[u8]) -> io::Result<Vec<u8>> {
    let info = FrameInfo::new().block_mode(BlockMode::Independent).block_size(BlockSize::Max64KB);
    let mut encoder = FrameEncoder::with_frame_info(info, Vec::new());
    encoder.write_all(bytes)?;
    // Without a flush, `finish` adds the content size to the header of a short frame. Kafka's own frames do not have it.
    encoder.flush()?;
    encoder.finish().map_err(io::Error::other)
}

/// Compresses with linked blocks, which are the default of some lz4 libraries.
#[cfg(any(test, feature = "testing"))]
pub(crate) fn compress_linked(bytes: &[u8]) -> Vec<u8> {
    let info = FrameInfo::new().block_mode(BlockMode::Linked).block_size(BlockSize::Max64KB);
    let mut encoder = FrameEncoder::with_frame_info(info, Vec::new());
    encoder.write_all(bytes).unwrap();
    encoder.finish().unwrap()
}
