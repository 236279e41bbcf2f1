//! The empty batches that stand for the gaps of a mirrored partition.

use bytes::Bytes;

use super::{StoreFixture, append, batch, bytes_of, created, options, read_all, wait_durable};
use crate::mirrored_batch::gap_batch;
use crate::store::{FlushTiming, Offset, PartitionStore, ReadRange, StoreError};

/// Widths of gaps around the limits of a batch's offset delta and of an index entry.
pub const GAP_WIDTHS: [Offset; 7] = [1, 1_000, (1 << 31) - 1, 1 << 31, (1 << 31) + 1, (1 << 32) + 5, 1 << 50];

pub fn gap(offsets: std::ops::Range<Offset>) -> Bytes {
    Bytes::copy_from_slice(&gap_batch(offsets).encode())
}

/// Appends gaps of all widths between records, and first and last. Returns each batch with its first offset, and the end.
pub async fn fill_with_gaps(handle: &dyn PartitionStore) -> (Vec<(Offset, Bytes)>, Offset) {
    let mut made = Vec::new();
    let mut end = 0;
    let mut push = |make: &dyn Fn(Offset) -> Bytes| {
        let bytes = make(end);
        made.push((end, bytes.clone()));
        end = append(handle, &bytes, FlushTiming::Soon).expect("appended") + 1;
    };
    for (time, width) in (1..).zip(GAP_WIDTHS.into_iter().rev()) {
        push(&|from| gap(from..from + width));
        push(&|from| batch(from, 2, time, 40));
    }
    push(&|from| gap(from..from + 3));
    push(&|from| gap(from..1 << 62));
    wait_durable(handle, end).await;
    (made, end)
}

pub fn joined(batches: &[(Offset, Bytes)]) -> Vec<u8> {
    batches.iter().flat_map(|(_, bytes)| bytes.to_vec()).collect()
}

/// Reads from the first, a middle and the last offset of each batch.
pub async fn assert_readable(handle: &dyn PartitionStore, made: &[(Offset, Bytes)], end: Offset) {
    for max_bytes in [1, 300, 1 << 20] {
        assert!(read_all(handle, made[0].0, end, max_bytes).await == joined(made), "portions of {max_bytes}");
    }
    for (index, (first, bytes)) in made.iter().enumerate() {
        let next = made.get(index + 1).map_or(end, |(next, _)| *next);
        for from in [*first, first + (next - first) / 2, next - 1] {
            let slice =
                handle.read(ReadRange { from, until: end, max_bytes: 1, at_least_one: true }).await.expect("read");
            assert!(bytes_of(&slice) == *bytes && slice.next_offset == next, "from {from}");
        }
    }
}

pub(super) async fn gaps_of_any_width(fixture: &dyn StoreFixture) {
    let store = fixture.open().await;
    let (id, (handle, _)) = created(&*store, options(1 << 20)).await;
    let (made, end) = fill_with_gaps(&*handle).await;
    assert_readable(&*handle, &made, end).await;
    for wrong in [gap(end + 1..end + (1 << 40)), gap(end - 1..end + (1 << 40)), gap(end + 1..end + 2)] {
        let refused = append(&*handle, &wrong, FlushTiming::Now);
        assert!(matches!(refused, Err(StoreError::Rejected(_))), "a gap begins at the log end");
    }
    let (handle, loaded) = store.open(id, options(1 << 20)).await.expect("opened again");
    assert_eq!(loaded.end, end);
    store.close().await.expect("closed");
    drop((store, handle));
    let store = fixture.open().await;
    let (handle, loaded) = store.open(id, options(1 << 20)).await.expect("opened after a restart");
    assert_eq!((loaded.log_start, loaded.end), (0, end));
    assert_readable(&*handle, &made, end).await;
    for (time, (first, _)) in (1..=GAP_WIDTHS.len() as i64).zip(made.iter().skip(1).step_by(2)) {
        assert!(handle.seek_time(time).await.expect("sought").is_some_and(|found| found <= *first), "time {time}");
    }
    append(&*handle, &batch(end, 1, 0, 0), FlushTiming::Now).expect("records follow the largest gap");
    store.close().await.expect("closed");
}

pub(super) async fn gaps_are_trimmed_and_replaced(fixture: &dyn StoreFixture) {
    let store = fixture.open().await;
    let (id, (handle, _)) = created(&*store, options(1 << 20)).await;
    let (made, end) = fill_with_gaps(&*handle).await;
    handle.roll().expect("rolled");
    handle.trim(1 << 40).await.expect("trimmed into the first gap");
    assert!(read_all(&*handle, 1 << 40, end, 1 << 20).await == joined(&made));
    // The replacement keeps only the last empty batch, as compaction does.
    let is_kept = |(first, bytes): &&(Offset, Bytes)| bytes.len() > gap(0..1).len() || *first == made[made.len() - 1].0;
    let kept: Vec<_> = made.iter().filter(is_kept).cloned().collect();
    for segment in handle.segments().into_iter().filter(|segment| segment.closed) {
        let inside = kept.iter().filter(|(first, _)| segment.offsets.contains(first));
        let batches: Vec<_> = inside.map(|(_, bytes)| Ok(bytes.clone())).collect();
        handle.replace(segment.offsets, Box::new(batches.into_iter())).await.expect("replaced");
    }
    assert!(read_all(&*handle, 1 << 40, end, 1 << 20).await == joined(&kept));
    store.close().await.expect("closed");
    drop((store, handle));
    let store = fixture.open().await;
    let (handle, loaded) = store.open(id, options(1 << 20)).await.expect("opened after a restart");
    assert_eq!((loaded.log_start, loaded.end), (1 << 40, end));
    assert!(read_all(&*handle, 1 << 40, end, 100).await == joined(&kept));
    store.close().await.expect("closed");
}
