//! The traits that a provider implements.
//!
//! Resources and data sources work on typed models. [`DynResource`] and [`DynDataSource`] have the same methods for untyped
//! [`Value`]s, so that the server can keep all types in one map. Every resource and data source gets them automatically.

use std::collections::BTreeMap;
use std::sync::Arc;

use tonic::async_trait;

use super::{Diagnostic, Diagnostics, Function, ListResource, ResourcePlan, Schema, Type, TypedValue, Value};

/// Small named strings that the provider stores with a resource's state. Terraform does not show them to the user.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct PrivateState(BTreeMap<String, String>);

impl PrivateState {
    pub fn get(&self, key: &str) -> Option<&str> {
        self.0.get(key).map(String::as_str)
    }

    pub fn set(&mut self, key: &str, value: impl Into<String>) {
        self.0.insert(key.to_owned(), value.into());
    }

    pub fn remove(&mut self, key: &str) {
        self.0.remove(key);
    }

    /// Decodes the stored JSON. An empty private state is stored as no bytes.
    pub(super) fn decode(bytes: &[u8]) -> Result<Self, serde_json::Error> {
        if bytes.is_empty() { Ok(Self::default()) } else { serde_json::from_slice(bytes).map(Self) }
    }

    pub(super) fn encode(&self) -> Vec<u8> {
        if self.0.is_empty() {
            return Vec::new();
        }
        serde_json::to_vec(&self.0).expect("a map of strings is always JSON")
    }
}

/// The result of a read, create, update or delete.
#[derive(Debug, Clone)]
pub struct ResourceOutcome<M> {
    /// The resource as it exists now, even if the call has failed; `None` if it does not exist.
    pub state: Option<M>,
    pub private: PrivateState,
    pub diagnostics: Diagnostics,
}

impl<M> ResourceOutcome<M> {
    pub fn new(state: Option<M>, private: PrivateState) -> Self {
        Self { state, private, diagnostics: Diagnostics::new() }
    }

    pub fn deleted() -> Self {
        Self::new(None, PrivateState::default())
    }

    #[must_use]
    pub fn not_created(errors: impl Into<Diagnostics>) -> Self {
        Self::new(None, PrivateState::default()).with(errors)
    }

    pub fn with(mut self, diagnostics: impl Into<Diagnostics>) -> Self {
        self.diagnostics.extend(diagnostics);
        self
    }
}

impl<M: TypedValue> ResourceOutcome<M> {
    fn into_untyped(self) -> ResourceOutcome<Value> {
        let Self { state, private, diagnostics } = self;
        ResourceOutcome { state: state.map(M::into_value), private, diagnostics }
    }
}

#[async_trait]
pub trait Resource: Send + Sync + 'static {
    /// The struct with the schema's attributes. It holds a configuration, a plan or a state.
    type Model: TypedValue + PartialEq + Send + Sync;

    fn type_name(&self) -> &'static str;

    fn schema(&self) -> Schema;

    /// Checks a configuration, in which anything may be unknown, without a request to the cluster.
    fn validate(&self, config: &Self::Model) -> Diagnostics;

    /// Gets each stored state before any other call for its resource, and may change it. So this is where a provider
    /// learns which resources exist. It is not called for an import.
    fn upgrade(&self, state: Self::Model) -> Self::Model {
        state
    }

    /// Checks a create or update that was planned by the schema, and may change the plan.
    ///
    /// Private data that is set here reaches only the `delete` of a replacement. For other changes, Terraform (1.11)
    /// discards it: the apply runs in another process, and plans again with the private data of the stored state.
    async fn plan(&self, _plan: &mut ResourcePlan<Self::Model>, _private: &mut PrivateState) -> Diagnostics {
        Diagnostics::new()
    }

    /// Checks a planned destroy. Private data that is set here is passed to `delete`.
    async fn plan_destroy(&self, _prior: &Self::Model, _private: &mut PrivateState) -> Diagnostics {
        Diagnostics::new()
    }

    async fn read(&self, state: Self::Model, private: PrivateState) -> ResourceOutcome<Self::Model>;

    /// `planned` has unknown values in computed attributes only; `config` has the write-only values.
    async fn create(&self, planned: Self::Model, config: Self::Model) -> ResourceOutcome<Self::Model>;

    async fn update(
        &self,
        prior: Self::Model,
        planned: Self::Model,
        config: Self::Model,
        private: PrivateState,
    ) -> ResourceOutcome<Self::Model>;

    async fn delete(&self, prior: Self::Model, private: PrivateState) -> ResourceOutcome<Self::Model>;

    /// Makes the first state of an import from its id. A read then completes it.
    async fn import(&self, id: &str) -> Result<Self::Model, Diagnostic>;
}

