//! Reads files without blocking async workers: cached bytes are read at once, others on a blocking thread.

use std::io;
use std::os::unix::fs::FileExt;

use rustix::io::Errno;

use lockgate_log::linux::read_cached;
use lockgate_log::store::FileRange;

/// The kernel reads ahead at least this much.
const PROBE_STEP_BYTES: u64 = 128 << 10;

/// Reads the range into the page cache, unless samples of it show that it is there already.
pub(super) async fn load_into_page_cache(range: &FileRange) -> io::Result<()> {
    let end = range.position + range.len as u64;
    // One byte of each step is checked, and the last byte of the range.
    let last_position = end.checked_sub(1);
    let mut probes = (range.position..end).step_by(PROBE_STEP_BYTES as usize).chain(last_position);
    if probes.all(|position| is_cached(range, position)) {
        return Ok(());
    }

    let range = range.clone();
    run_blocking(move || read_and_discard(&range)).await
}

/// Reads a range only so that the kernel caches it.
fn read_and_discard(range: &FileRange) -> io::Result<()> {
    let mut scratch = vec![0; range.len.min(PROBE_STEP_BYTES as usize)];
    let mut read_len = 0;
    while read_len < range.len {
        let chunk_len = (range.len - read_len).min(scratch.len());
        range.file.read_exact_at(&mut scratch[..chunk_len], range.position + read_len as u64)?;
        read_len += chunk_len;
    }
    Ok(())
}

/// Reads a range into the first `range.len` bytes of `buffer`, and returns the buffer.
pub(super) async fn read(range: FileRange, mut buffer: Vec<u8>) -> io::Result<Vec<u8>> {
    let mut filled = 0;
    while filled < range.len {
        let position = range.position + filled as u64;
        match read_cached(&*range.file, &mut buffer[filled..range.len], position) {
            Ok(count) => filled += count,
            // The rest is not cached, or the system does not support reads from the cache alone.
            Err(Errno::AGAIN | Errno::OPNOTSUPP | Errno::NOSYS) => {
                return run_blocking(move || {
                    range.file.read_exact_at(&mut buffer[filled..range.len], position)?;
                    Ok(buffer)
                })
                .await;
            }
            Err(error) => return Err(error.into()),
        }
    }
    Ok(buffer)
}

/// Whether the byte at `position` is in the page cache. Returns false on file systems that do not support the check.
fn is_cached(range: &FileRange, position: u64) -> bool {
    read_cached(&*range.file, &mut [0], position).is_ok()
}

async fn run_blocking<T: Send + 'static>(work: impl FnOnce() -> io::Result<T> + Send + 'static) -> io::Result<T> {
    tokio::task::spawn_blocking(work).await.map_err(io::Error::other)?
}
