//! A schema in memory. All versions with its id share it.

use std::sync::OnceLock;

use lockgate_schema_formats::{SchemaReference, SchemaType, guid_of};
use serde_json::{Map, Value};

/// Metadata and rules of a schema, which only clients interpret.
pub(crate) type Annotations = Map<String, Value>;

pub(crate) fn annotations(metadata: Option<Value>, rule_set: Option<Value>) -> Annotations {
    let mut annotations = Annotations::new();
    if let Some(metadata) = metadata {
        annotations.insert("metadata".to_owned(), metadata);
    }
    if let Some(rule_set) = rule_set {
        annotations.insert("ruleSet".to_owned(), rule_set);
    }
    annotations
}

#[derive(Debug)]
pub(crate) struct StoredSchema {
    pub(crate) kind: SchemaType,
    /// Texts are most of a registry's memory, and are rarely read.
    lz4_text: Box<[u8]>,
    pub(crate) references: Box<[SchemaReference]>,
    pub(crate) annotations: Annotations,
    pub(crate) guid: [u8; 16],
    /// Hash of the normalized text, once a search has needed it. `None` if the text cannot be parsed.
    pub(crate) normalized_hash: OnceLock<Option<[u8; 16]>>,
}

impl StoredSchema {
    pub(crate) fn new(
        kind: SchemaType,
        text: &str,
        references: Vec<SchemaReference>,
        annotations: Annotations,
    ) -> Self {
        let annotations_json =
            if annotations.is_empty() { String::new() } else { Value::from(annotations.clone()).to_string() };
        Self {
            kind,
            // `as_slice` copies the bytes into an allocation of their exact size. Shrinking the vector would keep its larger one.
            lz4_text: lz4_flex::block::compress_prepend_size(text.as_bytes()).as_slice().into(),
            guid: guid_of(text, &references, &annotations_json),
            references: references.into(),
            annotations,
            normalized_hash: OnceLock::new(),
        }
    }

    pub(crate) fn text(&self) -> String {
        let bytes = lz4_flex::block::decompress_size_prepended(&self.lz4_text).ok();
        bytes.and_then(|bytes| String::from_utf8(bytes).ok()).expect("`new` has compressed a string")
    }

    pub(crate) fn text_len(&self) -> usize {
        lz4_flex::block::uncompressed_size(&self.lz4_text).map_or(0, |(len, _)| len)
    }

    /// A property of the metadata.
    pub(crate) fn property(&self, key: &str) -> Option<&str> {
        self.annotations.get("metadata")?["properties"][key].as_str()
    }

    /// The fields that records and responses share.
    pub(crate) fn to_json(&self) -> Value {
        let mut json = Value::from(self.annotations.clone());
        json["schema"] = self.text().into();
        if self.kind != SchemaType::Avro {
            json["schemaType"] = self.kind.name().into();
        }
        if !self.references.is_empty() {
            json["references"] = serde_json::json!(self.references);
        }
        json
    }
}

impl PartialEq for StoredSchema {
    fn eq(&self, other: &Self) -> bool {
        self.kind == other.kind
            && self.lz4_text == other.lz4_text
            && self.references == other.references
            && self.annotations == other.annotations
    }
}
