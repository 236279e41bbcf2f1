//! Changes a parsed file so that the descriptor pool accepts it. The *pool* is `prost_reflect`'s `DescriptorPool`, which resolves
//! names and options. It refuses some files that `protoc` or another registry accepts.

use std::collections::{HashMap, HashSet};

use prost_reflect::prost_types::{
    DescriptorProto, EnumDescriptorProto, FieldDescriptorProto, FileDescriptorProto, UninterpretedOption,
};

use super::camel_case;
use crate::{Budget, SchemaError};

/// Lets the pool accept names of fields that differ only in case and underscores, as far as `protoc` does.
pub(super) fn allow_similar_names(file: &mut FileDescriptorProto) {
    let is_proto3 = file.syntax() == "proto3";
    let mut has_similar_names = false;
    each_message(&mut file.message_type, &mut |message| {
        let folded_names: HashSet<_> =
            message.field.iter().map(|field| field.name().replace('_', "").to_ascii_lowercase()).collect();
        if folded_names.len() < message.field.len() {
            has_similar_names = true;
            if !is_proto3 {
                separate_json_names(&mut message.field);
            }
        }
    });

    // Without `syntax` the file counts as proto2, for which the pool compares only JSON names. It still reads proto3 records.
    if has_similar_names && is_proto3 && enums_start_with_zero(file) {
        file.syntax = None;
    }
}

/// Gives fields whose JSON names collide their declared names as JSON names.
fn separate_json_names(fields: &mut [FieldDescriptorProto]) {
    let json_name = |field: &FieldDescriptorProto| field.json_name.clone().unwrap_or_else(|| camel_case(field.name()));
    let mut uses = HashMap::<_, usize>::new();
    for field in fields.iter() {
        *uses.entry(json_name(field)).or_default() += 1;
    }

    for field in fields.iter_mut().filter(|field| uses[&json_name(field)] > 1) {
        field.json_name = field.name.clone();
    }
}

/// Whether the first value of every enum is 0, as proto3 demands. The file is mutable only for [`each_message`], and is not changed.
fn enums_start_with_zero(file: &mut FileDescriptorProto) -> bool {
    let start_with_zero = |enums: &[EnumDescriptorProto]| {
        enums.iter().all(|enumeration| enumeration.value.first().is_none_or(|first| first.number() == 0))
    };
    let mut all_start_with_zero = start_with_zero(&file.enum_type);
    each_message(&mut file.message_type, &mut |message| all_start_with_zero &= start_with_zero(&message.enum_type));
    all_start_with_zero
}

/// Removes the faults that do not keep records from being read, and that other registries do not check.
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

    let mut result = repair_enums(&mut file.enum_type, file.message_type.iter().map(DescriptorProto::name), budget);
    each_message(&mut file.message_type, &mut |message| {
        message.reserved_range.clear();
        separate_json_names(&mut message.field);
        let names =
            message.field.iter().map(|field| field.name()).chain(message.nested_type.iter().map(DescriptorProto::name));
        if result.is_ok() {
            result = repair_enums(&mut message.enum_type, names, budget);
        }
    });
    result
}

/// Allows duplicate numbers in enums, and resolves collisions of names. In Protobuf, unlike in Java, an enum's values are names in
/// the enclosing scope. A value whose name is taken there gets the enum's name as a prefix.
fn repair_enums<'a>(
    enums: &mut [EnumDescriptorProto],
    siblings: impl Iterator<Item = &'a str>,
    budget: &Budget,
) -> Result<(), SchemaError> {
    if enums.is_empty() {
        return Ok(());
    }

    let mut names: HashSet<_> = siblings.map(str::to_owned).collect();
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
                kept_all &= options.uninterpreted_option.iter().all(&keep);
                options.uninterpreted_option.retain(&keep);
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

/// Whether a message has an option with this part in its name, before options are resolved.
pub(super) fn has_option(message: &DescriptorProto, name: &str) -> bool {
    let Some(options) = &message.options else { return false };
    options.uninterpreted_option.iter().flat_map(|option| &option.name).any(|part| part.name_part == name)
}

/// Visits these messages and all that are nested in them.
pub(super) fn each_message(messages: &mut [DescriptorProto], visit: &mut impl FnMut(&mut DescriptorProto)) {
    for message in messages {
        visit(message);
        each_message(&mut message.nested_type, visit);
    }
}
