//! gzip as Java reads it: several members may follow each other, and bytes after the last one are ignored.
//!
//! A *member* is gzip's unit: a header, deflate data, and a trailer with the CRC and the length of the decompressed bytes.

use std::io::{self, Read};

use flate2::Crc;
use flate2::bufread::DeflateDecoder;

use super::{decompressed_limit, invalid};

/// gzip's two magic bytes, and the number of the deflate method.
const MAGIC_AND_METHOD: [u8; 3] = [0x1f, 0x8b, 8];
/// The position of the flags byte in a member's header.
const FLAGS_AT: usize = 3;
const FIXED_HEADER_LEN: usize = 10;
const TRAILER_LEN: usize = 8;
/// After a member, fewer bytes than this are ignored: they are too few for another one.
const MIN_MEMBER_LEN: usize = 19;

// Flags for the optional fields of a member's header.
const HEADER_CRC: u8 = 1 << 1;
const EXTRA: u8 = 1 << 2;
const NAME: u8 = 1 << 3;
const COMMENT: u8 = 1 << 4;

/// Refuses ignored bytes that begin with a member's header. Java 17 skips them, but Java 25 fails to read that member.
pub(super) fn check(bytes: &[u8]) -> io::Result<()> {
    // This spares nearly all batches a second decompression.
    let last_bytes = &bytes[bytes.len().saturating_sub(MIN_MEMBER_LEN)..];
    if !last_bytes.windows(MAGIC_AND_METHOD.len()).any(|window| window == MAGIC_AND_METHOD) {
        return Ok(());
    }

    let mut members = GzipMembers::new(bytes)?;
    io::copy(&mut (&mut members).take(decompressed_limit(bytes.len()) as u64 + 1), &mut io::sink())?;
    if skip_header(members.after_member).is_some() {
        return Err(invalid("the last gzip member is truncated"));
    }
    Ok(())
}

/// Decompresses one member after the other.
pub(super) struct GzipMembers<'a> {
    /// `None` after the last member.
    current_member: Option<GzipMember<'a>>,
    /// What follows the last member that was read to its end.
    after_member: &'a [u8],
}

struct GzipMember<'a> {
    data: DeflateDecoder<&'a [u8]>,
    crc: Crc,
}

impl<'a> GzipMembers<'a> {
    pub(super) fn new(bytes: &'a [u8]) -> io::Result<Self> {
        Ok(Self { current_member: Some(GzipMember::new(bytes)?), after_member: &[] })
    }
}

impl Read for GzipMembers<'_> {
    fn read(&mut self, buf: &mut [u8]) -> io::Result<usize> {
        while let Some(member) = &mut self.current_member {
            let read_len = member.data.read(buf)?;
            if read_len > 0 {
                member.crc.update(&buf[..read_len]);
                return Ok(read_len);
            }

            // If no valid header follows this member, the stream ends without an error.
            let rest = member.end()?;
            self.after_member = rest;
            self.current_member = if rest.len() < MIN_MEMBER_LEN { None } else { GzipMember::new(rest).ok() };
        }
        Ok(0)
    }
}

impl<'a> GzipMember<'a> {
    fn new(bytes: &'a [u8]) -> io::Result<Self> {
        let data = skip_header(bytes).ok_or_else(|| invalid("the gzip header is damaged"))?;
        Ok(Self { data: DeflateDecoder::new(data), crc: Crc::new() })
    }

    /// Checks the trailer, and returns the bytes after it.
    fn end(&self) -> io::Result<&'a [u8]> {
        let rest: &'a [u8] = self.data.get_ref();
        let (trailer, rest) =
            rest.split_first_chunk::<TRAILER_LEN>().ok_or_else(|| invalid("the gzip data is truncated"))?;
        let expected_trailer = [self.crc.sum().to_le_bytes(), self.crc.amount().to_le_bytes()].concat();
        if trailer[..] == expected_trailer { Ok(rest) } else { Err(invalid("gzip checksum mismatch")) }
    }
}

/// Returns the bytes after a member's header, or `None` if the header is damaged.
fn skip_header(bytes: &[u8]) -> Option<&[u8]> {
    let (head, mut rest) = bytes.split_first_chunk::<FIXED_HEADER_LEN>()?;
    if !head.starts_with(&MAGIC_AND_METHOD) {
        return None;
    }

    // Java ignores reserved flags.
    let flags = head[FLAGS_AT];
    if flags & EXTRA != 0 {
        let (len, after_len) = rest.split_first_chunk()?;
        let extra_len = usize::from(u16::from_le_bytes(*len));
        rest = after_len.get(extra_len..)?;
    }

    // The file name and the comment each end with a zero byte.
    for text_flag in [NAME, COMMENT] {
        if flags & text_flag != 0 {
            let end = rest.iter().position(|byte| *byte == 0)?;
            rest = &rest[end + 1..];
        }
    }

    // The header's checksum is the low 16 bits of the CRC of all bytes before it.
    if flags & HEADER_CRC != 0 {
        let mut crc = Crc::new();
        crc.update(&bytes[..bytes.len() - rest.len()]);
        let (stored_crc, after_crc) = rest.split_first_chunk()?;
        if u16::from_le_bytes(*stored_crc) != crc.sum() as u16 {
            return None;
        }
        rest = after_crc;
    }
    Some(rest)
}
