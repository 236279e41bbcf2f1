//! The summaries of all subjects, which the schemas of a plan or apply share instead of asking for each subject.

use std::collections::HashSet;
use std::sync::{Arc, Mutex};

use lockgate_client::Result;
use lockgate_client::registry::{Registry, SchemaDefinition};
use lockgate_extensions::registry::{LatestVersion, SubjectSummaries};
use lockgate_schema_formats::{Budget, CompatibilityLevel, Schema};
use tokio::sync::OnceCell;

use crate::cluster::ClusterAdmin;
use crate::session::ClusterConnection;

/// The [`Subjects`] of the provider's current connection.
#[derive(Default)]
pub(super) struct SubjectsCache(Mutex<Option<Arc<Subjects>>>);

impl SubjectsCache {
    pub(super) fn of(&self, connection: &ClusterConnection) -> Result<Arc<Subjects>> {
        let mut current = self.0.lock().expect("the lock is not poisoned");
        if let Some(subjects) = current.as_ref()
            && Arc::ptr_eq(&subjects.admin, &connection.admin)
        {
            return Ok(Arc::clone(subjects));
        }

        let subjects = Subjects {
            admin: Arc::clone(&connection.admin),
            registry: connection.admin.schema_registry()?,
            summaries: OnceCell::new(),
            subjects_with_outdated_summaries: Mutex::default(),
        };
        Ok(Arc::clone(current.insert(Arc::new(subjects))))
    }
}

pub(super) struct Subjects {
    admin: Arc<dyn ClusterAdmin>,
    pub(super) registry: Registry,
    /// `None` if they could not be read. Each subject is then asked for by name, which also gives it its own error.
    summaries: OnceCell<Option<SubjectSummaries>>,
    subjects_with_outdated_summaries: Mutex<HashSet<String>>,
}

/// A subject as it was when the summaries were read.
#[derive(Clone, Copy)]
pub(super) struct CachedSubject {
    /// `None` if the subject does not exist.
    pub(super) latest: Option<LatestVersion>,
    pub(super) own_level: Option<CompatibilityLevel>,
}

pub(super) enum Lookup {
    Cached(CachedSubject),
    AskRegistry,
}

impl Subjects {
    pub(super) async fn look_up(&self, subject: &str) -> Lookup {
        let summaries = self.summaries.get_or_init(|| async { self.registry.summaries().await.ok() }).await;
        let Some(summaries) = summaries else { return Lookup::AskRegistry };
        if self.subjects_with_outdated_summaries.lock().expect("the lock is not poisoned").contains(subject) {
            return Lookup::AskRegistry;
        }

        let Some(summary) = summaries.subjects.get(subject) else {
            // A name with a context can have several spellings, of which the summaries have only one.
            let has_context = subject.starts_with(':');
            let is_readable = summaries.readable_prefixes.iter().any(|prefix| subject.starts_with(prefix.as_str()));
            if has_context || !is_readable {
                return Lookup::AskRegistry;
            }
            return Lookup::Cached(CachedSubject { latest: None, own_level: None });
        };
        if summary.is_alias {
            return Lookup::AskRegistry;
        }

        match summary.compatibility.as_deref().map(str::parse).transpose() {
            Ok(own_level) => Lookup::Cached(CachedSubject { latest: summary.latest, own_level }),
            Err(_unknown_level) => Lookup::AskRegistry,
        }
    }

    pub(super) async fn own_level(&self, subject: &str) -> Result<Option<CompatibilityLevel>> {
        match self.look_up(subject).await {
            Lookup::Cached(cached) => Ok(cached.own_level),
            Lookup::AskRegistry => self.registry.compatibility(subject).await,
        }
    }

    /// Whether the subject does not exist, and the schema is valid as its first version. `false` if only the registry can tell.
    pub(super) async fn accepts_as_first_version(&self, subject: &str, definition: &SchemaDefinition) -> bool {
        let is_new_subject = matches!(self.look_up(subject).await, Lookup::Cached(CachedSubject { latest: None, .. }));
        if !is_new_subject || !definition.references.is_empty() {
            return false;
        }

        let budget = Budget::for_request();
        let parsed = Schema::parse(definition.schema_type, &definition.schema, &[], &budget);
        parsed.is_ok_and(|schema| schema.validate(&budget).is_ok())
    }

    /// Makes later calls ask the registry for a subject that the provider changes.
    pub(super) fn invalidate(&self, subject: &str) {
        self.subjects_with_outdated_summaries.lock().expect("the lock is not poisoned").insert(subject.to_owned());
    }
}
