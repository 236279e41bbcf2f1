//! Whether a reader's JSON Schema accepts all that a writer's allows, judged by their structure.
//!
//! A schema is a list of constraints that all hold: its own keywords, those of `$ref` and `allOf`, and the choices of `anyOf` and
//! `oneOf`. Each constraint of the reader has to follow from one of the writer. What cannot be shown this way is incompatible.

use std::collections::{HashMap, HashSet};

use indexmap::IndexSet;
use regex::Regex;
use serde_json::Value;

use super::JsonSchema;
use super::documents::Node;
use super::scalars::{self, Types};
use crate::{Incompatibility, MAX_INCOMPATIBILITIES, shortened};

/// Limits of one comparison: nested constraints, and pairs of constraints. Choices within choices multiply.
const MAX_DEPTH: usize = 2_000;
const MAX_STEPS: usize = 2_000_000;
/// Each remembered failure holds its messages.
const MAX_REMEMBERED_FAILURES: usize = 10_000;

pub(super) type Problems = Vec<Incompatibility>;

pub(crate) fn compare(reader: &JsonSchema, writer: &JsonSchema) -> Problems {
    let mut comparison = Comparison::default();
    let problems = comparison.schemas(reader.documents.root(), writer.documents.root(), "#");
    match comparison.is_exhausted() {
        true => {
            vec![Incompatibility::new("#", "the schemas are too complex to compare; use the compatibility level NONE")]
        }
        false => problems,
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Hash)]
enum ConstraintKind {
    /// The schema's own keywords, for values of these types.
    Keywords(Types),
    /// The branches below this keyword. As in Confluent's registry, branches of `oneOf` are assumed not to overlap.
    Choice(&'static str),
}

#[derive(Clone, Copy)]
struct Constraint<'a> {
    node: Node<'a>,
    kind: ConstraintKind,
}

type Pair = [(*const Value, ConstraintKind); 2];

#[derive(Default)]
pub(super) struct Comparison {
    /// Pairs that are compatible, or are being compared: recursive schemas meet those again.
    assumed: IndexSet<Pair>,
    failed: HashMap<Pair, Problems>,
    pub(super) patterns: HashMap<String, Option<Regex>>,
    depth: usize,
    pub(super) steps: usize,
}

impl Comparison {
    pub(super) fn is_exhausted(&self) -> bool {
        self.steps > MAX_STEPS
    }

    pub(super) fn schemas(&mut self, reader: Node<'_>, writer: Node<'_>, path: &str) -> Problems {
        let written = self.constraints(writer);
        self.schema_from(reader, &written, &shortened(path.to_owned()))
    }

