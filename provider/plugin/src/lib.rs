//! Terraform's plugin protocol, version 6: everything between Terraform and a provider's own logic.
//!
//! A provider implements [`Provider`], [`Resource`], [`DataSource`] and [`Function`] with a [`Schema`] and a typed model for
//! each, and calls [`serve()`]. This layer does the handshake, mutual TLS, the wire encoding, the part of planning that follows
//! from the schema, and the RPCs. It knows nothing of Kafka.

mod checked;
mod codec;
mod diagnostics;
mod function;
mod handshake;
mod list;
mod logging;
mod model;
mod plan;
mod plugin_services;
mod provider;
mod router;
mod schema;
mod serve;
mod server;
mod tls;
mod types;
mod value;
mod wire;

#[cfg(test)]
mod interruption_tests;
#[cfg(test)]
mod transport_tests;

/// Generated from `proto/`.
pub(crate) mod proto {
    #![allow(missing_docs, unreachable_pub, clippy::all)]
    pub(crate) mod tfplugin6 {
        tonic::include_proto!("tfplugin6");
    }
    pub(crate) mod plugin {
        tonic::include_proto!("plugin");
    }
    pub(crate) mod health {
        tonic::include_proto!("grpc.health.v1");
    }
}

pub use diagnostics::{AttributePath, Diagnostic, Diagnostics, PathStep, Severity};
pub use function::{Function, FunctionError, Parameter, Signature};
pub use list::{ListResource, Listing};
pub use model::ModelAttributes;
pub use model::{Field, StringSet, TypedValue};
pub use plan::ResourcePlan;
#[cfg(any(test, feature = "testing"))]
pub use plan::{plan_by_schema, plan_model};
pub use provider::{DataSource, DynDataSource, DynResource, PrivateState, Provider, Resource, ResourceOutcome};
pub use schema::{Attribute, AttributeShape, NestingMode, Schema};
pub use serve::serve;
pub use types::Type;
pub use value::{Number, Value};
pub use wire::WireError;
