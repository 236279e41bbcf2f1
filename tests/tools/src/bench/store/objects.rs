//! The store's objects. Small bodies are in memory, large ones in files.

use std::collections::{BTreeMap, HashMap};
use std::fs::File;
use std::io::{self, BufRead, Read, Seek, SeekFrom, Write};
use std::ops::{Bound, Range};
use std::path::PathBuf;
use std::sync::Arc;

use anyhow::{Result, bail};
use bytes::Bytes;
use lockgate_harness::batch::now_ms;
use tempfile::{NamedTempFile, TempPath};

const MAX_BODY_IN_MEMORY: u64 = 32 << 10;

/// The body of a PUT: an object, or a part of one.
pub(super) struct Body {
    len: u64,
    content: Content,
}

impl Body {
    pub(super) fn discarded(len: u64) -> Self {
        Self { len, content: Content::Discarded }
    }
}

impl From<Bytes> for Body {
    fn from(bytes: Bytes) -> Self {
        Self { len: bytes.len() as u64, content: Content::Memory(bytes) }
    }
}

enum Content {
    Memory(Bytes),
    File(TempPath),
    Discarded,
}

/// The folder of large bodies.
pub(super) struct BodyFolder(pub(super) PathBuf);

impl BodyFolder {
    pub(super) fn receive(&self, reader: &mut impl BufRead, len: u64, is_kept: bool) -> io::Result<Body> {
        let content = if !is_kept {
            copy_exactly(reader, len, &mut io::sink())?;
            Content::Discarded
        } else if len <= MAX_BODY_IN_MEMORY {
            let mut bytes = Vec::with_capacity(len as usize);
            copy_exactly(reader, len, &mut bytes)?;
            Content::Memory(bytes.into())
        } else {
            let mut file = NamedTempFile::new_in(&self.0)?;
            copy_exactly(reader, len, &mut file)?;
            Content::File(file.into_temp_path())
        };
        Ok(Body { len, content })
    }
}

pub(super) fn copy_exactly(reader: &mut impl BufRead, mut len: u64, writer: &mut impl Write) -> io::Result<()> {
    while len > 0 {
        let received = reader.fill_buf()?;
        let count = received.len().min(len as usize);
        if count == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        writer.write_all(&received[..count])?;
        reader.consume(count);
        len -= count as u64;
    }
    Ok(())
}

/// The headers with user-defined metadata.
pub(super) type Metadata = Vec<(String, String)>;

pub(super) struct Object {
    parts: Vec<Body>,
    pub(super) len: u64,
    pub(super) etag: String,
    pub(super) modified_ms: i64,
    pub(super) metadata: Metadata,
}

impl Object {
    pub(super) fn write_range(&self, range: Range<u64>, writer: &mut impl Write) -> Result<()> {
        let mut position = 0;
        for part in &self.parts {
            let start = range.start.saturating_sub(position);
            let end = range.end.saturating_sub(position).min(part.len);
            position += part.len;
            match &part.content {
                _ if start >= end => {}
                Content::Memory(bytes) => writer.write_all(&bytes[start as usize..end as usize])?,
                Content::File(path) => {
                    let mut file = File::open(path)?;
                    file.seek(SeekFrom::Start(start))?;
                    io::copy(&mut file.take(end - start), writer)?;
                }
                Content::Discarded => bail!("a data object was read in a run that discards them"),
            }
        }
        Ok(())
    }
}

/// A multipart upload that is not complete.
pub(super) struct Upload {
    pub(super) parts: BTreeMap<u32, Body>,
    pub(super) metadata: Metadata,
}

#[derive(Default)]
pub(super) struct Objects {
    pub(super) by_key: BTreeMap<String, Arc<Object>>,
    pub(super) uploads: HashMap<String, Upload>,
    last_id: u64,
}

impl Objects {
    /// A new id for an ETag or an upload.
    pub(super) fn new_id(&mut self) -> String {
        self.last_id += 1;
        format!("{:032x}", self.last_id)
    }

    /// Returns the ETag.
    pub(super) fn insert(&mut self, key: &str, parts: Vec<Body>, metadata: Metadata) -> String {
        let etag = format!("\"{}\"", self.new_id());
        let len = parts.iter().map(|part| part.len).sum();
        let object = Object { parts, len, etag: etag.clone(), modified_ms: now_ms(), metadata };
        self.by_key.insert(key.to_owned(), Arc::new(object));
        etag
    }

    /// The objects with this prefix whose keys are greater than `after`, in order.
    pub(super) fn with_prefix<'a>(
        &'a self,
        prefix: &'a str,
        after: &str,
    ) -> impl Iterator<Item = (&'a String, &'a Arc<Object>)> + use<'a> {
        let start = if after < prefix { Bound::Included(prefix) } else { Bound::Excluded(after) };
        self.by_key.range::<str, _>((start, Bound::Unbounded)).take_while(move |(key, _)| key.starts_with(prefix))
    }
}
