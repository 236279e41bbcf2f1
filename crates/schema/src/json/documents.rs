//! A JSON Schema with its references, and the targets of `$ref` in them.

use std::collections::HashMap;

use percent_encoding::percent_decode_str;
use serde_json::Value;

use crate::{ReferencedText, SchemaError, parse_referenced_json};

/// Keywords whose value is a schema or a list of schemas.
const APPLICATORS: [&str; 15] = [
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
const SCHEMA_MAPS: [&str; 6] =
    ["$defs", "definitions", "dependencies", "dependentSchemas", "patternProperties", "properties"];
/// Longest path to a subschema (bytes). Each subschema with an id stores its path.
const MAX_POINTER_BYTES: usize = 4_096;

static ANYTHING: Value = Value::Bool(true);

/// A subschema.
#[derive(Clone, Copy)]
pub(super) struct Node<'a> {
    pub(super) value: &'a Value,
    /// The schema around it that has a URL; `#` refers to it.
    resource: &'a Value,
    document: usize,
    documents: &'a Documents,
}

impl<'a> Node<'a> {
    pub(super) fn with(self, value: &'a Value) -> Self {
        let has_url = value["$id"].as_str().is_some_and(|id| !id.starts_with('#'));
        Self { value, resource: if has_url { value } else { self.resource }, ..self }
    }

    pub(super) fn anything(self) -> Self {
        self.with(&ANYTHING)
    }

    pub(super) fn child(self, keyword: &str) -> Option<Self> {
        self.value.get(keyword).map(|value| self.with(value))
    }

    pub(super) fn list(self, keyword: &str) -> Vec<Self> {
        self.value[keyword].as_array().into_iter().flatten().map(|value| self.with(value)).collect()
    }

    pub(super) fn entries(self, keyword: &str) -> impl Iterator<Item = (&'a str, Self)> + use<'a> {
        self.value[keyword].as_object().into_iter().flatten().map(move |(key, value)| (key.as_str(), self.with(value)))
    }

    /// The schema that `$ref` names.
    pub(super) fn target(self) -> Option<Self> {
        let reference = self.value["$ref"].as_str()?;
        let (url, fragment) = reference.split_once('#').unwrap_or((reference, ""));
        let base = if url.is_empty() { self.with(self.resource) } else { self.documents.resource(url)? };
        let fragment = percent_decode_str(fragment).decode_utf8_lossy();
        if let Some(value) = base.value.pointer(&fragment) {
            return Some(base.with(value));
        }
        // Generated schemas often give ids to subschemas, and still mean the whole document by `#`.
        let pointer =
            self.documents.anchors.get(&(base.document, fragment.to_string())).map_or(&*fragment, String::as_str);
        self.documents.node(base.document, pointer)
    }
}

pub(super) struct Documents {
    /// The schema, then its references.
    values: Vec<Value>,
    /// Document and JSON pointer, by the name of a reference or by `$id`.
    urls: HashMap<String, (usize, String)>,
    /// The same by the last segment, for relative URLs.
    file_names: HashMap<String, (usize, String)>,
    /// JSON pointers by document and anchor.
    anchors: HashMap<(usize, String), String>,
}

impl Documents {
    pub(super) fn new(root: Value, references: &[ReferencedText]) -> Result<Self, SchemaError> {
        let values =
            std::iter::once(Ok(root)).chain(references.iter().map(parse_referenced_json)).collect::<Result<_, _>>()?;
        let mut documents = Self { values, urls: HashMap::new(), file_names: HashMap::new(), anchors: HashMap::new() };
        let (mut urls, mut anchors) = (Vec::new(), HashMap::new());
        for document in 0..documents.values.len() {
            visit(documents.document(document), "", &mut |node, pointer| {
                let id = node.value["$id"].as_str().or(node.value["id"].as_str());
                if let Some(url) = id.filter(|id| !id.starts_with('#')) {
                    urls.push((url.trim_end_matches('#').to_owned(), (document, pointer.to_owned())));
                }
                let anchor = node.value["$anchor"].as_str().or(node.value["$dynamicAnchor"].as_str());
                if let Some(anchor) = anchor.or(id.and_then(|id| id.strip_prefix('#'))) {
                    anchors.insert((document, anchor.to_owned()), pointer.to_owned());
                }
                Ok(())
            })?;
        }
        urls.extend(
            references.iter().zip(1..).map(|(reference, document)| (reference.name.clone(), (document, String::new()))),
        );
        documents.file_names = urls.iter().map(|(url, place)| (file_name(url).to_owned(), place.clone())).collect();
        (documents.urls, documents.anchors) = (urls.into_iter().collect(), anchors);
        Ok(documents)
    }

    pub(super) fn root(&self) -> Node<'_> {
        self.document(0)
    }

    fn document(&self, document: usize) -> Node<'_> {
        let value = &self.values[document];
        Node { value, resource: value, document, documents: self }
    }

    fn node(&self, document: usize, pointer: &str) -> Option<Node<'_>> {
        Some(self.document(document).with(self.values[document].pointer(pointer)?))
    }

    /// The schema whose URL is this one, or else the longest end of it.
    pub(super) fn resource(&self, url: &str) -> Option<Node<'_>> {
        const MAX_SEGMENTS: usize = 32;
        let mut ends = std::iter::successors(Some(url), |url| Some(url.split_once('/')?.1)).take(MAX_SEGMENTS);
        let (document, pointer) =
            ends.find_map(|end| self.urls.get(end)).or_else(|| self.file_names.get(file_name(url)))?;
        self.node(*document, pointer)
    }

    pub(super) fn check_references(&self) -> Result<(), SchemaError> {
        visit(self.root(), "", &mut |node, pointer| match node.value["$ref"].as_str() {
            Some(url) if node.target().is_none() && !url.contains("://json-schema.org/") => Err(SchemaError::new(
                format!("#{pointer}: $ref {url:?} is neither in the schema nor in its references"),
            )),
            _ => Ok(()),
        })
    }
}

fn file_name(url: &str) -> &str {
    url.rsplit('/').next().unwrap_or(url)
}

/// Visits a schema and all its subschemas with their JSON pointers.
fn visit(
    node: Node<'_>,
    pointer: &str,
    each: &mut impl FnMut(Node<'_>, &str) -> Result<(), SchemaError>,
) -> Result<(), SchemaError> {
    if pointer.len() > MAX_POINTER_BYTES {
        return Err(SchemaError::new(format!("a path has more than {MAX_POINTER_BYTES} bytes: #{pointer}")));
    }
    let Some(keywords) = node.value.as_object() else { return Ok(()) };
    each(node, pointer)?;
    for (keyword, value) in keywords {
        if APPLICATORS.contains(&keyword.as_str()) {
            visit(node.with(value), &format!("{pointer}/{keyword}"), each)?;
            for (index, item) in node.list(keyword).into_iter().enumerate() {
                visit(item, &format!("{pointer}/{keyword}/{index}"), each)?;
            }
        } else if SCHEMA_MAPS.contains(&keyword.as_str()) {
            for (key, entry) in node.entries(keyword) {
                visit(entry, &format!("{pointer}/{keyword}/{}", key.replace('~', "~0").replace('/', "~1")), each)?;
            }
        }
    }
    Ok(())
}
