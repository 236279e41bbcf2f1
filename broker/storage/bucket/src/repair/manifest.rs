//! Encodes SlateDB's manifest and its list of compactions, both in version 2. A repair has to write them itself, because SlateDB
//! has no call that removes a damaged file from a manifest.
//!
//! They are FlatBuffers. Each field is a pair of its position in SlateDB's schema and its value.
//!
//! Each of SlateDB's segments refers to its files by views: pairs of an id of their own and the file's id.

use std::collections::BTreeMap;

use bytes::Bytes;
use flatbuffers::{FlatBufferBuilder, UnionWIPOffset, WIPOffset, field_index_to_field_offset};
use slatedb::VersionedManifest;
use slatedb::manifest::{SsTableHandle, SsTableView};
use uuid::Uuid;

/// The format version of both objects, and of all of a shard's files.
const FORMAT_VERSION_2: u16 = 2;
// The values of SlateDB's `FilterFormat`.
const LEGACY_FILTER: u8 = 0;
const COMPOSITE_FILTER: u8 = 1;

/// The files of a segment prefix, newest first.
#[derive(Default)]
pub(crate) struct Tree {
    /// The files that were flushed from memory and are not merged yet.
    pub(crate) l0: Vec<SsTableView>,
    pub(crate) runs: Vec<SortedRun>,
}

pub(crate) struct SortedRun {
    pub(crate) id: u32,
    pub(crate) files: Vec<SsTableView>,
}

impl Tree {
    fn is_empty(&self) -> bool {
        self.l0.is_empty() && self.runs.is_empty()
    }

    fn all_files(&self) -> impl Iterator<Item = &SsTableView> {
        self.runs.iter().flat_map(|run| &run.files).chain(&self.l0)
    }
}

#[derive(Default)]
pub(crate) struct Manifest {
    /// Raising an epoch fences the previous writer or compactor.
    pub(crate) writer_epoch: u64,
    pub(crate) compactor_epoch: u64,
    pub(crate) replay_after_wal_id: u64,
    pub(crate) last_wal_id: u64,
    pub(crate) last_sequence: u64,
    /// The files, by segment prefix.
    pub(crate) trees: BTreeMap<Bytes, Tree>,
    /// The earlier manifests that are kept for restoring the cluster. These checkpoints have a name and do not expire.
    pub(crate) checkpoints: Vec<Checkpoint>,
}

pub(crate) struct Checkpoint {
    pub(crate) id: Uuid,
    pub(crate) manifest_id: u64,
    pub(crate) created_seconds: u32,
    pub(crate) name: String,
}

/// A value in a FlatBuffer.
enum Value {
    Byte(u8),
    U16(u16),
    U32(u32),
    U64(u64),
    Data(Bytes),
    Text(String),
    Table(Vec<(u16, Value)>),
    List(Vec<Value>),
}

use Value::{Byte, Data, List, Table, Text, U16, U32, U64};

impl Manifest {
    pub(crate) fn of(stored: &VersionedManifest) -> Self {
        let trees = stored.segments().iter().map(|segment| {
            let runs = segment
                .compacted()
                .iter()
                .map(|run| SortedRun { id: run.id, files: run.sst_views().to_vec() })
                .collect();
            (segment.prefix().clone(), Tree { l0: segment.l0().iter().cloned().collect(), runs })
        });

        let mut checkpoints = Vec::new();
        for checkpoint in stored.checkpoints() {
            if let Some(name) = checkpoint.name.clone() {
                let created_seconds = checkpoint.create_time.timestamp() as u32;
                checkpoints.push(Checkpoint {
                    id: checkpoint.id,
                    manifest_id: checkpoint.manifest_id,
                    created_seconds,
                    name,
                });
            }
        }

        Self {
            writer_epoch: stored.writer_epoch(),
            compactor_epoch: stored.compactor_epoch(),
            replay_after_wal_id: stored.replay_after_wal_id(),
            last_wal_id: stored.next_wal_sst_id().saturating_sub(1),
            last_sequence: stored.last_l0_seq(),
            trees: trees.collect(),
            checkpoints,
        }
    }

