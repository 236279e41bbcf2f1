//! Resolves the names and options of a schema and of all files that it imports.

use std::collections::{BTreeSet, HashMap, HashSet};

use prost_reflect::prost_types::{FieldDescriptorProto, UninterpretedOption};
use prost_reflect::{DescriptorPool, FileDescriptor};

use super::cost::Sizes;
use super::source::{self, Header, META_NUMBER, SourceFile};
use super::{MAIN_FILE, adaptation, parser};
use crate::{Budget, ReferencedText, SchemaError};

const META_FILE: &str = "confluent/meta.proto";

/// How much of the schema's own file the pool gets. Other registries do not check options.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Fidelity {
    /// All but custom options that have no definition. Those of Confluent need no import.
    Complete,
    WithoutCustomOptions,
    /// What records need. References are always read this way.
    Repaired,
}

pub(super) struct LinkedFile {
    pub(super) file: FileDescriptor,
    /// The file's syntax and imports, as they were declared.
    pub(super) header: Header,
    /// Whether `file` has all that its text has.
    pub(super) is_complete: bool,
    pub(super) lacks_meta_import: bool,
    /// Whether the text has the entries of maps as messages of their own, as Confluent's Java serializer writes them.
    pub(super) declares_map_entries: bool,
    /// Why `protoc` would refuse the file.
    pub(super) defect: Option<SchemaError>,
    pub(super) longest_name: usize,
}

/// Links with the first fidelity that succeeds, from `fidelity` on.
pub(super) fn link(
    text: &str,
    references: &[ReferencedText],
    mut fidelity: Fidelity,
    budget: &Budget,
) -> Result<LinkedFile, SchemaError> {
    let referenced =
        references.iter().map(|reference| (&*reference.name, reference.text.trim_start_matches('\u{feff}')));
    let texts = referenced.chain([(MAIN_FILE, text)]).collect();

    let mut defect = None;
    loop {
        // A pool that has refused a file is not usable any more.
        let mut linker = Linker::new(&texts, budget);
        match (budget.attempt(|| linker.link_main(fidelity)), linker.next_attempt) {
            (Ok(linked), _) => return Ok(LinkedFile { defect: linked.defect.or(defect), ..linked }),
            (Err(error @ SchemaError::Invalid(_)), Some(next)) => {
                fidelity = next;
                defect = (next == Fidelity::Repaired).then_some(error);
            }
            (Err(error), _) => return Err(error),
        }
    }
}

struct Linker<'a> {
    texts: &'a HashMap<&'a str, &'a str>,
    budget: &'a Budget,
    pool: DescriptorPool,
    sizes: Sizes,
    /// For each file, the files that importing it makes visible: itself and its public imports. Empty while it is being loaded.
    exports: HashMap<String, BTreeSet<String>>,
    /// The first import that is not there. The schema is usable if it needs nothing from that file.
    missing_import: Option<SchemaError>,
    /// The fidelity to try next if this attempt fails.
    next_attempt: Option<Fidelity>,
}

impl<'a> Linker<'a> {
    fn new(texts: &'a HashMap<&'a str, &'a str>, budget: &'a Budget) -> Self {
        Self {
            texts,
            budget,
            pool: DescriptorPool::default(),
            sizes: Sizes::default(),
            exports: HashMap::new(),
            missing_import: None,
            next_attempt: None,
        }
    }

    fn link_main(&mut self, fidelity: Fidelity) -> Result<LinkedFile, SchemaError> {
        let mut source = SourceFile::parse(MAIN_FILE, self.texts[MAIN_FILE], self.budget)?;
        let header = Header::of(&source.descriptor);
        self.load_imports(&mut source)?;

        let mut extensions = source.descriptor.extension.clone();
        let mut declares_map_entries = false;
        adaptation::each_message(&mut source.descriptor.message_type, &mut |message| {
            extensions.extend_from_slice(&message.extension);
            declares_map_entries |= adaptation::has_option(message, "map_entry");
        });
        let lacks_meta_import = fidelity == Fidelity::Complete && self.import_meta(&mut source, &extensions)?;

        let defined: HashSet<_> = match fidelity {
            Fidelity::Complete => {
                let imported = self.pool.all_extensions().map(|extension| extension.name().to_owned());
                imported.chain(extensions.into_iter().filter_map(|extension| extension.name)).collect()
            }
            Fidelity::WithoutCustomOptions | Fidelity::Repaired => HashSet::new(),
        };
        let kept_all = adaptation::retain_options(&mut source.descriptor, |option| is_defined(option, &defined));
        let is_complete = kept_all && fidelity != Fidelity::Repaired;

        self.next_attempt = match fidelity {
            Fidelity::Complete if !defined.is_empty() => Some(Fidelity::WithoutCustomOptions),
            Fidelity::Repaired => None,
            // Only a text can be repaired.
            _ if source.serialized.is_some() => None,
            _ => Some(Fidelity::Repaired),
        };

        let defect = source.defect.take();
        self.add(source, fidelity == Fidelity::Repaired)?;
        let file = self.pool.get_file_by_name(MAIN_FILE).expect("the file was added just now");
        let longest_name = self.sizes.longest_name;
        Ok(LinkedFile { file, header, is_complete, lacks_meta_import, declares_map_entries, defect, longest_name })
    }

