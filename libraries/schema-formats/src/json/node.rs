//! A subschema of a JSON Schema: its keywords as its draft reads them, and the targets of its references.

use percent_encoding::percent_decode_str;
use serde_json::Value;

use super::dialect::Dialect;
use super::documents::{APPLICATORS, AnchorKey, Documents, Place, RECURSIVE_ANCHOR, address};
use super::numbers::Numbers;
use super::scalars;
use crate::{Budget, SchemaError};

pub(super) const REFERENCE_KEYWORDS: [&str; 3] = ["$ref", "$dynamicRef", "$recursiveRef"];
/// The keywords that say what else an object needs if it has a certain property.
pub(super) const DEPENDENCIES: [&str; 3] = ["dependencies", "dependentRequired", "dependentSchemas"];

/// Following a JSON pointer or joining URLs costs one step for this many bytes.
const BYTES_PER_PATH_STEP: usize = 4;
/// Looking at the entries of `enum` and `type` costs one step for this many of them.
const LISTED_VALUES_PER_STEP: usize = 8;

static ANYTHING: Value = Value::Bool(true);
static MISSING: Value = Value::Null;

/// A subschema, with the context that is needed to read its keywords and to resolve its references.
#[derive(Clone, Copy)]
pub(super) struct Node<'a> {
    pub(super) value: &'a Value,
    /// The nearest enclosing one. `#` in a reference means that schema.
    pub(super) resource: &'a Value,
    pub(super) document: usize,
    dialect: Dialect,
    default_dialect: Dialect,
    documents: &'a Documents,
}

impl<'a> Node<'a> {
    pub(super) fn of_document(documents: &'a Documents, document: usize, default_dialect: Dialect) -> Self {
        let value = &documents.values[document];
        let dialect = Dialect::declared_by(value).unwrap_or(default_dialect);
        Self { value, resource: value, document, dialect, default_dialect, documents }
    }

    /// The node for a value inside this schema. An `$id` that is not an anchor begins a new resource.
    pub(super) fn nested(self, value: &'a Value) -> Self {
        let begins_resource = value["$id"].as_str().is_some_and(|id| !id.starts_with('#'));
        if begins_resource {
            let dialect = Dialect::declared_by(value).unwrap_or(self.dialect);
            Self { value, resource: value, dialect, ..self }
        } else {
            Self { value, ..self }
        }
    }

    /// The schema `true`, which accepts every value.
    pub(super) fn anything(self) -> Self {
        self.nested(&ANYTHING)
    }

