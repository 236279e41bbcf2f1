//! Whether a reader's JSON Schema accepts every value that a writer's allows, judged by their structure.
//!
//! A schema is split into *constraints* that all have to hold. For example, `{"type": "string", "anyOf": [A, B]}` has two:
//! "is a string" and "satisfies A or B". Each constraint of the reader has to follow from one of the writer. If that cannot be
//! shown, the search in `exhaustive` tries to prove it. What neither proves is refused.
//!
//! A comparison returns the problems that it finds, so an empty list means "compatible".

mod conditions;
mod constraints;
mod problems;

use std::collections::HashMap;

use indexmap::IndexSet;
use serde_json::Value;

use self::constraints::ConstraintKind;
pub(super) use self::constraints::{Constraint, NODE_STEPS};
pub(super) use self::problems::{Checked, Problems, all_of, any_of, problem};
use super::JsonSchema;
use super::dialect::Dialect;
use super::documents::address;
use super::exhaustive;
use super::node::Node;
use super::patterns::Patterns;
use super::scalars::{self, Types};
use super::unevaluated::Evaluators;
use crate::limits::{MAX_COMPARISON_DEPTH, MAX_PATTERN_COMPARISON_BYTES, MAX_PATTERN_COMPARISON_STEPS};
use crate::{Budget, Incompatibility, MAX_INCOMPATIBILITIES, SchemaError, shortened};

/// The cache of failed pairs is limited, because each entry holds the pair's messages.
const MAX_REMEMBERED_FAILURES: usize = 10_000;
const KEYWORDS_STEPS: usize = 40;
const PAIR_STEPS: usize = 5;
/// Copying paths and messages costs one step for this many bytes. Building messages costs twice as much.
const COPIED_BYTES_PER_STEP: usize = 64;
const BUILT_BYTES_PER_STEP: usize = 32;
/// The memory for a problem, apart from its texts.
const PROBLEM_BYTES: usize = 96;
/// Memory (bytes) for an entry of the lists and tables of a comparison.
const ENTRY_BYTES: usize = 256;
const ROOT_PATH: &str = "#";
/// Where the search among the reader's branches starts if none is more likely than the others.
const FIRST_BRANCH: usize = 0;

/// A schema without `$schema` does not say which draft it uses. It has to pass both with the keywords of all drafts,
/// and as draft 7.
pub(crate) fn compare(reader: &JsonSchema, writer: &JsonSchema, budget: &Budget) -> Checked {
    let problems = compare_as(Dialect::AllKeywords, reader, writer, budget)?;
    let needs_draft_7_check = problems.is_empty() && (depends_on_draft(reader) || depends_on_draft(writer));
    if needs_draft_7_check { compare_as_draft_7(reader, writer, budget) } else { Ok(problems) }
}

/// Adds a hint to each problem, because the user has not asked for draft 7.
fn compare_as_draft_7(reader: &JsonSchema, writer: &JsonSchema, budget: &Budget) -> Checked {
    let hint = "without \"$schema\", validators may use draft 7, which ignores later keywords and all beside $ref";
    let problems = compare_as(Dialect::Draft7, reader, writer, budget)?;
    Ok(problems
        .into_iter()
        .map(|problem| Incompatibility::new(&problem.path, format!("{} ({hint})", problem.reason)))
        .collect())
}

/// Without `$schema`, some validators use draft 7 and others the latest one. Returns whether that matters for this schema.
fn depends_on_draft(schema: &JsonSchema) -> bool {
    schema.documents.depends_on_draft && Dialect::declared_by(schema.documents.main_document()).is_none()
}

/// Compares the schemas. Those without `$schema` are read by the rules of `default_dialect`.
fn compare_as(default_dialect: Dialect, reader: &JsonSchema, writer: &JsonSchema, budget: &Budget) -> Checked {
    let reader = reader.documents.root(default_dialect);
    let writer = writer.documents.root(default_dialect);

    let mut comparison = Comparison::new(budget);
    let problems = match budget.temporarily(|| comparison.compare_schemas(reader, writer, ROOT_PATH)) {
        Ok(problems) => problems,
        // Schemas that cannot be compared, for example because they are nested too deeply, count as incompatible.
        Err(SchemaError::Invalid(reason)) => return problem(ROOT_PATH, reason),
        Err(error) => return Err(error),
    };
    let has_met_other_pattern = comparison.has_met_other_pattern;
    drop(comparison);

    // The comparison by structure can report problems that no document has.
    if problems.is_empty() || exhaustive::is_compatible(reader, writer, budget)? {
        return Ok(Problems::new());
    }
    if has_met_other_pattern && let Some(remaining) = compare_with_wider_patterns(reader, writer, budget)? {
        return Ok(remaining);
    }
    Ok(problems)
}

