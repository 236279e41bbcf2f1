//! Estimates the work and the memory that `prost_reflect`'s descriptor pool needs to add a file. The pool cannot be
//! interrupted, so the budget is charged beforehand.
//!
//! A *definition* is a named part of a file, such as a message, a field or an enum value. A *use* is a reference to a type by name.
//! Three habits of the pool are expensive:
//!
//! - It copies a full name for each definition and each use.
//! - It collects all errors, instead of stopping at the first.
//! - It searches ranges, enum values and extensions linearly.
//!
//! The constants are allowances, not exact counts. The tests compare the estimated memory with the real allocations.
//!
//! For example, take the field `Item item = 1;` of the message `shop.Order`. It is one definition, whose full name
//! `shop.Order.item` has 15 bytes and a depth of 3. It is also one use, of `Item`, which counts as 3 lookups: one per level.

use prost::Message;
use prost_reflect::prost_types::{DescriptorProto, EnumDescriptorProto, FieldDescriptorProto};

use super::source::SourceFile;
use crate::budget::BYTES_PER_HASH_STEP;
use crate::{Budget, SchemaError};

/// The work for a message, field, enum value or other definition.
const DEFINITION_STEPS: usize = 50;
const DEFINITION_BYTES: usize = 1_000;
/// The further memory that a definition needs while its file is added.
const DEFINITION_PEAK_BYTES: usize = 800;
/// The memory for an error that the pool collects, apart from its file name and path.
const ERROR_BYTES: usize = 600;

/// The work and the temporary memory for resolving one token of an option.
const OPTION_TOKEN_STEPS: usize = 10;
const OPTION_TOKEN_BYTES: usize = 256;
/// Of this many tokens in options, one is assumed to be a name, which is looked up in all enclosing scopes.
const OPTION_TOKENS_PER_NAME: usize = 4;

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
/// The further copies of both kinds of name that exist only while a file is added.
const TEMPORARY_NAME_COPIES: usize = 6;
const TEMPORARY_TYPE_NAME_COPIES: usize = 4;
/// The copies of the encoded file that the pool may keep. As many again are allowed while the file is added.
const FILE_COPIES: usize = 4;
/// The copies of the file name and the path for each error.
const ERROR_LOCATION_COPIES: usize = 2;
/// The copies of the longest name for each token of an option.
const OPTION_NAME_COPIES: usize = 2;

/// Totals and maxima over all files in the pool. A file can use the definitions of earlier files, so its cost depends on them.
#[derive(Default)]
pub(super) struct Sizes {
    /// File names count too.
    pub(super) longest_name_bytes: usize,
    longest_default_bytes: usize,
    extensions: usize,
    /// The largest number of reserved and extension ranges in one message.
    max_ranges_per_message: usize,
    max_values_per_enum: usize,
    max_oneof_fields_per_message: usize,
}

/// The package or definition that encloses a definition.
#[derive(Clone, Copy)]
struct Scope {
    name_bytes: usize,
    /// The number of parts in that name.
    depth: usize,
}

/// The counts from which the cost of one file is computed.
struct Count<'a> {
    sizes: &'a mut Sizes,
    budget: &'a Budget,
    definitions: usize,
    /// The total size of the full names and paths of all definitions.
    name_bytes: usize,
    type_uses: usize,
    /// The lookups for these uses: one in each enclosing scope.
    lookups: usize,
    /// The pool searches each of them among an enum's values.
    named_type_defaults: usize,
    /// The number of extension fields. The pool searches each one's number among the ranges of the extended message.
    extensions: usize,
    /// The errors that the pool will collect: one for each reserved range that contains the number of a field or enum value.
    errors: usize,
    max_depth: usize,
}

impl Sizes {
    /// Charges the budget for adding a file, and includes the file in these sizes. Returns the temporary part of the reserved
    /// memory (bytes), which the caller releases when the file has been added.
    pub(super) fn charge(&mut self, source: &SourceFile, budget: &Budget) -> Result<usize, SchemaError> {
        let file = &source.descriptor;
        self.longest_name_bytes = self.longest_name_bytes.max(file.name().len());
        let scope = Scope { name_bytes: file.package().len(), depth: file.package().split('.').count() };
        let mut count = Count::of_package(scope, self, budget);

        count.members(scope, &file.message_type, &file.enum_type, &file.extension)?;
        for service in &file.service {
            let service_scope = count.define(scope, service.name());
            for method in &service.method {
                let method_scope = count.define(service_scope, method.name());
                // A method names the types of its input and of its output.
                count.use_types(method_scope, 2);
            }
        }

        count.charge_estimates(source)
    }
}