    fn constraints<'a>(&mut self, node: Node<'a>) -> Vec<Constraint<'a>> {
        let (mut found, mut pending, mut seen) = (Vec::new(), vec![node], HashSet::new());
        while let Some(node) = pending.pop().filter(|_| !self.is_exhausted()) {
            self.steps += 1;
            if !seen.insert(std::ptr::from_ref(node.value)) {
                continue;
            }
            if scalars::has_assertions(node) {
                found.push(Constraint { node, kind: ConstraintKind::Keywords(Types::of_schema(node.value)) });
            }
            let choices = ["anyOf", "oneOf"].into_iter().filter(|keyword| node.value[keyword].is_array());
            found.extend(choices.map(|keyword| Constraint { node, kind: ConstraintKind::Choice(keyword) }));
            pending.extend(node.list("allOf").into_iter().chain(node.target()));
        }
        if found.is_empty() {
            found.push(Constraint { node: node.anything(), kind: ConstraintKind::Keywords(Types::ALL) });
        }
        found
    }

    fn schema_from(&mut self, reader: Node<'_>, written: &[Constraint<'_>], path: &str) -> Problems {
        let needed = self.constraints(reader);
        all_of(needed.into_iter().map(|needed| self.constraint_from(needed, written, path)))
    }

    fn constraint_from(&mut self, needed: Constraint<'_>, written: &[Constraint<'_>], path: &str) -> Problems {
        any_of(written.iter().map(|written| self.pair(needed, *written, path))).unwrap_or_default()
    }

    fn pair(&mut self, reader: Constraint<'_>, writer: Constraint<'_>, path: &str) -> Problems {
        self.steps += if self.depth > MAX_DEPTH { MAX_STEPS } else { 1 };
        let pair = [reader, writer].map(|constraint| (std::ptr::from_ref(constraint.node.value), constraint.kind));
        if let Some(problems) = self.failed.get(&pair) {
            return problems.clone();
        }
        let before = self.assumed.len();
        if self.is_exhausted() || *reader.node.value == true || !self.assumed.insert(pair) {
            return Problems::new();
        }
        self.depth += 1;
        let problems = self.new_pair(reader, writer, path);
        self.depth -= 1;
        if !problems.is_empty() {
            // Later pairs may have relied on this one.
            self.assumed.truncate(before);
            if self.failed.len() < MAX_REMEMBERED_FAILURES {
                self.failed.insert(pair, problems.clone());
            }
        }
        problems
    }

    fn new_pair(&mut self, reader: Constraint<'_>, writer: Constraint<'_>, path: &str) -> Problems {
        match (reader.kind, writer.kind) {
            (_, ConstraintKind::Choice(keyword)) => {
                all_of(writer.node.list(keyword).into_iter().enumerate().map(|(index, branch)| {
                    let written = self.constraints(branch);
                    match reader.kind {
                        // Usually the branch has stayed in its place. It may consist of several constraints.
                        ConstraintKind::Choice(keyword)
                            if self.any_branch(reader.node, keyword, index, &written, path).is_empty() =>
                        {
                            Problems::new()
                        }
                        _ => self.constraint_from(reader, &written, path),
                    }
                }))
            }
            (ConstraintKind::Choice(keyword), ConstraintKind::Keywords(types)) => all_of(types.each().map(|only| {
                let written = Constraint { kind: ConstraintKind::Keywords(only), ..writer };
                self.any_branch(reader.node, keyword, 0, &[written], path)
            })),
            (ConstraintKind::Keywords(accepted), ConstraintKind::Keywords(types)) => match types.without(accepted) {
                Types::NONE => self.keywords(reader.node, writer.node, types, path),
                refused => {
                    vec![Incompatibility::new(path, format!("the writer allows {refused}, and the reader does not"))]
                }
            },
        }
    }

    /// Tries the reader's branches, from the one at `first` on.
    fn any_branch(
        &mut self,
        reader: Node<'_>,
        keyword: &str,
        first: usize,
        written: &[Constraint<'_>],
        path: &str,
    ) -> Problems {
        let branches = reader.value[keyword].as_array().map(Vec::as_slice).unwrap_or_default();
        let indexes = (0..branches.len()).map(|index| (first + index) % branches.len());
        let attempts = indexes.map(|index| {
            self.schema_from(reader.with(&branches[index]), written, &shortened(format!("{path}/{keyword}/{index}")))
        });
        any_of(attempts).unwrap_or_else(|| vec![Incompatibility::new(path, format!("the reader's {keyword} is empty"))])
    }

    fn keywords(&mut self, reader: Node<'_>, writer: Node<'_>, types: Types, path: &str) -> Problems {
        if types == Types::NONE {
            return Problems::new();
        }
        self.steps += scalars::listed_values(writer.value).map_or(0, <[_]>::len)
            + scalars::listed_values(reader.value).map_or(0, <[_]>::len);
        let mut problems = scalars::compare(reader, writer, types, path);
        if types.has(Types::OBJECT) {
            problems.extend(self.objects(reader, writer, path));
        }
        if types.has(Types::ARRAY) {
            problems.extend(self.arrays(reader, writer, path));
        }
        // The writer has to exclude at least what the reader excludes.
        if let Some(excluded) = reader.child("not")
            && writer.child("not").is_none_or(|written| !self.schemas(written, excluded, path).is_empty())
        {
            problems.push(Incompatibility::new(&format!("{path}/not"), "the reader excludes more than the writer"));
        }
        problems.extend(self.conditions(reader, writer, path));
        problems.truncate(MAX_INCOMPATIBILITIES);
        problems
    }

    fn conditions(&mut self, reader: Node<'_>, writer: Node<'_>, path: &str) -> Problems {
        match reader.value.get("if") {
            None => Problems::new(),
            Some(condition) if *condition == writer.value["if"] => {
                all_of(["then", "else"].into_iter().map(|keyword| self.children(reader, writer, keyword, path)))
            }
            Some(_) => vec![Incompatibility::new(&format!("{path}/if"), "the writer does not have this condition")],
        }
    }

    /// Compares the subschemas of a keyword that allows anything if it is missing.
    pub(super) fn children(&mut self, reader: Node<'_>, writer: Node<'_>, keyword: &str, path: &str) -> Problems {
        let Some(needed) = reader.child(keyword) else { return Problems::new() };
        self.schemas(needed, writer.child(keyword).unwrap_or(writer.anything()), &format!("{path}/{keyword}"))
    }
}

pub(super) fn all_of(checks: impl Iterator<Item = Problems>) -> Problems {
    checks.flatten().take(MAX_INCOMPATIBILITIES).collect()
}

/// No problems if one attempt has none. Otherwise those of the attempt that got deepest. `None` without attempts.
pub(super) fn any_of(attempts: impl Iterator<Item = Problems>) -> Option<Problems> {
    let depth = |problems: &Problems| problems.iter().map(|problem| problem.path.matches('/').count()).min();
    let mut best = None;
    for problems in attempts {
        if problems.is_empty() {
            return Some(problems);
        }
        if best.as_ref().is_none_or(|best| depth(&problems) > depth(best)) {
            best = Some(problems);
        }
    }
    best
}
