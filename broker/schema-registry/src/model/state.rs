//! All subjects, schemas, configs and modes in memory, with indexes by id, GUID and reference.
//!
//! The indexes are sorted sets of keys with two fields. A lookup scans the keys that have the wanted first field.

use std::collections::{BTreeMap, HashSet, VecDeque};
use std::sync::Arc;

use lockgate_schema_formats::framing::SchemaId;
use lockgate_schema_formats::{Cost, ReferencedText, Schema, SchemaReference};

use crate::model::record::{Mode, RegistryRecord, SubjectConfig, SubjectVersion};
use crate::model::shared_map::SharedMap;
use crate::model::stored_schema::StoredSchema;
use crate::model::{ApiError, Work, subject, work};

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct VersionKey {
    subject: Arc<str>,
    number: i32,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct IdKey {
    id: i32,
    version: VersionKey,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct GuidKey {
    guid: [u8; 16],
    id: i32,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct ReferenceKey {
    target: VersionKey,
    referrer: VersionKey,
}

/// The state of the whole registry. A copy is cheap, and shares nearly all its memory with the original.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct RegistryState {
    /// The versions of each subject. No subject is without versions.
    subjects: SharedMap<Arc<str>, Arc<BTreeMap<i32, SubjectVersion>>>,
    /// The versions that have each id. Other registries count ids in each context, so one id may have several schemas.
    ids: SharedMap<IdKey, ()>,
    guids: SharedMap<GuidKey, ()>,
    references: SharedMap<ReferenceKey, ()>,
    pub(crate) configs: SharedMap<String, SubjectConfig>,
    pub(crate) modes: SharedMap<String, Mode>,
    max_id: i32,
}

#[derive(Clone, Copy)]
pub(crate) struct Entry<'a> {
    pub(crate) subject: &'a str,
    pub(crate) version: i32,
    pub(crate) value: &'a SubjectVersion,
}

#[derive(Clone, Copy)]
pub(crate) enum SoftDeleted {
    Include,
    Skip,
}

impl SoftDeleted {
    pub(crate) fn selects(self, entry: &Entry<'_>) -> bool {
        match self {
            Self::Include => true,
            Self::Skip => !entry.value.deleted,
        }
    }
}

/// A schema that another one refers to, directly or not.
#[derive(Debug, PartialEq)]
pub(crate) struct Referenced {
    name: String,
    pub(crate) schema: Arc<StoredSchema>,
}

impl Referenced {
    pub(crate) fn text(&self) -> ReferencedText {
        ReferencedText { name: self.name.clone(), text: self.schema.text() }
    }
}

fn lowest_key() -> VersionKey {
    VersionKey { subject: Arc::default(), number: i32::MIN }
}

/// The targets of the references of a schema in `subject`. A reference without a context means the context of `subject`.
fn referenced_keys<'a>(subject: &'a str, references: &'a [SchemaReference]) -> impl Iterator<Item = VersionKey> {
    references.iter().map(|reference| {
        let target_subject = subject::qualified(&reference.subject, subject::context_of(subject));
        VersionKey { subject: target_subject.into(), number: reference.version }
    })
}

struct PendingReference<'a> {
    /// The name by which the referring schema imports the target.
    name: &'a str,
    target: VersionKey,
}

fn pending_references<'a>(
    subject: &'a str,
    references: &'a [SchemaReference],
) -> impl Iterator<Item = PendingReference<'a>> {
    let targets = referenced_keys(subject, references);
    references.iter().zip(targets).map(|(reference, target)| PendingReference { name: &reference.name, target })
}

impl RegistryState {
    pub fn apply(&mut self, record: RegistryRecord) {
        match record {
            RegistryRecord::Version { subject, version, value } => {
                self.remove(&subject, version);
                if let Some(value) = value {
                    self.insert(&subject, version, value);
                }
            }
            RegistryRecord::DeleteSubject { subject, version } => self.soft_delete_up_to(&subject, version),
            RegistryRecord::ClearSubject { subject } => self.remove_soft_deleted(&subject),
            RegistryRecord::Config { subject, value: Some(config) } => self.configs.insert(subject, config),
            RegistryRecord::Config { subject, value: None } => self.configs.remove(&subject),
            RegistryRecord::Mode { subject, value: Some(mode) } => self.modes.insert(subject, mode),
            RegistryRecord::Mode { subject, value: None } => self.modes.remove(&subject),
            RegistryRecord::Owner(mark) => self.max_id = self.max_id.max(mark.max_id),
        }
    }

    fn soft_delete_up_to(&mut self, subject: &str, version: i32) {
        let Some(versions) = self.subjects.get_mut(subject) else { return };
        for (_, value) in Arc::make_mut(versions).range_mut(..=version) {
            value.deleted = true;
        }
    }

    /// Removes the soft-deleted versions of a subject or of a whole context.
    fn remove_soft_deleted(&mut self, scope: &str) {
        let deleted_entries = self.entries_in(scope).filter(|entry| entry.value.deleted);
        let keys: Vec<_> = deleted_entries.map(|entry| (entry.subject.to_owned(), entry.version)).collect();
        for (subject, version) in &keys {
            self.remove(subject, *version);
        }
    }

