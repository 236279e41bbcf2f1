//! The global allocator on systems with glibc: mimalloc for small blocks, where it is faster, and glibc for large ones.
//!
//! mimalloc rounds a large block up by as much as a quarter, and reuses free memory only for blocks of the same size.
//! Batches, their copies and merges have different sizes, so each would keep its own peak of memory. glibc joins free
//! blocks and reuses them for any size.
//!
//! glibc keeps freed memory. A background thread *trims* its heap, which returns that memory to the system, when most
//! of the heap is free.

use std::alloc::{GlobalAlloc, Layout, System};
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::{self, Thread};
use std::time::Duration;

use mimalloc::MiMalloc;

const MAX_SMALL_BYTES: usize = 8 << 10;
/// glibc takes blocks below this size from its heap, instead of calling `mmap` for each. It accepts no larger value.
const MMAP_THRESHOLD_BYTES: i32 = 32 << 20;
/// Free memory at the end of the heap that is kept between bursts.
const TRIM_THRESHOLD_BYTES: i32 = 256 << 20;
/// Limits the number of glibc's arenas. More arenas mean less lock contention, but each keeps its own free memory.
const CORES_PER_ARENA: usize = 4;
/// The time between the freeing of a large block and the check whether memory can go back to the system.
const TRIM_DELAY: Duration = Duration::from_secs(10);

/// The thread sleeps until a large block is freed, so that it does not wake an idle broker.
static TRIM_THREAD: OnceLock<Thread> = OnceLock::new();
/// Whether a large block was freed since the last check. It saves waking the thread for each block.
static HAS_FREED: AtomicBool = AtomicBool::new(false);

pub(crate) struct Allocator;

fn is_small(size: usize) -> bool {
    size <= MAX_SMALL_BYTES
}

// SAFETY: the size of a block decides its allocator, and callers pass that size again to resize or free it.
unsafe impl GlobalAlloc for Allocator {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        unsafe { if is_small(layout.size()) { MiMalloc.alloc(layout) } else { System.alloc(layout) } }
    }

    unsafe fn alloc_zeroed(&self, layout: Layout) -> *mut u8 {
        unsafe { if is_small(layout.size()) { MiMalloc.alloc_zeroed(layout) } else { System.alloc_zeroed(layout) } }
    }

    unsafe fn dealloc(&self, block: *mut u8, layout: Layout) {
        if is_small(layout.size()) {
            return unsafe { MiMalloc.dealloc(block, layout) };
        }

        unsafe { System.dealloc(block, layout) };
        if !HAS_FREED.load(Ordering::Relaxed)
            && let Some(thread) = TRIM_THREAD.get()
        {
            HAS_FREED.store(true, Ordering::Relaxed);
            thread.unpark();
        }
    }

    unsafe fn realloc(&self, block: *mut u8, layout: Layout, new_size: usize) -> *mut u8 {
        match (is_small(layout.size()), is_small(new_size)) {
            (true, true) => unsafe { MiMalloc.realloc(block, layout, new_size) },
            (false, false) => unsafe { System.realloc(block, layout, new_size) },
            // The block moves to the other allocator.
            // SAFETY: the caller guarantees that the new size is valid with this alignment.
            (true, false) | (false, true) => unsafe {
                let new_block = self.alloc(Layout::from_size_align_unchecked(new_size, layout.align()));
                if !new_block.is_null() {
                    new_block.copy_from_nonoverlapping(block, new_size.min(layout.size()));
                    self.dealloc(block, layout);
                }
                new_block
            },
        }
    }
}

/// Sets glibc's options for a broker, and starts the thread that returns free memory. Call it before other threads start.
pub(crate) fn start() {
    let arenas = thread::available_parallelism().map_or(1, |cores| cores.get().div_ceil(CORES_PER_ARENA));
    // SAFETY: `mallopt` takes only numbers. Its result is ignored, since a refused option costs only memory or time.
    unsafe {
        libc::mallopt(libc::M_ARENA_MAX, arenas as i32);
        libc::mallopt(libc::M_MMAP_THRESHOLD, MMAP_THRESHOLD_BYTES);
        libc::mallopt(libc::M_TRIM_THRESHOLD, TRIM_THRESHOLD_BYTES);
    }

    if let Ok(handle) = thread::Builder::new().name("trim".to_owned()).spawn(trim_after_frees) {
        _ = TRIM_THREAD.set(handle.thread().clone());
    }
}

fn trim_after_frees() {
    loop {
        thread::park();
        thread::sleep(TRIM_DELAY);
        HAS_FREED.store(false, Ordering::Relaxed);
        trim_if_mostly_free();
    }
}

/// Trims the heap if more than half of it is free. Otherwise the broker is busy, and would soon need the memory again.
fn trim_if_mostly_free() {
    // SAFETY: both functions take glibc's locks, and touch no block that is in use.
    unsafe {
        // `mallinfo2` would need glibc 2.33. The counters of `mallinfo` wrap above 4 GiB, which only causes or delays a trim.
        let heap = libc::mallinfo();
        let free_bytes = heap.fordblks as u32;
        let used_bytes = heap.uordblks as u32;
        if free_bytes > used_bytes {
            libc::malloc_trim(0);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn block_keeps_content_and_alignment_when_it_changes_allocator() {
        #[derive(Clone, Debug, PartialEq)]
        #[repr(align(64))]
        struct Aligned(usize);

        let mut items = Vec::new();
        for count in [1, 128, 129, 100_000, 129, 128, 1] {
            let known = items.len();
            items.extend((known..count).map(Aligned));
            items.truncate(count);
            items.shrink_to_fit();
            assert!(items.as_ptr().is_aligned());
            assert!(items.iter().map(|item| item.0).eq(0..count), "{count} items");
        }
    }

    #[test]
    fn trim_returns_free_memory_below_a_block_in_use() {
        let resident_pages = || -> usize {
            let text = std::fs::read_to_string("/proc/self/statm").unwrap();
            text.split(' ').nth(1).unwrap().parse().unwrap()
        };
        let mut blocks: Vec<_> = (0..4096).map(|_| vec![1_u8; 32 << 10]).collect();
        let last = blocks.pop();
        drop(std::hint::black_box(blocks));
        let before = resident_pages();
        trim_if_mostly_free();
        assert!(resident_pages() < before / 2, "{} of {before} pages are left", resident_pages());
        drop(std::hint::black_box(last));
    }
}
