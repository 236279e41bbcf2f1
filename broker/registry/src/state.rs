//! All subjects, schemas, configs and modes in memory, with indexes by id, GUID and reference.

use std::collections::{BTreeMap, BTreeSet, HashSet, VecDeque};
use std::sync::Arc;

use lockgate_schema::framing::SchemaId;
use lockgate_schema::{Budget, MAX_REFERENCES, ReferencedText, Schema, SchemaReference};

use crate::record::{Mode, RegistryRecord, SubjectConfig, SubjectVersion};
use crate::{ApiError, subject};

/// Texts of all references of one schema (bytes).
const MAX_REFERENCED_BYTES: usize = 16 << 20;

/// A subject and one of its versions.
type VersionKey = (Arc<str>, i32);

#[derive(Debug, Default, PartialEq)]
pub struct RegistryState {
    /// No subject is without versions.
    subjects: BTreeMap<Arc<str>, BTreeMap<i32, SubjectVersion>>,
    /// Other registries count ids in each context, so one id may have several schemas.
    ids: BTreeSet<(i32, VersionKey)>,
    guids: BTreeSet<([u8; 16], i32)>,
    /// A version, and one that refers to it.
    references: BTreeSet<(VersionKey, VersionKey)>,
    pub(crate) configs: BTreeMap<String, SubjectConfig>,
    pub(crate) modes: BTreeMap<String, Mode>,
    max_id: i32,
}

/// A version with its place.
#[derive(Clone, Copy)]
pub(crate) struct Entry<'a> {
    pub(crate) subject: &'a str,
    pub(crate) version: i32,
    pub(crate) value: &'a SubjectVersion,
}

fn first_key() -> VersionKey {
    (Arc::default(), i32::MIN)
}

fn referenced_keys<'a>(subject: &'a str, references: &'a [SchemaReference]) -> impl Iterator<Item = VersionKey> {
    references.iter().map(|reference| {
        (subject::qualified(&reference.subject, subject::context_of(subject)).into(), reference.version)
    })
}

impl RegistryState {
    pub fn apply(&mut self, record: RegistryRecord) {
        match record {
            RegistryRecord::Version { subject, version, value } => {
                self.remove(&subject, version);
                value.into_iter().for_each(|value| self.insert(&subject, version, value));
            }
            RegistryRecord::DeleteSubject { subject, version } => {
                let versions = self
                    .subjects
                    .get_mut(subject.as_str())
                    .into_iter()
                    .flat_map(|versions| versions.range_mut(..=version));
                versions.for_each(|(_, value)| value.deleted = true);
            }
            RegistryRecord::ClearSubject { subject } => {
                let deleted = self.entries_in(&subject).filter(|entry| entry.value.deleted);
                let deleted: Vec<_> = deleted.map(|entry| (entry.subject.to_owned(), entry.version)).collect();
                deleted.iter().for_each(|(subject, version)| self.remove(subject, *version));
            }
            RegistryRecord::Config { subject, value: Some(config) } => _ = self.configs.insert(subject, config),
            RegistryRecord::Config { subject, value: None } => _ = self.configs.remove(&subject),
            RegistryRecord::Mode { subject, value: Some(mode) } => _ = self.modes.insert(subject, mode),
            RegistryRecord::Mode { subject, value: None } => _ = self.modes.remove(&subject),
            RegistryRecord::Owner(mark) => self.max_id = self.max_id.max(mark.max_id),
        }
    }

    fn insert(&mut self, subject: &str, version: i32, mut value: SubjectVersion) {
        if let Some(same) = self.with_id(value.id).find(|other| other.value.schema == value.schema) {
            value.schema = same.value.schema.clone();
        }
        let name = self.subjects.get_key_value(subject).map_or_else(|| subject.into(), |(name, _)| name.clone());
        self.max_id = self.max_id.max(value.id);
        self.ids.insert((value.id, (name.clone(), version)));
        self.guids.insert((value.schema.guid, value.id));
        self.references
            .extend(referenced_keys(subject, &value.schema.references).map(|key| (key, (name.clone(), version))));
        self.subjects.entry(name).or_default().insert(version, value);
    }

    fn remove(&mut self, subject: &str, version: i32) {
        let Some(versions) = self.subjects.get_mut(subject) else { return };
        let Some(value) = versions.remove(&version) else { return };
        if versions.is_empty() {
            self.subjects.remove(subject);
        }
        let own: VersionKey = (subject.into(), version);
        referenced_keys(subject, &value.schema.references)
            .for_each(|key| _ = self.references.remove(&(key, own.clone())));
        self.ids.remove(&(value.id, own));
        if !self.with_id(value.id).any(|other| other.value.schema.guid == value.schema.guid) {
            self.guids.remove(&(value.schema.guid, value.id));
        }
    }

    /// The highest id that was ever used.
    pub fn max_id(&self) -> i32 {
        self.max_id
    }

    /// Numbers of subjects and of versions, including soft-deleted ones.
    pub fn counts(&self) -> (usize, usize) {
        (self.subjects.len(), self.ids.len())
    }