    pub(crate) fn encode(&self, extractor_name: &str) -> Bytes {
        const INITIALIZED: u16 = 2;
        const WRITER_EPOCH: u16 = 3;
        const COMPACTOR_EPOCH: u16 = 4;
        const REPLAY_AFTER_WAL_ID: u16 = 5;
        const WAL_ID_LAST_SEEN: u16 = 6;
        const SSTS: u16 = 8;
        const L0: u16 = 9;
        const COMPACTED: u16 = 10;
        const CHECKPOINTS: u16 = 12;
        const LAST_L0_SEQ: u16 = 13;
        const RECENT_SNAPSHOT_MIN_SEQ: u16 = 14;
        const SEGMENTS: u16 = 16;
        const SEGMENT_EXTRACTOR_NAME: u16 = 17;

        let trees = self.trees.iter().filter(|(_, tree)| !tree.is_empty());
        let segments = trees.map(|(prefix, tree)| segment(prefix, tree));
        let files = self.trees.values().flat_map(Tree::all_files);

        encode(vec![
            (INITIALIZED, Byte(1)),
            (WRITER_EPOCH, U64(self.writer_epoch)),
            (COMPACTOR_EPOCH, U64(self.compactor_epoch)),
            (REPLAY_AFTER_WAL_ID, U64(self.replay_after_wal_id)),
            (WAL_ID_LAST_SEEN, U64(self.last_wal_id)),
            (SSTS, List(files.map(|view| file(&view.sst)).collect())),
            (CHECKPOINTS, List(self.checkpoints.iter().map(checkpoint).collect())),
            (LAST_L0_SEQ, U64(self.last_sequence)),
            (RECENT_SNAPSHOT_MIN_SEQ, U64(self.last_sequence)),
            (SEGMENTS, List(segments.collect())),
            (SEGMENT_EXTRACTOR_NAME, Text(extractor_name.to_owned())),
            // There are no L0 files or runs outside of segments.
            (L0, List(Vec::new())),
            (COMPACTED, List(Vec::new())),
        ])
    }

    /// Encodes an empty list of compactions: the earlier ones may name files that are gone.
    pub(crate) fn encode_compactions(&self) -> Bytes {
        const COMPACTOR_EPOCH: u16 = 0;
        const RECENT_COMPACTIONS: u16 = 1;

        encode(vec![(COMPACTOR_EPOCH, U64(self.compactor_epoch)), (RECENT_COMPACTIONS, List(Vec::new()))])
    }
}

fn segment(prefix: &Bytes, tree: &Tree) -> Value {
    const PREFIX: u16 = 0;
    const L0: u16 = 2;
    const COMPACTED: u16 = 3;

    let runs = tree.runs.iter().map(sorted_run);
    Table(vec![(PREFIX, Data(prefix.clone())), (L0, views(&tree.l0)), (COMPACTED, List(runs.collect()))])
}

fn sorted_run(run: &SortedRun) -> Value {
    const ID: u16 = 0;
    const SSTS: u16 = 1;

    Table(vec![(ID, U32(run.id)), (SSTS, views(&run.files))])
}

fn views(views: &[SsTableView]) -> Value {
    List(views.iter().map(view).collect())
}

fn view(view: &SsTableView) -> Value {
    const ID: u16 = 0;
    const SST_ID: u16 = 1;

    Table(vec![(ID, ulid(view.id.0)), (SST_ID, ulid(view.sst.id.value().0))])
}

fn ulid(bits: u128) -> Value {
    const HIGH: u16 = 0;
    const LOW: u16 = 1;

    Table(vec![(HIGH, U64((bits >> 64) as u64)), (LOW, U64(bits as u64))])
}

fn checkpoint(Checkpoint { id, manifest_id, created_seconds, name }: &Checkpoint) -> Value {
    const ID: u16 = 0;
    const MANIFEST_ID: u16 = 1;
    const CREATE_TIME_S: u16 = 3;
    const NAME: u16 = 6;

    Table(vec![
        (ID, ulid(id.as_u128())),
        (MANIFEST_ID, U64(*manifest_id)),
        (CREATE_TIME_S, U32(*created_seconds)),
        (NAME, Text(name.clone())),
    ])
}

