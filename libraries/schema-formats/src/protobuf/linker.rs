//! Resolves the names and options of a schema and of all files that it imports.
//!
//! Linking adds the files to a [`DescriptorPool`], imports first. The pool is stricter than other registries, which do not check
//! options. So if it refuses the schema's own file, the *main file*, linking starts over with a lower [`Fidelity`].
//!
//! For example, the pool refuses a file with `option java_package = 5;`. The last attempt drops the option and succeeds.
//! The schema can then encode and decode records, and the pool's error is kept as its defect.

use std::collections::{BTreeSet, HashMap, HashSet};

use prost_reflect::prost_types::{FieldDescriptorProto, FileDescriptorProto, UninterpretedOption};
use prost_reflect::{DescriptorPool, FileDescriptor};

use super::cost::Sizes;
use super::source::{self, Header, META_NUMBER, SourceFile};
use super::{MAIN_FILE, adaptation, parser};
use crate::budget::BYTES_PER_HASH_STEP;
use crate::{Budget, ReferencedText, SchemaError};

const META_FILE: &str = "confluent/meta.proto";
/// The work for one import statement, and for each file that the statement makes visible.
const IMPORT_STEPS: usize = 10;
const VISIBLE_FILE_STEPS: usize = 4;
/// The budget allows for this many copies of a visible file's name, each with this overhead.
const NAME_COPIES: usize = 5;
const NAME_OVERHEAD_BYTES: usize = 64;

/// How much of a file is passed to the pool, from most to least.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Fidelity {
    /// Everything except custom options that have no definition. The meta options need no import.
    Complete,
    WithoutCustomOptions,
    /// Only the parts that are needed to encode and decode records, see [`adaptation::repair`]. Imports are always added this way.
    Repaired,
}

pub(super) struct LinkedFile {
    pub(super) file: FileDescriptor,
    /// The file's syntax and imports, as they were declared.
    pub(super) header: Header,
    /// Whether `file` has everything that the text declares: no option was dropped, and nothing was repaired.
    pub(super) is_complete: bool,
    /// Whether the text uses the meta options without importing them, so that the linker has added the import.
    pub(super) lacks_meta_import: bool,
    /// Whether the text has the entries of maps as messages of their own, as Confluent's Java serializer writes them.
    pub(super) declares_map_entries: bool,
    pub(super) defect: Option<SchemaError>,
    pub(super) longest_name_bytes: usize,
}

/// Links with `fidelity`, and then with each lower one, until the pool accepts the main file.
pub(super) fn link(
    text: &str,
    references: &[ReferencedText],
    mut fidelity: Fidelity,
    budget: &Budget,
) -> Result<LinkedFile, SchemaError> {
    let reference_texts = references.iter().map(|reference| (reference.name.as_str(), reference.source()));
    let texts = reference_texts.chain([(MAIN_FILE, text)]).collect();

    // Faulty custom options are tolerated silently. But if the file needs a repair, the reason becomes its defect.
    let mut reason_for_repair = None;
    loop {
        // Each attempt has a new linker, because a pool that has refused a file is not usable any more.
        let mut linker = Linker::new(&texts, budget);
        let Failure { error, next_attempt } = match budget.attempt(|| linker.link_main(fidelity)) {
            Ok(file) => return Ok(LinkedFile { defect: file.defect.or(reason_for_repair), ..file }),
            Err(failure) => failure,
        };

        let is_file_at_fault = matches!(error, SchemaError::Invalid(_));
        fidelity = match next_attempt {
            Some(lower_fidelity) if is_file_at_fault => lower_fidelity,
            _ => return Err(error),
        };
        if fidelity == Fidelity::Repaired {
            reason_for_repair = Some(error);
        }
    }
}

struct Failure {
    error: SchemaError,
    /// The fidelity to try next. `None` if a lower fidelity would not help.
    next_attempt: Option<Fidelity>,
}

impl Failure {
    fn fatal(error: SchemaError) -> Self {
        Self { error, next_attempt: None }
    }
}

/// The fidelity to try if the pool refuses the main file at the `current` one. `None` if there is nothing more to leave out.
fn fallback_fidelity(current: Fidelity, source: &SourceFile, may_have_custom_options: bool) -> Option<Fidelity> {
    if may_have_custom_options {
        return Some(Fidelity::WithoutCustomOptions);
    }
    // Only a text can be repaired, not a serialized descriptor.
    let can_be_repaired = source.serialized.is_none() && current != Fidelity::Repaired;
    if can_be_repaired { Some(Fidelity::Repaired) } else { None }
}

/// The files that become visible by importing a file.
enum Exports {
    /// The file's own imports are still being loaded. Importing it now would form a cycle.
    Loading,
    /// The names of the file itself and of its public imports, direct or indirect.
    Loaded(BTreeSet<String>),
}

