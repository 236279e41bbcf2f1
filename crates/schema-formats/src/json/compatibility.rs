//! Whether a reader's JSON Schema accepts all that a writer's allows, judged by their structure.
//!
//! A schema is a list of constraints that all hold: its own keywords, those of `$ref` and `allOf`, and the choices of `anyOf` and
//! `oneOf`. Each constraint of the reader has to follow from one of the writer. What cannot be shown this way, or by the
//! search in [`exhaustive`], is incompatible, unless it passes [`by_keyword`] and no [`counterexample`] is found.
//!
//! Here and in the sibling modules, `needed` is something of the reader's schema, and `written` its counterpart in the writer's.
//! A check returns a list of problems, which is empty if it passes.

use std::collections::{HashMap, HashSet};

use indexmap::IndexSet;

use super::JsonSchema;
use super::dialect::Dialect;
use super::documents::address;
use super::node::Node;
use super::patterns::Patterns;
use super::scalars::{self, Types};
use super::unevaluated::{self, Evaluators};
use super::{by_keyword, counterexample, exhaustive};
use crate::limits::MAX_COMPARISON_DEPTH;
use crate::{Budget, Incompatibility, MAX_INCOMPATIBILITIES, SchemaError, shortened};

/// The cache of failed pairs is limited, because each entry holds the pair's messages.
const MAX_REMEMBERED_FAILURES: usize = 10_000;
/// Work (steps) for looking at a subschema, and for comparing the keywords of two.
pub(super) const NODE_STEPS: usize = 15;
pub(super) const KEYWORDS_STEPS: usize = 40;
/// The work of looking up a pair of constraints in the caches.
pub(super) const PAIR_STEPS: usize = 5;
/// Copying paths and messages costs one step for this many bytes. Building messages costs twice as much.
const COPIED_BYTES_PER_STEP: usize = 64;
const BUILT_BYTES_PER_STEP: usize = 32;
/// The memory for a problem, apart from its texts.
const PROBLEM_BYTES: usize = 96;
/// Memory (bytes) for an entry of the lists and tables of a comparison.
pub(super) const ENTRY_BYTES: usize = 256;

pub(super) type Problems = Vec<Incompatibility>;
/// An error ends the whole comparison.
pub(super) type Checked = Result<Problems, SchemaError>;

pub(crate) fn compare(reader: &JsonSchema, writer: &JsonSchema, budget: &Budget) -> Checked {
    let problems = compare_as(Dialect::AllKeywords, reader, writer, budget)?;
    if !problems.is_empty() || !(depends_on_draft(reader) || depends_on_draft(writer)) {
        return Ok(problems);
    }

    let hint = "without \"$schema\", validators may use draft 7, which ignores later keywords and all beside $ref";
    let problems = compare_as(Dialect::Draft7, reader, writer, budget)?;
    Ok(problems
        .into_iter()
        .map(|problem| Incompatibility::new(&problem.path, format!("{} ({hint})", problem.reason)))
        .collect())
}

/// Without `$schema`, some validators use draft 7 and others the latest one. Returns whether that matters for this schema.
fn depends_on_draft(schema: &JsonSchema) -> bool {
    schema.documents.depends_on_draft && Dialect::declared_by(&schema.documents.values[0]).is_none()
}

/// Compares the schemas, with `undeclared` as the dialect of those without `$schema`.
fn compare_as(undeclared: Dialect, reader: &JsonSchema, writer: &JsonSchema, budget: &Budget) -> Checked {
    let reader = reader.documents.root(undeclared);
    let writer = writer.documents.root(undeclared);
    match budget.temporarily(|| Comparison::new(budget).schemas(reader, writer, "#")) {
        Err(SchemaError::Invalid(reason)) => Ok(vec![Incompatibility::new("#", reason)]),
        Ok(problems) if !problems.is_empty() && passes_despite(&problems, reader, writer, budget)? => {
            Ok(Problems::new())
        }
        checked => checked,
    }
}

