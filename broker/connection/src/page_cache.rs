//! Reads files without blocking async workers: cached bytes are read at once, others on a blocking thread.

use std::io;
use std::os::unix::fs::FileExt;

use rustix::io::Errno;

use lockgate_log::linux::read_cached;
use lockgate_log::store::FileRange;

/// Distance between the bytes that are checked for being cached. The kernel reads ahead at least this much.
const PROBE_STEP: u64 = 128 << 10;

/// Reads the range into the page cache, unless samples of it show that it is there already.
pub(super) async fn load_into_page_cache(range: &FileRange) -> io::Result<()> {
    let end = range.position + range.len as u64;
    // One byte of each step is checked, and the last byte of the range.
    let mut probes = (range.position..end).step_by(PROBE_STEP as usize).chain(end.checked_sub(1));
    if probes.all(|position| is_cached(range, position)) {
        return Ok(());
    }

    let range = range.clone();
    run_blocking(move || {
        let mut scratch = vec![0; range.len.min(PROBE_STEP as usize)];
        let mut done = 0;
        while done < range.len {
            let wanted = (range.len - done).min(scratch.len());
            range.file.read_exact_at(&mut scratch[..wanted], range.position + done as u64)?;
            done += wanted;
        }
        Ok(())
    })
    .await
}

/// Reads a range into the first `range.len` bytes of `buffer`, and returns the buffer.
pub(super) async fn read(range: FileRange, mut buffer: Vec<u8>) -> io::Result<Vec<u8>> {
    let mut filled = 0;
    while filled < range.len {
        let position = range.position + filled as u64;
        match read_cached(&*range.file, &mut buffer[filled..range.len], position) {
            Ok(0) => return Err(io::ErrorKind::UnexpectedEof.into()),
            Ok(count) => filled += count,
            // Some file systems, and some emulated systems, do not support reads from the cache alone.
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
