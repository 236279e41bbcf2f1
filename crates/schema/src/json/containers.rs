//! Compatibility of the keywords for objects and arrays.

use std::collections::{BTreeSet, HashSet};

use regex::RegexBuilder;
use serde_json::Value;

use super::compatibility::{Comparison, Problems, all_of, any_of};
use super::documents::Node;
use crate::Incompatibility;

/// Size of a compiled pattern (bytes), and the steps that its compilation counts as.
const PATTERN_BYTES: usize = 1 << 18;
const PATTERN_STEPS: usize = 5_000;

impl Comparison {
    pub(super) fn objects(&mut self, reader: Node<'_>, writer: Node<'_>, path: &str) -> Problems {
        let names: BTreeSet<_> =
            reader.entries("properties").chain(writer.entries("properties")).map(|(name, _)| name).collect();
        let mut problems = all_of(names.into_iter().map(|name| self.property(reader, writer, name, path)));
        problems.extend(self.pattern_properties(reader, writer, path));
        problems.extend(self.schemas(
            other_properties(reader),
            other_properties(writer),
            &format!("{path}/additionalProperties"),
        ));
        problems.extend(self.children(reader, writer, "propertyNames", path));
        // As in Confluent's registry, a default stands in for a required property.
        let has_default =
            |name: &Value| name.as_str().is_some_and(|name| reader.value["properties"][name].get("default").is_some());
        let required = self
            .missing_names(&reader.value["required"], &writer.value["required"])
            .into_iter()
            .filter(|name| !has_default(name));
        problems.extend(required.map(|name| {
            Incompatibility::new(
                &format!("{path}/required"),
                format!("the reader requires {name}, and the writer does not"),
            )
        }));
        for keyword in ["dependencies", "dependentRequired", "dependentSchemas"] {
            let checks = reader
                .entries(keyword)
                .map(|(name, needed)| self.dependency(needed, writer, name, &format!("{path}/{keyword}/{name}")));
            problems.extend(all_of(checks));
        }
        problems
    }

    fn property(&mut self, reader: Node<'_>, writer: Node<'_>, name: &str, path: &str) -> Problems {
        let path = format!("{path}/properties/{name}");
        let (needed, written) = (self.schemas_of_property(reader, name), self.schemas_of_property(writer, name));
        let mut check =
            |needed| any_of(written.iter().map(|written| self.schemas(needed, *written, &path))).unwrap_or_default();
        let problems = all_of(needed.iter().map(|needed| check(*needed)));
        let lacks = |node: Node<'_>| node.value["properties"].get(name).is_none();
        let reason = match problems.is_empty() {
            false if lacks(writer) && written.iter().all(|node| *node.value == true) => {
                "only the reader has this property, and the writer allows any value for it, because it lacks \"additionalProperties\": false"
            }
            false if lacks(reader) && needed.iter().any(|node| *node.value == false) => {
                "only the writer has this property, and the reader allows no additional properties"
            }
            _ => return problems,
        };
        vec![Incompatibility::new(&path, reason)]
    }

    /// All schemas that the property has to satisfy.
    fn schemas_of_property<'a>(&mut self, object: Node<'a>, name: &str) -> Vec<Node<'a>> {
        let mut found: Vec<_> =
            object.value["properties"].get(name).map(|value| object.with(value)).into_iter().collect();
        for (pattern, schema) in object.entries("patternProperties") {
            if self.is_exhausted() {
                break;
            }
            self.steps += if self.patterns.contains_key(pattern) { 1 } else { PATTERN_STEPS };
            let compile = || RegexBuilder::new(pattern).size_limit(PATTERN_BYTES).build().ok();
            if self
                .patterns
                .entry(pattern.to_owned())
                .or_insert_with(compile)
                .as_ref()
                .is_some_and(|regex| regex.is_match(name))
            {
                found.push(schema);
            }
        }
        if found.is_empty() { vec![other_properties(object)] } else { found }
    }

    /// Patterns are compared by their text.
    fn pattern_properties<'a>(&mut self, reader: Node<'a>, writer: Node<'a>, path: &str) -> Problems {
        const KEYWORD: &str = "patternProperties";
        let patterns: BTreeSet<_> =
            reader.entries(KEYWORD).chain(writer.entries(KEYWORD)).map(|(pattern, _)| pattern).collect();
        all_of(patterns.into_iter().map(|pattern| {
            let schema = |object: Node<'a>| {
                object.value[KEYWORD].get(pattern).map_or(other_properties(object), |value| object.with(value))
            };
            self.schemas(schema(reader), schema(writer), &format!("{path}/{KEYWORD}/{pattern}"))
        }))
    }

    fn dependency(&mut self, needed: Node<'_>, writer: Node<'_>, name: &str, path: &str) -> Problems {
        let is_list = needed.value.is_array();
        let keywords = ["dependencies", if is_list { "dependentRequired" } else { "dependentSchemas" }];
        let written = keywords
            .into_iter()
            .find_map(|keyword| writer.value[keyword].get(name).filter(|value| value.is_array() == is_list));
        let written = written.map_or(writer.anything(), |value| writer.with(value));
        if !is_list {
            return self.schemas(needed, written, path);
        }
        let problem =
            |other| Incompatibility::new(path, format!("the reader requires {other} with it, and the writer does not"));
        self.missing_names(needed.value, written.value).into_iter().map(problem).collect()
    }

    fn missing_names<'a>(&mut self, needed: &'a Value, written: &Value) -> Vec<&'a Value> {
        let written: HashSet<_> = written.as_array().into_iter().flatten().collect();
        self.steps += written.len() + needed.as_array().map_or(0, Vec::len);
        needed.as_array().into_iter().flatten().filter(|name| !written.contains(name)).collect()
    }

    pub(super) fn arrays(&mut self, reader: Node<'_>, writer: Node<'_>, path: &str) -> Problems {
        let ((needed, needed_rest), (written, written_rest)) = (items(reader), items(writer));
        let mut problems = all_of((0..needed.len().max(written.len())).map(|index| {
            let (needed, written) =
                (needed.get(index).unwrap_or(&needed_rest), written.get(index).unwrap_or(&written_rest));
            self.schemas(*needed, *written, &format!("{path}/items/{index}"))
        }));
        problems.extend(self.schemas(needed_rest, written_rest, &format!("{path}/items")));
        problems.extend(self.children(reader, writer, "contains", path));
        problems
    }
}

fn other_properties(object: Node<'_>) -> Node<'_> {
    object.child("additionalProperties").or(object.child("unevaluatedProperties")).unwrap_or(object.anything())
}

/// The schemas of the first items, and that of all others.
fn items(array: Node<'_>) -> (Vec<Node<'_>>, Node<'_>) {
    let (first, rest) =
        if array.value["items"].is_array() { ("items", "additionalItems") } else { ("prefixItems", "items") };
    (array.list(first), array.child(rest).or(array.child("unevaluatedItems")).unwrap_or(array.anything()))
}
