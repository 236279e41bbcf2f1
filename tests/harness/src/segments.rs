//! Reads a broker's data folder, which has Kafka's format: one folder per partition.

use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};
use bytes::Bytes;
use uuid::Uuid;

use crate::arguments::PartitionIndex;
use crate::batch::{StoredBatch, parse};

/// Segment files of a partition, oldest first.
pub fn segment_files(data: &Path, topic: Uuid, partition: impl Into<PartitionIndex>) -> Result<Vec<PathBuf>> {
    let PartitionIndex(partition) = partition.into();
    let folder = data.join("partitions").join(format!("{topic}-{partition}"));
    let mut files = Vec::new();
    for entry in std::fs::read_dir(&folder).with_context(|| folder.display().to_string())? {
        let path = entry?.path();
        let stem = path.file_stem().and_then(|stem| stem.to_str()).unwrap_or_default();
        if path.extension().is_some_and(|ext| ext == "log") && stem.len() == 20 {
            files.push(path);
        }
    }
    files.sort();
    Ok(files)
}

/// Every stored batch of a partition. Fails unless the files contain complete, valid batches in order. Preallocated
/// zeroes after the last batch are ignored.
pub fn stored_batches(data: &Path, topic: Uuid, partition: impl Into<PartitionIndex>) -> Result<Vec<StoredBatch>> {
    let PartitionIndex(partition) = partition.into();
    let mut all: Vec<StoredBatch> = Vec::new();
    for path in segment_files(data, topic, partition)? {
        let bytes = Bytes::from(std::fs::read(&path)?);
        let (found, size) = parse(bytes.clone());
        ensure!(
            bytes[size..].iter().all(|&byte| byte == 0),
            "{}: {} bytes at {size} are not a batch",
            path.display(),
            bytes.len() - size
        );
        all.extend(found);
    }
    let mut next = i64::MIN;
    for batch in &all {
        ensure!(batch.intact, "the batch at offset {} has a wrong CRC", batch.base_offset);
        ensure!(batch.base_offset >= next, "offset {} follows {next}", batch.base_offset);
        next = batch.base_offset + i64::from(batch.last_offset_delta) + 1;
    }
    Ok(all)
}