    fn insert(&mut self, subject: &str, version: i32, mut value: SubjectVersion) {
        // Reuse the allocations of an equal schema and of the subject's name, if they exist.
        if let Some(entry) = self.with_id(value.id).find(|other| other.value.schema == value.schema) {
            value.schema = entry.value.schema.clone();
        }
        let name = self.subjects.get_key_value(subject).map_or_else(|| subject.into(), |(name, _)| name.clone());

        self.max_id = self.max_id.max(value.id);
        let version_key = VersionKey { subject: name.clone(), number: version };
        for target in referenced_keys(subject, &value.schema.references) {
            self.references.insert(ReferenceKey { target, referrer: version_key.clone() }, ());
        }
        self.ids.insert(IdKey { id: value.id, version: version_key }, ());
        self.guids.insert(GuidKey { guid: value.schema.guid, id: value.id }, ());

        match self.subjects.get_mut(subject) {
            Some(versions) => {
                Arc::make_mut(versions).insert(version, value);
            }
            None => self.subjects.insert(name, Arc::new(BTreeMap::from([(version, value)]))),
        }
    }

    fn remove(&mut self, subject: &str, version: i32) {
        let Some(versions) = self.subjects.get_mut(subject).map(Arc::make_mut) else { return };
        let Some(value) = versions.remove(&version) else { return };
        if versions.is_empty() {
            self.subjects.remove(subject);
        }

        let version_key = VersionKey { subject: subject.into(), number: version };
        for target in referenced_keys(subject, &value.schema.references) {
            self.references.remove(&ReferenceKey { target, referrer: version_key.clone() });
        }
        self.ids.remove(&IdKey { id: value.id, version: version_key });
        let is_guid_in_use = self.with_id(value.id).any(|other| other.value.schema.guid == value.schema.guid);
        if !is_guid_in_use {
            self.guids.remove(&GuidKey { guid: value.schema.guid, id: value.id });
        }
    }

    /// The highest id that was ever used.
    pub fn max_id(&self) -> i32 {
        self.max_id
    }

    /// Numbers of subjects and of versions, including soft-deleted ones.
    pub fn counts(&self) -> (usize, usize) {
        // `ids` has one key for each version.
        (self.subjects.len(), self.ids.len())
    }

    /// Names of the subjects that have this schema in a version that is not deleted, without their contexts.
    pub fn subjects_of(&self, id: SchemaId) -> impl Iterator<Item = &str> {
        self.with_schema_id(id).filter(|entry| !entry.value.deleted).map(|entry| subject::name_of(entry.subject))
    }

