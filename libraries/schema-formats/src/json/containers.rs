//! Checks that a reader's JSON Schema accepts all objects and arrays that a writer's allows.

use std::collections::{BTreeSet, HashSet};

use serde_json::Value;

use super::compatibility::{Checked, Comparison, Constraint, Problems, all_of, charge_list_comparison, problem};
use super::members::{Member, Name, Subschemas, item_schema};
use super::node::{DEPENDENCIES, Node};
use super::unevaluated::prefix_length;
use crate::budget::{BYTES_PER_HASH_STEP, BYTES_PER_LOOKUP_STEP};
use crate::{Budget, SchemaError, shortened};

/// The work for one short pattern, and for one dependency with a short name.
const PATTERN_STEPS: usize = 2;
const DEPENDENCY_STEPS: usize = 4;

impl<'a> Comparison<'a> {
    pub(super) fn compare_objects(&mut self, reader: Node<'a>, writer: Constraint<'a>, path: &str) -> Checked {
        let mut problems = self.compare_named_properties(reader, writer, path)?;
        problems.extend(self.compare_pattern_properties(reader, writer, path)?);
        problems.extend(self.compare_additional_properties(reader, writer, path)?);
        problems.extend(self.compare_unevaluated_properties(reader, writer, path)?);
        problems.extend(self.compare_children(reader, writer.node, "propertyNames", path)?);
        problems.extend(self.compare_required(reader, writer.node, path)?);
        for keyword in DEPENDENCIES {
            problems.extend(self.compare_dependencies(reader, writer, keyword, path)?);
        }
        Ok(problems)
    }

    /// Compares each property that is declared by the reader, by the writer, or within the writer's [`Constraint::closing`] schema.
    fn compare_named_properties(&mut self, reader: Node<'a>, writer: Constraint<'a>, path: &str) -> Checked {
        let declared_names =
            reader.entries("properties").chain(writer.node.entries("properties")).map(|(name, _)| name);
        let names_in_closing_schema = self.names_in_closing_schema(writer)?;
        let names: BTreeSet<_> = declared_names.chain(names_in_closing_schema).collect();

        self.reserve_entries(names.len())?;
        all_of(
            names
                .into_iter()
                .map(|name| self.with_scoped_memory(|this| this.compare_property(reader, writer, name, path))),
        )
    }

    fn compare_pattern_properties(&mut self, reader: Node<'a>, writer: Constraint<'a>, path: &str) -> Checked {
        all_of(reader.entries("patternProperties").map(|(pattern, reader_schema)| {
            charge_pattern(self.budget, pattern)?;
            // This `Name` stands for all undeclared names that match the pattern.
            let name = Name { matched_pattern: Some(pattern), ..Name::default() };
            self.compare_member(
                reader_schema,
                writer,
                Member::Property(name),
                &format!("{path}/patternProperties/{pattern}"),
            )
        }))
    }

    fn compare_additional_properties(&mut self, reader: Node<'a>, writer: Constraint<'a>, path: &str) -> Checked {
        let Some(reader_schema) = reader.child("additionalProperties") else { return Ok(Problems::new()) };
        // The keyword applies to the undeclared names that match none of the reader's patterns.
        let name = Name { schemas_with_missed_patterns: &[reader], ..Name::default() };
        self.compare_member(reader_schema, writer, Member::Property(name), &format!("{path}/additionalProperties"))
    }

    fn compare_property(&mut self, reader: Node<'a>, writer: Constraint<'a>, text: &'a str, path: &str) -> Checked {
        let path = format!("{path}/properties/{text}");
        let name = Name { text: Some(text), ..Name::default() };
        let reader_schemas = self.subschemas_for(reader, Member::Property(name))?;

        let problems = self.check_each_reader_schema(reader, &reader_schemas, writer, name, &path)?;
        if problems.is_empty() {
            return Ok(problems);
        }

        match self.common_cause(&reader_schemas, writer, text)? {
            Some(reason) => problem(&path, reason),
            None => Ok(problems),
        }
    }

    /// Checks the writer's property against each subschema that the reader may apply to it.
    ///
    /// Some patterns cannot be evaluated. A subschema that depends on one is checked under the assumption that makes it apply.
    fn check_each_reader_schema(
        &mut self,
        reader: Node<'a>,
        reader_schemas: &Subschemas<'a>,
        writer: Constraint<'a>,
        name: Name<'a, '_>,
        path: &str,
    ) -> Checked {
        let certain_cases = reader_schemas.certain.iter().map(|schema| (*schema, name));
        // An entry of `patternProperties` applies if the name matches its pattern.
        let pattern_cases = reader_schemas
            .possible
            .iter()
            .map(|(pattern, schema)| (*schema, Name { matched_pattern: Some(pattern), ..name }));
        // `additionalProperties` applies if the name matches none of the reader's patterns.
        let schemas_with_missed_patterns = [reader];
        let additional_case = reader_schemas
            .additional
            .map(|schema| (schema, Name { schemas_with_missed_patterns: &schemas_with_missed_patterns, ..name }));

        let cases = certain_cases.chain(pattern_cases).chain(additional_case);
        all_of(cases.map(|(schema, name)| self.compare_member(schema, writer, Member::Property(name), path)))
    }

