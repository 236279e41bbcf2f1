//! The four codecs of record batches. The broker accepts exactly what Kafka's Java client can read; `codec/forms.txt`
//! lists the client's behaviour for each form.
//!
//! Decompression is streamed and limited, so a small batch cannot make the broker allocate much memory.

use std::io::{self, Read, Write};

use flate2::write::GzEncoder;

mod gzip;
pub(super) mod lz4;
mod snappy;
mod zstd;

/// Decompressed size that is always allowed. Batches of ordinary producers have at most some megabytes before
/// compression.
const MIN_DECOMPRESSED_LIMIT: usize = 64 << 20;
/// Larger batches, which need a higher `max.message.bytes`, may decompress to this multiple of their size.
const DECOMPRESSED_RATIO: usize = 16;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Codec {
    None,
    Gzip,
    Snappy,
    Lz4,
    Zstd,
}

impl Codec {
    pub fn from_id(id: i16) -> Option<Self> {
        Some(match id {
            0 => Codec::None,
            1 => Codec::Gzip,
            2 => Codec::Snappy,
            3 => Codec::Lz4,
            4 => Codec::Zstd,
            _ => return None,
        })
    }

    pub fn id(self) -> i16 {
        match self {
            Codec::None => 0,
            Codec::Gzip => 1,
            Codec::Snappy => 2,
            Codec::Lz4 => 3,
            Codec::Zstd => 4,
        }
    }
}

/// Maximum decompressed size of `len` compressed bytes.
pub fn decompressed_limit(len: usize) -> usize {
    len.saturating_mul(DECOMPRESSED_RATIO).max(MIN_DECOMPRESSED_LIMIT)
}

/// Decompresses a stream, and fails beyond [`decompressed_limit`].
pub struct Decoder<'a> {
    inner: CodecStream<'a>,
    remaining_limit_bytes: usize,
}

