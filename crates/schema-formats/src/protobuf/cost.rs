//! What the descriptor pool will need for a file. The pool cannot be interrupted, so this is counted beforehand.
//!
//! It copies full names for each definition and each use, collects all errors, and searches ranges, enum values and extensions one by
//! one. The tests compare the estimate of memory with what is allocated.

use prost::Message;
use prost_reflect::prost_types::{DescriptorProto, EnumDescriptorProto, FieldDescriptorProto};

use super::source::SourceFile;
use crate::{Budget, SchemaError};

/// The cost of a message, field, enum value or other definition: work (steps), memory that stays, and memory for copies and
/// errors (bytes).
const DEFINITION_STEPS: usize = 50;
const DEFINITION_BYTES: usize = 1_000;
const DEFINITION_PEAK_BYTES: usize = 800;
const ERROR_BYTES: usize = 600;
const OPTION_TOKEN_STEPS: usize = 10;
const OPTION_TOKEN_BYTES: usize = 256;
/// Comparisons of numbers or names in one step.
const SEARCHES_PER_STEP: usize = 16;

/// Sizes in all files so far, on which the cost of the next one depends.
#[derive(Default)]
pub(super) struct Sizes {
    /// The longest full name, or name of a file.
    pub(super) longest_name: usize,
    longest_default: usize,
    extensions: usize,
    most_ranges: usize,
    most_values: usize,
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
    /// Uses of types, and the scopes in which they are looked up.
    uses: usize,
    lookups: usize,
    defaults: usize,
    extensions: usize,
    errors: usize,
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
            let inner = count.define(scope, service.name());
            for method in &service.method {
                let own = count.define(inner, method.name());
                // A method names the types of its input and of its output.
                count.use_types(own, 2);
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
        let option_searches = sizes.extensions + sizes.most_oneof_fields + sizes.longest_default / 64;
        let searches = defaults * sizes.most_values + extensions * sizes.most_ranges + tokens * option_searches;
        let lookup_steps = (lookups + tokens * deepest / 4) * (1 + longest_name / 64);
        budget.spend(definitions * DEFINITION_STEPS + tokens * OPTION_TOKEN_STEPS + (name_bytes + file_bytes) / 32)?;
        budget.spend(lookup_steps + searches / SEARCHES_PER_STEP)?;

        // This memory stays in use.
        budget.reserve(definitions * DEFINITION_BYTES + 3 * name_bytes + 4 * file_bytes + 2 * uses * longest_name)?;

        // This memory is free again afterwards.
        let possible_errors = errors + extensions * sizes.most_ranges;
        let error_bytes = possible_errors * (ERROR_BYTES + 2 * file_name_bytes + 16 * deepest);
        let copy_bytes = definitions * (DEFINITION_PEAK_BYTES + 6 * file_name_bytes) + 6 * name_bytes + 4 * file_bytes;
        let option_bytes = tokens * (OPTION_TOKEN_BYTES + 2 * longest_name + 8 * deepest);
        let peak = copy_bytes + error_bytes + 4 * uses * longest_name + option_bytes;
        budget.reserve(peak)?;
        Ok(peak)
    }

    /// Returns the scope inside the definition.
    fn define(&mut self, scope: Scope, name: &str) -> Scope {
        let inner = Scope { name_bytes: scope.name_bytes + 1 + name.len(), depth: scope.depth + 1 };
        self.definitions += 1;
        self.name_bytes += inner.name_bytes + 8 * inner.depth;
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
        for values in enums {
            self.enumeration(scope, values)?;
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

        let in_oneofs = message.field.iter().filter(|field| field.oneof_index.is_some() && !field.proto3_optional());
        self.sizes.most_oneof_fields = self.sizes.most_oneof_fields.max(in_oneofs.count());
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
        let own = self.define(scope, field.name());
        if field.extendee.is_some() {
            self.use_types(own, 1);
        }
        if field.type_name.is_some() {
            self.use_types(own, 1);
            if field.default_value.is_some() {
                self.defaults += 1;
            }
        }
        self.sizes.longest_default = self.sizes.longest_default.max(field.default_value().len());
    }

    fn enumeration(&mut self, scope: Scope, values: &EnumDescriptorProto) -> Result<(), SchemaError> {
        self.define(scope, values.name());
        let count = values.value.len();
        let ranges = &values.reserved_range;
        self.sizes.most_values = self.sizes.most_values.max(count);
        self.small_parts(scope, ranges.len() + values.reserved_name.len());

        // Each value is inserted into a sorted list, which moves all greater ones.
        let moved_values = count_out_of_order(values) * count;
        self.budget.spend(count * ranges.len() / SEARCHES_PER_STEP + moved_values / 256)?;

        for value in &values.value {
            self.define(scope, value.name());
            self.errors += ranges.iter().filter(|range| (range.start..=range.end).contains(&value.number)).count();
        }
        Ok(())
    }

    /// Counts ranges and reserved names, each of which is printed as a line.
    fn small_parts(&mut self, scope: Scope, count: usize) {
        self.definitions += count.div_ceil(4);
        self.name_bytes += count * scope.depth;
    }
}

/// The number of an enum's values that are not greater than all before them.
fn count_out_of_order(values: &EnumDescriptorProto) -> usize {
    let mut greatest: Option<i32> = None;
    let mut count = 0;
    for value in &values.value {
        match value.number {
            Some(number) if greatest.is_none_or(|greatest| number > greatest) => greatest = Some(number),
            _ => count += 1,
        }
    }
    count
}
