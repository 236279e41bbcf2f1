//! Keeps one task from harming the others.

mod essential;
mod off_worker;
#[cfg(any(test, feature = "testing"))]
pub mod testing;

pub use essential::{essential, on_essential_panic, panic_in_test, run_essential};
pub use off_worker::{off_worker, off_worker_if};