enum CodecStream<'a> {
    Plain(&'a [u8]),
    Gzip(gzip::GzipMembers<'a>),
    Snappy(snappy::SnappyBlocks<'a>),
    Lz4(lz4::Lz4Frame<'a>),
    Zstd(zstd::ZstdFrames<'a>),
}

impl<'a> Decoder<'a> {
    pub fn new(codec: Codec, bytes: &'a [u8]) -> io::Result<Self> {
        let inner = match codec {
            Codec::None => CodecStream::Plain(bytes),
            Codec::Gzip => CodecStream::Gzip(gzip::GzipMembers::new(bytes)?),
            Codec::Snappy => CodecStream::Snappy(snappy::SnappyBlocks::new(bytes)),
            Codec::Lz4 => CodecStream::Lz4(lz4::Lz4Frame::new(bytes)?),
            Codec::Zstd => CodecStream::Zstd(zstd::ZstdFrames::new(bytes)?),
        };
        Ok(Self { inner, remaining_limit_bytes: decompressed_limit(bytes.len()) })
    }

    pub(crate) fn limited_to(self, max_bytes: usize) -> Self {
        Self { remaining_limit_bytes: self.remaining_limit_bytes.min(max_bytes), ..self }
    }
}

impl Read for Decoder<'_> {
    fn read(&mut self, buf: &mut [u8]) -> io::Result<usize> {
        if buf.is_empty() {
            return Ok(0);
        }

        // Reading one byte more than allowed tells a batch that is too large from one of exactly the limit.
        let max_read_len = buf.len().min(self.remaining_limit_bytes.saturating_add(1));
        let buf = &mut buf[..max_read_len];
        let read_len = match &mut self.inner {
            CodecStream::Plain(bytes) => bytes.read(buf)?,
            CodecStream::Gzip(members) => members.read(buf)?,
            CodecStream::Snappy(blocks) => blocks.read(buf, self.remaining_limit_bytes)?,
            CodecStream::Lz4(frame) => frame.read(buf)?,
            CodecStream::Zstd(frames) => frames.read(buf)?,
        };

        self.remaining_limit_bytes = self
            .remaining_limit_bytes
            .checked_sub(read_len)
            .ok_or_else(|| invalid("the decompressed records exceed the size limit"))?;
        Ok(read_len)
    }
}

/// Refuses forms that can be decompressed here, but not by Kafka's Java client.
pub fn check(codec: Codec, bytes: &[u8]) -> io::Result<()> {
    match codec {
        Codec::Lz4 => lz4::check(bytes),
        Codec::Zstd => zstd::check(bytes),
        Codec::Gzip => gzip::check(bytes),
        Codec::None | Codec::Snappy => Ok(()),
    }
}

/// Replaces the content of `out` with the decompressed bytes, up to [`decompressed_limit`].
pub fn decompress(codec: Codec, bytes: &[u8], out: &mut Vec<u8>) -> io::Result<()> {
    out.clear();
    Decoder::new(codec, bytes)?.read_to_end(out)?;
    Ok(())
}

/// Compresses records in a form that every Kafka client can read.
pub fn compress(codec: Codec, bytes: &[u8]) -> io::Result<Vec<u8>> {
    compress_at(codec, None, bytes)
}

/// Compresses at a level of the codec's own scale; `None` is its default. Snappy and lz4 have only one level.
pub fn compress_at(codec: Codec, level: Option<i32>, bytes: &[u8]) -> io::Result<Vec<u8>> {
    match codec {
        Codec::None => Ok(bytes.to_vec()),
        Codec::Gzip => {
            let level = match level {
                Some(level) if level >= 0 => flate2::Compression::new(level as u32),
                _ => flate2::Compression::default(),
            };
            let mut encoder = GzEncoder::new(Vec::new(), level);
            encoder.write_all(bytes)?;
            encoder.finish()
        }
        Codec::Snappy => snappy::compress(bytes),
        Codec::Lz4 => lz4::compress(bytes),
        // The bulk API knows the size, so high levels do not allocate windows of 128 MiB.
        Codec::Zstd => ::zstd::bulk::compress(bytes, level.unwrap_or(::zstd::DEFAULT_COMPRESSION_LEVEL)),
    }
}

fn invalid(message: &'static str) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, message)
}

#[cfg(test)]
mod tests {
    use std::ops::ControlFlow;

    use super::super::records::walk;
    use super::*;

    const ALL: [Codec; 5] = [Codec::None, Codec::Gzip, Codec::Snappy, Codec::Lz4, Codec::Zstd];

    #[test]
    fn every_codec_round_trips() {
        let mut out = Vec::new();
        for len in [0usize, 1, 1000, 200_000] {
            let bytes: Vec<u8> = (0..len).map(|i| (i * i % 251) as u8).collect();
            for codec in ALL {
                let compressed = compress(codec, &bytes).unwrap();
                decompress(codec, &compressed, &mut out).unwrap();
                assert_eq!(out, bytes, "{codec:?} {len}");
                assert_eq!(Codec::from_id(codec.id()), Some(codec));
            }
        }
    }

    #[test]
    fn higher_levels_compress_better() {
        let bytes: Vec<u8> =
            (0..200_000u32).flat_map(|i| (i.wrapping_mul(i) / 7 % 1009).to_string().into_bytes()).collect();
        let mut out = Vec::new();
        for (codec, fast, small) in [(Codec::Gzip, 1, 9), (Codec::Zstd, -50, 22)] {
            let [fast, default, small] = [Some(fast), None, Some(small)].map(|level| {
                let compressed = compress_at(codec, level, &bytes).unwrap();
                decompress(codec, &compressed, &mut out).unwrap();
                assert_eq!(out, bytes, "{codec:?} {level:?}");
                compressed.len()
            });
            assert!(fast > default && default >= small, "{codec:?}: {fast}, {default}, {small}");
        }
    }

    /// Whether validation accepts these three compressed records.
    fn reads(codec: Codec, records: &[u8]) -> bool {
        check(codec, records).is_ok() && walk(codec, records, 3, |_| ControlFlow::Continue(())).is_ok()
    }

    #[test]
    fn accepts_exactly_what_the_java_client_reads() {
        let mut plain = None;
        let mut wrong = Vec::new();
        for line in include_str!("forms.txt").lines().filter(|line| !line.starts_with('#')) {
            let [codec, outcome, form, hex] = line.split(' ').collect::<Vec<_>>()[..] else { panic!("{line}") };
            let codec = ALL.into_iter().find(|known| format!("{known:?}").to_lowercase() == codec).unwrap();
            let digits = |at| u8::from_str_radix(&hex[at..at + 2], 16).unwrap();
            let records: Vec<u8> = (0..hex.len()).step_by(2).map(digits).collect();
            if reads(codec, &records) != (outcome == "reads") {
                wrong.push(format!("{codec:?} {form}: Java {outcome} it"));
            }
            if outcome == "reads" {
                // Recompression must see the same records.
                let mut out = Vec::new();
                decompress(codec, &records, &mut out).unwrap();
                assert_eq!(&out, plain.get_or_insert_with(|| out.clone()), "{codec:?} {form}");
            }
        }
        assert!(wrong.is_empty(), "{wrong:#?}");
    }

    #[test]
    fn stored_gzip_data_with_a_truncated_last_member_can_be_read() {
        let whole = compress(Codec::Gzip, b"records").unwrap();
        let stored = [&whole[..], &whole[..10]].concat();
        let mut out = Vec::new();
        decompress(Codec::Gzip, &stored, &mut out).unwrap();
        assert_eq!(out, b"records");
        assert!(check(Codec::Gzip, &stored).is_err());
    }

    #[test]
    fn stored_lz4_frames_with_linked_blocks_can_be_read() {
        let bytes: Vec<u8> = (0..200_000u32).flat_map(|i| (i / 9).to_string().into_bytes()).collect();
        let linked = lz4::compress_linked(&bytes);
        let mut out = Vec::new();
        decompress(Codec::Lz4, &linked, &mut out).unwrap();
        assert_eq!(out, bytes);
        assert!(lz4::is_legacy_frame(&linked, &linked));
        assert!(check(Codec::Lz4, &linked).unwrap_err().to_string().contains("independent blocks"));
        let independent = compress(Codec::Lz4, &bytes).unwrap();
        assert!(!lz4::is_legacy_frame(&independent, &independent));
    }

    #[test]
    fn decompression_beyond_limit_fails() {
        let zeros = vec![0u8; MIN_DECOMPRESSED_LIMIT + 1];
        for codec in [Codec::Gzip, Codec::Zstd] {
            let bomb = compress(codec, &zeros).unwrap();
            let mut decoder = Decoder::new(codec, &bomb).unwrap();
            assert!(io::copy(&mut decoder, &mut io::sink()).is_err(), "{codec:?}");
        }
        // This raw snappy block has a length of 4 GiB - 1 in its header.
        let mut out = Vec::new();
        assert!(decompress(Codec::Snappy, &[0xff, 0xff, 0xff, 0xff, 0x0f, 0], &mut out).is_err());
        assert!(out.capacity() < MIN_DECOMPRESSED_LIMIT);
    }

    #[test]
    fn snappy_block_is_refused_if_it_cannot_have_its_declared_length() {
        let zeros = vec![0; 1 << 20];
        let mut out = Vec::new();
        let densest = snap::raw::Encoder::new().compress_vec(&zeros).unwrap();
        assert!(densest.len() * 21 < zeros.len());
        decompress(Codec::Snappy, &densest, &mut out).unwrap();
        assert!(out == zeros);
        let error = decompress(Codec::Snappy, &densest[..100], &mut out).unwrap_err();
        assert!(error.to_string().contains("too short for the length"), "{error}");
    }

    #[test]
    fn invalid_bytes_are_refused() {
        for codec in [Codec::Gzip, Codec::Snappy, Codec::Lz4, Codec::Zstd] {
            assert!(!reads(codec, &[0x55; 40]), "{codec:?}");
        }
    }
}
