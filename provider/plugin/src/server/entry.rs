//! A type of resource or data source with its codec: the steps that several RPCs share.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use tonic::Status;

use super::{decoded, encoded, not_null};
use crate::codec::{Codec, Origin, Received};
use crate::proto::tfplugin6::{self, DiagnosticsResponse, DynamicValue, ReadDataSourceRequest, ReadDataSourceResponse};
use crate::{Diagnostic, Diagnostics, DynDataSource, DynResource, ResourcePlan, Schema, Value, plan};

/// A type of resource or data source with its schema, which is made once.
pub(super) struct TypeEntry<T: ?Sized> {
    pub(super) handler: Arc<T>,
    pub(super) codec: Codec,
}

impl<T: ?Sized> TypeEntry<T> {
    pub(super) fn new(handler: Arc<T>, schema: Schema) -> Self {
        Self { handler, codec: Codec::new(schema) }
    }

    pub(super) fn decode_config(&self, config: Option<&DynamicValue>) -> Result<Received, Status> {
        decoded(self.codec.decode(config, Origin::Config))
    }

    pub(super) fn decode_state(&self, state: Option<&DynamicValue>) -> Result<Received, Status> {
        decoded(self.codec.decode(state, Origin::State))
    }

    pub(super) fn encode(&self, state: &Value, earlier: &[&Received]) -> Result<Option<DynamicValue>, Status> {
        encoded(self.codec.encode(state, earlier))
    }
}

impl TypeEntry<dyn DynResource> {
    /// Sets each required write-only object that the configuration leaves out to what `value_of` returns for its name.
    pub(super) fn complete_config(&self, config: &mut Received, value_of: impl Fn(&str) -> Value) {
        for attribute in self.codec.write_only_objects() {
            if attribute.required && !config.value.is_null() && config.value.attr(attribute.name).is_null() {
                config.value.set_attr(attribute.name, value_of(attribute.name));
            }
        }
    }

    /// Makes the plan of a create or an update, as far as it follows from the schema.
    pub(super) fn plan_by_schema(
        &self,
        prior: &Value,
        mut proposed: Value,
        config: &mut Received,
    ) -> ResourcePlan<Value> {
        for attribute in self.codec.write_only_objects() {
            let name = attribute.name;
            if attribute.required && config.value.attr(name).is_null() {
                if prior.is_null() {
                    config.errors.push(Diagnostic::error("Missing argument", format!("A new resource needs {name}.")));
                }
                config.value.set_attr(name, prior.attr(name).clone());
            }
            proposed.set_attr(name, config.value.attr(name).clone());
        }
        plan::plan_by_schema(&self.codec.schema, not_null(prior.clone()), &proposed, config.value.clone())
    }
}

impl TypeEntry<dyn DynDataSource> {
    pub(super) fn validate(&self, config: Option<&DynamicValue>) -> Result<DiagnosticsResponse, Status> {
        let diagnostics = validate_with(self.decode_config(config)?, |config| self.handler.validate(config));
        Ok(DiagnosticsResponse { diagnostics: diagnostics.to_wire() })
    }

    pub(super) async fn read(&self, request: &ReadDataSourceRequest) -> Result<ReadDataSourceResponse, Status> {
        let config = self.decode_config(request.config.as_ref())?;
        let mut response = ReadDataSourceResponse::default();
        match self.handler.read(config.value.clone()).await {
            Ok(state) => response.state = self.encode(&state, &[&config])?,
            Err(error) => response.diagnostics = Diagnostics::from(error).to_wire(),
        }
        Ok(response)
    }
}

/// The errors in the checked objects of a configuration. Without any, the result of the provider's own validation.
pub(super) fn validate_with(config: Received, validate: impl FnOnce(Value) -> Diagnostics) -> Diagnostics {
    if config.errors.has_errors() { config.errors } else { validate(config.value) }
}

pub(super) fn data_source_entries(
    handlers: Vec<Arc<dyn DynDataSource>>,
) -> BTreeMap<String, TypeEntry<dyn DynDataSource>> {
    let mut entries = BTreeMap::new();
    for handler in handlers {
        let schema = handler.schema();
        entries.insert(handler.type_name().to_owned(), TypeEntry::new(handler, schema));
    }
    entries
}

pub(super) fn schemas_on_wire<T: ?Sized>(
    entries: &BTreeMap<String, TypeEntry<T>>,
) -> HashMap<String, tfplugin6::Schema> {
    entries.iter().map(|(name, entry)| (name.clone(), entry.codec.schema.to_wire())).collect()
}
