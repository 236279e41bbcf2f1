//! What earlier releases offered and stored still works.

mod format;
mod interfaces;
