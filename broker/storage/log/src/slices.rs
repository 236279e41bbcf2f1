//! Reads the bytes of slices, from memory or from files. Files are read on blocking threads, never on async workers.

use std::os::unix::fs::FileExt;
use std::sync::Arc;

use bytes::{Bytes, BytesMut};

use crate::store::{BatchSlice, ByteSource, StoreError};

pub async fn read_slice(slice: BatchSlice) -> Result<Bytes, StoreError> {
    match slice.pieces.as_slice() {
        [] => Ok(Bytes::new()),
        [ByteSource::Memory(bytes)] => Ok(bytes.clone()),
        _ => run_blocking(move || read_slice_blocking(&slice)).await,
    }
}

/// Reads all bytes of a slice like [`read_slice`], on a thread that may block.
pub fn read_slice_blocking(slice: &BatchSlice) -> Result<Bytes, StoreError> {
    let mut bytes = BytesMut::zeroed(slice.len());
    let mut position = 0;
    for piece in &slice.pieces {
        let target = &mut bytes[position..position + piece.len()];
        match piece {
            ByteSource::Memory(memory) => target.copy_from_slice(memory),
            ByteSource::File(range) => range.file.read_exact_at(target, range.position).map_err(|error| {
                StoreError::Rejected(format!("cannot read {} bytes of a segment: {error}", range.len).into())
            })?,
        }
        position += piece.len();
    }
    Ok(bytes.freeze())
}

/// Runs blocking work outside the async workers.
pub(super) async fn run_blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, StoreError> + Send + 'static,
) -> Result<T, StoreError> {
    match tokio::task::spawn_blocking(work).await {
        Ok(result) => result,
        Err(error) => Err(StoreError::Rejected(Arc::from(format!("a blocking task failed: {error}")))),
    }
}
