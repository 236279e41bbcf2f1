//! Code that the broker, the command line and the provider share. It depends on none of our other crates.

mod backoff;
pub mod clock;
pub mod crypto;
pub mod display;
pub mod duration;
pub mod format;
pub mod hcl;
pub mod holdings;
pub mod limits;
pub mod listeners;
pub mod names;
pub mod pem;
pub mod previous_release;
mod secret;
pub mod tasks;
pub mod text;
pub mod ticks;
pub mod tiered_storage;
pub mod varint;
pub mod version;

pub use backoff::Backoff;
pub use secret::{Secret, serialize_exposed};