    /// The value of a keyword. `None` if it is missing, or if the schema's draft ignores it.
    pub(super) fn get(self, keyword: &str) -> Option<&'a Value> {
        let value = self.value.get(keyword)?;
        self.dialect.applies(keyword, self.value).then_some(value)
    }

    /// The value of a keyword, or null if it is missing.
    pub(super) fn keyword(self, keyword: &str) -> &'a Value {
        self.get(keyword).unwrap_or(&MISSING)
    }

    pub(super) fn numbers(self) -> &'a Numbers {
        &self.documents.numbers
    }

    /// The value of a keyword that is a count, such as `minItems`, or `default` if there is none.
    pub(super) fn number_or(self, keyword: &str, default: f64) -> f64 {
        self.keyword(keyword).as_f64().unwrap_or(default)
    }

    pub(super) fn reference_keywords(self) -> impl Iterator<Item = &'static str> {
        REFERENCE_KEYWORDS.into_iter().filter(move |keyword| self.keyword(keyword).is_string())
    }

    /// The subschema of a keyword whose value is one schema, such as `not`.
    pub(super) fn child(self, keyword: &str) -> Option<Self> {
        self.get(keyword).map(|value| self.nested(value))
    }

    /// The items of a keyword whose value is an array. Empty if there is no such array.
    pub(super) fn items_of(self, keyword: &str) -> &'a [Value] {
        self.keyword(keyword).as_array().map(Vec::as_slice).unwrap_or_default()
    }

    /// The work of finding out which types the schema allows.
    pub(super) fn type_steps(self) -> usize {
        (self.items_of("enum").len() + self.items_of("type").len()) / LISTED_VALUES_PER_STEP
    }

    /// The subschemas of a keyword whose value is an array, such as `allOf`.
    pub(super) fn children(self, keyword: &str) -> impl Iterator<Item = Self> + use<'a> {
        self.items_of(keyword).iter().map(move |value| self.nested(value))
    }

    /// The keys and subschemas of a keyword whose value is an object, such as `properties`.
    pub(super) fn entries(self, keyword: &str) -> impl Iterator<Item = (&'a str, Self)> + use<'a> {
        self.keyword(keyword)
            .as_object()
            .into_iter()
            .flatten()
            .map(move |(key, value)| (key.as_str(), self.nested(value)))
    }

    /// The entries of all [`DEPENDENCIES`]: a property's name, and the schema or list of names that its presence requires.
    pub(super) fn dependencies(self) -> impl Iterator<Item = (&'a str, Self)> {
        DEPENDENCIES.into_iter().flat_map(move |keyword| self.entries(keyword))
    }

    /// The schema of `contains`, in the drafts where the items that satisfy it are exempt from `unevaluatedItems`.
    pub(super) fn evaluating_contains(self) -> Option<Self> {
        if self.dialect >= Dialect::Draft2020 { self.child("contains") } else { None }
    }

    /// Whether this schema declares no draft, and has keywords that draft 7 would ignore.
    pub(super) fn depends_on_draft(self) -> bool {
        let declares_no_draft = self.dialect == Dialect::AllKeywords;
        let is_ignored_by_draft_7 = |keyword: &str| !Dialect::Draft7.applies(keyword, self.value);
        declares_no_draft
            && validating_keywords().any(|keyword| self.get(keyword).is_some() && is_ignored_by_draft_7(keyword))
    }

    /// The schemas that one of [`REFERENCE_KEYWORDS`] can refer to. The list is empty for a missing or unresolved reference. A
    /// dynamic reference can have several targets, because its target depends on the path by which a validator gets here.
    pub(super) fn targets(self, keyword: &str, budget: &Budget) -> Result<Vec<Self>, SchemaError> {
        let Some(reference) = self.keyword(keyword).as_str() else { return Ok(Vec::new()) };
        budget.spend(reference_steps(reference))?;
        // The static target is the one that a plain `$ref` would have.
        let Some(static_target) = self.resolve(reference, budget)? else { return Ok(Vec::new()) };

        let fragment = reference.split_once('#').map_or("", |(_, fragment)| fragment);
        // A reference is dynamic only if its static target has the corresponding anchor.
        match keyword {
            "$dynamicRef" if static_target.value["$dynamicAnchor"] == fragment => {
                self.dynamic_targets(fragment, budget)
            }
            "$recursiveRef" if static_target.value["$recursiveAnchor"] == true => {
                self.dynamic_targets(RECURSIVE_ANCHOR, budget)
            }
            _ => Ok(vec![static_target]),
        }
    }

    /// The subschemas with this dynamic anchor that a validator may choose. A validator takes the anchor in the outermost resource
    /// that it has entered. It always enters the main document first, so an anchor there is the only candidate.
    fn dynamic_targets(self, anchor: &str, budget: &Budget) -> Result<Vec<Self>, SchemaError> {
        let main_document = self.documents.main_document();
        let mut candidates = Vec::new();
        let Some(places) = self.documents.dynamic_anchors.get(anchor) else { return Ok(candidates) };
        for place in places {
            let Some(node) = self.at(place, budget)? else { continue };
            let is_in_outermost_resource = address(node.resource) == address(main_document);
            if is_in_outermost_resource {
                return Ok(vec![node]);
            }
            candidates.push(node);
        }
        Ok(candidates)
    }

    /// Finds the target of `url#fragment`, where the fragment is a JSON pointer or an anchor. `None` if there is no such schema.
    fn resolve(self, reference: &str, budget: &Budget) -> Result<Option<Self>, SchemaError> {
        let (url, fragment) = reference.split_once('#').unwrap_or((reference, ""));
        let Some(resource) = self.resource_named(url, budget)? else { return Ok(None) };

        let fragment = percent_decode_str(fragment).decode_utf8_lossy();
        let document = self.root_of(resource.document);
        // A fragment that the resource lacks is looked up in its document: generated schemas often give ids to subschemas, and still
        // mean the whole document by `#`.
        let is_pointer = fragment.is_empty() || fragment.starts_with('/');
        if is_pointer {
            return Ok(resource.descend(&fragment).or_else(|| document.descend(&fragment)));
        }

        let anchor_in = |scope: Self| self.documents.anchors.get(&AnchorKey::new(scope.value, &fragment));
        match anchor_in(resource).or_else(|| anchor_in(document)) {
            Some(place) => self.at(place, budget),
            None => Ok(None),
        }
    }

    /// The schema that the part of a reference before `#` names. An empty URL means this node's own resource.
    fn resource_named(self, url: &str, budget: &Budget) -> Result<Option<Self>, SchemaError> {
        if url.is_empty() {
            return Ok(Some(self.nested(self.resource)));
        }
        match self.place_of(url, budget)? {
            Some(place) => self.at(place, budget),
            None => Ok(None),
        }
    }

    /// Looks up a URL relative to this resource's `$id`, then relative to this document's name, and then as it is.
    fn place_of(self, url: &str, budget: &Budget) -> Result<Option<&'a Place>, SchemaError> {
        let id = self.resource["$id"].as_str();
        let name = self.documents.names[self.document].as_str();
        for base in [id, Some(name)].into_iter().flatten() {
            budget.spend(joining_steps(base))?;
            if let Some(place) = self.documents.urls.get(&joined(base, url)) {
                return Ok(Some(place));
            }
        }
        Ok(self.documents.place_of(url))
    }

    fn root_of(self, document: usize) -> Self {
        Self::of_document(self.documents, document, self.default_dialect)
    }

    /// The node at a place in any of the documents.
    fn at(self, place: &Place, budget: &Budget) -> Result<Option<Self>, SchemaError> {
        budget.spend(pointer_steps(&place.pointer))?;
        Ok(self.root_of(place.document).descend(&place.pointer))
    }

    /// Follows a JSON pointer. It visits every segment, because each `$id` on the way begins a new resource.
    fn descend(self, pointer: &str) -> Option<Self> {
        let mut node = self;
        for segment in pointer.split('/').skip(1) {
            let value = match node.value {
                Value::Array(items) => items.get(segment.parse::<usize>().ok()?),
                // Undo the escapes of a JSON pointer (RFC 6901).
                other if segment.contains('~') => other.get(segment.replace("~1", "/").replace("~0", "~")),
                other => other.get(segment),
            };
            node = node.nested(value?);
        }
        Some(node)
    }
}

fn validating_keywords() -> impl Iterator<Item = &'static str> {
    scalars::assertions().chain(APPLICATORS).chain(REFERENCE_KEYWORDS).chain(["minContains", "maxContains"])
}

fn reference_steps(reference: &str) -> usize {
    const FIXED_STEPS: usize = 5;
    const BYTES_PER_STEP: usize = 2;
    FIXED_STEPS + reference.len() / BYTES_PER_STEP
}

fn pointer_steps(pointer: &str) -> usize {
    const FIXED_STEPS: usize = 2;
    FIXED_STEPS + pointer.len() / BYTES_PER_PATH_STEP
}

fn joining_steps(base: &str) -> usize {
    base.len() / BYTES_PER_PATH_STEP
}

/// Resolves a relative URL against the folder of `base`.
fn joined(base: &str, relative: &str) -> String {
    let mut segments: Vec<_> = base.split('/').collect();
    segments.pop();
    for segment in relative.split('/') {
        match segment {
            "." => {}
            ".." if segments.last().is_some_and(|last| *last != "..") => {
                segments.pop();
            }
            _ => segments.push(segment),
        }
    }
    segments.join("/")
}