impl<'a> Count<'a> {
    fn of_package(scope: Scope, sizes: &'a mut Sizes, budget: &'a Budget) -> Self {
        Self {
            sizes,
            budget,
            // Each part of the package's name is a definition.
            definitions: scope.depth,
            name_bytes: scope.depth * scope.name_bytes,
            type_uses: 0,
            lookups: 0,
            named_type_defaults: 0,
            extensions: 0,
            errors: 0,
            max_depth: scope.depth,
        }
    }

    /// Turns the counts into work and memory. Returns the memory that is needed only while the file is added.
    fn charge_estimates(self, source: &SourceFile) -> Result<usize, SchemaError> {
        let file_bytes = source.descriptor.encoded_len();

        self.budget.spend(self.reading_steps(source.option_tokens, file_bytes))?;
        self.budget.spend(self.lookup_steps(source.option_tokens) + self.search_steps(source.option_tokens))?;
        self.budget.reserve(self.kept_bytes(file_bytes))?;

        let temporary_bytes = self.temporary_bytes(source, file_bytes);
        self.budget.reserve(temporary_bytes)?;
        Ok(temporary_bytes)
    }

    /// The work of going through the file once.
    fn reading_steps(&self, option_tokens: usize, file_bytes: usize) -> usize {
        let text_steps = (self.name_bytes + file_bytes) / BYTES_PER_HASH_STEP;
        self.definitions * DEFINITION_STEPS + option_tokens * OPTION_TOKEN_STEPS + text_steps
    }

    /// The work of looking up the names of types and options.
    fn lookup_steps(&self, option_tokens: usize) -> usize {
        let option_lookups = option_tokens * self.max_depth / OPTION_TOKENS_PER_NAME;
        let steps_per_lookup = 1 + self.sizes.longest_name_bytes / TEXT_BYTES_PER_UNIT;
        (self.lookups + option_lookups) * steps_per_lookup
    }

    /// The work of the linear searches. Each one is assumed to go through the longest list of its kind.
    fn search_steps(&self, option_tokens: usize) -> usize {
        let sizes = &self.sizes;
        let default_searches = self.named_type_defaults * sizes.max_values_per_enum;
        let range_searches = self.extensions * sizes.max_ranges_per_message;
        let searches_per_token =
            sizes.extensions + sizes.max_oneof_fields_per_message + sizes.longest_default_bytes / TEXT_BYTES_PER_UNIT;
        let option_searches = option_tokens * searches_per_token;
        (default_searches + range_searches + option_searches) / SEARCHES_PER_STEP
    }

    /// An upper bound for the total length of the names of all used types.
    fn type_name_bytes(&self) -> usize {
        self.type_uses * self.sizes.longest_name_bytes
    }

    /// The memory that stays in use after the file has been added.
    fn kept_bytes(&self, file_bytes: usize) -> usize {
        let copy_bytes = KEPT_NAME_COPIES * self.name_bytes
            + FILE_COPIES * file_bytes
            + KEPT_TYPE_NAME_COPIES * self.type_name_bytes();
        self.definitions * DEFINITION_BYTES + copy_bytes
    }

    /// The further memory that is needed only while the file is added.
    fn temporary_bytes(&self, source: &SourceFile, file_bytes: usize) -> usize {
        let file_name_bytes = source.descriptor.name().len();
        let path_bytes = PATH_BYTES_PER_LEVEL * self.max_depth;

        let definition_bytes = self.definitions * (DEFINITION_PEAK_BYTES + TEMPORARY_NAME_COPIES * file_name_bytes);
        let copy_bytes = TEMPORARY_NAME_COPIES * self.name_bytes
            + FILE_COPIES * file_bytes
            + TEMPORARY_TYPE_NAME_COPIES * self.type_name_bytes();

        // The messages that extensions extend are not resolved yet, so each extension is assumed to collide with every range.
        let possible_errors = self.errors + self.extensions * self.sizes.max_ranges_per_message;
        let bytes_per_error = ERROR_BYTES + ERROR_LOCATION_COPIES * (file_name_bytes + path_bytes);
        let bytes_per_token = OPTION_TOKEN_BYTES + OPTION_NAME_COPIES * self.sizes.longest_name_bytes + path_bytes;

        definition_bytes + copy_bytes + possible_errors * bytes_per_error + source.option_tokens * bytes_per_token
    }