/// Compares the schemas again, and lets a `pattern` pass that matches all that the writer's does. `None` if that takes too much.
///
/// This comes last, because it is expensive: the search for the branch of an `anyOf` may compare each pattern with all others.
fn compare_with_wider_patterns(
    reader: Node<'_>,
    writer: Node<'_>,
    request_budget: &Budget,
) -> Result<Option<Problems>, SchemaError> {
    let budget = Budget::with_limits(MAX_PATTERN_COMPARISON_STEPS, MAX_PATTERN_COMPARISON_BYTES);
    request_budget.temporarily(|| request_budget.reserve(MAX_PATTERN_COMPARISON_BYTES))?;

    let mut comparison = Comparison { accepts_wider_patterns: true, ..Comparison::new(&budget) };
    let problems = comparison.compare_schemas(reader, writer, ROOT_PATH).ok();
    request_budget.spend(budget.cost().steps)?;
    Ok(problems)
}

/// A cache key: all that the comparison of two constraints depends on.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
struct Pair {
    reader_address: usize,
    reader_kind: ConstraintKind,
    writer_address: usize,
    writer_kind: ConstraintKind,
    writer_closing_address: Option<usize>,
    ignores_defaults: bool,
    accepts_wider_patterns: bool,
}

impl Pair {
    fn of(reader: Constraint<'_>, writer: Constraint<'_>, comparison: &Comparison<'_>) -> Self {
        Self {
            reader_address: address(reader.node.value),
            reader_kind: reader.kind,
            writer_address: address(writer.node.value),
            writer_kind: writer.kind,
            writer_closing_address: writer.closing.map(|closing| address(closing.value)),
            ignores_defaults: comparison.ignores_defaults,
            accepts_wider_patterns: comparison.accepts_wider_patterns,
        }
    }
}

pub(super) struct Comparison<'a> {
    /// Pairs that are compatible, or are still being compared. Assuming that the latter are compatible ends recursion.
    assumed: IndexSet<Pair>,
    problems_by_failed_pair: HashMap<Pair, Problems>,
    /// The cached evaluators of each closing schema, by its address.
    pub(super) evaluators: HashMap<usize, Evaluators<'a>>,
    pub(super) patterns: Patterns<'a>,
    pub(super) budget: &'a Budget,
    /// Normally the reader may require a property that the writer does not, if it has a default. That is wrong while
    /// conditions and negations are compared.
    pub(super) ignores_defaults: bool,
    /// Whether a `pattern` passes that matches all that the writer's does. Otherwise it has to have the same text.
    accepts_wider_patterns: bool,
    /// Whether two patterns with different texts have been compared.
    has_met_other_pattern: bool,
    /// How many comparisons of pairs are in progress, one inside the other.
    depth: usize,
    /// The memory that [`Self::reserve_entries`] has reserved, and that [`Self::with_scoped_memory`] has not released
    /// yet.
    scoped_bytes: usize,
}

impl<'a> Comparison<'a> {
    pub(super) fn new(budget: &'a Budget) -> Self {
        Self {
            assumed: IndexSet::new(),
            problems_by_failed_pair: HashMap::new(),
            evaluators: HashMap::new(),
            patterns: Patterns::new(budget),
            budget,
            ignores_defaults: false,
            accepts_wider_patterns: false,
            has_met_other_pattern: false,
            depth: 0,
            scoped_bytes: 0,
        }
    }

    /// Charges the budget for the entries of a temporary list. The enclosing [`Self::with_scoped_memory`] releases
    /// their memory.
    pub(super) fn reserve_entries(&mut self, entries: usize) -> Result<(), SchemaError> {
        self.scoped_bytes += entries * ENTRY_BYTES;
        self.budget.spend(entries)?;
        self.budget.reserve(entries * ENTRY_BYTES)
    }

    /// Runs `work`, and then releases the memory that it has reserved with [`Self::reserve_entries`].
    pub(super) fn with_scoped_memory<T>(&mut self, work: impl FnOnce(&mut Self) -> T) -> T {
        let bytes_before = self.scoped_bytes;
        let result = work(self);
        self.budget.release(self.scoped_bytes - bytes_before);
        self.scoped_bytes = bytes_before;
        result
    }