    /// Names of the subjects that have this schema in a version that is not deleted, without their contexts.
    pub fn subjects_of(&self, id: SchemaId) -> impl Iterator<Item = &str> {
        self.with_schema_id(id).filter(|entry| !entry.value.deleted).map(|entry| subject::split(entry.subject).1)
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
        with_deleted: bool,
    ) -> impl DoubleEndedIterator<Item = Entry<'a>> + use<'a> {
        let found = self.subjects.get_key_value(subject).into_iter();
        let entries = found.flat_map(|(subject, versions)| {
            versions.iter().map(|(version, value)| Entry { subject, version: *version, value })
        });
        entries.filter(move |entry| with_deleted || !entry.value.deleted)
    }

    /// All versions of a subject, or of a context if `scope` has no name in it.
    pub(crate) fn entries_in<'a>(&'a self, scope: &'a str) -> impl Iterator<Item = Entry<'a>> {
        let is_context = subject::split(scope).1.is_empty();
        let of_context = is_context.then(|| self.subjects().filter(|name| subject::has_prefix(name, scope)));
        of_context
            .into_iter()
            .flatten()
            .chain((!is_context).then_some(scope))
            .flat_map(|name| self.versions(name, true))
    }

    pub(crate) fn with_id(&self, id: i32) -> impl Iterator<Item = Entry<'_>> {
        let keys = self.ids.range((id, first_key())..).take_while(move |(other, _)| *other == id);
        keys.filter_map(|(_, (subject, version))| self.entry(subject, *version))
    }

    pub(crate) fn with_schema_id(&self, id: SchemaId) -> Box<dyn Iterator<Item = Entry<'_>> + '_> {
        match id {
            SchemaId::Id(id) => Box::new(self.with_id(id)),
            SchemaId::Guid(guid) => {
                let ids = self.guids.range((guid, i32::MIN)..=(guid, i32::MAX));
                Box::new(ids.flat_map(|(_, id)| self.with_id(*id)).filter(move |entry| entry.value.schema.guid == guid))
            }
        }
    }

    /// The versions that refer to this one.
    pub(crate) fn referrers<'a>(&'a self, entry: Entry<'_>) -> impl Iterator<Item = Entry<'a>> + use<'a> {
        let key: VersionKey = (entry.subject.into(), entry.version);
        let pairs = self.references.range((key.clone(), first_key())..).take_while(move |(other, _)| *other == key);
        pairs.filter_map(|(_, (subject, version))| self.entry(subject, *version))
    }

    /// The subject, its context and the whole registry, in the order in which their settings count.
    fn scopes(subject: &str) -> [String; 3] {
        [subject.to_owned(), subject::qualified("", subject::context_of(subject)), String::new()]
    }

    pub(crate) fn effective_config(&self, subject: &str) -> SubjectConfig {
        let configs = Self::scopes(subject).into_iter().filter_map(|scope| self.configs.get(&scope));
        let config = configs.fold(SubjectConfig::default(), SubjectConfig::or);
        SubjectConfig { compatibility_level: Some(config.compatibility_level.unwrap_or_default()), ..config }
    }

    pub(crate) fn effective_mode(&self, subject: &str) -> Mode {
        let modes = Self::scopes(subject).into_iter().filter_map(|scope| self.modes.get(&scope).copied());
        modes.min_by_key(|mode| *mode != Mode::ReadOnlyOverride).unwrap_or_default()
    }

    /// The texts of references and of their references. Of two with the same name, the nearer one counts.
    pub(crate) fn referenced_texts(
        &self,
        subject: &str,
        references: &[SchemaReference],
    ) -> Result<Vec<ReferencedText>, ApiError> {
        let mut pending: VecDeque<_> = references.iter().zip(referenced_keys(subject, references)).collect();
        let (mut texts, mut names, mut bytes) = (Vec::new(), HashSet::new(), 0);
        while let Some((reference, (subject, version))) = pending.pop_front() {
            if !names.insert(&reference.name) {
                continue;
            }
            let missing =
                || ApiError::invalid_schema(format!("the referenced subject '{subject}' has no version {version}"));
            let entry = self.entry(&subject, version).ok_or_else(missing)?;
            let (text, further) = (entry.value.schema.text(), &entry.value.schema.references);
            bytes += text.len();
            if names.len() > MAX_REFERENCES || bytes > MAX_REFERENCED_BYTES {
                return Err(ApiError::too_large(format!(
                    "it may refer to {MAX_REFERENCES} schemas with {MAX_REFERENCED_BYTES} bytes"
                )));
            }
            texts.push(ReferencedText { name: reference.name.clone(), text });
            pending.extend(further.iter().zip(referenced_keys(entry.subject, further)));
        }
        Ok(texts)
    }

    pub(crate) fn parse(&self, entry: Entry<'_>) -> Result<Schema, ApiError> {
        let schema = &entry.value.schema;
        Schema::parse(
            schema.kind,
            &schema.text(),
            &self.referenced_texts(entry.subject, &schema.references)?,
            &Budget::for_stored(),
        )
        .map_err(|error| {
            ApiError::invalid_schema(format!(
                "version {} of subject '{}' cannot be read: {error}",
                entry.version, entry.subject
            ))
        })
    }
}
