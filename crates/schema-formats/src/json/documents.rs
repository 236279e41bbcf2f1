//! A JSON Schema with its references, and the URLs and anchors in them.

use std::collections::HashMap;

use serde_json::Value;

use super::dialect::Dialect;
use super::node::Node;
use crate::{Budget, ReferencedText, SchemaError};

/// Keywords whose value is a schema or a list of schemas.
pub(super) const APPLICATORS: [&str; 15] = [
    "additionalItems",
    "additionalProperties",
    "allOf",
    "anyOf",
    "contains",
    "else",
    "if",
    "items",
    "not",
    "oneOf",
    "prefixItems",
    "propertyNames",
    "then",
    "unevaluatedItems",
    "unevaluatedProperties",
];
/// Keywords whose value has a schema for each of its keys.
pub(super) const SCHEMA_MAPS: [&str; 6] =
    ["$defs", "definitions", "dependencies", "dependentSchemas", "patternProperties", "properties"];
/// Longest path to a subschema (bytes). Each subschema with an id stores its path.
const MAX_POINTER_BYTES: usize = 4_096;
/// The name under which `"$recursiveAnchor": true` is kept with the dynamic anchors.
pub(super) const RECURSIVE_ANCHOR: &str = "";

/// The index of a document, and a JSON pointer.
pub(super) type Place = (usize, String);

#[derive(Default)]
pub(super) struct Documents {
    /// The schema, then its references.
    pub(super) values: Vec<Value>,
    /// The name of each of them as a reference.
    pub(super) names: Vec<String>,
    /// The places of schemas, by the name of a reference or by `$id`.
    pub(super) urls: HashMap<String, Place>,
    /// The places in `urls` by the last segment of their URL, for relative URLs.
    file_names: HashMap<String, Place>,
    /// The places of anchors, by the address of a resource or document in `values`, and the anchor.
    pub(super) anchors: HashMap<(usize, String), Place>,
    pub(super) dynamic_anchors: HashMap<String, Vec<Place>>,
    /// Whether validators of different drafts can disagree, because `$schema` is missing.
    pub(super) depends_on_draft: bool,
}

impl Documents {
    pub(super) fn new(root: Value, references: &[ReferencedText], budget: &Budget) -> Result<Self, SchemaError> {
        let mut values = vec![root];
        let mut names = vec![String::new()];
        for reference in references {
            let value = parse(reference.text.trim_start_matches('\u{feff}'), budget).map_err(|error| match error {
                SchemaError::Invalid(reason) => SchemaError::new(format!("reference {}: {reason}", reference.name)),
                other => other,
            })?;
            values.push(value);
            names.push(reference.name.clone());
        }
        let unindexed = Self { values, names, ..Self::default() };

        let mut index = Self::default();
        for document in 0..unindexed.values.len() {
            let root = Node::of_document(&unindexed, document, Dialect::AllKeywords);
            visit(root, "", budget, &mut |node, pointer| index.add(node, root, pointer, budget))?;
        }
        for (reference, document) in references.iter().zip(1..) {
            index.add_url(&reference.name, (document, String::new()));
        }
        Ok(Self { values: unindexed.values, names: unindexed.names, ..index })
    }

    /// Adds the id and the anchors of one subschema to the index.
    fn add(&mut self, node: Node<'_>, root: Node<'_>, pointer: &str, budget: &Budget) -> Result<(), SchemaError> {
        let schema = node.value;
        let place = || (node.document, pointer.to_owned());
        let id = schema["$id"].as_str().or(schema["id"].as_str());
        let id_anchor = id.and_then(|id| id.strip_prefix('#'));
        let recursive_anchor = (schema["$recursiveAnchor"] == true).then_some(RECURSIVE_ANCHOR);
        let dynamic = [schema["$dynamicAnchor"].as_str(), recursive_anchor];
        let anchors = [schema["$anchor"].as_str(), id_anchor].into_iter().chain(dynamic).flatten();

        for name in id.into_iter().chain(anchors.clone()) {
            budget.reserve(3 * (256 + pointer.len() + name.len()))?;
        }

        if let Some(url) = id
            && !url.starts_with('#')
        {
            self.add_url(url.trim_end_matches('#'), place());
        }
        for anchor in anchors {
            self.anchors.insert((address(node.resource), anchor.to_owned()), place());
            // Generated schemas often give ids to subschemas, and still mean the whole document by `#`.
            self.anchors.entry((address(root.value), anchor.to_owned())).or_insert_with(place);
        }
        for anchor in dynamic.into_iter().flatten() {
            self.dynamic_anchors.entry(anchor.to_owned()).or_default().push(place());
        }
        self.depends_on_draft |= node.depends_on_draft();
        Ok(())
    }

