//! Limits the parsing and comparing of schemas for one request.
//!
//! Parsers and comparisons charge their steps and their memory to a [`Budget`], and fail when it is used up or
//! cancelled.
//!
//! A request first runs as *small* [`Work`], with low limits. If that is marked as *exceeded*, the caller discards the result and
//! repeats the request as *large* work. There, the limits depend on the job:
//!
//! - [`Work::run`] has the normal limits, and fails at them.
//! - [`Work::parse_next_version`] may raise them, for a subject whose latest version is beyond them.
//! - [`Work::run_on_stored`] has no limits.

use std::sync::atomic::{AtomicBool, Ordering};

use lockgate_schema_formats::{Budget, Cost, Schema, SchemaError, SchemaType};

use crate::limits::{SMALL_WORK_BYTES, SMALL_WORK_STEPS};
use crate::model::state::Referenced;

/// The budget of one attempt at a request, which is [`small`](Self::small) or [`large`](Self::large).
#[derive(Debug)]
pub struct Work {
    pub(crate) budget: Budget,
    /// [`Self::parse_next_version`] may raise the budget's limits to a multiple of these.
    normal_limits: Cost,
    is_small: bool,
    is_exceeded: AtomicBool,
}

#[derive(PartialEq)]
pub(crate) enum WorkSize {
    Small,
    Large,
}

pub(crate) enum SchemaText<'a> {
    Sent,
    ToStore(&'a str),
}

impl Work {
    pub fn small() -> Self {
        Self::new(Budget::with_limits(SMALL_WORK_STEPS, SMALL_WORK_BYTES), WorkSize::Small)
    }

    pub fn large() -> Self {
        Self::new(Budget::for_request(), WorkSize::Large)
    }

    pub(crate) fn new(budget: Budget, size: WorkSize) -> Self {
        let is_small = size == WorkSize::Small;
        Self { normal_limits: budget.limits(), budget, is_small, is_exceeded: AtomicBool::new(false) }
    }

    /// Cancels the work, from any thread. Its result has to be discarded.
    pub fn cancel(&self) {
        self.budget.cancel();
    }

    /// Whether small work has exceeded its budget. Its result then has to be discarded.
    pub fn is_exceeded(&self) -> bool {
        self.is_exceeded.load(Ordering::Relaxed)
    }

    /// Whether the work was cancelled or has exceeded its budget. Its result then has to be discarded.
    pub fn has_ended(&self) -> bool {
        self.is_exceeded() || self.is_cancelled()
    }

    fn is_cancelled(&self) -> bool {
        // `without_limits` returns a budget that is cancelled together with this one. Only that can make `spend` fail.
        self.budget.without_limits().spend(0).is_err()
    }

    /// Runs a parser or a comparison within the budget. Small work that reaches a limit is marked as exceeded.
    pub(crate) fn run<T>(&self, job: impl FnOnce(&Budget) -> Result<T, SchemaError>) -> Result<T, SchemaError> {
        let result = job(&self.budget);
        let has_reached_limit =
            matches!(result, Err(SchemaError::TooMuchWork { .. } | SchemaError::TooMuchMemory { .. }));
        if self.is_small && has_reached_limit {
            self.is_exceeded.store(true, Ordering::Relaxed);
        }
        result
    }

    /// Parses a subject's new version.
    ///
    /// The subject's latest version may be too large for the normal budget, and the subject must still be able to evolve. Large
    /// work therefore gets the smallest multiple of the normal budget that covers `cost_of_latest`. The new version has to fit
    /// into the same multiple, so a client cannot raise its budget version by version.
    ///
    /// For example, if the normal budget were 100 steps and the latest version took 250, the new one could take 300. After parsing,
    /// the limit would be raised to 550 for the comparison of the two.
    ///
    /// `stored_text` returns the text that would be stored for a parsed schema.
    pub(crate) fn parse_next_version(
        &self,
        cost_of_latest: impl FnOnce() -> Cost,
        parse: impl Fn(SchemaText<'_>, &Budget) -> Result<Schema, SchemaError>,
        stored_text: fn(&Schema) -> &str,
    ) -> Result<Schema, SchemaError> {
        let latest_cost = if self.is_small { Cost::default() } else { cost_of_latest() };
        let multiple = self.multiple_covering(latest_cost);
        let parsing_limits = multiply_cost(self.normal_limits, multiple);

        self.budget.set_limits(parsing_limits);
        let schema = self.run(|budget| parse(SchemaText::Sent, budget))?;
        if multiple > 1 {
            // The stored text has to fit too: it decides the next multiple, and may cost more than the text that was sent.
            let separate_budget = self.separate_budget(parsing_limits);
            parse(SchemaText::ToStore(stored_text(&schema)), &separate_budget)?;
        }

        // Parsing may have used nearly all of the budget. The comparison with the latest version follows, so the limits are raised
        // by that version's cost.
        let comparison_limits = add_costs(parsing_limits, latest_cost);
        self.budget.set_limits(comparison_limits);
        Ok(schema)
    }

    /// A new budget that counts from zero, and is cancelled together with this work.
    fn separate_budget(&self, limits: Cost) -> Budget {
        let budget = self.budget.without_limits();
        budget.set_limits(limits);
        budget
    }

    /// The smallest multiple of the normal budget that covers both the steps and the memory of `cost`.
    fn multiple_covering(&self, cost: Cost) -> usize {
        let for_steps = units_needed(cost.steps, self.normal_limits.steps);
        let for_memory = units_needed(cost.memory_bytes, self.normal_limits.memory_bytes);
        for_steps.max(for_memory)
    }

    /// Runs a job on a stored schema. Stored schemas must stay readable at any size, so large work runs the job without limits.
    pub(crate) fn run_on_stored<T>(
        &self,
        job: impl FnOnce(&Budget) -> Result<T, SchemaError>,
    ) -> Result<T, SchemaError> {
        if !self.is_small {
            return job(&self.budget.without_limits());
        }

        let result = job(&self.budget);
        if result.is_err() {
            // Any error may be due to a limit, so the request is repeated as large work.
            self.is_exceeded.store(true, Ordering::Relaxed);
        }
        result
    }
}

fn multiply_cost(cost: Cost, factor: usize) -> Cost {
    Cost { steps: cost.steps.saturating_mul(factor), memory_bytes: cost.memory_bytes.saturating_mul(factor) }
}

fn add_costs(one: Cost, other: Cost) -> Cost {
    Cost {
        steps: one.steps.saturating_add(other.steps),
        memory_bytes: one.memory_bytes.saturating_add(other.memory_bytes),
    }
}

/// The number of units that cover a cost, and at least one.
fn units_needed(cost: usize, unit: usize) -> usize {
    if unit == 0 { 1 } else { cost.div_ceil(unit).max(1) }
}

pub(crate) fn parse(
    kind: SchemaType,
    text: &str,
    referenced: &[Referenced],
    budget: &Budget,
) -> Result<Schema, SchemaError> {
    let referenced_bytes: usize = referenced.iter().map(|reference| reference.schema.text_len()).sum();
    budget.reserve(text.len() + referenced_bytes)?;

    let referenced_texts: Vec<_> = referenced.iter().map(Referenced::text).collect();
    Schema::parse(kind, text, &referenced_texts, budget)
}
