//! Small files that are always replaced as a whole, most of them with a checksum.

use std::io;
use std::path::Path;

use super::fs::{DataFile, FileSystem, read_whole};

/// Largest valid file (bytes). It is enough for very many producers, and limits the memory that a damaged file takes.
const MAX_FILE_BYTES: u64 = 1 << 30;
const MAGIC: &[u8; 4] = b"LGS1";
/// A file begins with [`MAGIC`] and the CRC-32C of its body.
const HEAD_LEN: usize = 8;

/// Replaces a file's content atomically. The caller syncs the folder to make that durable.
pub(super) fn replace_file(fs: &dyn FileSystem, path: &Path, content: &[u8]) -> io::Result<()> {
    write_and_rename(fs, path, |file| file.write_bytes_at(0, content))
}

/// Lets `write` fill a temporary file, syncs that file, and renames it to `path`.
fn write_and_rename(
    fs: &dyn FileSystem,
    path: &Path,
    write: impl FnOnce(&dyn DataFile) -> io::Result<()>,
) -> io::Result<()> {
    let temporary_path = path.with_added_extension("tmp");
    let file = fs.create(&temporary_path)?;

    let result = write(&*file).and_then(|()| file.sync_data()).and_then(|()| fs.rename(&temporary_path, path));
    if result.is_err() {
        // The part that was written may have taken the last free space. If it stays, the next attempt overwrites it.
        _ = fs.remove_file(&temporary_path);
    }
    result
}

/// Replaces a file like [`replace_file`], and adds a checksum for [`read_checksummed`].
pub(super) fn write_checksummed(fs: &dyn FileSystem, path: &Path, body: &[u8]) -> io::Result<()> {
    let head = head_of(body);
    write_and_rename(fs, path, |file| file.write_at(0, [&head, body]))
}

/// Overwrites a file with a body of the same length, which needs no free space. Atomic only within one sector.
pub(super) fn overwrite_checksummed(fs: &dyn FileSystem, path: &Path, body: &[u8]) -> io::Result<()> {
    let file = fs.open(path)?;
    file.write_at(0, [&head_of(body), body])?;
    file.sync_data()
}

fn head_of(body: &[u8]) -> [u8; HEAD_LEN] {
    let mut head = [0; HEAD_LEN];
    head[..4].copy_from_slice(MAGIC);
    head[4..].copy_from_slice(&crc_fast::crc32_iscsi(body).to_be_bytes());
    head
}

/// Reads a file of [`write_checksummed`]. `None` if it is missing, `InvalidData` if it is damaged.
pub(super) fn read_checksummed(fs: &dyn FileSystem, path: &Path) -> io::Result<Option<Vec<u8>>> {
    let file = match fs.open(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        file => file?,
    };

    let mut bytes = read_whole(&*file, MAX_FILE_BYTES)?;
    let is_intact = bytes.split_at_checked(HEAD_LEN).is_some_and(|(head, body)| head == head_of(body));
    if !is_intact {
        return Err(io::Error::new(io::ErrorKind::InvalidData, "the file's checksum does not match"));
    }
    bytes.drain(..HEAD_LEN);
    Ok(Some(bytes))
}