/// One attempt to link.
struct Linker<'a> {
    /// The texts of the main file and of the references, by file name.
    texts: &'a HashMap<&'a str, &'a str>,
    budget: &'a Budget,
    pool: DescriptorPool,
    /// The sizes of the files in the pool, for estimating the cost of the next file.
    sizes: Sizes,
    /// The files that are loaded or being loaded, by name.
    exports: HashMap<String, Exports>,
    /// The error for the first import that was not found. The schema is usable if it needs nothing from that file.
    missing_import: Option<SchemaError>,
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
        }
    }

    fn link_main(&mut self, fidelity: Fidelity) -> Result<LinkedFile, Failure> {
        let mut source = SourceFile::parse(MAIN_FILE, self.texts[MAIN_FILE], self.budget).map_err(Failure::fatal)?;
        let header = Header::of(&source.descriptor);
        self.load_imports(&mut source).map_err(Failure::fatal)?;

        let own_extensions = declared_extensions(&mut source.descriptor);
        let declares_map_entries = adaptation::any_message(&source.descriptor.message_type, |message| {
            adaptation::has_option(message, "map_entry")
        });
        let lacks_meta_import =
            if fidelity == Fidelity::Complete { self.import_meta(&mut source, &own_extensions)? } else { false };

        // A custom option is defined by an extension. Options without a definition are dropped.
        let extension_names = match fidelity {
            Fidelity::Complete => self.all_extension_names(own_extensions),
            Fidelity::WithoutCustomOptions | Fidelity::Repaired => HashSet::new(),
        };
        let kept_all_options =
            adaptation::retain_options(&mut source.descriptor, |option| is_defined(option, &extension_names));
        let is_complete = kept_all_options && fidelity != Fidelity::Repaired;

        let may_have_custom_options = !extension_names.is_empty();
        let next_attempt = fallback_fidelity(fidelity, &source, may_have_custom_options);
        let defect = source.defect.take();
        self.add(source, fidelity).map_err(|error| Failure { error, next_attempt })?;

        let file = self.pool.get_file_by_name(MAIN_FILE).expect("the file was added just now");
        let longest_name_bytes = self.sizes.longest_name_bytes;
        Ok(LinkedFile {
            file,
            header,
            is_complete,
            lacks_meta_import,
            declares_map_entries,
            defect,
            longest_name_bytes,
        })
    }

    fn all_extension_names(&self, own_extensions: Vec<FieldDescriptorProto>) -> HashSet<String> {
        let imported_names = self.pool.all_extensions().map(|extension| extension.name().to_owned());
        let own_names = own_extensions.into_iter().filter_map(|extension| extension.name);
        imported_names.chain(own_names).collect()
    }

    /// Adds the import of the meta options, which Kafka Connect uses without importing them. Returns whether it was added.
    fn import_meta(
        &mut self,
        source: &mut SourceFile,
        own_extensions: &[FieldDescriptorProto],
    ) -> Result<bool, Failure> {
        if !source.uses_meta {
            return Ok(false);
        }
        let defines_meta_itself = own_extensions.iter().any(|extension| extension.number() == META_NUMBER as i32);
        if defines_meta_itself {
            return Ok(false);
        }

        // A reference may already have brought in the definitions, under any file name.
        let meta_extension = self.pool.all_extensions().find(|extension| extension.number() == META_NUMBER);
        let name = match meta_extension {
            Some(extension) => extension.parent_file().name().to_owned(),
            None => META_FILE.to_owned(),
        };
        if source.descriptor.dependency.contains(&name) {
            return Ok(false);
        }

        // Loading the meta file fails if a reference defines the same names. The next attempt then drops the meta options.
        let next_attempt = Some(Fidelity::WithoutCustomOptions);
        let exists = self.load(&name).map_err(|error| Failure { error, next_attempt })?;
        if exists {
            source.descriptor.dependency.push(name);
        }
        Ok(exists)
    }

    /// Adds a file and its imports to the pool. Returns whether there is such a file.
    fn load(&mut self, name: &str) -> Result<bool, SchemaError> {
        match self.exports.get(name) {
            Some(Exports::Loading) => {
                return Err(SchemaError::new(format!("the imports form a cycle with {name:?}")));
            }
            Some(Exports::Loaded(_)) => return Ok(true),
            None => {}
        }

        let source = match self.texts.get(name) {
            Some(text) => Some(SourceFile::parse(name, text, self.budget)?),
            None => SourceFile::well_known(name, self.budget)?,
        };
        let Some(mut source) = source else { return Ok(false) };
        self.load_imports(&mut source)?;
        self.add(source, Fidelity::Repaired)?;
        Ok(true)
    }

    /// Loads a file's imports, and rewrites the file to import every visible file directly, because the pool does not follow
    /// chains of public imports correctly.
    ///
    /// If A imports B, and B has `import public "C"`, then B *exports* B and C. Both are *visible* in A, which is rewritten
    /// to import both. A exports only itself, because its import is not public.
    fn load_imports(&mut self, source: &mut SourceFile) -> Result<(), SchemaError> {
        let file = &mut source.descriptor;
        // The rewritten file needs no public imports, so their list is removed from it.
        let public_indexes: HashSet<_> = std::mem::take(&mut file.public_dependency).into_iter().collect();
        let mut visible_files = BTreeSet::new();
        let mut exports = BTreeSet::from([file.name().to_owned()]);
        let mut seen_imports = HashSet::new();
        self.exports.insert(file.name().to_owned(), Exports::Loading);

        for (name, index) in file.dependency.iter().zip(0..) {
            self.budget.spend(IMPORT_STEPS)?;
            let is_duplicate = !seen_imports.insert(name);
            if is_duplicate {
                keep_first_error(&mut source.defect, || SchemaError::new(format!("{name:?} is imported twice")));
                continue;
            }

            let exists = self.load(name)?;
            if !exists {
                let error =
                    SchemaError::new(format!("import {name:?} was not found; add it to the schema's references"));
                keep_first_error(&mut self.missing_import, || error.clone());
                keep_first_error(&mut source.defect, || error);
                continue;
            }

            // After a successful `load`, the file is always `Loaded`.
            let Exports::Loaded(exported_files) = &self.exports[name] else { continue };
            self.make_visible(exported_files, &mut visible_files)?;
            if public_indexes.contains(&index) {
                exports.extend(exported_files.iter().cloned());
            }
        }

        file.dependency = visible_files.into_iter().collect();
        file.weak_dependency = Vec::new();
        self.exports.insert(file.name().to_owned(), Exports::Loaded(exports));
        Ok(())
    }

    /// Adds the files that an import exports to `visible_files`, and charges the budget for them.
    fn make_visible(
        &self,
        exported_files: &BTreeSet<String>,
        visible_files: &mut BTreeSet<String>,
    ) -> Result<(), SchemaError> {
        for exported_file in exported_files {
            self.budget.spend(VISIBLE_FILE_STEPS + exported_file.len() / BYTES_PER_HASH_STEP)?;
            let is_new = visible_files.insert(exported_file.clone());
            if is_new {
                self.budget.reserve(NAME_COPIES * (NAME_OVERHEAD_BYTES + exported_file.len()))?;
            }
        }
        Ok(())
    }

    /// Adds one file to the pool. Its imports have to be there already.
    fn add(&mut self, mut source: SourceFile, fidelity: Fidelity) -> Result<(), SchemaError> {
        if fidelity == Fidelity::Repaired && source.serialized.is_none() {
            adaptation::repair(&mut source.descriptor, self.budget)?;
            // The repair has removed the options, so they are not charged.
            source.option_tokens = 0;
        }
        adaptation::allow_similar_names(&mut source.descriptor);

        let name = source.descriptor.name().to_owned();
        let source_bytes = source.reserved_bytes;
        // The memory for the parsed source, and a part of what `charge` reserves, are needed only until the file is added.
        let temporary_bytes = self.sizes.charge(&source, self.budget)?;
        let result = source.add_to(&mut self.pool);
        self.budget.release(source_bytes + temporary_bytes);

        result.map_err(|error| self.explain_refusal(&name, error.path().unwrap_or_default(), error.to_string()))
    }

    /// The error for a file that the pool has refused. `path` leads to the refused element of its descriptor.
    fn explain_refusal(&self, name: &str, path: &[i32], reason: String) -> SchemaError {
        // A missing import is the most likely cause.
        if let Some(import_error) = &self.missing_import {
            return SchemaError::new(format!("{import_error} ({reason})"));
        }

        // For a text, unlike for a serialized descriptor, the error can give a line and a column.
        if let Some(text) = self.texts.get(name)
            && source::descriptor_bytes(text).is_none()
        {
            return parser::error_at_path(name, text, path, &reason, self.budget);
        }
        if name == MAIN_FILE { SchemaError::new(reason) } else { SchemaError::new(format!("{name}: {reason}")) }
    }
}

fn keep_first_error(first_error: &mut Option<SchemaError>, new_error: impl FnOnce() -> SchemaError) {
    if first_error.is_none() {
        *first_error = Some(new_error());
    }
}

fn declared_extensions(file: &mut FileDescriptorProto) -> Vec<FieldDescriptorProto> {
    let mut extensions = file.extension.clone();
    adaptation::each_message(&mut file.message_type, &mut |message| extensions.extend_from_slice(&message.extension));
    extensions
}

/// Whether all extensions in an option's name are among the `extension_names`. Only short names are compared: the option
/// `(my.package.rule).limit` needs an extension `rule`.
fn is_defined(option: &UninterpretedOption, extension_names: &HashSet<String>) -> bool {
    let mut custom_parts = option.name.iter().filter(|part| part.is_extension);
    custom_parts.all(|part| part.name_part.rsplit('.').next().is_some_and(|name| extension_names.contains(name)))
}
