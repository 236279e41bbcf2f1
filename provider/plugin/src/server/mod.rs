//! The RPCs of the plugin protocol: each decodes its request, calls the provider, and encodes the response.
//!
//! There are two kinds of errors. A [`Diagnostic`] is meant for the user, and is part of a successful response. A [`Status`]
//! fails the RPC, and means that the request or the provider itself is faulty.
//!
//! A null state stands for a resource that does not exist: the prior state of a create, or the planned state of a
//! delete.
//!
//! Our copy of the protocol uses some request types, such as `ReadDataSourceRequest`, for several RPCs.

mod entry;
mod upgrades;

use std::collections::{BTreeMap, HashMap};
use std::hash::{BuildHasher, RandomState};
use std::sync::Arc;

use tonic::{Request, Response, Status, async_trait};

use self::entry::{TypeEntry, data_source_entries, schemas_on_wire, validate_with};
use self::upgrades::{StoredState, Upgrades, set_resource_token};
use crate::codec::{Codec, Origin};
use crate::list::ListEntry;
use crate::proto::tfplugin6::provider_server::Provider as ProviderRpc;
use crate::proto::tfplugin6::*;
use crate::provider::DynProvider;
use crate::{
    AttributePath, Diagnostic, Diagnostics, DynDataSource, DynResource, PrivateState, Provider, ResourceOutcome,
    Schema, Signature, Type, Value, WireError, wire,
};

type RpcResult<T> = Result<Response<T>, Status>;

/// The key in a private state for the token of the process that has created the resource.
const CREATOR_TOKEN_KEY: &str = "created_by";

/// A function with its signature, which is made once.
struct FunctionEntry {
    handler: Arc<dyn super::Function>,
    signature: Signature,
}

/// The result of an import or a move.
enum ImportOutcome {
    Imported(ImportedResource),
    /// The provider has refused, with an error for the user.
    Refused(Diagnostics),
}

pub(super) struct GrpcProvider {
    provider: Box<dyn DynProvider>,
    codec: Codec,
    resources: BTreeMap<String, TypeEntry<dyn DynResource>>,
    data_sources: BTreeMap<String, TypeEntry<dyn DynDataSource>>,
    ephemeral_resources: BTreeMap<String, TypeEntry<dyn DynDataSource>>,
    lists: BTreeMap<String, ListEntry>,
    functions: BTreeMap<String, FunctionEntry>,
    /// A random name of this process. The process id would not do, because it repeats in containers.
    process_token: String,
    upgrades: Upgrades,
}

impl GrpcProvider {
    pub(super) fn new(provider: impl Provider) -> Self {
        let resources = provider.resources().into_iter().map(|handler| {
            let schema = handler.schema();
            (handler.type_name().to_owned(), TypeEntry::new(handler, schema))
        });
        let lists =
            provider.lists().into_iter().map(|handler| (handler.type_name().to_owned(), ListEntry::new(handler)));
        let functions = provider.functions().into_iter().map(|handler| {
            let signature = handler.signature();
            (handler.name().to_owned(), FunctionEntry { handler, signature })
        });

        Self {
            functions: functions.collect(),
            resources: resources.collect(),
            data_sources: data_source_entries(provider.data_sources()),
            ephemeral_resources: data_source_entries(provider.ephemeral_resources()),
            lists: lists.collect(),
            codec: Codec::new(provider.schema()),
            provider: Box::new(provider),
            process_token: random_token(),
            upgrades: Upgrades::default(),
        }
    }

    /// Marks a new resource as created by this process, for [`Self::detect_reuse`].
    fn mark_created_here(&self, private: &mut PrivateState) {
        private.set(CREATOR_TOKEN_KEY, &self.process_token);
    }

    /// Tells the provider if a read or plan is for a resource that this very process has created. Terraform then reuses the
    /// process for several runs, as `terraform test` may.
    fn detect_reuse(&self, private: &PrivateState) {
        if private.get(CREATOR_TOKEN_KEY) == Some(&self.process_token) {
            self.provider.set_reused();
        }
    }