    /// Kafka Connect uses Confluent's options without importing them. Returns whether the file does so.
    fn import_meta(&mut self, source: &mut SourceFile, own: &[FieldDescriptorProto]) -> Result<bool, SchemaError> {
        if !source.uses_meta || own.iter().any(|extension| extension.number() == META_NUMBER as i32) {
            return Ok(false);
        }

        let loaded = self.pool.all_extensions().find(|extension| extension.number() == META_NUMBER);
        let name = match loaded {
            Some(extension) => extension.parent_file().name().to_owned(),
            None => META_FILE.to_owned(),
        };

        // References may define names of that file themselves.
        self.next_attempt = Some(Fidelity::WithoutCustomOptions);
        let is_lacking = !source.descriptor.dependency.contains(&name) && self.load(&name)?;
        if is_lacking {
            source.descriptor.dependency.push(name);
        }
        Ok(is_lacking)
    }

    /// Adds a file and its imports to the pool. Returns whether there is such a file.
    fn load(&mut self, name: &str) -> Result<bool, SchemaError> {
        match self.exports.get(name) {
            Some(exports) if exports.is_empty() => {
                return Err(SchemaError::new(format!("the imports form a cycle with {name:?}")));
            }
            Some(_) => return Ok(true),
            None => {}
        }

        let source = match self.texts.get(name) {
            Some(text) => Some(SourceFile::parse(name, text, self.budget)?),
            None => SourceFile::well_known(name, self.budget)?,
        };
        let Some(mut source) = source else { return Ok(false) };
        self.load_imports(&mut source)?;
        self.add(source, true)?;
        Ok(true)
    }

    /// Replaces the file's imports by all files that it can see. The pool does not follow chains of public imports correctly.
    fn load_imports(&mut self, source: &mut SourceFile) -> Result<(), SchemaError> {
        let file = &mut source.descriptor;
        let public: HashSet<_> = std::mem::take(&mut file.public_dependency).into_iter().collect();
        let mut visible = BTreeSet::new();
        let mut exports = BTreeSet::from([file.name().to_owned()]);
        let mut declared = HashSet::new();
        self.exports.insert(file.name().to_owned(), BTreeSet::new());

        for (name, index) in file.dependency.iter().zip(0..) {
            self.budget.spend(10)?;
            if !declared.insert(name) {
                source.defect.get_or_insert_with(|| SchemaError::new(format!("{name:?} is imported twice")));
            } else if self.load(name)? {
                for exported in &self.exports[name] {
                    self.budget.spend(4 + exported.len() / 32)?;
                    if visible.insert(exported.clone()) {
                        self.budget.reserve(5 * (64 + exported.len()))?;
                    }
                    if public.contains(&index) {
                        exports.insert(exported.clone());
                    }
                }
            } else {
                let error =
                    SchemaError::new(format!("import {name:?} was not found; add it to the schema's references"));
                self.missing_import.get_or_insert_with(|| error.clone());
                source.defect.get_or_insert(error);
            }
        }

        file.dependency = visible.into_iter().collect();
        file.weak_dependency = Vec::new();
        self.exports.insert(file.name().to_owned(), exports);
        Ok(())
    }

    fn add(&mut self, mut source: SourceFile, repairs: bool) -> Result<(), SchemaError> {
        if repairs && source.serialized.is_none() {
            adaptation::repair(&mut source.descriptor, self.budget)?;
            source.option_tokens = 0;
        }
        adaptation::allow_similar_names(&mut source.descriptor);

        let name = source.descriptor.name().to_owned();
        let reserved = source.reserved_bytes;
        let peak = self.sizes.charge(&source, self.budget)?;
        let added = source.add_to(&mut self.pool);
        self.budget.release(reserved + peak);

        let Err(error) = added else { return Ok(()) };
        let reason = error.to_string();
        let path = error.path().unwrap_or_default();
        Err(match (&self.missing_import, self.texts.get(name.as_str())) {
            (Some(missing), _) => SchemaError::new(format!("{missing} ({reason})")),
            (None, Some(text)) if source::descriptor_bytes(text).is_none() => {
                parser::error_at_path(&name, text, path, &reason, self.budget)
            }
            _ if name == MAIN_FILE => SchemaError::new(reason),
            _ => SchemaError::new(format!("{name}: {reason}")),
        })
    }
}

/// Whether each custom part of an option's name is one of the `defined` extensions.
fn is_defined(option: &UninterpretedOption, defined: &HashSet<String>) -> bool {
    let mut custom = option.name.iter().filter(|part| part.is_extension);
    custom.all(|part| part.name_part.rsplit('.').next().is_some_and(|name| defined.contains(name)))
}
