//! The drafts of JSON Schema, and which keywords a validator of each draft ignores.

use jsonschema::Draft;
use serde_json::Value;

/// The variants are ordered from the oldest draft to the newest.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Dialect {
    Draft4,
    Draft6,
    Draft7,
    Draft2019,
    Draft2020,
    /// The keywords of all drafts count, as the author of a schema without `$schema` may have meant it.
    AllKeywords,
}

impl Dialect {
    pub(super) fn declared_by(schema: &Value) -> Option<Self> {
        let declared = schema["$schema"].as_str()?;
        let drafts = [
            ("draft-04", Self::Draft4),
            ("draft-06", Self::Draft6),
            ("draft-07", Self::Draft7),
            ("2019-09", Self::Draft2019),
            ("2020-12", Self::Draft2020),
        ];
        drafts.into_iter().find(|(name, _)| declared.contains(name)).map(|(_, dialect)| dialect)
    }

    pub(super) fn draft(self) -> Draft {
        match self {
            Self::Draft4 => Draft::Draft4,
            Self::Draft6 => Draft::Draft6,
            Self::Draft7 => Draft::Draft7,
            Self::Draft2019 => Draft::Draft201909,
            Self::Draft2020 | Self::AllKeywords => Draft::Draft202012,
        }
    }

    /// Whether this keyword, which `schema` has, has any effect.
    pub(super) fn applies(self, keyword: &str, schema: &Value) -> bool {
        if keyword == "$ref" {
            return true;
        }
        // Up to draft 7, a schema with `$ref` ignores all its other keywords.
        if self <= Self::Draft7 && schema["$ref"].is_string() {
            return false;
        }
        // Draft 2020-12 has replaced this keyword by `$dynamicRef`.
        if keyword == "$recursiveRef" {
            return matches!(self, Self::Draft2019 | Self::AllKeywords);
        }

        let first_draft = match keyword {
            "const" | "contains" | "propertyNames" => Self::Draft6,
            "if" | "then" | "else" => Self::Draft7,
            "dependentRequired"
            | "dependentSchemas"
            | "maxContains"
            | "minContains"
            | "unevaluatedItems"
            | "unevaluatedProperties" => Self::Draft2019,
            "$dynamicRef" | "prefixItems" => Self::Draft2020,
            _ => Self::Draft4,
        };
        self >= first_draft
    }
}