    fn stored_state(&self, type_name: &str, state: &Value) -> Result<StoredState, Status> {
        let encoded = self.resource(type_name)?.encode(state, &[])?.unwrap_or_default().msgpack;
        Ok(StoredState { type_name: type_name.to_owned(), encoded })
    }

    fn functions_on_wire(&self) -> HashMap<String, Function> {
        self.functions.iter().map(|(name, entry)| (name.clone(), entry.signature.to_wire())).collect()
    }

    fn resource(&self, name: &str) -> Result<&TypeEntry<dyn DynResource>, Status> {
        self.resources.get(name).ok_or_else(|| Status::invalid_argument(format!("unknown resource type {name:?}")))
    }

    fn list(&self, name: &str) -> Result<&ListEntry, Status> {
        self.lists.get(name).ok_or_else(|| Status::invalid_argument(format!("{name:?} has no identity")))
    }

    /// The encoded identity of a resource; `None` if its type has no identities, or if the state does not tell the identity.
    fn identity(&self, name: &str, state: &Value) -> Result<Option<ResourceIdentityData>, Status> {
        match self.lists.get(name) {
            Some(list) => list.identity(state),
            None => Ok(None),
        }
    }

    /// Makes the first state of an import or a move. `id_lookup` has the import id, or the reason why the provider found none.
    async fn import(&self, type_name: String, id_lookup: Result<String, Diagnostic>) -> Result<ImportOutcome, Status> {
        let entry = self.resource(&type_name)?;
        let id = match id_lookup {
            Ok(id) => id,
            Err(error) => return Ok(ImportOutcome::Refused(error.into())),
        };
        let state = match entry.handler.import(&id).await {
            Ok(state) => state,
            Err(error) => return Ok(ImportOutcome::Refused(error.into())),
        };

        let identity = self.identity(&type_name, &state)?;
        let resource = ImportedResource { type_name, state: entry.encode(&state, &[])?, private: Vec::new(), identity };
        Ok(ImportOutcome::Imported(resource))
    }

    fn ephemeral_resource(&self, name: &str) -> Result<&TypeEntry<dyn DynDataSource>, Status> {
        self.ephemeral_resources
            .get(name)
            .ok_or_else(|| Status::invalid_argument(format!("unknown ephemeral resource {name:?}")))
    }

    fn data_source(&self, name: &str) -> Result<&TypeEntry<dyn DynDataSource>, Status> {
        self.data_sources.get(name).ok_or_else(|| Status::invalid_argument(format!("unknown data source {name:?}")))
    }
}

fn random_token() -> String {
    // Each `RandomState` has random keys, so even the hash of a constant is a random number.
    RandomState::new().hash_one(()).to_string()
}

fn decode(value: Option<&DynamicValue>, kind: &Type) -> Result<Value, Status> {
    decoded(wire::decode(value, kind))
}

fn decoded<T>(result: Result<T, WireError>) -> Result<T, Status> {
    result.map_err(|error| Status::invalid_argument(format!("Terraform sent an invalid value: {error}")))
}

pub(super) fn encode(value: &Value, kind: &Type) -> Result<Option<DynamicValue>, Status> {
    encoded(wire::encode(value, kind))
}

/// An encoded value for a response. The result is always `Some`, because the fields of the generated messages are optional.
pub(super) fn encoded(result: Result<DynamicValue, WireError>) -> Result<Option<DynamicValue>, Status> {
    // Only a mistake in the provider makes a value that its own schema refuses.
    result.map(Some).map_err(|error| {
        Status::internal(format!("the provider returned a value that does not match its schema: {error}"))
    })
}

fn not_null(object: Value) -> Option<Value> {
    if object.is_null() { None } else { Some(object) }
}

fn decode_private(bytes: &[u8]) -> Result<PrivateState, Status> {
    PrivateState::decode(bytes).map_err(|e| Status::invalid_argument(format!("the private state is damaged: {e}")))
}