fn file(handle: &SsTableHandle) -> Value {
    const ID: u16 = 0;
    const INFO: u16 = 1;
    const FORMAT_VERSION: u16 = 2;

    Table(vec![(ID, ulid(handle.id.value().0)), (INFO, file_info(handle)), (FORMAT_VERSION, U16(FORMAT_VERSION_2))])
}

/// The places of a file's parts, and its first and last key.
fn file_info(SsTableHandle { info, .. }: &SsTableHandle) -> Value {
    const FIRST_ENTRY: u16 = 0;
    const INDEX_OFFSET: u16 = 1;
    const INDEX_LEN: u16 = 2;
    const FILTER_OFFSET: u16 = 3;
    const FILTER_LEN: u16 = 4;
    const LAST_ENTRY: u16 = 7;
    const STATS_OFFSET: u16 = 8;
    const STATS_LEN: u16 = 9;
    const FILTER_FORMAT: u16 = 10;

    // SlateDB's default is the composite format.
    let filter_format = if info.filter_format == Default::default() { COMPOSITE_FILTER } else { LEGACY_FILTER };
    let mut fields = vec![
        (INDEX_OFFSET, U64(info.index_offset)),
        (INDEX_LEN, U64(info.index_len)),
        (FILTER_OFFSET, U64(info.filter_offset)),
        (FILTER_LEN, U64(info.filter_len)),
        (STATS_OFFSET, U64(info.stats_offset)),
        (STATS_LEN, U64(info.stats_len)),
        (FILTER_FORMAT, Byte(filter_format)),
    ];
    if let Some(key) = &info.first_entry {
        fields.push((FIRST_ENTRY, Data(key.clone())));
    }
    if let Some(key) = &info.last_entry {
        fields.push((LAST_ENTRY, Data(key.clone())));
    }

    Table(fields)
}

fn encode(fields: Vec<(u16, Value)>) -> Bytes {
    let mut builder = FlatBufferBuilder::new();
    let root = add_table(&mut builder, &fields);
    builder.finish_minimal(root);
    [&FORMAT_VERSION_2.to_be_bytes(), builder.finished_data()].concat().into()
}

/// Adds a value to the buffer, and returns its offset there. Returns `None` for a number, which is written with its table.
fn add(builder: &mut FlatBufferBuilder<'_>, value: &Value) -> Option<WIPOffset<UnionWIPOffset>> {
    match value {
        Byte(_) | U16(_) | U32(_) | U64(_) => None,
        Data(bytes) => Some(builder.create_vector(bytes).as_union_value()),
        Text(text) => Some(builder.create_string(text).as_union_value()),
        List(values) => {
            let offsets: Vec<_> = values.iter().filter_map(|value| add(builder, value)).collect();
            Some(builder.create_vector(&offsets).as_union_value())
        }
        Table(fields) => Some(add_table(builder, fields)),
    }
}

/// Adds a table to the buffer, and returns its offset there. It contains its numbers, and the offsets of its other values.
fn add_table(builder: &mut FlatBufferBuilder<'_>, fields: &[(u16, Value)]) -> WIPOffset<UnionWIPOffset> {
    // FlatBuffers requires nested values to be written before their table is started.
    let offsets: Vec<_> = fields.iter().map(|(_, value)| add(builder, value)).collect();
    let table = builder.start_table();
    for ((field, value), offset) in fields.iter().zip(offsets) {
        let slot = field_index_to_field_offset(*field);
        match *value {
            Byte(number) => builder.push_slot_always(slot, number),
            U16(number) => builder.push_slot_always(slot, number),
            U32(number) => builder.push_slot_always(slot, number),
            U64(number) => builder.push_slot_always(slot, number),
            Data(_) | Text(_) | Table(_) | List(_) => {
                builder.push_slot_always(slot, offset.expect("only numbers have no offset"));
            }
        }
    }
    builder.end_table(table).as_union_value()
}