    /// Counts one definition, and returns the scope inside it.
    fn define(&mut self, scope: Scope, name: &str) -> Scope {
        let inner = Scope { name_bytes: scope.name_bytes + ".".len() + name.len(), depth: scope.depth + 1 };
        self.definitions += 1;
        self.name_bytes += inner.name_bytes + PATH_BYTES_PER_LEVEL * inner.depth;
        self.max_depth = self.max_depth.max(inner.depth);
        self.sizes.longest_name_bytes = self.sizes.longest_name_bytes.max(inner.name_bytes);
        inner
    }

    fn use_types(&mut self, scope: Scope, count: usize) {
        self.type_uses += count;
        self.lookups += count * scope.depth;
    }

    /// Counts the messages, enums and extensions that a file or a message declares.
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
        self.sizes.max_oneof_fields_per_message = self.sizes.max_oneof_fields_per_message.max(oneof_fields.count());

        self.reservations(scope, message)?;
        self.members(scope, &message.nested_type, &message.enum_type, &message.extension)
    }

    /// Counts a message's ranges and reserved names, and the errors for fields whose numbers are reserved.
    fn reservations(&mut self, scope: Scope, message: &DescriptorProto) -> Result<(), SchemaError> {
        let range_count = message.reserved_range.len() + message.extension_range.len();
        self.sizes.max_ranges_per_message = self.sizes.max_ranges_per_message.max(range_count);
        self.small_parts(scope, range_count + message.reserved_name.len());

        // Each field is compared with each range. That is charged now, because the loop below makes such comparisons too.
        self.budget.spend(message.field.len() * range_count / SEARCHES_PER_STEP)?;
        for field in &message.field {
            // The ranges of a message exclude their end, unlike those of an enum.
            let violated_ranges =
                message.reserved_range.iter().filter(|range| (range.start..range.end).contains(&field.number));
            self.errors += violated_ranges.count();
        }
        Ok(())
    }

    fn field(&mut self, scope: Scope, field: &FieldDescriptorProto) {
        let field_scope = self.define(scope, field.name());
        // An extension names the message that it extends.
        if field.extendee.is_some() {
            self.use_types(field_scope, 1);
        }
        if field.type_name.is_some() {
            self.use_types(field_scope, 1);
            if field.default_value.is_some() {
                self.named_type_defaults += 1;
            }
        }
        self.sizes.longest_default_bytes = self.sizes.longest_default_bytes.max(field.default_value().len());
    }

    fn enumeration(&mut self, scope: Scope, enumeration: &EnumDescriptorProto) -> Result<(), SchemaError> {
        self.define(scope, enumeration.name());
        let value_count = enumeration.value.len();
        let ranges = &enumeration.reserved_range;
        self.sizes.max_values_per_enum = self.sizes.max_values_per_enum.max(value_count);
        self.small_parts(scope, ranges.len() + enumeration.reserved_name.len());

        // The pool keeps the values in a sorted list. Inserting a value that is out of order may move all others.
        let moved_values = count_out_of_order(enumeration) * value_count;
        let range_searches = value_count * ranges.len();
        self.budget.spend(range_searches / SEARCHES_PER_STEP + moved_values / MOVES_PER_STEP)?;

        for value in &enumeration.value {
            self.define(scope, value.name());
            let violated_ranges = ranges.iter().filter(|range| (range.start..=range.end).contains(&value.number));
            self.errors += violated_ranges.count();
        }
        Ok(())
    }

    /// Counts ranges and reserved names as fractions of a definition. Each is also printed as a line, indented by its depth.
    fn small_parts(&mut self, scope: Scope, count: usize) {
        self.definitions += count.div_ceil(SMALL_PARTS_PER_DEFINITION);
        self.name_bytes += count * scope.depth;
    }
}

/// The number of an enum's values that are not greater than all before them. In 0, 5, 2, 3, these are the last two.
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