/// An error for each write-only attribute that is set. It is for Terraform before 1.11, which would store such values.
fn write_only_errors(attributes: &[super::Attribute], config: &Value) -> Diagnostics {
    let mut diagnostics = Diagnostics::new();
    for attribute in attributes {
        let name = attribute.name;
        if attribute.is_write_only() && !config.attr(name).is_null() {
            let detail = format!(
                "{name} is write-only, which needs Terraform 1.11 or later: this version would keep it in the state. \
                 Upgrade Terraform, or use an attribute that is not write-only."
            );
            let error = Diagnostic::error("Write-only attributes are not supported by this Terraform", detail);
            diagnostics.push(error.at(AttributePath::root(name)));
        }
    }
    diagnostics
}

#[async_trait]
impl ProviderRpc for GrpcProvider {
    async fn get_provider_schema(&self, _: Request<GetProviderSchemaRequest>) -> RpcResult<GetProviderSchemaResponse> {
        // A `list` block takes no arguments, so all lists have the same empty schema.
        let list_schema = Schema::new("", Vec::new());
        let list_resource_schemas = self.lists.keys().map(|name| (name.clone(), list_schema.to_wire())).collect();

        Ok(Response::new(GetProviderSchemaResponse {
            provider: Some(self.codec.schema.to_wire()),
            resource_schemas: schemas_on_wire(&self.resources),
            data_source_schemas: schemas_on_wire(&self.data_sources),
            ephemeral_resource_schemas: schemas_on_wire(&self.ephemeral_resources),
            list_resource_schemas,
            diagnostics: Vec::new(),
            server_capabilities: Some(ServerCapabilities {
                plan_destroy: true,
                get_provider_schema_optional: true,
                move_resource_state: true,
            }),
            functions: self.functions_on_wire(),
        }))
    }

    async fn validate_provider_config(
        &self,
        request: Request<ValidateProviderConfigRequest>,
    ) -> RpcResult<ValidateProviderConfigResponse> {
        let config = decoded(self.codec.decode(request.get_ref().config.as_ref(), Origin::Config))?;
        let diagnostics = validate_with(config, |config| self.provider.validate(config)).to_wire();
        Ok(Response::new(ValidateProviderConfigResponse { diagnostics }))
    }

    async fn configure_provider(&self, request: Request<ConfigureProviderRequest>) -> RpcResult<DiagnosticsResponse> {
        let request = request.into_inner();
        tracing::debug!(terraform = request.terraform_version, "provider configuration received");
        let config = decoded(self.codec.decode(request.config.as_ref(), Origin::Config))?;
        let diagnostics =
            if config.errors.has_errors() { config.errors } else { self.provider.configure(config.value).await };
        Ok(Response::new(DiagnosticsResponse { diagnostics: diagnostics.to_wire() }))
    }

    async fn validate_resource_config(
        &self,
        request: Request<ValidateConfigRequest>,
    ) -> RpcResult<DiagnosticsResponse> {
        let request = request.into_inner();
        let entry = self.resource(&request.type_name)?;
        let mut config = entry.decode_config(request.config.as_ref())?;

        let mut diagnostics = Diagnostics::new();
        if !request.client_capabilities.unwrap_or_default().write_only_attributes_allowed {
            diagnostics.extend(write_only_errors(entry.codec.schema.attributes(), &config.value));
        }

        // Only the plan has the state, whose value stands in for a missing one.
        entry.complete_config(&mut config, |_| Value::Unknown);
        diagnostics.extend(validate_with(config, |config| entry.handler.validate(config)));
        Ok(Response::new(DiagnosticsResponse { diagnostics: diagnostics.to_wire() }))
    }

    async fn validate_data_resource_config(
        &self,
        request: Request<ValidateConfigRequest>,
    ) -> RpcResult<DiagnosticsResponse> {
        let request = request.into_inner();
        self.data_source(&request.type_name)?.validate(request.config.as_ref()).map(Response::new)
    }