/// A [`Resource`] over values of any model.
#[async_trait]
pub trait DynResource: Send + Sync + 'static {
    fn type_name(&self) -> &'static str;
    fn schema(&self) -> Schema;
    /// The type of the model, which has to be that of the schema.
    fn model_type(&self) -> Type;
    fn validate(&self, config: Value) -> Diagnostics;
    fn upgrade(&self, state: Value) -> Value;
    async fn plan(&self, plan: &mut ResourcePlan<Value>, private: &mut PrivateState) -> Diagnostics;
    async fn plan_destroy(&self, prior: Value, private: &mut PrivateState) -> Diagnostics;
    async fn read(&self, state: Value, private: PrivateState) -> ResourceOutcome<Value>;
    async fn create(&self, planned: Value, config: Value) -> ResourceOutcome<Value>;
    async fn update(
        &self,
        prior: Value,
        planned: Value,
        config: Value,
        private: PrivateState,
    ) -> ResourceOutcome<Value>;
    async fn delete(&self, prior: Value, private: PrivateState) -> ResourceOutcome<Value>;
    async fn import(&self, id: &str) -> Result<Value, Diagnostic>;
}

#[async_trait]
impl<R: Resource> DynResource for R {
    fn type_name(&self) -> &'static str {
        Resource::type_name(self)
    }

    fn schema(&self) -> Schema {
        Resource::schema(self)
    }

    fn model_type(&self) -> Type {
        R::Model::value_type()
    }

    fn validate(&self, config: Value) -> Diagnostics {
        Resource::validate(self, &R::Model::from_value(config))
    }

    fn upgrade(&self, state: Value) -> Value {
        Resource::upgrade(self, R::Model::from_value(state)).into_value()
    }

    async fn plan(&self, plan: &mut ResourcePlan<Value>, private: &mut PrivateState) -> Diagnostics {
        let mut typed = plan.to_typed();
        let diagnostics = Resource::plan(self, &mut typed, private).await;
        plan.state = typed.state.into_value();
        plan.requires_replace = typed.requires_replace;
        diagnostics
    }

    async fn plan_destroy(&self, prior: Value, private: &mut PrivateState) -> Diagnostics {
        Resource::plan_destroy(self, &R::Model::from_value(prior), private).await
    }

    async fn read(&self, state: Value, private: PrivateState) -> ResourceOutcome<Value> {
        Resource::read(self, R::Model::from_value(state), private).await.into_untyped()
    }

    async fn create(&self, planned: Value, config: Value) -> ResourceOutcome<Value> {
        let planned = R::Model::from_value(planned);
        let config = R::Model::from_value(config);
        Resource::create(self, planned, config).await.into_untyped()
    }

    async fn update(
        &self,
        prior: Value,
        planned: Value,
        config: Value,
        private: PrivateState,
    ) -> ResourceOutcome<Value> {
        let prior = R::Model::from_value(prior);
        let planned = R::Model::from_value(planned);
        let config = R::Model::from_value(config);
        Resource::update(self, prior, planned, config, private).await.into_untyped()
    }

    async fn delete(&self, prior: Value, private: PrivateState) -> ResourceOutcome<Value> {
        Resource::delete(self, R::Model::from_value(prior), private).await.into_untyped()
    }

    async fn import(&self, id: &str) -> Result<Value, Diagnostic> {
        Resource::import(self, id).await.map(R::Model::into_value)
    }
}

