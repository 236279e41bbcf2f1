//! A JSON Schema with its references, and an index of the URLs and anchors in them.
//!
//! A *document* is the whole JSON of the schema or of one reference. A *resource* is a document, or a subschema whose `$id` is a
//! URL. An *anchor* names a subschema within its resource, so that `"$ref": "#name"` can find it.
//! A *dynamic anchor* is a target of `$dynamicRef` or `$recursiveRef`, which choose among the anchors of one name while validating.

use std::collections::HashMap;

use serde_json::Value;

use super::dialect::Dialect;
use super::node::Node;
use super::numbers::Numbers;
use crate::budget::BYTES_PER_HASH_STEP;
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
const MAIN_DOCUMENT: usize = 0;
pub(super) const ROOT_POINTER: &str = "";
/// Longest path to a subschema (bytes). Each subschema with an id stores its path.
const MAX_POINTER_BYTES: usize = 4_096;
/// The name under which `"$recursiveAnchor": true` is kept with the dynamic anchors.
pub(super) const RECURSIVE_ANCHOR: &str = "";
/// The memory for an entry of the index, apart from its texts.
const INDEX_ENTRY_BYTES: usize = 256;
/// An id or anchor gets at most this many entries: two in `anchors`, and one in `dynamic_anchors`.
const ENTRIES_PER_NAME: usize = 3;
/// The work of visiting a subschema, apart from building its pointer.
const VISIT_STEPS: usize = 4;
/// Parsing JSON costs one step for this many bytes.
const BYTES_PER_PARSE_STEP: usize = 2;

#[derive(Clone)]
pub(super) struct Place {
    pub(super) document: usize,
    /// The JSON pointer within the document. It is empty for the document's root.
    pub(super) pointer: String,
}

#[derive(PartialEq, Eq, Hash)]
pub(super) struct AnchorKey {
    pub(super) resource_address: usize,
    pub(super) name: String,
}

impl AnchorKey {
    pub(super) fn new(resource: &Value, name: &str) -> Self {
        Self { resource_address: address(resource), name: name.to_owned() }
    }
}

#[derive(Default)]
pub(super) struct Documents {
    /// The documents: first the schema itself, then its references.
    pub(super) values: Vec<Value>,
    /// The reference name of each document. The schema itself has an empty name.
    pub(super) names: Vec<String>,
    /// The places of schemas, by the name of a reference or by `$id`.
    pub(super) urls: HashMap<String, Place>,
    /// For relative URLs.
    places_by_file_name: HashMap<String, Place>,
    pub(super) anchors: HashMap<AnchorKey, Place>,
    /// The places of each dynamic anchor in all documents, by its name.
    pub(super) dynamic_anchors: HashMap<String, Vec<Place>>,
    /// Whether validators of different drafts can disagree, because `$schema` is missing.
    pub(super) depends_on_draft: bool,
    pub(super) numbers: Numbers,
}

impl Documents {
    /// `root` is the schema itself, parsed from `text`.
    pub(super) fn new(
        root: Value,
        text: &str,
        references: &[ReferencedText],
        budget: &Budget,
    ) -> Result<Self, SchemaError> {
        let mut values = vec![root];
        let mut texts = vec![text];
        let mut names = vec![String::new()];
        for reference in references {
            values.push(parse_reference(reference, budget)?);
            texts.push(reference.source());
            names.push(reference.name.clone());
        }

        let mut numbers = Numbers::default();
        for (document, text) in values.iter().zip(texts) {
            numbers.add_document(document, text, budget)?;
        }
        Ok(Self { numbers, ..Self::indexed(values, names, budget)? })
    }