    pub(crate) fn entry(&self, subject: &str, version: i32) -> Option<Entry<'_>> {
        let (subject, versions) = self.subjects.get_key_value(subject)?;
        Some(Entry { subject, version, value: versions.get(&version)? })
    }

    pub(crate) fn subjects(&self) -> impl Iterator<Item = &str> {
        self.subjects.keys().map(AsRef::as_ref)
    }

    /// A subject's versions, oldest first.
    pub(crate) fn versions<'a>(
        &'a self,
        subject: &str,
        soft_deleted: SoftDeleted,
    ) -> impl DoubleEndedIterator<Item = Entry<'a>> + Clone + use<'a> {
        let entries = self.subjects.get_key_value(subject).into_iter().flat_map(|(subject, versions)| {
            versions.iter().map(|(version, value)| Entry { subject, version: *version, value })
        });
        entries.filter(move |entry| soft_deleted.selects(entry))
    }

    /// A subject's versions that are not soft-deleted, oldest first.
    pub(crate) fn live_versions<'a>(&'a self, subject: &str) -> impl DoubleEndedIterator<Item = Entry<'a>> + use<'a> {
        self.versions(subject, SoftDeleted::Skip)
    }

    /// A subject's versions including the soft-deleted ones, oldest first.
    pub(crate) fn all_versions<'a>(&'a self, subject: &str) -> impl DoubleEndedIterator<Item = Entry<'a>> + use<'a> {
        self.versions(subject, SoftDeleted::Include)
    }

    /// All versions in a scope, including soft-deleted ones. The scope is a subject, or a whole context such as `:.team:`.
    pub(crate) fn entries_in<'a>(&'a self, scope: &'a str) -> impl Iterator<Item = Entry<'a>> {
        let is_context = subject::name_of(scope).is_empty();
        let context_subjects = is_context.then(|| self.subjects().filter(|name| subject::has_prefix(name, scope)));
        let single_subject = if is_context { None } else { Some(scope) };

        // Exactly one of the two is set. Chaining them gives both cases the same iterator type.
        let subjects = context_subjects.into_iter().flatten().chain(single_subject);
        subjects.flat_map(|name| self.all_versions(name))
    }

    /// The versions that have this id, in all contexts.
    pub(crate) fn with_id(&self, id: i32) -> impl Iterator<Item = Entry<'_>> {
        let start = IdKey { id, version: lowest_key() };
        let keys = self.ids.keys_from(&start).take_while(move |key| key.id == id);
        keys.filter_map(|key| self.entry(&key.version.subject, key.version.number))
    }

    /// The versions that have this id or GUID, in all contexts.
    pub(crate) fn with_schema_id(&self, id: SchemaId) -> Box<dyn Iterator<Item = Entry<'_>> + '_> {
        match id {
            SchemaId::Id(id) => Box::new(self.with_id(id)),
            SchemaId::Guid(guid) => {
                let start = GuidKey { guid, id: i32::MIN };
                let keys = self.guids.keys_from(&start).take_while(move |key| key.guid == guid);
                let entries = keys.flat_map(|key| self.with_id(key.id));
                // In another context, the same id may belong to a different schema.
                Box::new(entries.filter(move |entry| entry.value.schema.guid == guid))
            }
        }
    }

    /// The versions that refer to this one.
    pub(crate) fn referrers<'a>(&'a self, entry: Entry<'_>) -> impl Iterator<Item = Entry<'a>> + use<'a> {
        let target = VersionKey { subject: entry.subject.into(), number: entry.version };
        let start = ReferenceKey { target: target.clone(), referrer: lowest_key() };
        let keys = self.references.keys_from(&start).take_while(move |key| key.target == target);
        keys.filter_map(|key| self.entry(&key.referrer.subject, key.referrer.number))
    }

    /// For each reference, the subject of its target and the subject of its referrer.
    pub(crate) fn reference_subjects(&self) -> impl Iterator<Item = (&str, &str)> {
        self.references.keys().map(|key| (&*key.target.subject, &*key.referrer.subject))
    }

    /// The subject, its context and the whole registry, in the order in which their settings count.
    fn scopes(subject: &str) -> [String; 3] {
        let context = subject::context_scope(subject::context_of(subject));
        [subject.to_owned(), context, subject::WHOLE_REGISTRY.to_owned()]
    }

    /// The config that applies to a subject. Each setting comes from the narrowest scope that has it.
    pub(crate) fn effective_config(&self, subject: &str) -> SubjectConfig {
        let mut config = SubjectConfig::default();
        for scope in Self::scopes(subject) {
            if let Some(wider_config) = self.configs.get(&scope) {
                config = config.or(wider_config);
            }
        }
        config.compatibility_level = Some(config.compatibility_level.unwrap_or_default());
        config
    }

    pub(crate) fn effective_mode(&self, subject: &str) -> Mode {
        let modes = Self::scopes(subject).map(|scope| self.modes.get(&scope).copied());
        if modes.contains(&Some(Mode::ReadOnlyOverride)) {
            return Mode::ReadOnlyOverride;
        }
        modes.into_iter().flatten().next().unwrap_or_default()
    }

    /// Collects the schemas that the references lead to, directly or indirectly. The search is breadth-first, so of two references
    /// with the same name, the more direct one counts.
    pub(crate) fn referenced(
        &self,
        subject: &str,
        references: &[SchemaReference],
    ) -> Result<Vec<Referenced>, ApiError> {
        let mut queue: VecDeque<_> = pending_references(subject, references).collect();
        let mut schemas = Vec::new();
        let mut seen_names = HashSet::new();
        while let Some(PendingReference { name, target }) = queue.pop_front() {
            let is_new_name = seen_names.insert(name);
            if !is_new_name {
                continue;
            }

            let entry = self.entry(&target.subject, target.number).ok_or_else(|| {
                ApiError::invalid_schema(format!(
                    "the referenced subject '{}' has no version {}",
                    target.subject, target.number
                ))
            })?;
            let schema = &entry.value.schema;
            schemas.push(Referenced { name: name.to_owned(), schema: schema.clone() });
            queue.extend(pending_references(entry.subject, &schema.references));
        }
        Ok(schemas)
    }

    /// Parses a version to measure the steps and the memory that this takes. Returns zero if it cannot be parsed.
    pub(crate) fn cost(&self, entry: Entry<'_>, work: &Work) -> Cost {
        let schema = &entry.value.schema;
        // This new budget counts from zero, so the request's own budget is not charged.
        let budget = work.budget.without_limits();
        let Ok(referenced) = self.referenced(entry.subject, &schema.references) else { return Cost::default() };
        match work::parse(schema.kind, &schema.text(), &referenced, &budget) {
            Ok(_) => budget.cost(),
            Err(_) => Cost::default(),
        }
    }

    /// Parses a stored version with the schemas to which it refers. `work` limits the effort of the request.
    pub(crate) fn parse(&self, entry: Entry<'_>, work: &Work) -> Result<Schema, ApiError> {
        let schema = &entry.value.schema;
        let referenced = self.referenced(entry.subject, &schema.references)?;
        work.run_on_stored(|budget| work::parse(schema.kind, &schema.text(), &referenced, budget)).map_err(|error| {
            ApiError::invalid_schema(format!(
                "version {} of subject '{}' cannot be read: {error}",
                entry.version, entry.subject
            ))
        })
    }
}
