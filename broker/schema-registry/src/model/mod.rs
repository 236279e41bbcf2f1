//! A schema registry without I/O. Its REST API and its stored records are those of Confluent's registry.
//!
//! [`RegistryState`] is the result of the [`RegistryRecord`]s in the topic `_schemas`. A [`Request`] is answered from one state. If it
//! changes something, its [`Response`] has the records. That response is valid only if the records are appended directly after
//! the last record of that state.

mod api;
mod error;
mod record;
mod shared_map;
mod state;
mod stored_schema;
mod subject;
#[cfg(test)]
mod tests;
mod work;

pub use api::{Action, CheckedSchema, Context, Permissions, Request, Response};
pub use error::ApiError;
pub(crate) use error::code;
pub use record::{OwnerMark, RegistryRecord};
pub use state::RegistryState;
pub use work::Work;