    fn indexed(values: Vec<Value>, names: Vec<String>, budget: &Budget) -> Result<Self, SchemaError> {
        // Nodes borrow the documents, so the index is built in a second value, and the two are merged at the end.
        let unindexed = Self { values, names, ..Self::default() };
        let mut index = Self::default();
        for document in 0..unindexed.values.len() {
            let root = Node::of_document(&unindexed, document, Dialect::AllKeywords);
            visit(root, ROOT_POINTER, budget, &mut |node, pointer| index.add(node, root, pointer, budget))?;
        }
        for (document, name) in unindexed.names.iter().enumerate() {
            if document != MAIN_DOCUMENT {
                index.add_url(name, Place { document, pointer: ROOT_POINTER.to_owned() });
            }
        }
        Ok(Self { values: unindexed.values, names: unindexed.names, ..index })
    }

    /// Adds the id and the anchors of one subschema to the index.
    fn add(&mut self, node: Node<'_>, root: Node<'_>, pointer: &str, budget: &Budget) -> Result<(), SchemaError> {
        let schema = node.value;
        let place = || Place { document: node.document, pointer: pointer.to_owned() };

        let id = id_of(schema);
        for name in id.into_iter().chain(anchors_of(schema)) {
            budget.reserve(index_bytes(name, pointer))?;
        }

        if let Some(url) = id
            && !url.starts_with('#')
        {
            self.add_url(url.trim_end_matches('#'), place());
        }
        for anchor in anchors_of(schema) {
            self.anchors.insert(AnchorKey::new(node.resource, anchor), place());
            // The anchor is also usable in the whole document: generated schemas often give ids to subschemas, and still
            // mean the whole document by `#`.
            self.anchors.entry(AnchorKey::new(root.value, anchor)).or_insert_with(place);
        }
        for anchor in dynamic_anchors_of(schema) {
            self.dynamic_anchors.entry(anchor.to_owned()).or_default().push(place());
        }
        self.depends_on_draft |= node.depends_on_draft();
        Ok(())
    }

    fn add_url(&mut self, url: &str, place: Place) {
        self.places_by_file_name.insert(file_name(url).to_owned(), place.clone());
        self.urls.insert(url.to_owned(), place);
    }

    pub(super) fn main_document(&self) -> &Value {
        &self.values[MAIN_DOCUMENT]
    }

    /// The root of the schema itself. `default_dialect` is its dialect if it has no `$schema`.
    pub(super) fn root(&self, default_dialect: Dialect) -> Node<'_> {
        Node::of_document(self, MAIN_DOCUMENT, Dialect::declared_by(self.main_document()).unwrap_or(default_dialect))
    }

    /// Finds a schema by the longest known suffix of the URL: `a/b/c.json`, then `b/c.json`, then `c.json`. If no suffix is
    /// known, it takes a schema with the same file name.
    pub(super) fn place_of(&self, url: &str) -> Option<&Place> {
        const MAX_SEGMENTS: usize = 32;
        let mut suffix = url;
        for _ in 0..MAX_SEGMENTS {
            if let Some(place) = self.urls.get(suffix) {
                return Some(place);
            }
            let Some((_, rest)) = suffix.split_once('/') else { break };
            suffix = rest;
        }
        self.places_by_file_name.get(file_name(url))
    }

    pub(super) fn resource(&self, url: &str) -> Option<&Value> {
        let place = self.place_of(url)?;
        self.values[place.document].pointer(&place.pointer)
    }
}

/// The memory that the index may need for one id or anchor.
fn index_bytes(name: &str, pointer: &str) -> usize {
    ENTRIES_PER_NAME * (INDEX_ENTRY_BYTES + pointer.len() + name.len())
}

/// A subschema's id: either a URL or, with `#` in front, an anchor. Draft 4 writes `id` for `$id`.
fn id_of(schema: &Value) -> Option<&str> {
    schema["$id"].as_str().or(schema["id"].as_str())
}

/// All anchors that a subschema declares, including the dynamic ones.
fn anchors_of(schema: &Value) -> impl Iterator<Item = &str> {
    let id_anchor = id_of(schema).and_then(|id| id.strip_prefix('#'));
    schema["$anchor"].as_str().into_iter().chain(id_anchor).chain(dynamic_anchors_of(schema))
}

