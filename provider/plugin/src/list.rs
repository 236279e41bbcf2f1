//! Resource identities, and the lists by which `terraform query` finds resources.
//!
//! A list is sent to Terraform as a stream of events, one for each resource.

use std::collections::HashSet;
use std::sync::Arc;

use tonic::{Status, async_trait};

use super::codec::Codec;
use super::proto::tfplugin6::{
    ListResourceEvent, ResourceIdentityData, ResourceIdentitySchema, resource_identity_schema,
};
use super::schema::object_type;
use super::server::{encode, encoded};
use super::{Attribute, Diagnostic, Diagnostics, DynResource, PrivateState, Type, Value};

/// Defines the identity of one type of resource, and lists the existing resources of that type.
///
/// An identity is an object of a few attributes by which an `import` block can name a resource. An import id names it as one string.
#[async_trait]
pub trait ListResource: Send + Sync + 'static {
    fn type_name(&self) -> &'static str;

    fn identity_attributes(&self) -> Vec<Attribute>;

    /// The identity of a state or plan. It never changes while the resource exists.
    fn identity(&self, state: &Value) -> Value;

    async fn import_id(&self, identity: &Value) -> Result<String, Diagnostic>;

    async fn list(&self) -> Result<Listing, Diagnostic>;
}

/// The existing resources of one type.
#[derive(Default)]
pub struct Listing {
    pub import_ids: Vec<String>,
    pub omission_warning: Option<Diagnostic>,
}

/// A [`ListResource`] with the type of its identities, which is computed once.
pub(super) struct ListEntry {
    handler: Arc<dyn ListResource>,
    pub(super) identity_type: Type,
}

impl ListEntry {
    pub(super) fn new(handler: Arc<dyn ListResource>) -> Self {
        Self { identity_type: object_type(&handler.identity_attributes()), handler }
    }

    pub(super) fn identity_schema(&self) -> ResourceIdentitySchema {
        let attributes =
            self.handler.identity_attributes().into_iter().map(|attribute| resource_identity_schema::Attribute {
                name: attribute.name.to_owned(),
                r#type: attribute.value_type().to_wire(),
                required_for_import: attribute.is_required(),
                optional_for_import: !attribute.is_required(),
                description: attribute.description().to_owned(),
            });
        ResourceIdentitySchema { version: 0, attributes: attributes.collect() }
    }

    /// The encoded identity of a state. It is `None` if the resource does not exist, or if a part of its identity is unknown.
    pub(super) fn identity(&self, state: &Value) -> Result<Option<ResourceIdentityData>, Status> {
        let identity = self.handler.identity(state);
        if state.is_null() || !identity.is_wholly_known() {
            return Ok(None);
        }
        Ok(Some(ResourceIdentityData { data: encode(&identity, &self.identity_type)? }))
    }

    pub(super) async fn import_id(&self, identity: &Value) -> Result<String, Diagnostic> {
        self.handler.import_id(identity).await
    }

    /// Lists the first `limit` resources, with their states if `state_codec` is given.
    pub(super) async fn events(
        &self,
        resource: &dyn DynResource,
        state_codec: Option<&Codec>,
        limit: usize,
    ) -> Result<Vec<ListResourceEvent>, Status> {
        let (ids, mut diagnostics) = match self.handler.list().await {
            Ok(Listing { import_ids, omission_warning }) => (import_ids, Diagnostics::from(omission_warning)),
            Err(error) => (Vec::new(), Diagnostics::from(error)),
        };

        let mut events = Vec::new();
        let mut seen_identities = HashSet::new();
        for id in &ids {
            if events.len() == limit {
                diagnostics.push(truncation_warning(resource.type_name(), ids.len(), limit));
                break;
            }

            // An import gives enough of the state for the identity. The complete state takes a read.
            let partial_state = resource.import(id).await.map_err(|error| Status::internal(error.detail))?;
            let state = match state_codec {
                Some(_) => read_state(resource, partial_state, &mut diagnostics).await,
                None => Some(partial_state),
            };
            let Some(state) = state else { continue };

            // If several import ids have the same identity, only the first is listed.
            let identity = self.identity(&state)?;
            let is_new_identity = seen_identities.insert(identity.clone());
            if is_new_identity {
                events.push(resource_event(id, identity, &state, state_codec)?);
            }
        }

        attach_diagnostics(&mut events, &diagnostics);
        Ok(events)
    }
}

/// Completes the state of an import. Returns `None` if the resource no longer exists.
async fn read_state(resource: &dyn DynResource, partial_state: Value, diagnostics: &mut Diagnostics) -> Option<Value> {
    let outcome = resource.read(partial_state, PrivateState::default()).await;
    diagnostics.extend(outcome.diagnostics);
    outcome.state
}

/// The event for one resource. It includes the state only if `state_codec` is given.
fn resource_event(
    import_id: &str,
    identity: Option<ResourceIdentityData>,
    state: &Value,
    state_codec: Option<&Codec>,
) -> Result<ListResourceEvent, Status> {
    let mut event = ListResourceEvent { identity, display_name: import_id.to_owned(), ..ListResourceEvent::default() };
    if let Some(state_codec) = state_codec {
        event.state = encoded(state_codec.encode(state, &[]))?;
    }
    Ok(event)
}

fn truncation_warning(type_name: &str, total: usize, limit: usize) -> Diagnostic {
    let detail = format!("There are {total} of {type_name}. Raise limit in the list block.");
    Diagnostic::warning(format!("The list ends after {limit} resources"), detail)
}

/// Puts all diagnostics into the first event. They cannot have an event of their own beside the resources: Terraform stops
/// reading at an event without a resource, and reads no event beyond the limit.
fn attach_diagnostics(events: &mut Vec<ListResourceEvent>, diagnostics: &Diagnostics) {
    if diagnostics.is_empty() {
        return;
    }

    if events.is_empty() {
        events.push(ListResourceEvent::default());
    }
    events[0].diagnostics = diagnostics.to_wire();
}
