//! Compares what a consumer of committed records gets from a source and from its mirror.

use std::collections::BTreeMap;

use anyhow::{Result, ensure};
use lockgate_harness::kcat::{Kcat, KcatRecord};
use lockgate_harness::operator::Operator;

/// Both sides have the same records, with partition, offset, timestamp, key, value and headers. Returns them.
pub(super) fn same_records(source: &Kcat, target: &Kcat, topic: &str) -> Result<Vec<KcatRecord>> {
    let expected = source.read(topic)?;
    let found = target.read(topic)?;
    let different = expected.iter().zip(&found).find(|(expected, found)| expected != found);
    ensure!(different.is_none(), "{topic} differs between source and mirror: {different:#?}");
    ensure!(expected.len() == found.len(), "{topic} has {} records instead of {}", found.len(), expected.len());
    Ok(found)
}

/// Compares topics that each side compacts or trims by itself. Returns the number of offsets that both hold.
pub(super) fn same_at_common_offsets(source: &[KcatRecord], target: &[KcatRecord]) -> Result<usize> {
    let by_offset: BTreeMap<_, _> = source.iter().map(|record| ((record.partition, record.offset), record)).collect();
    let pairs = target.iter().filter_map(|found| Some((*by_offset.get(&(found.partition, found.offset))?, found)));
    let different = pairs.clone().find(|(expected, found)| expected != found);
    ensure!(different.is_none(), "source and mirror differ at an offset: {different:#?}");
    Ok(pairs.count())
}

/// The last value of each key that is not deleted.
pub(super) fn last_values(records: &[KcatRecord]) -> BTreeMap<Option<&str>, &str> {
    let last: BTreeMap<_, _> =
        records.iter().map(|record| (record.key.as_deref(), record.payload.as_deref())).collect();
    last.into_iter().filter_map(|(key, value)| Some((key, value?))).collect()
}

/// The committed offsets of a group with their metadata, by the partitions' names.
pub(super) fn committed(operator: &Operator, group: &str) -> Result<BTreeMap<String, (i64, String)>> {
    let offsets = operator.wait(operator.admin().committed_offsets(group))?;
    let offsets = offsets.into_iter().map(|(partition, committed)| {
        let committed = committed?;
        Ok((partition.to_string(), (committed.offset, committed.metadata.unwrap_or_default())))
    });
    offsets.collect()
}

pub(super) fn values(records: &[KcatRecord]) -> Vec<&str> {
    records.iter().map(KcatRecord::value).collect()
}