fn dynamic_anchors_of(schema: &Value) -> impl Iterator<Item = &str> {
    let recursive_anchor = (schema["$recursiveAnchor"] == true).then_some(RECURSIVE_ANCHOR);
    schema["$dynamicAnchor"].as_str().into_iter().chain(recursive_anchor)
}

/// Identifies a subschema by its place in memory.
pub(super) fn address(value: &Value) -> usize {
    std::ptr::from_ref(value).addr()
}

fn file_name(url: &str) -> &str {
    url.rsplit('/').next().unwrap_or(url)
}

fn parse_reference(reference: &ReferencedText, budget: &Budget) -> Result<Value, SchemaError> {
    parse(reference.source(), budget).map_err(|error| match error {
        SchemaError::Invalid(reason) => SchemaError::new(format!("reference {}: {reason}", reference.name)),
        other => other,
    })
}

pub(super) fn parse(text: &str, budget: &Budget) -> Result<Value, SchemaError> {
    budget.spend(text.len() / BYTES_PER_PARSE_STEP)?;
    budget.reserve(estimated_tree_bytes(text))?;
    serde_json::from_str(text).map_err(|error| SchemaError::new(format!("invalid JSON: {error}")))
}

/// Estimates the memory of the parsed JSON from its punctuation. It can be 150 times the size of the text.
fn estimated_tree_bytes(text: &str) -> usize {
    /// Even a small object allocates a map node with room for 11 entries.
    const OBJECT_BYTES: usize = 640;
    /// An array starts with room for 4 items.
    const ARRAY_BYTES: usize = 128;
    /// Each item or entry after the first.
    const MEMBER_BYTES: usize = 112;
    /// The allocation of a string, apart from its characters.
    const STRING_BYTES: usize = 16;

    // Twice the text's size covers the characters of all keys and strings.
    let mut bytes = 2 * text.len();
    let mut in_string = false;
    let mut escaped = false;
    for byte in text.bytes() {
        bytes += match byte {
            _ if in_string => 0,
            b'{' => OBJECT_BYTES,
            b'[' => ARRAY_BYTES,
            b',' => MEMBER_BYTES,
            b'"' => STRING_BYTES,
            _ => 0,
        };
        if byte == b'"' && !escaped {
            in_string = !in_string;
        }
        escaped = byte == b'\\' && !escaped;
    }
    bytes
}

/// Visits a schema and all its subschemas with their JSON pointers.
pub(super) fn visit<'a>(
    node: Node<'a>,
    pointer: &str,
    budget: &Budget,
    visitor: &mut impl FnMut(Node<'a>, &str) -> Result<(), SchemaError>,
) -> Result<(), SchemaError> {
    budget.spend(visit_steps(pointer))?;
    if pointer.len() > MAX_POINTER_BYTES {
        return Err(SchemaError::new(format!("a path has more than {MAX_POINTER_BYTES} bytes: #{pointer}")));
    }

    let Some(keywords) = node.value.as_object() else { return Ok(()) };
    visitor(node, pointer)?;
    for (keyword, value) in keywords {
        if APPLICATORS.contains(&keyword.as_str()) {
            // The value is one schema or a list of schemas. For a list, this first call visits nothing.
            visit(node.nested(value), &format!("{pointer}/{keyword}"), budget, visitor)?;
            if let Value::Array(items) = value {
                for (index, item) in items.iter().enumerate() {
                    visit(node.nested(item), &format!("{pointer}/{keyword}/{index}"), budget, visitor)?;
                }
            }
        } else if SCHEMA_MAPS.contains(&keyword.as_str())
            && let Value::Object(entries) = value
        {
            for (key, entry) in entries {
                let key = escape_for_pointer(key);
                visit(node.nested(entry), &format!("{pointer}/{keyword}/{key}"), budget, visitor)?;
            }
        }
    }
    Ok(())
}

fn visit_steps(pointer: &str) -> usize {
    VISIT_STEPS + pointer.len() / BYTES_PER_HASH_STEP
}

/// Escapes a key for use in a JSON pointer (RFC 6901).
fn escape_for_pointer(key: &str) -> String {
    key.replace('~', "~0").replace('/', "~1")
}
