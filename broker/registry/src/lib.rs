//! A schema registry with the REST API and the stored records of Confluent's, without I/O.
//!
//! [`RegistryState`] is the result of the [`RegistryRecord`]s in the topic `_schemas`. A [`Request`] is answered from one state. If it
//! changes something, its [`Response`] has the records, and counts only if they directly follow that state in the topic.

mod api;
mod error;
mod record;
mod state;
mod stored_schema;
mod subject;
#[cfg(test)]
mod tests;

pub use api::{Action, Permissions, Request, Response};
pub use error::ApiError;
pub use record::{OwnerMark, RegistryRecord};
pub use state::RegistryState;

/// The topic with all schemas, configs and modes.
pub const SCHEMAS_TOPIC: &str = "_schemas";
