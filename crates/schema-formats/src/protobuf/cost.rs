//! Estimates the work and memory that the descriptor pool needs to add a file. The pool cannot be interrupted, so the budget
//! is charged beforehand.
//!
//! The pool copies full names for each definition and each use, collects all errors, and searches ranges, enum values and extensions
//! one by one. A small factor in front of a size is the number of copies that the estimate allows for. The tests compare the
//! estimate of memory with what is really allocated.
//!
//! [`Count`] first walks the file and counts its definitions, names and uses of types. [`Count::charge`] then turns these counts
//! into steps and bytes.

use prost::Message;
use prost_reflect::prost_types::{DescriptorProto, EnumDescriptorProto, FieldDescriptorProto};

use super::source::SourceFile;
use crate::budget::BYTES_PER_HASH_STEP;
use crate::{Budget, SchemaError};

/// The work for a message, field, enum value or other definition.
const DEFINITION_STEPS: usize = 50;
/// The memory that a definition keeps.
const DEFINITION_BYTES: usize = 1_000;
/// The further memory that a definition needs while its file is added.
const DEFINITION_PEAK_BYTES: usize = 800;
/// The memory for an error that the pool collects, apart from its file name and path.
const ERROR_BYTES: usize = 600;
const OPTION_TOKEN_STEPS: usize = 10;
const OPTION_TOKEN_BYTES: usize = 256;
/// Comparisons of numbers or names in one step.
const SEARCHES_PER_STEP: usize = 16;
/// The bytes of a name or default that count as one more lookup or search.
const TEXT_BYTES_PER_UNIT: usize = 64;
/// Entries of a sorted list that are moved in one step.
const MOVES_PER_STEP: usize = 256;
/// The path to an element of a descriptor has two 32-bit numbers for each level.
const PATH_BYTES_PER_LEVEL: usize = 8;
/// This many ranges or reserved names cost as much as one definition.
const SMALL_PARTS_PER_DEFINITION: usize = 4;
/// The copies of each definition's name, and of each used type's name, that the estimate allows the pool to keep.
const KEPT_NAME_COPIES: usize = 3;
const KEPT_TYPE_NAME_COPIES: usize = 2;
/// The further copies that it allows for while a file is added.
const TEMPORARY_NAME_COPIES: usize = 6;
const TEMPORARY_TYPE_NAME_COPIES: usize = 4;
/// It allows for this many lasting copies of the encoded file, and as many temporary ones.
const FILE_COPIES: usize = 4;

/// Sizes in all files so far, on which the cost of the next one depends.
#[derive(Default)]
pub(super) struct Sizes {
    /// The longest full name, or name of a file.
    pub(super) longest_name: usize,
    /// The longest default of a field (bytes).
    longest_default: usize,
    /// The number of extension fields.
    extensions: usize,
    /// The largest number of reserved and extension ranges in one message.
    most_ranges: usize,
    /// The largest number of values in one enum.
    most_values: usize,
    /// The largest number of fields in the oneofs of one message.
    most_oneof_fields: usize,
}

/// The scope of a definition.
#[derive(Clone, Copy)]
struct Scope {
    name_bytes: usize,
    depth: usize,
}

/// What one file has, as far as it matters for its cost.
struct Count<'a> {
    sizes: &'a mut Sizes,
    budget: &'a Budget,
    definitions: usize,
    /// Full names and paths of all definitions.
    name_bytes: usize,
    /// How often a type is referred to by its name.
    uses: usize,
    /// The lookups for these uses: one in each enclosing scope.
    lookups: usize,
    /// Fields with a named type and a default, which is searched among an enum's values.
    defaults: usize,
    extensions: usize,
    /// Fields and enum values with a reserved number, once for each range that has it.
    errors: usize,
    /// The depth of the most deeply nested definition.
    deepest: usize,
}

