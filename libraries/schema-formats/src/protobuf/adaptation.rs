//! Changes a parsed file so that the descriptor pool accepts it. The pool refuses some files that `protoc` or another
//! registry accepts.

use std::collections::{HashMap, HashSet};

use prost_reflect::prost_types::{
    DescriptorProto, EnumDescriptorProto, FieldDescriptorProto, FileDescriptorProto, UninterpretedOption,
};

use super::camel_case;
use crate::{Budget, SchemaError};

/// Lets the pool accept *similar* field names, which differ only in case and underscores, where `protoc` accepts them.
pub(super) fn allow_similar_names(file: &mut FileDescriptorProto) {
    if file.syntax() == "proto3" {
        // Without `syntax` the file counts as proto2, for which the pool compares only JSON names. Such a file still reads proto3
        // records. A file with invalid enums stays proto3, so that the pool refuses it.
        if any_message(&file.message_type, has_similar_names) && enums_start_with_zero(file) {
            file.syntax = None;
        }
    } else {
        each_message(&mut file.message_type, &mut |message| {
            if has_similar_names(message) {
                separate_json_names(&mut message.field);
            }
        });
    }
}

fn has_similar_names(message: &DescriptorProto) -> bool {
    let folded_names: HashSet<_> =
        message.field.iter().map(|field| field.name().replace('_', "").to_ascii_lowercase()).collect();
    folded_names.len() < message.field.len()
}

/// Makes JSON names unique: where several fields have the same JSON name, each uses its declared name instead.
fn separate_json_names(fields: &mut [FieldDescriptorProto]) {
    let mut name_counts = HashMap::<_, usize>::new();
    for field in fields.iter() {
        *name_counts.entry(json_name(field)).or_default() += 1;
    }

    for field in fields {
        if name_counts[&json_name(field)] > 1 {
            field.json_name = field.name.clone();
        }
    }
}

fn json_name(field: &FieldDescriptorProto) -> String {
    field.json_name.clone().unwrap_or_else(|| camel_case(field.name()))
}

/// Whether the first value of every enum is 0, as proto3 demands.
fn enums_start_with_zero(file: &FileDescriptorProto) -> bool {
    let has_nonzero_start = file.enum_type.iter().any(starts_with_nonzero)
        || any_message(&file.message_type, |message| message.enum_type.iter().any(starts_with_nonzero));
    !has_nonzero_start
}

fn starts_with_nonzero(enumeration: &EnumDescriptorProto) -> bool {
    enumeration.value.first().is_some_and(|first| first.number() != 0)
}

/// Removes or corrects the parts of a file that the pool may refuse, but that are not needed to read records: options, reserved
/// ranges, and colliding names. Other registries do not check these parts.
pub(super) fn repair(file: &mut FileDescriptorProto, budget: &Budget) -> Result<(), SchemaError> {
    // Only `map_entry` is kept, which turns a repeated message into a map.
    retain_options(
        file,
        |option| matches!(option.name.as_slice(), [only] if only.name_part == "map_entry" && !only.is_extension),
    );
    // Without `syntax` the file counts as proto2, whose enums may start with any number.
    if file.syntax() == "proto3" && !enums_start_with_zero(file) {
        file.syntax = None;
    }

    repair_enums(&mut file.enum_type, file.message_type.iter().map(DescriptorProto::name), budget)?;
    repair_messages(&mut file.message_type, budget)
}

fn repair_messages(messages: &mut [DescriptorProto], budget: &Budget) -> Result<(), SchemaError> {
    for message in messages {
        message.reserved_range.clear();
        separate_json_names(&mut message.field);

        let field_names = message.field.iter().map(FieldDescriptorProto::name);
        let message_names = message.nested_type.iter().map(DescriptorProto::name);
        repair_enums(&mut message.enum_type, field_names.chain(message_names), budget)?;
        repair_messages(&mut message.nested_type, budget)?;
    }
    Ok(())
}

/// Allows duplicate numbers in enums, and resolves collisions of names. In Protobuf, unlike in Java, an enum's values are names in
/// the enclosing scope. A value whose name is taken there gets the enum's name as a prefix.
///
/// `sibling_names` are the names of the fields and messages in that scope.
fn repair_enums<'a>(
    enums: &mut [EnumDescriptorProto],
    sibling_names: impl Iterator<Item = &'a str>,
    budget: &Budget,
) -> Result<(), SchemaError> {
    if enums.is_empty() {
        return Ok(());
    }

    let mut names: HashSet<_> = sibling_names.map(str::to_owned).collect();
    names.extend(enums.iter().map(|enumeration| enumeration.name().to_owned()));

    for enumeration in enums {
        enumeration.reserved_range.clear();
        let prefix = enumeration.name().to_owned();
        let mut numbers = HashSet::new();
        for value in &mut enumeration.value {
            let is_name_taken = !names.insert(value.name().to_owned());
            if is_name_taken {
                budget.reserve(prefix.len())?;
                value.name = Some(format!("{prefix}_{}", value.name()));
            }
            let is_number_taken = !numbers.insert(value.number());
            if is_number_taken {
                enumeration.options.get_or_insert_default().allow_alias = Some(true);
            }
        }
    }
    Ok(())
}

/// Removes the options for which `keep` is false, anywhere in the file. Returns whether it kept all.
pub(super) fn retain_options(file: &mut FileDescriptorProto, keep: impl Fn(&UninterpretedOption) -> bool) -> bool {
    let mut kept_all = true;
    // This is a macro, because each kind of definition has its own type of options.
    macro_rules! retain_in {
        ($definitions:expr) => {
            for options in $definitions.into_iter().filter_map(|definition| definition.options.as_mut()) {
                if !options.uninterpreted_option.iter().all(&keep) {
                    options.uninterpreted_option.retain(&keep);
                    kept_all = false;
                }
            }
        };
    }

    retain_in!([&mut *file]);
    retain_in!(&mut file.extension);
    retain_in!(&mut file.service);
    retain_in!(file.service.iter_mut().flat_map(|service| &mut service.method));
    retain_in!(&mut file.enum_type);
    retain_in!(file.enum_type.iter_mut().flat_map(|enumeration| &mut enumeration.value));

    each_message(&mut file.message_type, &mut |message| {
        retain_in!([&mut *message]);
        retain_in!(message.field.iter_mut().chain(&mut message.extension));
        retain_in!(&mut message.oneof_decl);
        retain_in!(&mut message.extension_range);
        retain_in!(&mut message.enum_type);
        retain_in!(message.enum_type.iter_mut().flat_map(|enumeration| &mut enumeration.value));
    });
    kept_all
}

/// Whether a message has an option with `name` as a part of its dotted name. Sees only options that the pool has not resolved yet.
pub(super) fn has_option(message: &DescriptorProto, name: &str) -> bool {
    let Some(options) = &message.options else { return false };
    options.uninterpreted_option.iter().flat_map(|option| &option.name).any(|part| part.name_part == name)
}

/// Whether `predicate` holds for one of these messages, or for a message that is nested in them.
pub(super) fn any_message(messages: &[DescriptorProto], predicate: fn(&DescriptorProto) -> bool) -> bool {
    messages.iter().any(|message| predicate(message) || any_message(&message.nested_type, predicate))
}

/// Visits these messages and all that are nested in them.
pub(super) fn each_message(messages: &mut [DescriptorProto], visit: &mut impl FnMut(&mut DescriptorProto)) {
    for message in messages {
        visit(message);
        each_message(&mut message.nested_type, visit);
    }
}