/// Whether the other methods accept a pair in which the comparison by structure has found problems.
fn passes_despite(
    problems: &Problems,
    reader: Node<'_>,
    writer: Node<'_>,
    budget: &Budget,
) -> Result<bool, SchemaError> {
    if exhaustive::is_compatible(reader, writer, budget)? {
        return Ok(true);
    }
    if !by_keyword::is_compatible(reader, writer, budget)? {
        return Ok(false);
    }

    match budget.temporarily(|| counterexample::find(reader, writer, problems, budget)) {
        Ok(document) => Ok(document.is_none()),
        Err(SchemaError::Invalid(_)) => Ok(false),
        Err(error) => Err(error),
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub(super) enum ConstraintKind {
    /// The schema's own keywords, for values of these types.
    Keywords(Types),
    /// The branches below this keyword. As in Confluent's registry, branches of `oneOf` are assumed not to overlap.
    Choice(&'static str),
}

#[derive(Clone, Copy)]
pub(super) struct Constraint<'a> {
    pub(super) node: Node<'a>,
    kind: ConstraintKind,
    /// The nearest schema for the same value, this one or one around it, that restricts unevaluated properties or items.
    pub(super) closing: Option<Node<'a>>,
}

/// Identifies the comparison of a reader's constraint with a writer's. Schemas are named by their addresses.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
struct Pair {
    reader: usize,
    reader_kind: ConstraintKind,
    writer: usize,
    writer_kind: ConstraintKind,
    writer_closing: Option<usize>,
    is_exact: bool,
}

pub(super) struct Comparison<'a> {
    /// Pairs that are compatible, or are being compared: recursive schemas meet those again.
    assumed: IndexSet<Pair>,
    failed: HashMap<Pair, Problems>,
    /// The evaluators of each closing schema, by its address.
    pub(super) evaluators: HashMap<usize, Evaluators<'a>>,
    pub(super) patterns: Patterns<'a>,
    pub(super) budget: &'a Budget,
    /// In a condition or a negation, a default cannot stand in for a required property.
    pub(super) is_exact: bool,
    depth: usize,
    /// Memory of the pairs that are being compared.
    held_bytes: usize,
}

impl<'a> Comparison<'a> {
    pub(super) fn new(budget: &'a Budget) -> Self {
        Self {
            assumed: IndexSet::new(),
            failed: HashMap::new(),
            evaluators: HashMap::new(),
            patterns: Patterns::new(budget),
            budget,
            is_exact: false,
            depth: 0,
            held_bytes: 0,
        }
    }

    /// Charges the budget for the entries of a temporary list. The enclosing [`Self::scoped`] releases their memory.
    pub(super) fn hold(&mut self, entries: usize) -> Result<(), SchemaError> {
        self.held_bytes += entries * ENTRY_BYTES;
        self.budget.spend(entries)?;
        self.budget.reserve(entries * ENTRY_BYTES)
    }

    /// Runs `work`, and then releases the memory that it has reserved with [`Self::hold`].
    pub(super) fn scoped<T>(&mut self, work: impl FnOnce(&mut Self) -> T) -> T {
        let before = self.held_bytes;
        let result = work(self);
        self.budget.release(self.held_bytes - before);
        self.held_bytes = before;
        result
    }

    pub(super) fn schemas(&mut self, reader: Node<'a>, writer: Node<'a>, path: &str) -> Checked {
        self.budget.spend(1 + path.len() / COPIED_BYTES_PER_STEP)?;
        if *reader.value == true {
            return Ok(Problems::new());
        }
        self.scoped(|this| {
            let written = this.constraints(writer, None)?;
            this.schema_from(reader, &written, &shortened(path.to_owned()))
        })
    }

    /// Whether all values with these constraints satisfy `needed`, without any leniency.
    pub(super) fn follows(&mut self, needed: Node<'a>, known: &[Constraint<'a>]) -> Result<bool, SchemaError> {
        let was_exact = std::mem::replace(&mut self.is_exact, true);
        let problems = self.schema_from(needed, known, "#");
        self.is_exact = was_exact;
        Ok(problems?.is_empty())
    }

    pub(super) fn implies(&mut self, known: Node<'a>, needed: Node<'a>) -> Result<bool, SchemaError> {
        self.scoped(|this| {
            let known = this.constraints(known, None)?;
            this.follows(needed, &known)
        })
    }

    /// Lists the constraints of a schema, including those of its `allOf` and of its references.
    pub(super) fn constraints(
        &mut self,
        node: Node<'a>,
        closing: Option<Node<'a>>,
    ) -> Result<Vec<Constraint<'a>>, SchemaError> {
        let mut found = Vec::new();
        let mut pending = vec![(node, closing)];
        let mut seen = HashSet::new();
        while let Some((node, closing)) = pending.pop() {
            self.budget.spend(NODE_STEPS + node.type_steps())?;
            if !seen.insert(address(node.value)) {
                continue;
            }
            self.hold(1 + node.items_of("allOf").len())?;

            let closing = if unevaluated::is_closing(node) { Some(node) } else { closing };
            let mut asserts = scalars::has_assertions(node);
            pending.extend(node.list("allOf").map(|part| (part, closing)));
            for keyword in node.reference_keywords() {
                match node.targets(keyword, self.budget)?.as_slice() {
                    [target] => pending.push((*target, closing)),
                    // A reference without exactly one target is compared like a keyword, in `open_reference`.
                    _ => asserts = true,
                }
            }

            if asserts {
                found.push(Constraint { node, kind: ConstraintKind::Keywords(Types::of_schema(node)), closing });
            }
            for keyword in ["anyOf", "oneOf"] {
                if node.keyword(keyword).is_array() {
                    found.push(Constraint { node, kind: ConstraintKind::Choice(keyword), closing });
                }
            }
        }

        if found.is_empty() {
            found.push(Constraint { node: node.anything(), kind: ConstraintKind::Keywords(Types::ALL), closing });
        }
        Ok(found)
    }

    /// Checks that each constraint of `reader` follows from one of the writer's constraints.
    pub(super) fn schema_from(&mut self, reader: Node<'a>, written: &[Constraint<'a>], path: &str) -> Checked {
        self.scoped(|this| {
            let needed = this.constraints(reader, None)?;
            all_of(needed.into_iter().map(|needed| this.constraint_from(needed, written, path)))
        })
    }

    fn constraint_from(&mut self, needed: Constraint<'a>, written: &[Constraint<'a>], path: &str) -> Checked {
        any_of(written.iter().map(|written| self.pair(needed, *written, path)))
    }

    /// Compares two constraints, unless their result is already known or assumed.
    fn pair(&mut self, reader: Constraint<'a>, writer: Constraint<'a>, path: &str) -> Checked {
        self.budget.spend(PAIR_STEPS)?;
        if self.depth > MAX_COMPARISON_DEPTH {
            return Err(too_deep());
        }

        let pair = Pair {
            reader: address(reader.node.value),
            reader_kind: reader.kind,
            writer: address(writer.node.value),
            writer_kind: writer.kind,
            writer_closing: writer.closing.map(|closing| address(closing.value)),
            is_exact: self.is_exact,
        };
        if let Some(problems) = self.failed.get(&pair) {
            self.budget.spend(size_of_problems(problems) / COPIED_BYTES_PER_STEP)?;
            return Ok(problems.clone());
        }
        if *reader.node.value == true {
            return Ok(Problems::new());
        }

        let assumed_before = self.assumed.len();
        let is_new = self.assumed.insert(pair);
        if !is_new {
            return Ok(Problems::new());
        }

        self.budget.reserve(ENTRY_BYTES)?;
        self.depth += 1;
        let problems = self.scoped(|this| this.new_pair(reader, writer, path))?;
        self.depth -= 1;

        if !problems.is_empty() {
            // The pairs that were assumed since may have relied on this one, so they are forgotten too.
            self.budget.release((self.assumed.len() - assumed_before) * ENTRY_BYTES);
            self.assumed.truncate(assumed_before);
            self.budget.spend(size_of_problems(&problems) / BUILT_BYTES_PER_STEP)?;
            if self.failed.len() < MAX_REMEMBERED_FAILURES {
                self.budget.reserve(ENTRY_BYTES + size_of_problems(&problems))?;
                self.failed.insert(pair, problems.clone());
            }
        }
        Ok(problems)
    }

    fn new_pair(&mut self, reader: Constraint<'a>, writer: Constraint<'a>, path: &str) -> Checked {
        match (reader.kind, writer.kind) {
            // The reader has to accept each branch of the writer.
            (_, ConstraintKind::Choice(keyword)) => {
                all_of(writer.node.list(keyword).enumerate().map(|(index, branch)| {
                    let written = self.constraints(branch, writer.closing)?;
                    // Usually the reader's matching branch has the same index.
                    if let ConstraintKind::Choice(keyword) = reader.kind
                        && self.any_branch(reader.node, keyword, index, &written, path)?.is_empty()
                    {
                        return Ok(Problems::new());
                    }
                    self.constraint_from(reader, &written, path)
                }))
            }
            // Each type that the writer allows may be accepted by another branch of the reader.
            (ConstraintKind::Choice(keyword), ConstraintKind::Keywords(types)) => all_of(types.each().map(|only| {
                let written = Constraint { kind: ConstraintKind::Keywords(only), ..writer };
                self.any_branch(reader.node, keyword, 0, &[written], path)
            })),
            (ConstraintKind::Keywords(accepted), ConstraintKind::Keywords(types)) => match types.without(accepted) {
                Types::NONE => self.keywords(reader.node, writer, types, path),
                refused => problem(path, format!("the writer allows {refused}, and the reader does not")),
            },
        }
    }

    /// Tries the reader's branches, from the one at `first` on.
    fn any_branch(
        &mut self,
        reader: Node<'a>,
        keyword: &str,
        first: usize,
        written: &[Constraint<'a>],
        path: &str,
    ) -> Checked {
        let branches = reader.items_of(keyword);
        if branches.is_empty() {
            return problem(path, format!("the reader's {keyword} is empty"));
        }

        any_of((0..branches.len()).map(|attempt| {
            let index = (first + attempt) % branches.len();
            self.schema_from(reader.with(&branches[index]), written, &shortened(format!("{path}/{keyword}/{index}")))
        }))
    }

    fn keywords(&mut self, reader: Node<'a>, writer: Constraint<'a>, types: Types, path: &str) -> Checked {
        if types == Types::NONE {
            return Ok(Problems::new());
        }
        self.budget.spend(KEYWORDS_STEPS + scalars::steps(reader) + scalars::steps(writer.node))?;

        let mut problems = scalars::compare(reader, writer.node, types, path);
        for keyword in reader.reference_keywords() {
            problems.extend(self.open_reference(reader, writer.node, keyword, &format!("{path}/{keyword}"))?);
        }
        if types.has(Types::OBJECT) {
            problems.extend(self.objects(reader, writer, path)?);
        }
        if types.has(Types::ARRAY) {
            problems.extend(self.arrays(reader, writer, path)?);
        }
        problems.extend(self.negation(reader, writer.node, path)?);
        let consequences = ["then", "else"].into_iter().map(|keyword| self.consequence(reader, writer, keyword, path));
        problems.extend(all_of(consequences)?);

        problems.dedup();
        problems.truncate(MAX_INCOMPATIBILITIES);
        Ok(problems)
    }

    /// The writer has to exclude at least what the reader excludes.
    fn negation(&mut self, reader: Node<'a>, writer: Node<'a>, path: &str) -> Checked {
        let Some(excluded) = reader.child("not") else { return Ok(Problems::new()) };
        if let Some(written) = writer.child("not")
            && self.implies(excluded, written)?
        {
            return Ok(Problems::new());
        }
        problem(&format!("{path}/not"), "the reader excludes more than the writer")
    }

    /// A reference with no known target, or with several, has to be the same on both sides.
    fn open_reference(&mut self, reader: Node<'a>, writer: Node<'a>, keyword: &str, path: &str) -> Checked {
        let needed = reader.targets(keyword, self.budget)?;
        if needed.len() == 1 {
            return Ok(Problems::new());
        }

        let written = writer.targets(keyword, self.budget)?;
        if reader.keyword(keyword) != writer.keyword(keyword) || needed.len() != written.len() {
            return problem(
                path,
                format!("the writer does not have the reference {} with the same targets", reader.keyword(keyword)),
            );
        }

        self.hold(needed.len())?;
        all_of(needed.into_iter().zip(written).map(|(needed, written)| self.schemas(needed, written, path)))
    }

    /// Compares `then` or `else`. The writer's subschema can be relied on only if it applies whenever the reader's does.
    fn consequence(&mut self, reader: Node<'a>, writer: Constraint<'a>, keyword: &str, path: &str) -> Checked {
        let (Some(condition), Some(needed)) = (reader.child("if"), reader.child(keyword)) else {
            return Ok(Problems::new());
        };
        let is_covered = match writer.node.child("if") {
            Some(written) if keyword == "then" => self.implies(condition, written)?,
            Some(written) => self.implies(written, condition)?,
            None => false,
        };

        let written = match writer.node.child(keyword) {
            Some(written) if is_covered => written,
            _ => reader.anything(),
        };
        let mut known = self.constraints(written, writer.closing)?;
        known.push(writer);
        if keyword == "then" {
            known.extend(self.constraints(condition, None)?);
        }

        let problems = self.schema_from(needed, &known, &shortened(format!("{path}/{keyword}")))?;
        if problems.is_empty() || is_covered {
            Ok(problems)
        } else {
            problem(&format!("{path}/if"), "the writer does not have this condition")
        }
    }

    /// Compares the subschemas of a keyword that allows anything if it is missing.
    pub(super) fn children(&mut self, reader: Node<'a>, writer: Node<'a>, keyword: &str, path: &str) -> Checked {
        let Some(needed) = reader.child(keyword) else { return Ok(Problems::new()) };
        self.schemas(needed, writer.child(keyword).unwrap_or(writer.anything()), &format!("{path}/{keyword}"))
    }
}