    fn add_url(&mut self, url: &str, place: Place) {
        self.file_names.insert(file_name(url).to_owned(), place.clone());
        self.urls.insert(url.to_owned(), place);
    }

    /// `undeclared` is the dialect of a schema without `$schema`.
    pub(super) fn root(&self, undeclared: Dialect) -> Node<'_> {
        Node::of_document(self, 0, Dialect::declared_by(&self.values[0]).unwrap_or(undeclared))
    }

    /// The schema whose URL is this one, or else the longest end of it.
    pub(super) fn place_of(&self, url: &str) -> Option<&Place> {
        const MAX_SEGMENTS: usize = 32;
        let mut end = url;
        for _ in 0..MAX_SEGMENTS {
            if let Some(place) = self.urls.get(end) {
                return Some(place);
            }
            let Some((_, rest)) = end.split_once('/') else { break };
            end = rest;
        }
        self.file_names.get(file_name(url))
    }

    pub(super) fn resource(&self, url: &str) -> Option<&Value> {
        self.place_of(url).and_then(|(document, pointer)| self.values[*document].pointer(pointer))
    }
}

/// Identifies a subschema by its place in memory.
pub(super) fn address(value: &Value) -> usize {
    std::ptr::from_ref(value).addr()
}

fn file_name(url: &str) -> &str {
    url.rsplit('/').next().unwrap_or(url)
}

/// Parses JSON after counting what its tree needs, which can be 150 times the size of the text.
pub(super) fn parse(text: &str, budget: &Budget) -> Result<Value, SchemaError> {
    budget.spend(text.len() / 2)?;

    let mut bytes = 2 * text.len();
    let mut in_string = false;
    let mut escaped = false;
    for byte in text.bytes() {
        bytes += match byte {
            _ if in_string => 0,
            // A node of a map has room for 11 entries, and a list for 4 items at first.
            b'{' => 640,
            b'[' => 128,
            b',' => 112,
            b'"' => 16,
            _ => 0,
        };
        if byte == b'"' && !escaped {
            in_string = !in_string;
        }
        escaped = byte == b'\\' && !escaped;
    }
    budget.reserve(bytes)?;

    serde_json::from_str(text).map_err(|error| SchemaError::new(format!("invalid JSON: {error}")))
}

/// Visits a schema and all its subschemas with their JSON pointers.
pub(super) fn visit<'a>(
    node: Node<'a>,
    pointer: &str,
    budget: &Budget,
    each: &mut impl FnMut(Node<'a>, &str) -> Result<(), SchemaError>,
) -> Result<(), SchemaError> {
    budget.spend(4 + pointer.len() / 32)?;
    if pointer.len() > MAX_POINTER_BYTES {
        return Err(SchemaError::new(format!("a path has more than {MAX_POINTER_BYTES} bytes: #{pointer}")));
    }

    let Some(keywords) = node.value.as_object() else { return Ok(()) };
    each(node, pointer)?;
    for (keyword, value) in keywords {
        if APPLICATORS.contains(&keyword.as_str()) {
            visit(node.with(value), &format!("{pointer}/{keyword}"), budget, each)?;
            if let Value::Array(items) = value {
                for (index, item) in items.iter().enumerate() {
                    visit(node.with(item), &format!("{pointer}/{keyword}/{index}"), budget, each)?;
                }
            }
        } else if SCHEMA_MAPS.contains(&keyword.as_str())
            && let Value::Object(entries) = value
        {
            for (key, entry) in entries {
                let key = key.replace('~', "~0").replace('/', "~1");
                visit(node.with(entry), &format!("{pointer}/{keyword}/{key}"), budget, each)?;
            }
        }
    }
    Ok(())
}