    async fn upgrade_resource_state(
        &self,
        request: Request<UpgradeResourceStateRequest>,
    ) -> RpcResult<UpgradeResourceStateResponse> {
        let request = request.into_inner();
        let entry = self.resource(&request.type_name)?;

        let mut response = UpgradeResourceStateResponse::default();
        if request.version > entry.codec.schema.version {
            let detail = format!(
                "The state of this {} has schema version {}, but this provider supports up to {}. Upgrade the provider.",
                request.type_name, request.version, entry.codec.schema.version
            );
            let error = Diagnostic::error("The state was written by a newer provider", detail);
            response.diagnostics = Diagnostics::from(error).to_wire();
            return Ok(Response::new(response));
        }

        let stored_json = request.raw_state.map(|raw| raw.json).unwrap_or_default();
        match entry.codec.decode_stored(&stored_json, request.version) {
            Ok(stored) => {
                let state = entry.handler.upgrade(stored.value.clone());
                response.upgraded_state = entry.encode(&state, &[&stored])?;
                if state != stored.value {
                    self.upgrades.note_change(self.stored_state(&request.type_name, &stored.value)?, state);
                }
            }
            Err(error) => {
                let error = Diagnostic::error("The stored state cannot be read", error.to_string());
                response.diagnostics = Diagnostics::from(error).to_wire();
            }
        }
        Ok(Response::new(response))
    }

    async fn read_resource(&self, request: Request<ReadResourceRequest>) -> RpcResult<ReadResourceResponse> {
        let request = request.into_inner();
        let entry = self.resource(&request.type_name)?;
        let prior = entry.decode_state(request.current_state.as_ref())?;
        let private = decode_private(&request.private)?;
        self.detect_reuse(&private);

        let stored = self.stored_state(&request.type_name, &prior.value)?;
        let upgraded = self.upgrades.ignored_result(&stored, &private).unwrap_or_else(|| prior.value.clone());
        let outcome = entry.handler.read(upgraded, private).await;
        let state = outcome.state.unwrap_or(Value::Null);
        Ok(Response::new(ReadResourceResponse {
            new_state: entry.encode(&state, &[&prior])?,
            identity: self.identity(&request.type_name, &state)?,
            diagnostics: outcome.diagnostics.to_wire(),
            private: outcome.private.encode(),
        }))
    }

    async fn plan_resource_change(
        &self,
        request: Request<PlanResourceChangeRequest>,
    ) -> RpcResult<PlanResourceChangeResponse> {
        let request = request.into_inner();
        let entry = self.resource(&request.type_name)?;
        let prior = entry.decode_state(request.prior_state.as_ref())?;
        let proposed = entry.decode_state(request.proposed_new_state.as_ref())?.value;
        let mut config = entry.decode_config(request.config.as_ref())?;
        let mut private = decode_private(&request.prior_private)?;
        self.detect_reuse(&private);

        let is_destroy = proposed.is_null();
        if is_destroy {
            self.upgrades.note_planned_destruction(&private);
            let diagnostics = entry.handler.plan_destroy(prior.value, &mut private).await.to_wire();
            return Ok(Response::new(PlanResourceChangeResponse {
                planned_state: entry.encode(&Value::Null, &[])?,
                planned_private: private.encode(),
                diagnostics,
                requires_replace: Vec::new(),
                identity: None,
            }));
        }

        // The schema adds defaults and unknown values to Terraform's proposal. The resource may then change that plan.
        let mut plan = entry.plan_by_schema(&prior.value, proposed, &mut config);
        if config.errors.has_errors() {
            let diagnostics = config.errors.to_wire();
            return Ok(Response::new(PlanResourceChangeResponse { diagnostics, ..Default::default() }));
        }

        let diagnostics = entry.handler.plan(&mut plan, &mut private).await.to_wire();
        Ok(Response::new(PlanResourceChangeResponse {
            planned_state: encoded(entry.codec.encode_plan(&plan.state, &prior, &config))?,
            identity: self.identity(&request.type_name, &plan.state)?,
            requires_replace: plan.requires_replace.iter().map(AttributePath::to_wire).collect(),
            planned_private: private.encode(),
            diagnostics,
        }))
    }