pub(super) fn too_deep() -> SchemaError {
    SchemaError::new("the schemas are too complex to compare; use the compatibility level NONE")
}

pub(super) fn problem(path: &str, reason: impl Into<String>) -> Checked {
    Ok(vec![Incompatibility::new(path, reason)])
}

fn size_of_problems(problems: &Problems) -> usize {
    problems.iter().map(|problem| PROBLEM_BYTES + problem.path.len() + problem.reason.len()).sum()
}

/// Collects the problems of all checks, and stops at the limit.
pub(super) fn all_of(checks: impl Iterator<Item = Checked>) -> Checked {
    let mut problems = Problems::new();
    for checked in checks {
        problems.extend(checked?);
        if problems.len() >= MAX_INCOMPATIBILITIES {
            problems.truncate(MAX_INCOMPATIBILITIES);
            break;
        }
    }
    Ok(problems)
}

/// Passes if one attempt passes. Otherwise it returns the problems of the attempt that came closest. There must be an attempt.
pub(super) fn any_of(attempts: impl Iterator<Item = Checked>) -> Checked {
    let mut best: Option<Problems> = None;
    for attempt in attempts {
        let problems = attempt?;
        if problems.is_empty() {
            return Ok(problems);
        }
        if best.as_ref().is_none_or(|best| came_closer(&problems, best)) {
            best = Some(problems);
        }
    }
    Ok(best.expect("there was an attempt"))
}

/// An attempt came closer than another if it got deeper into the schema, or equally deep with fewer problems.
fn came_closer(attempt: &Problems, other: &Problems) -> bool {
    let depth = shallowest_depth(attempt);
    let other_depth = shallowest_depth(other);
    if depth == other_depth { attempt.len() < other.len() } else { depth > other_depth }
}

fn shallowest_depth(problems: &Problems) -> usize {
    problems.iter().map(|problem| problem.path.matches('/').count()).min().unwrap_or(0)
}
