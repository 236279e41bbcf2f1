//! Requests and bytes for each kind of object.

use std::fmt::{self, Display, Formatter};
use std::ops::{Index, IndexMut};

use crate::bench::mib;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ObjectKind {
    Wal,
    /// SlateDB's L0 files and sorted runs.
    Compacted,
    /// Data objects.
    Records,
    Manifest,
    Other,
}

impl ObjectKind {
    const ALL: [Self; 5] = [Self::Wal, Self::Compacted, Self::Records, Self::Manifest, Self::Other];

    fn name(self) -> &'static str {
        match self {
            Self::Wal => "wal",
            Self::Compacted => "compacted",
            Self::Records => "records",
            Self::Manifest => "manifest",
            Self::Other => "other",
        }
    }

    /// Finds the kind by the folders of a key or of a listing's prefix.
    pub(super) fn of(key: &str) -> Self {
        Self::ALL.into_iter().find(|kind| key.split('/').any(|folder| folder == kind.name())).unwrap_or(Self::Other)
    }
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Traffic {
    /// PUT requests. Each request of a multipart upload counts.
    pub puts: u64,
    pub written_bytes: u64,
    /// GET and HEAD requests.
    pub gets: u64,
    pub read_bytes: u64,
    pub lists: u64,
    pub deleted_objects: u64,
}

impl Traffic {
    fn combine(self, other: Self, operation: fn(u64, u64) -> u64) -> Self {
        Self {
            puts: operation(self.puts, other.puts),
            written_bytes: operation(self.written_bytes, other.written_bytes),
            gets: operation(self.gets, other.gets),
            read_bytes: operation(self.read_bytes, other.read_bytes),
            lists: operation(self.lists, other.lists),
            deleted_objects: operation(self.deleted_objects, other.deleted_objects),
        }
    }
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Counts([Traffic; ObjectKind::ALL.len()]);

impl Counts {
    pub fn total(&self) -> Traffic {
        self.0.iter().fold(Traffic::default(), |sum, one| sum.combine(*one, u64::saturating_add))
    }

    pub fn since(&self, earlier: &Self) -> Self {
        Self(std::array::from_fn(|kind| self.0[kind].combine(earlier.0[kind], u64::saturating_sub)))
    }
}

impl Index<ObjectKind> for Counts {
    type Output = Traffic;

    fn index(&self, kind: ObjectKind) -> &Traffic {
        &self.0[kind as usize]
    }
}

impl IndexMut<ObjectKind> for Counts {
    fn index_mut(&mut self, kind: ObjectKind) -> &mut Traffic {
        &mut self.0[kind as usize]
    }
}

/// A line for each kind of object with requests.
impl Display for Counts {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        for kind in ObjectKind::ALL.into_iter().filter(|kind| self[*kind] != Traffic::default()) {
            let Traffic { puts, written_bytes, gets, read_bytes, lists, deleted_objects } = self[kind];
            let name = kind.name();
            let written = mib(written_bytes);
            let read = mib(read_bytes);
            write!(f, "    {name:<10} {puts:>7} PUT {written:>9.1} MiB {gets:>7} GET {read:>9.1} MiB ")?;
            writeln!(f, "{lists:>6} LIST {deleted_objects:>6} deleted")?;
        }
        Ok(())
    }
}