    async fn apply_resource_change(
        &self,
        request: Request<ApplyResourceChangeRequest>,
    ) -> RpcResult<ApplyResourceChangeResponse> {
        let request = request.into_inner();
        let entry = self.resource(&request.type_name)?;
        let prior = entry.decode_state(request.prior_state.as_ref())?;
        let planned = entry.decode_state(request.planned_state.as_ref())?;
        let mut config = entry.decode_config(request.config.as_ref())?;
        entry.complete_config(&mut config, |name| planned.value.attr(name).clone());
        let private = decode_private(&request.planned_private)?;

        let ResourceOutcome { state, private, diagnostics } = if planned.value.is_null() {
            entry.handler.delete(prior.value.clone(), private).await
        } else if prior.value.is_null() {
            let mut outcome = entry.handler.create(planned.value.clone(), config.value).await;
            self.mark_created_here(&mut outcome.private);
            set_resource_token(&mut outcome.private);
            outcome
        } else if planned.value == prior.value {
            // Only the type of a null in a checked object has changed.
            ResourceOutcome::new(Some(planned.value.clone()), private)
        } else {
            entry.handler.update(prior.value.clone(), planned.value.clone(), config.value, private).await
        };

        let state = state.unwrap_or(Value::Null);
        Ok(Response::new(ApplyResourceChangeResponse {
            new_state: entry.encode(&state, &[&planned, &prior])?,
            identity: self.identity(&request.type_name, &state)?,
            private: private.encode(),
            diagnostics: diagnostics.to_wire(),
        }))
    }

    async fn import_resource_state(
        &self,
        request: Request<ImportResourceStateRequest>,
    ) -> RpcResult<ImportResourceStateResponse> {
        let ImportResourceStateRequest { type_name, id, identity } = request.into_inner();
        // An import names its resource either by an id or by an identity.
        let id_lookup = match identity {
            Some(encoded_identity) if id.is_empty() => {
                let list = self.list(&type_name)?;
                let identity = decode(encoded_identity.data.as_ref(), &list.identity_type)?;
                list.import_id(&identity).await
            }
            _ => Ok(id),
        };

        let mut response = ImportResourceStateResponse::default();
        match self.import(type_name, id_lookup).await? {
            ImportOutcome::Imported(resource) => response.imported_resources = vec![resource],
            ImportOutcome::Refused(diagnostics) => response.diagnostics = diagnostics.to_wire(),
        }
        Ok(Response::new(response))
    }

    async fn move_resource_state(
        &self,
        request: Request<MoveResourceStateRequest>,
    ) -> RpcResult<MoveResourceStateResponse> {
        let MoveResourceStateRequest { source_type_name, source_state, target_type_name } = request.into_inner();
        let source_json = source_state.unwrap_or_default().json;
        let state = serde_json::from_slice(&source_json).unwrap_or(serde_json::Value::Null);
        let id_lookup = self.provider.moved_id(&source_type_name, &target_type_name, &state);

        let mut response = MoveResourceStateResponse::default();
        match self.import(target_type_name, id_lookup).await? {
            ImportOutcome::Imported(resource) => {
                response.state = resource.state;
                response.identity = resource.identity;
            }
            ImportOutcome::Refused(diagnostics) => response.diagnostics = diagnostics.to_wire(),
        }
        Ok(Response::new(response))
    }

    async fn get_resource_identity_schemas(
        &self,
        _: Request<GetProviderSchemaRequest>,
    ) -> RpcResult<GetResourceIdentitySchemasResponse> {
        let schemas = self.lists.iter().map(|(name, list)| (name.clone(), list.identity_schema())).collect();
        Ok(Response::new(GetResourceIdentitySchemasResponse { schemas }))
    }

    async fn upgrade_resource_identity(
        &self,
        request: Request<UpgradeResourceStateRequest>,
    ) -> RpcResult<UpgradeResourceIdentityResponse> {
        let request = request.into_inner();
        let identity_type = &self.list(&request.type_name)?.identity_type;

        // Identities have only one version, so an upgrade just converts the stored JSON to msgpack.
        let value = decoded(wire::decode_json(&request.raw_state.unwrap_or_default().json, identity_type))?;
        let identity = Some(ResourceIdentityData { data: encode(&value, identity_type)? });
        Ok(Response::new(UpgradeResourceIdentityResponse { identity }))
    }

    async fn validate_list_resource_config(&self, _: Request<ReadDataSourceRequest>) -> RpcResult<DiagnosticsResponse> {
        Ok(Response::new(DiagnosticsResponse::default()))
    }

