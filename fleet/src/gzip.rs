//! Compresses the program on all cores.
//!
//! The result is one gzip member, because some readers of packages stop after the first. Its parts are compressed on their own, and
//! each ends on a byte boundary, so they can follow each other in one deflate stream. The bytes do not depend on the number of cores.

use std::io::{self, Write};
use std::thread;

use flate2::write::DeflateEncoder;
use flate2::{Compression, Crc};

/// Deflate refers back by at most 32 KiB, so parts of this size cost about a thousandth of the compression.
const PART_BYTES: usize = 1 << 20;
/// The magic number, the method deflate, no flags, no time, and an unknown system (RFC 1952).
const HEADER: [u8; 10] = [0x1f, 0x8b, 8, 0, 0, 0, 0, 0, 0, 255];
/// An empty deflate block that is marked as the last one.
const LAST_BLOCK: [u8; 2] = [3, 0];

pub(crate) fn compress(content: &[u8], level: Compression) -> io::Result<Vec<u8>> {
    let cores = thread::available_parallelism().map_or(1, usize::from);
    compress_with_threads(content, level, cores)
}

fn compress_with_threads(content: &[u8], level: Compression, thread_count: usize) -> io::Result<Vec<u8>> {
    let share_bytes = content.len().div_ceil(thread_count).max(1).next_multiple_of(PART_BYTES);
    let mut packed = HEADER.to_vec();
    thread::scope(|scope| {
        let mut threads = Vec::new();
        for share in content.chunks(share_bytes) {
            threads.push(scope.spawn(move || deflate_parts(share, level)));
        }
        for thread in threads {
            packed.extend(thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))?);
        }
        io::Result::Ok(())
    })?;
    packed.extend(LAST_BLOCK);

    let mut checksum = Crc::new();
    checksum.update(content);
    packed.extend(checksum.sum().to_le_bytes());
    packed.extend(checksum.amount().to_le_bytes());
    Ok(packed)
}

fn deflate_parts(share: &[u8], level: Compression) -> io::Result<Vec<u8>> {
    let mut packed = Vec::new();
    for part in share.chunks(PART_BYTES) {
        let mut encoder = DeflateEncoder::new(packed, level);
        encoder.write_all(part)?;
        // Unlike `finish`, this does not mark a block as the last one.
        packed = encoder.flush_finish()?;
    }
    Ok(packed)
}

#[cfg(test)]
mod tests {
    use std::process::Command;

    use rand::RngExt;

    use super::*;

    #[test]
    fn gzip_unpacks_the_same_bytes_from_any_number_of_threads() {
        let mut rng = lockgate_seed::rng(1);
        let file = tempfile::NamedTempFile::with_suffix(".gz").unwrap();
        for size in [0, 1, PART_BYTES, 2 * PART_BYTES + rng.random_range(1..PART_BYTES)] {
            // Small letters compress, and random bytes do not.
            let mut content = vec![0_u8; size];
            rng.fill(&mut content[..]);
            for byte in &mut content[..size / 2] {
                *byte = b'a' + *byte % 4;
            }

            let packed = compress_with_threads(&content, Compression::fast(), 1).unwrap();
            assert!(packed == compress_with_threads(&content, Compression::fast(), 3).unwrap(), "{size} bytes");

            std::fs::write(file.path(), packed).unwrap();
            let unpacked = Command::new("gzip").arg("-dc").arg(file.path()).output().unwrap();
            assert!(unpacked.status.success() && unpacked.stdout == content, "{size} bytes");
        }
    }
}
