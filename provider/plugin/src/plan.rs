//! The part of planning that follows from the schema alone.
//!
//! Terraform sends three objects: the prior state, the configuration, and the proposed state, which it has merged from
//! the other two. A computed attribute gets its value from the provider if the configuration leaves it out.

use std::collections::BTreeMap;

use super::{Attribute, AttributePath, Schema, TypedValue, Value};

/// The plan of a create or update.
#[derive(Debug, Clone, PartialEq)]
pub struct ResourcePlan<M> {
    /// The state before the change; `None` on create.
    pub prior: Option<M>,
    /// The configuration, including write-only values.
    pub config: M,
    /// The state after the change.
    pub state: M,
    /// The changed attributes that make Terraform replace the resource.
    pub requires_replace: Vec<AttributePath>,
}

impl<M: PartialEq> ResourcePlan<M> {
    pub fn is_create(&self) -> bool {
        self.prior.is_none()
    }

    pub fn has_changes(&self) -> bool {
        self.prior.as_ref() != Some(&self.state)
    }

    /// Whether an apply would change this attribute.
    pub fn changes<T: PartialEq>(&self, attribute: impl Fn(&M) -> &T) -> bool {
        self.prior.as_ref().is_none_or(|prior| attribute(prior) != attribute(&self.state))
    }
}

impl ResourcePlan<Value> {
    pub(super) fn to_typed<M: TypedValue>(&self) -> ResourcePlan<M> {
        ResourcePlan {
            prior: self.prior.clone().map(M::from_value),
            config: M::from_value(self.config.clone()),
            state: M::from_value(self.state.clone()),
            requires_replace: self.requires_replace.clone(),
        }
    }
}

/// Plans a create or an update: defaults, computed attributes, write-only attributes and replacements.
///
/// Only top-level attributes are compared. Computed attributes are unknown when something changes, and keep their values
/// when nothing does, so that a second plan is empty.
#[cfg_attr(not(feature = "testing"), allow(unreachable_pub, reason = "exported only for tests"))]
pub fn plan_by_schema(schema: &Schema, prior: Option<Value>, proposed: &Value, config: Value) -> ResourcePlan<Value> {
    let mut state = Value::Map(BTreeMap::new());
    let mut unknown_on_change = Vec::new();
    for attribute in &schema.attributes {
        let name = attribute.name;
        let is_left_to_provider = attribute.computed && config.attr(name).is_null();
        let value = if !is_left_to_provider {
            without_write_only(attribute, proposed.attr(name))
        } else if let Some(default) = &attribute.default {
            default.clone()
        } else {
            // The attribute keeps its prior value for now, so that it does not count as a change itself.
            let prior_value = prior.as_ref().map_or(&Value::Null, |prior| prior.attr(name));
            let survives_changes = attribute.keeps_prior_on_update && !prior_value.is_null();
            if !survives_changes {
                unknown_on_change.push(name);
            }
            prior_value.clone()
        };
        state.set_attr(name, value);
    }

    let has_changes = prior.as_ref() != Some(&state);
    if has_changes {
        for name in unknown_on_change {
            state.set_attr(name, Value::Unknown);
        }
    }

    let mut requires_replace = Vec::new();
    if let Some(prior) = &prior {
        for attribute in &schema.attributes {
            if attribute.replaces_on_change && state.attr(attribute.name) != prior.attr(attribute.name) {
                requires_replace.push(AttributePath::root(attribute.name));
            }
        }
    }
    ResourcePlan { prior, config, state, requires_replace }
}

/// The value of an attribute, with null for everything in it that is write-only.
pub(super) fn without_write_only(attribute: &Attribute, value: &Value) -> Value {
    if attribute.write_only {
        return Value::Null;
    }

    let mut stripped_value = value.clone();
    if matches!(value, Value::Map(_)) {
        for child in attribute.object_attributes() {
            let child_value = without_write_only(child, value.attr(child.name));
            stripped_value.set_attr(child.name, child_value);
        }
    }
    stripped_value
}

/// Runs [`plan_by_schema`] on typed models, for tests. The configuration also serves as the proposed state.
#[cfg(any(test, feature = "testing"))]
pub fn plan_model<M: TypedValue + Clone>(schema: &Schema, prior: Option<&M>, config: &M) -> ResourcePlan<M> {
    let config = config.clone().into_value();
    plan_by_schema(schema, prior.cloned().map(M::into_value), &config, config.clone()).to_typed()
}

#[cfg(test)]
mod tests {
    use super::super::Type;
    use super::*;

    fn schema() -> Schema {
        Schema::new(
            "",
            vec![
                Attribute::required("name", Type::String, "").replaces_on_change(),
                Attribute::optional("size", Type::Number, "").or_computed().keeps_prior_on_update(),
                Attribute::optional("protection", Type::Bool, "").default(true),
                Attribute::optional("secret", Type::String, "").write_only(),
                Attribute::optional("secret_version", Type::Number, ""),
                Attribute::computed("id", Type::String, "").keeps_prior_on_update(),
                Attribute::computed("updated_at", Type::String, ""),
            ],
        )
    }

    fn state(name: &str) -> Value {
        Value::object([
            ("name", Value::from(name)),
            ("size", Value::from(3)),
            ("protection", Value::from(true)),
            ("secret", Value::Null),
            ("secret_version", Value::from(1)),
            ("id", Value::from("i-1")),
            ("updated_at", Value::from("s-1")),
        ])
    }

    fn config(name: &str, version: i64) -> Value {
        let given =
            [("name", Value::from(name)), ("secret", Value::from("hush")), ("secret_version", Value::from(version))];
        Value::object(given)
    }

    #[test]
    fn a_create_has_defaults_and_unknown_computed_attributes() {
        let plan = plan_by_schema(&schema(), None, &config("a", 1), config("a", 1));
        assert!(plan.is_create() && plan.has_changes());
        assert_eq!(plan.state.attr("protection"), &Value::from(true));
        for name in ["size", "id", "updated_at"] {
            assert!(plan.state.attr(name).is_unknown(), "{name}");
        }
        assert!(plan.state.attr("secret").is_null(), "a write-only value never reaches the plan");
        assert_eq!(plan.config.attr("secret"), &Value::from("hush"));
        assert!(plan.requires_replace.is_empty());
    }

    #[test]
    fn an_unchanged_configuration_plans_no_change() {
        let mut proposed = state("a");
        proposed.set_attr("protection", Value::Null);
        let plan = plan_by_schema(&schema(), Some(state("a")), &proposed, config("a", 1));
        assert!(!plan.has_changes(), "{:?}", plan.state);
    }

    #[test]
    fn an_update_in_place_keeps_prior_values_where_the_schema_says_so() {
        let mut proposed = state("a");
        proposed.set_attr("secret_version", Value::from(2));
        let plan = plan_by_schema(&schema(), Some(state("a")), &proposed, config("a", 2));
        assert!(plan.has_changes() && plan.requires_replace.is_empty());
        assert_eq!(plan.state.attr("id"), &Value::from("i-1"));
        assert!(plan.state.attr("updated_at").is_unknown());
    }

    #[test]
    fn a_changed_or_unknown_replacing_attribute_requires_a_replacement() {
        for name in [Value::from("b"), Value::Unknown] {
            let mut proposed = state("a");
            proposed.set_attr("name", name.clone());
            let mut config = config("a", 1);
            config.set_attr("name", name);
            let plan = plan_by_schema(&schema(), Some(state("a")), &proposed, config);
            assert_eq!(plan.requires_replace, [AttributePath::root("name")]);
        }
    }
}