    type ListResourceStream = tokio_stream::Iter<std::vec::IntoIter<Result<ListResourceEvent, Status>>>;

    async fn list_resource(&self, request: Request<ListResourceRequest>) -> RpcResult<Self::ListResourceStream> {
        let ListResourceRequest { type_name, include_state, limit } = request.into_inner();
        let entry = self.resource(&type_name)?;
        let limit = usize::try_from(limit).unwrap_or_default();
        let state_codec = if include_state { Some(&entry.codec) } else { None };
        let events = self.list(&type_name)?.events(&*entry.handler, state_codec, limit).await?;

        let stream_items: Vec<_> = events.into_iter().map(Ok).collect();
        Ok(Response::new(tokio_stream::iter(stream_items)))
    }

    async fn validate_ephemeral_resource_config(
        &self,
        request: Request<ReadDataSourceRequest>,
    ) -> RpcResult<DiagnosticsResponse> {
        let request = request.into_inner();
        self.ephemeral_resource(&request.type_name)?.validate(request.config.as_ref()).map(Response::new)
    }

    async fn open_ephemeral_resource(
        &self,
        request: Request<ReadDataSourceRequest>,
    ) -> RpcResult<OpenEphemeralResourceResponse> {
        let request = request.into_inner();
        let ReadDataSourceResponse { state, diagnostics } =
            self.ephemeral_resource(&request.type_name)?.read(&request).await?;
        Ok(Response::new(OpenEphemeralResourceResponse { diagnostics, result: state }))
    }

    async fn close_ephemeral_resource(
        &self,
        _: Request<CloseEphemeralResourceRequest>,
    ) -> RpcResult<DiagnosticsResponse> {
        Ok(Response::new(DiagnosticsResponse::default()))
    }

    async fn read_data_source(&self, request: Request<ReadDataSourceRequest>) -> RpcResult<ReadDataSourceResponse> {
        let request = request.into_inner();
        self.data_source(&request.type_name)?.read(&request).await.map(Response::new)
    }

    async fn get_functions(&self, _: Request<GetFunctionsRequest>) -> RpcResult<GetFunctionsResponse> {
        Ok(Response::new(GetFunctionsResponse { functions: self.functions_on_wire(), diagnostics: Vec::new() }))
    }

    async fn call_function(&self, request: Request<CallFunctionRequest>) -> RpcResult<CallFunctionResponse> {
        let CallFunctionRequest { name, arguments } = request.into_inner();
        let Some(FunctionEntry { handler, signature }) = self.functions.get(&name) else {
            return Err(Status::invalid_argument(format!("unknown function {name:?}")));
        };
        if arguments.len() != signature.parameters.len() {
            let wanted = signature.parameters.len();
            let got = arguments.len();
            return Err(Status::invalid_argument(format!("{name} takes {wanted} arguments, but got {got}")));
        }

        let mut values = Vec::new();
        for (argument, parameter) in arguments.iter().zip(&signature.parameters) {
            values.push(decode(Some(argument), &parameter.kind)?);
        }

        let mut response = CallFunctionResponse::default();
        match handler.call(&values) {
            Ok(result) => response.result = encode(&result, &signature.returns)?,
            Err(error) => response.error = Some(error.to_wire()),
        }
        Ok(Response::new(response))
    }

    async fn stop_provider(&self, _: Request<StopProviderRequest>) -> RpcResult<StopProviderResponse> {
        self.provider.stop();
        Ok(Response::new(StopProviderResponse { error: String::new() }))
    }
}

#[cfg(test)]
mod tests {
    use super::super::Attribute;
    use super::*;

    #[test]
    fn a_nested_write_only_value_is_an_error_for_an_older_terraform() {
        let secret = Attribute::optional("secret", Type::String, "").write_only();
        let attributes = [Attribute::nested("login", vec![secret], "")];
        let has_errors = |login: Value| write_only_errors(&attributes, &Value::object([("login", login)])).has_errors();
        assert!(has_errors(Value::object([("secret", Value::from("hunter2"))])));
        assert!(!has_errors(Value::Null));
    }
}
