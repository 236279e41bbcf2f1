//! Resource identities, and the lists by which `terraform query` finds resources.

use std::collections::HashSet;
use std::sync::Arc;

use tonic::{Status, async_trait};

use super::proto::tfplugin6::{
    ListResourceEvent, ResourceIdentityData, ResourceIdentitySchema, resource_identity_schema,
};
use super::server::{decode, encode};
use super::{Attribute, Diagnostic, Diagnostics, DynResource, PrivateState, Schema, Type, Value};

/// The identity of a type of resource, and how to find all that exist.
#[async_trait]
pub trait ListResource: Send + Sync + 'static {
    /// The type name of the resource that is listed.
    fn type_name(&self) -> &'static str;

    fn identity_attributes(&self) -> Vec<Attribute>;

    /// The identity of a state or plan. It never changes while the resource exists.
    fn identity(&self, state: &Value) -> Value;

    async fn import_id(&self, identity: &Value) -> Result<String, Diagnostic>;

    /// Returns the import ids of all resources, and perhaps a warning.
    async fn list(&self) -> Result<(Vec<String>, Option<Diagnostic>), Diagnostic>;
}

pub(super) struct ListEntry {
    handler: Arc<dyn ListResource>,
    pub(super) identity_type: Type,
}

impl ListEntry {
    pub(super) fn new(handler: Arc<dyn ListResource>) -> Self {
        Self { identity_type: Schema::new("", handler.identity_attributes()).value_type(), handler }
    }

    pub(super) fn identity_schema(&self) -> ResourceIdentitySchema {
        let attributes =
            self.handler.identity_attributes().into_iter().map(|attribute| resource_identity_schema::Attribute {
                name: attribute.name.to_owned(),
                r#type: attribute.value_type().to_json().to_string().into_bytes(),
                required_for_import: attribute.is_required(),
                optional_for_import: !attribute.is_required(),
                description: attribute.description().to_owned(),
            });
        ResourceIdentitySchema { version: 0, attributes: attributes.collect() }
    }

    /// The encoded identity of a state. `None` without a resource, and while the identity is unknown.
    pub(super) fn identity(&self, state: &Value) -> Result<Option<ResourceIdentityData>, Status> {
        let identity = self.handler.identity(state);
        if state.is_null() || !identity.is_wholly_known() {
            return Ok(None);
        }
        Ok(Some(ResourceIdentityData { data: encode(&identity, &self.identity_type)? }))
    }

    /// The import id for an identity. The inner error is for the user, and the outer one fails the RPC.
    pub(super) async fn import_id(
        &self,
        identity: &ResourceIdentityData,
    ) -> Result<Result<String, Diagnostic>, Status> {
        Ok(self.handler.import_id(&decode(identity.data.as_ref(), &self.identity_type)?).await)
    }

    /// Lists the first `limit` resources, with their states if `state_type` is given.
    pub(super) async fn events(
        &self,
        resource: &dyn DynResource,
        state_type: Option<&Type>,
        limit: usize,
    ) -> Result<Vec<ListResourceEvent>, Status> {
        let (ids, mut diagnostics) = match self.handler.list().await {
            Ok((ids, warning)) => (ids, Diagnostics::from(warning)),
            Err(error) => (Vec::new(), Diagnostics::from(error)),
        };

        let mut events = Vec::new();
        let mut identities = HashSet::new();
        for id in &ids {
            if events.len() == limit {
                let detail =
                    format!("There are {} of {}. Raise limit in the list block.", ids.len(), resource.type_name());
                diagnostics.push(Diagnostic::warning(format!("The list ends after {limit} resources"), detail));
                break;
            }

            let mut state = resource.import(id).await.map_err(|error| Status::internal(error.detail))?;
            if state_type.is_some() {
                let outcome = resource.read(state, PrivateState::default()).await;
                diagnostics.extend(outcome.diagnostics);
                let Some(read) = outcome.state else { continue };
                state = read;
            }

            let identity = self.identity(&state)?;
            let is_new_identity = identities.insert(identity.clone());
            if is_new_identity {
                let state = match state_type {
                    Some(kind) => encode(&state, kind)?,
                    None => None,
                };
                events.push(ListResourceEvent { identity, display_name: id.clone(), state, diagnostics: Vec::new() });
            }
        }

        // The first event has all diagnostics, because Terraform stops reading at the limit and at an event without a
        // resource.
        if !diagnostics.is_empty() {
            if events.is_empty() {
                events.push(ListResourceEvent::default());
            }
            events[0].diagnostics = diagnostics.to_wire();
        }
        Ok(events)
    }
}