    /// Checks that `reader` accepts all values that `writer` allows. `path` is their place, for messages.
    pub(super) fn compare_schemas(&mut self, reader: Node<'a>, writer: Node<'a>, path: &str) -> Checked {
        charge_path_copy(self.budget, path)?;
        if *reader.value == true {
            return Ok(Problems::new());
        }
        self.with_scoped_memory(|this| {
            let writer_constraints = this.own_constraints(writer)?;
            this.compare_with_constraints(reader, &writer_constraints, &shortened(path.to_owned()))
        })
    }

    /// Whether all values that meet the `premises` satisfy `conclusion`. Here a default does not excuse a missing property.
    pub(super) fn follows(&mut self, conclusion: Node<'a>, premises: &[Constraint<'a>]) -> Result<bool, SchemaError> {
        let ignored_defaults = std::mem::replace(&mut self.ignores_defaults, true);
        let problems = self.compare_with_constraints(conclusion, premises, ROOT_PATH);
        self.ignores_defaults = ignored_defaults;
        Ok(problems?.is_empty())
    }

    /// Like `follows`, with a whole schema as the premise.
    pub(super) fn implies(&mut self, premise: Node<'a>, conclusion: Node<'a>) -> Result<bool, SchemaError> {
        self.with_scoped_memory(|this| {
            let premises = this.own_constraints(premise)?;
            this.follows(conclusion, &premises)
        })
    }

    /// Checks that each constraint of `reader` follows from one of the writer's constraints.
    pub(super) fn compare_with_constraints(
        &mut self,
        reader: Node<'a>,
        writer_constraints: &[Constraint<'a>],
        path: &str,
    ) -> Checked {
        self.with_scoped_memory(|this| {
            let reader_constraints = this.own_constraints(reader)?;
            let checks = reader_constraints
                .into_iter()
                .map(|constraint| this.compare_constraint(constraint, writer_constraints, path));
            all_of(checks)
        })
    }

    fn compare_constraint(
        &mut self,
        reader: Constraint<'a>,
        writer_constraints: &[Constraint<'a>],
        path: &str,
    ) -> Checked {
        any_of(writer_constraints.iter().map(|writer| self.compare_pair(reader, *writer, path)))
    }

    /// Compares two constraints, unless their result is already known or assumed.
    fn compare_pair(&mut self, reader: Constraint<'a>, writer: Constraint<'a>, path: &str) -> Checked {
        self.budget.spend(PAIR_STEPS)?;
        if self.depth > MAX_COMPARISON_DEPTH {
            return Err(too_deep());
        }

        let pair = Pair::of(reader, writer, self);
        if let Some(problems) = self.problems_by_failed_pair.get(&pair) {
            charge_problems_copy(self.budget, problems)?;
            return Ok(problems.clone());
        }
        if *reader.node.value == true {
            return Ok(Problems::new());
        }

        // Assume that the pair passes while it is compared, so that a schema that refers to itself ends here.
        let (position, is_new) = self.assumed.insert_full(pair);
        if !is_new {
            return Ok(Problems::new());
        }

        self.budget.reserve(ENTRY_BYTES)?;
        self.depth += 1;
        let problems = self.with_scoped_memory(|this| this.compare_new_pair(reader, writer, path))?;
        self.depth -= 1;

        if !problems.is_empty() {
            self.withdraw_assumptions_from(position);
            self.remember_failure(pair, &problems)?;
        }
        Ok(problems)
    }

    /// Forgets the failed pair at `position` in `assumed`, and the later pairs, which may have relied on it.
    ///
    /// For example, A contains B, which refers back to A. Then B passes only because A is assumed to pass. If A fails after
    /// all, B has to be compared again.
    fn withdraw_assumptions_from(&mut self, position: usize) {
        let withdrawn_count = self.assumed.len() - position;
        self.budget.release(withdrawn_count * ENTRY_BYTES);
        self.assumed.truncate(position);
    }

    /// Charges the budget for the messages of a failed pair, and caches them if there is room.
    fn remember_failure(&mut self, pair: Pair, problems: &Problems) -> Result<(), SchemaError> {
        let bytes = size_of_problems(problems);
        self.budget.spend(bytes / BUILT_BYTES_PER_STEP)?;
        if self.problems_by_failed_pair.len() < MAX_REMEMBERED_FAILURES {
            self.budget.reserve(ENTRY_BYTES + bytes)?;
            self.problems_by_failed_pair.insert(pair, problems.clone());
        }
        Ok(())
    }

    fn compare_new_pair(&mut self, reader: Constraint<'a>, writer: Constraint<'a>, path: &str) -> Checked {
        match (reader.kind, writer.kind) {
            // The reader has to accept each branch of the writer.
            (_, ConstraintKind::Choice { keyword }) => {
                let branches = writer.node.children(keyword).enumerate();
                all_of(branches.map(|(index, branch)| {
                    let branch_constraints = self.constraints(branch, writer.closing)?;
                    self.compare_writer_branch(reader, &branch_constraints, index, path)
                }))
            }
            // Each type that the writer allows may be accepted by another branch of the reader.
            (ConstraintKind::Choice { keyword }, ConstraintKind::Keywords(types)) => {
                all_of(types.single_types().map(|json_type| {
                    let writer_of_type = Constraint { kind: ConstraintKind::Keywords(json_type), ..writer };
                    self.compare_any_branch(reader.node, keyword, FIRST_BRANCH, &[writer_of_type], path)
                }))
            }
            (ConstraintKind::Keywords(reader_types), ConstraintKind::Keywords(writer_types)) => {
                match writer_types.without(reader_types) {
                    Types::NONE => self.compare_keywords(reader.node, writer, writer_types, path),
                    extra_types => problem(path, format!("the writer allows {extra_types}, and the reader does not")),
                }
            }
        }
    }

    /// Checks that the reader accepts the branch at `index` of the writer's `anyOf` or `oneOf`.
    fn compare_writer_branch(
        &mut self,
        reader: Constraint<'a>,
        branch_constraints: &[Constraint<'a>],
        index: usize,
        path: &str,
    ) -> Checked {
        // Usually the reader's matching branch has the same index.
        if let ConstraintKind::Choice { keyword } = reader.kind
            && self.compare_any_branch(reader.node, keyword, index, branch_constraints, path)?.is_empty()
        {
            return Ok(Problems::new());
        }
        self.compare_constraint(reader, branch_constraints, path)
    }

    /// Checks that a branch of the reader's `anyOf` or `oneOf` accepts the writer. It starts at `first_index`, and wraps around.
    fn compare_any_branch(
        &mut self,
        reader: Node<'a>,
        keyword: &str,
        first_index: usize,
        writer_constraints: &[Constraint<'a>],
        path: &str,
    ) -> Checked {
        let branches = reader.items_of(keyword);
        if branches.is_empty() {
            return problem(path, format!("the reader's {keyword} is empty"));
        }

        any_of((0..branches.len()).map(|attempt| {
            let index = (first_index + attempt) % branches.len();
            let branch = reader.nested(&branches[index]);
            let branch_path = shortened(format!("{path}/{keyword}/{index}"));
            let problems = self.compare_with_constraints(branch, writer_constraints, &branch_path)?;
            if problems.is_empty() && keyword == "oneOf" && self.accepts_wider_patterns {
                return self.compare_exclusive_branch(reader, branch, writer_constraints, &branch_path);
            }
            Ok(problems)
        }))
    }

    /// Checks a branch of the reader's `oneOf` that has passed with wider patterns. With those, a value may satisfy a second branch,
    /// and so fail the `oneOf`. They count only in a branch that has no value in common with another.
    fn compare_exclusive_branch(
        &mut self,
        reader: Node<'a>,
        branch: Node<'a>,
        writer_constraints: &[Constraint<'a>],
        path: &str,
    ) -> Checked {
        self.accepts_wider_patterns = false;
        let problems = self.compare_with_constraints(branch, writer_constraints, path)?;
        self.accepts_wider_patterns = true;
        if problems.is_empty() {
            return Ok(problems);
        }

        for other in reader.children("oneOf") {
            if address(other.value) != address(branch.value) && !exhaustive::are_disjoint(branch, other, self.budget)? {
                return Ok(problems);
            }
        }
        Ok(Problems::new())
    }

    /// Compares the schemas' own keywords, for values of the `types` that the writer allows.
    fn compare_keywords(&mut self, reader: Node<'a>, writer: Constraint<'a>, types: Types, path: &str) -> Checked {
        if types == Types::NONE {
            return Ok(Problems::new());
        }
        charge_keyword_comparison(self.budget, reader, writer.node)?;

        let mut problems = self.compare_pattern(reader, writer.node, types, path)?;
        problems.extend(scalars::compare(reader, writer.node, types, path));
        for keyword in reader.reference_keywords() {
            problems.extend(self.compare_open_reference(reader, writer.node, keyword, &format!("{path}/{keyword}"))?);
        }
        if types.overlaps(Types::OBJECT) {
            problems.extend(self.compare_objects(reader, writer, path)?);
        }
        if types.overlaps(Types::ARRAY) {
            problems.extend(self.compare_arrays(reader, writer, path)?);
        }
        problems.extend(self.compare_negation(reader, writer.node, path)?);
        problems.extend(self.compare_then_and_else(reader, writer, path)?);

        problems.dedup();
        problems.truncate(MAX_INCOMPATIBILITIES);
        Ok(problems)
    }

    fn compare_pattern(&mut self, reader: Node<'a>, writer: Node<'a>, types: Types, path: &str) -> Checked {
        if !scalars::has_other_pattern(reader, writer, types) {
            return Ok(Problems::new());
        }

        if let Some(reader_pattern) = reader.keyword("pattern").as_str()
            && let Some(writer_pattern) = writer.keyword("pattern").as_str()
        {
            self.has_met_other_pattern = true;
            if self.accepts_wider_patterns && self.patterns.includes(reader_pattern, writer_pattern)? {
                return Ok(Problems::new());
            }
        }
        Ok(vec![scalars::stricter_keyword(reader, writer, "pattern", path)])
    }

    /// A reference with no known target, or with several, has to be the same on both sides.
    fn compare_open_reference(&mut self, reader: Node<'a>, writer: Node<'a>, keyword: &str, path: &str) -> Checked {
        let reader_targets = reader.targets(keyword, self.budget)?;
        // `constraints` has already followed a reference with a single target.
        if reader_targets.len() == 1 {
            return Ok(Problems::new());
        }

        let writer_targets = writer.targets(keyword, self.budget)?;
        if reader.keyword(keyword) != writer.keyword(keyword) || reader_targets.len() != writer_targets.len() {
            return problem(
                path,
                format!("the writer does not have the reference {} with the same targets", reader.keyword(keyword)),
            );
        }

        self.reserve_entries(reader_targets.len())?;
        let target_pairs = reader_targets.into_iter().zip(writer_targets);
        all_of(
            target_pairs.map(|(reader_target, writer_target)| self.compare_schemas(reader_target, writer_target, path)),
        )
    }

    /// Compares the subschemas of a keyword that allows anything if it is missing.
    pub(super) fn compare_children(
        &mut self,
        reader: Node<'a>,
        writer: Node<'a>,
        keyword: &str,
        path: &str,
    ) -> Checked {
        let Some(reader_child) = reader.child(keyword) else { return Ok(Problems::new()) };
        self.compare_schemas(
            reader_child,
            writer.child(keyword).unwrap_or(writer.anything()),
            &format!("{path}/{keyword}"),
        )
    }
}

pub(super) fn too_deep() -> SchemaError {
    SchemaError::new("the schemas are too complex to compare; use the compatibility level NONE")
}

pub(super) fn charge_list_comparison(budget: &Budget, first: &Value, second: &Value) -> Result<(), SchemaError> {
    budget.spend(scalars::value_steps(first) + scalars::value_steps(second))
}

fn charge_keyword_comparison(budget: &Budget, reader: Node<'_>, writer: Node<'_>) -> Result<(), SchemaError> {
    /// Listed values are compared as exact copies, which take up to this much memory for each step.
    const COPY_BYTES_PER_STEP: usize = 96;

    let steps = scalars::keyword_steps(reader) + scalars::keyword_steps(writer);
    budget.spend(KEYWORDS_STEPS + steps)?;
    budget.temporarily(|| budget.reserve(steps * COPY_BYTES_PER_STEP))
}

fn charge_path_copy(budget: &Budget, path: &str) -> Result<(), SchemaError> {
    budget.spend(1 + path.len() / COPIED_BYTES_PER_STEP)
}

fn charge_problems_copy(budget: &Budget, problems: &Problems) -> Result<(), SchemaError> {
    budget.spend(size_of_problems(problems) / COPIED_BYTES_PER_STEP)
}

fn size_of_problems(problems: &Problems) -> usize {
    problems.iter().map(|problem| PROBLEM_BYTES + problem.path.len() + problem.reason.len()).sum()
}