#[async_trait]
pub trait DataSource: Send + Sync + 'static {
    /// The struct with the schema's attributes. It holds a configuration or a state.
    type Model: TypedValue + Send + Sync;

    fn type_name(&self) -> &'static str;

    fn schema(&self) -> Schema;

    /// Checks a configuration, in which anything may be unknown, without a request to the cluster.
    fn validate(&self, _config: &Self::Model) -> Diagnostics {
        Diagnostics::new()
    }

    async fn read(&self, config: Self::Model) -> Result<Self::Model, Diagnostic>;
}

/// A [`DataSource`] over values of any model.
#[async_trait]
pub trait DynDataSource: Send + Sync + 'static {
    fn type_name(&self) -> &'static str;
    fn schema(&self) -> Schema;
    /// The type of the model, which has to be that of the schema.
    fn model_type(&self) -> Type;
    fn validate(&self, config: Value) -> Diagnostics;
    async fn read(&self, config: Value) -> Result<Value, Diagnostic>;
}

#[async_trait]
impl<D: DataSource> DynDataSource for D {
    fn type_name(&self) -> &'static str {
        DataSource::type_name(self)
    }

    fn schema(&self) -> Schema {
        DataSource::schema(self)
    }

    fn model_type(&self) -> Type {
        D::Model::value_type()
    }

    fn validate(&self, config: Value) -> Diagnostics {
        DataSource::validate(self, &D::Model::from_value(config))
    }

    async fn read(&self, config: Value) -> Result<Value, Diagnostic> {
        DataSource::read(self, D::Model::from_value(config)).await.map(D::Model::into_value)
    }
}

#[async_trait]
pub trait Provider: Send + Sync + 'static {
    /// The attributes of the provider block.
    type Config: TypedValue + Send + Sync;

    fn schema(&self) -> Schema;

    fn validate(&self, config: &Self::Config) -> Diagnostics;

    /// Takes the configuration, in which anything may be unknown, for all later calls.
    async fn configure(&self, config: Self::Config) -> Diagnostics;

    fn resources(&self) -> Vec<Arc<dyn DynResource>>;

    fn data_sources(&self) -> Vec<Arc<dyn DynDataSource>>;

    /// Data sources whose results Terraform does not store. They need no renewal and no closing.
    fn ephemeral_resources(&self) -> Vec<Arc<dyn DynDataSource>> {
        Vec::new()
    }

    fn lists(&self) -> Vec<Arc<dyn ListResource>> {
        Vec::new()
    }

    /// Tells the provider that Terraform uses this process for several plans and applies, as `terraform test` does with a
    /// provider block in a test file. The server notices that when Terraform passes a resource which this process has created.
    fn set_reused(&self) {}

    /// The import id for a `moved` block from the resource type `source` to the type `target`, given the source's state.
    fn moved_id(&self, source: &str, target: &str, _state: &serde_json::Value) -> Result<String, Diagnostic> {
        Err(Diagnostic::error(format!("Could not move {source} to {target}"), "Import it instead."))
    }

    fn functions(&self) -> Vec<Arc<dyn Function>> {
        Vec::new()
    }

    /// The user interrupted Terraform: calls under way should end soon.
    fn stop(&self);
}

/// The calls of a [`Provider`] that the server makes after its start, over values of any configuration.
///
/// This trait keeps the server from being generic. Otherwise it would be compiled in the provider's crate, with all of gRPC
/// and HTTP/2.
#[async_trait]
pub(super) trait DynProvider: Send + Sync + 'static {
    fn validate(&self, config: Value) -> Diagnostics;
    async fn configure(&self, config: Value) -> Diagnostics;
    fn moved_id(&self, source: &str, target: &str, state: &serde_json::Value) -> Result<String, Diagnostic>;
    fn set_reused(&self);
    fn stop(&self);
}

#[async_trait]
impl<P: Provider> DynProvider for P {
    fn validate(&self, config: Value) -> Diagnostics {
        Provider::validate(self, &P::Config::from_value(config))
    }

    async fn configure(&self, config: Value) -> Diagnostics {
        Provider::configure(self, P::Config::from_value(config)).await
    }

    fn moved_id(&self, source: &str, target: &str, state: &serde_json::Value) -> Result<String, Diagnostic> {
        Provider::moved_id(self, source, target, state)
    }

    fn set_reused(&self) {
        Provider::set_reused(self);
    }

    fn stop(&self) {
        Provider::stop(self);
    }
}