impl Sizes {
    /// Charges the budget for adding a file. Returns the memory (bytes) that is free again afterwards.
    pub(super) fn charge(&mut self, source: &SourceFile, budget: &Budget) -> Result<usize, SchemaError> {
        let file = &source.descriptor;
        self.longest_name = self.longest_name.max(file.name().len());
        let scope = Scope { name_bytes: file.package().len(), depth: file.package().split('.').count() };
        let mut count = Count {
            sizes: self,
            budget,
            definitions: scope.depth,
            name_bytes: scope.depth * scope.name_bytes,
            uses: 0,
            lookups: 0,
            defaults: 0,
            extensions: 0,
            errors: 0,
            deepest: scope.depth,
        };

        count.members(scope, &file.message_type, &file.enum_type, &file.extension)?;
        for service in &file.service {
            let service_scope = count.define(scope, service.name());
            for method in &service.method {
                let method_scope = count.define(service_scope, method.name());
                // A method names the types of its input and of its output.
                count.use_types(method_scope, 2);
            }
        }

        count.charge(source)
    }
}

impl Count<'_> {
    /// Turns the counts into work and memory. Returns the memory that is needed only while the file is added.
    fn charge(self, source: &SourceFile) -> Result<usize, SchemaError> {
        let Self { sizes, budget, definitions, name_bytes, uses, lookups, defaults, extensions, errors, deepest } =
            self;
        let tokens = source.option_tokens;
        let longest_name = sizes.longest_name;
        let file_bytes = source.descriptor.encoded_len();
        let file_name_bytes = source.descriptor.name().len();

        // The work consists of reading definitions, looking up names, and searching lists.
        let searches_per_token =
            sizes.extensions + sizes.most_oneof_fields + sizes.longest_default / TEXT_BYTES_PER_UNIT;
        let searches = defaults * sizes.most_values + extensions * sizes.most_ranges + tokens * searches_per_token;
        // Every fourth token of an option counts as a name that is looked up in all enclosing scopes.
        let option_lookups = tokens * deepest / 4;
        let lookup_steps = (lookups + option_lookups) * (1 + longest_name / TEXT_BYTES_PER_UNIT);
        let text_steps = (name_bytes + file_bytes) / BYTES_PER_HASH_STEP;
        budget.spend(definitions * DEFINITION_STEPS + tokens * OPTION_TOKEN_STEPS + text_steps)?;
        budget.spend(lookup_steps + searches / SEARCHES_PER_STEP)?;

        // This memory stays in use.
        let type_name_bytes = uses * longest_name;
        let text_bytes =
            KEPT_NAME_COPIES * name_bytes + FILE_COPIES * file_bytes + KEPT_TYPE_NAME_COPIES * type_name_bytes;
        budget.reserve(definitions * DEFINITION_BYTES + text_bytes)?;

        // This memory is free again afterwards.
        let possible_errors = errors + extensions * sizes.most_ranges;
        let path_bytes = PATH_BYTES_PER_LEVEL * deepest;
        let error_bytes = possible_errors * (ERROR_BYTES + 2 * (file_name_bytes + path_bytes));
        let definition_bytes = definitions * (DEFINITION_PEAK_BYTES + TEMPORARY_NAME_COPIES * file_name_bytes);
        let copy_bytes = TEMPORARY_NAME_COPIES * name_bytes
            + FILE_COPIES * file_bytes
            + TEMPORARY_TYPE_NAME_COPIES * type_name_bytes;
        let option_bytes = tokens * (OPTION_TOKEN_BYTES + 2 * longest_name + path_bytes);
        let temporary_bytes = definition_bytes + copy_bytes + error_bytes + option_bytes;
        budget.reserve(temporary_bytes)?;
        Ok(temporary_bytes)
    }

    /// Counts one definition, and returns the scope inside it.
    fn define(&mut self, scope: Scope, name: &str) -> Scope {
        let inner = Scope { name_bytes: scope.name_bytes + 1 + name.len(), depth: scope.depth + 1 };
        self.definitions += 1;
        self.name_bytes += inner.name_bytes + PATH_BYTES_PER_LEVEL * inner.depth;
        self.deepest = self.deepest.max(inner.depth);
        self.sizes.longest_name = self.sizes.longest_name.max(inner.name_bytes);
        inner
    }

    fn use_types(&mut self, scope: Scope, count: usize) {
        self.uses += count;
        self.lookups += count * scope.depth;
    }

    fn members(
        &mut self,
        scope: Scope,
        messages: &[DescriptorProto],
        enums: &[EnumDescriptorProto],
        extensions: &[FieldDescriptorProto],
    ) -> Result<(), SchemaError> {
        self.extensions += extensions.len();
        self.sizes.extensions += extensions.len();
        for extension in extensions {
            self.field(scope, extension);
        }
        for enumeration in enums {
            self.enumeration(scope, enumeration)?;
        }
        for message in messages {
            self.message(scope, message)?;
        }
        Ok(())
    }

    fn message(&mut self, scope: Scope, message: &DescriptorProto) -> Result<(), SchemaError> {
        let scope = self.define(scope, message.name());
        // A message counts twice, because its descriptors and tables are larger than those of a field.
        self.definitions += 1;
        for field in &message.field {
            self.field(scope, field);
        }
        for oneof in &message.oneof_decl {
            self.define(scope, oneof.name());
        }

        let oneof_fields = message.field.iter().filter(|field| field.oneof_index.is_some() && !field.proto3_optional());
        self.sizes.most_oneof_fields = self.sizes.most_oneof_fields.max(oneof_fields.count());
        let ranges = message.reserved_range.len() + message.extension_range.len();
        self.sizes.most_ranges = self.sizes.most_ranges.max(ranges);
        self.small_parts(scope, ranges + message.reserved_name.len());

        self.budget.spend(message.field.len() * ranges / SEARCHES_PER_STEP)?;
        for field in &message.field {
            self.errors +=
                message.reserved_range.iter().filter(|range| (range.start..range.end).contains(&field.number)).count();
        }

        self.members(scope, &message.nested_type, &message.enum_type, &message.extension)
    }

    fn field(&mut self, scope: Scope, field: &FieldDescriptorProto) {
        let field_scope = self.define(scope, field.name());
        if field.extendee.is_some() {
            self.use_types(field_scope, 1);
        }
        if field.type_name.is_some() {
            self.use_types(field_scope, 1);
            if field.default_value.is_some() {
                self.defaults += 1;
            }
        }
        self.sizes.longest_default = self.sizes.longest_default.max(field.default_value().len());
    }

    fn enumeration(&mut self, scope: Scope, enumeration: &EnumDescriptorProto) -> Result<(), SchemaError> {
        self.define(scope, enumeration.name());
        let count = enumeration.value.len();
        let ranges = &enumeration.reserved_range;
        self.sizes.most_values = self.sizes.most_values.max(count);
        self.small_parts(scope, ranges.len() + enumeration.reserved_name.len());

        // Each value is inserted into a sorted list, which moves all greater ones.
        let moved_values = count_out_of_order(enumeration) * count;
        self.budget.spend(count * ranges.len() / SEARCHES_PER_STEP + moved_values / MOVES_PER_STEP)?;

        for value in &enumeration.value {
            self.define(scope, value.name());
            self.errors += ranges.iter().filter(|range| (range.start..=range.end).contains(&value.number)).count();
        }
        Ok(())
    }

    /// Counts ranges and reserved names, each of which is printed as a line.
    fn small_parts(&mut self, scope: Scope, count: usize) {
        self.definitions += count.div_ceil(SMALL_PARTS_PER_DEFINITION);
        self.name_bytes += count * scope.depth;
    }
}

/// The number of an enum's values that are not greater than all before them.
fn count_out_of_order(enumeration: &EnumDescriptorProto) -> usize {
    let mut greatest: Option<i32> = None;
    let mut count = 0;
    for value in &enumeration.value {
        match value.number {
            Some(number) if greatest.is_none_or(|greatest| number > greatest) => greatest = Some(number),
            _ => count += 1,
        }
    }
    count
}