    /// A clearer message for the incompatible property with the name `text`, if its cause is a common one.
    fn common_cause(
        &mut self,
        reader_schemas: &Subschemas<'a>,
        writer: Constraint<'a>,
        text: &'a str,
    ) -> Result<Option<&'static str>, SchemaError> {
        let name = Name { text: Some(text), ..Name::default() };
        let writer_schemas = self.subschemas_for(writer.node, Member::Property(name))?;
        // Without a fallback, the case in which no subschema applies is left out.
        let fallback_schema = None;
        let writer_cases = writer_schemas.cases(fallback_schema);

        let has_uncertain_pattern =
            !reader_schemas.possible.is_empty() || writer_cases.iter().any(|case| case.pattern.is_some());
        let writer_allows_any_value =
            writer_cases.iter().flat_map(|case| &case.schemas).all(|schema| *schema.value == true);
        let writer_lacks_property = writer.node.keyword("properties").get(text).is_none();

        let is_unrestricted_by_writer = writer_lacks_property && writer_allows_any_value && writer.closing.is_none();
        let reader_forbids_property = reader_schemas.additional.is_some_and(|node| *node.value == false);

        let reason = if has_uncertain_pattern {
            "a pattern that cannot be evaluated may match this property; write it without backreferences, and without lookarounds in groups or alternatives"
        } else if is_unrestricted_by_writer {
            "only the reader has this property, and the writer allows any value for it, because it lacks \"additionalProperties\": false"
        } else if reader_forbids_property {
            "only the writer has this property, and the reader allows no additional properties"
        } else {
            return Ok(None);
        };
        Ok(Some(reason))
    }

    fn compare_required(&mut self, reader: Node<'a>, writer: Node<'a>, path: &str) -> Checked {
        let mut missing_names = self.missing_names(reader.keyword("required"), writer.keyword("required"))?;
        let accepts_defaults = !self.ignores_defaults;
        if accepts_defaults {
            // As in Confluent's registry, the writer need not require a property for which the reader has a default.
            missing_names.retain(|name| !has_default(reader, name));
        }

        all_of(missing_names.into_iter().map(|name| {
            problem(&format!("{path}/required"), format!("the reader requires {name}, and the writer does not"))
        }))
    }

    fn compare_dependencies(&mut self, reader: Node<'a>, writer: Constraint<'a>, keyword: &str, path: &str) -> Checked {
        all_of(reader.entries(keyword).map(|(name, reader_dependency)| {
            charge_dependency(self.budget, name)?;
            let path = shortened(format!("{path}/{keyword}/{name}"));
            if reader_dependency.value.is_array() {
                self.compare_dependent_names(reader_dependency, writer.node, name, &path)
            } else {
                self.compare_dependent_schema(reader_dependency, writer, name, &path)
            }
        }))
    }

    /// Compares the lists of other properties that an object must have if it has the property `name`.
    fn compare_dependent_names(&self, reader_list: Node<'a>, writer: Node<'a>, name: &str, path: &str) -> Checked {
        let writer_list = ["dependencies", "dependentRequired"]
            .into_iter()
            .filter_map(|keyword| writer.keyword(keyword).get(name))
            .find(|dependency| dependency.is_array())
            .unwrap_or(&Value::Null);

        let missing_names = self.missing_names(reader_list.value, writer_list)?;
        all_of(
            missing_names
                .into_iter()
                .map(|other| problem(path, format!("the reader requires {other} with it, and the writer does not"))),
        )
    }

    /// Compares the schemas that an object must satisfy if it has the property `name`.
    fn compare_dependent_schema(
        &mut self,
        reader_schema: Node<'a>,
        writer: Constraint<'a>,
        name: &str,
        path: &str,
    ) -> Checked {
        let writer_schema = ["dependencies", "dependentSchemas"]
            .into_iter()
            .filter_map(|keyword| writer.node.keyword(keyword).get(name))
            .find(|dependency| !dependency.is_array())
            .map_or(writer.node.anything(), |dependency| writer.node.nested(dependency));

        // Such an object satisfies both the writer's dependent schema and the writer itself.
        let mut writer_constraints = self.constraints(writer_schema, writer.closing)?;
        writer_constraints.push(writer);
        self.compare_with_constraints(reader_schema, &writer_constraints, path)
    }

    /// The names in the reader's list that the writer's list lacks.
    fn missing_names(&self, reader_names: &'a Value, writer_names: &Value) -> Result<Vec<&'a Value>, SchemaError> {
        charge_list_comparison(self.budget, reader_names, writer_names)?;
        let writer_names: HashSet<_> = writer_names.as_array().into_iter().flatten().collect();
        Ok(reader_names.as_array().into_iter().flatten().filter(|name| !writer_names.contains(name)).collect())
    }

    pub(super) fn compare_arrays(&mut self, reader: Node<'a>, writer: Constraint<'a>, path: &str) -> Checked {
        // With prefixes of 1 and 2 items, the indexes 0 and 1
        // are compared singly, and index 2 stands for all the rest.
        let writer_prefix_length = self.writer_prefix_length(writer)?;
        let rest_index = prefix_length(reader).max(writer_prefix_length);
        self.budget.spend(rest_index)?;

        let mut problems = all_of((0..=rest_index).map(|index| {
            let Some(reader_schema) = item_schema(reader, index) else { return Ok(Problems::new()) };
            let path = if index < rest_index { format!("{path}/items/{index}") } else { format!("{path}/items") };
            self.compare_member(reader_schema, writer, Member::Item(index), &path)
        }))?;

        problems.extend(self.compare_unevaluated_items(reader, writer, path)?);
        problems.extend(self.compare_contains(reader, writer, rest_index, path)?);
        Ok(problems)
    }

    /// Compares `contains` with its limits. The writer treats all items from `rest_index` on alike.
    fn compare_contains(&mut self, reader: Node<'a>, writer: Constraint<'a>, rest_index: usize, path: &str) -> Checked {
        let Some(reader_contains) = reader.child("contains") else { return Ok(Problems::new()) };
        let path = format!("{path}/contains");

        let min_count = reader.number_or("minContains", 1.0);
        if !self.contains_at_least(min_count, reader_contains, writer, rest_index, &path)? {
            return problem(
                &path,
                format!("the reader needs at least {min_count} such items, and the writer allows fewer"),
            );
        }

        let max_count = reader.number_or("maxContains", f64::MAX);
        if !self.contains_at_most(max_count, reader_contains, writer.node)? {
            return problem(
                &path,
                format!("the reader accepts at most {max_count} such items, and the writer allows more"),
            );
        }
        Ok(Problems::new())
    }

    /// Whether each of the writer's arrays has at least this many items that satisfy `reader_contains`.
    fn contains_at_least(
        &mut self,
        min_count: f64,
        reader_contains: Node<'a>,
        writer: Constraint<'a>,
        rest_index: usize,
        path: &str,
    ) -> Result<bool, SchemaError> {
        if min_count <= 0.0 {
            return Ok(true);
        }

        // The writer's own `contains` may guarantee enough such items.
        let writer_contains = writer.node.child("contains");
        let writer_min_count = if writer_contains.is_some() { writer.node.number_or("minContains", 1.0) } else { 0.0 };
        if let Some(writer_contains) = writer_contains
            && writer_min_count >= min_count
            && self.compare_schemas(reader_contains, writer_contains, path)?.is_empty()
        {
            return Ok(true);
        }

        // Otherwise the array has to be long enough, and all its items have to satisfy the schema.
        let writer_min_length = writer.node.number_or("minItems", 0.0).max(writer_min_count);
        if writer_min_length < min_count {
            return Ok(false);
        }
        let problems = all_of(
            (0..=rest_index).map(|index| self.compare_member(reader_contains, writer, Member::Item(index), path)),
        )?;
        Ok(problems.is_empty())
    }

    /// Whether each of the writer's arrays has at most this many items that satisfy `reader_contains`.
    fn contains_at_most(
        &mut self,
        max_count: f64,
        reader_contains: Node<'a>,
        writer: Node<'a>,
    ) -> Result<bool, SchemaError> {
        if writer.number_or("maxItems", f64::MAX) <= max_count {
            return Ok(true);
        }

        // The writer's limit is enough if it counts every item that the reader counts.
        match writer.child("contains") {
            Some(writer_contains) if writer.number_or("maxContains", f64::MAX) <= max_count => {
                self.implies(reader_contains, writer_contains)
            }
            _ => Ok(false),
        }
    }
}

/// Whether the schema declares a property with this name, and gives it a default.
fn has_default(schema: Node<'_>, name: &Value) -> bool {
    name.as_str().is_some_and(|name| schema.keyword("properties")[name].get("default").is_some())
}

fn charge_pattern(budget: &Budget, pattern: &str) -> Result<(), SchemaError> {
    budget.spend(PATTERN_STEPS + pattern.len() / BYTES_PER_HASH_STEP)
}

fn charge_dependency(budget: &Budget, name: &str) -> Result<(), SchemaError> {
    budget.spend(DEPENDENCY_STEPS + name.len() / BYTES_PER_LOOKUP_STEP)
}
