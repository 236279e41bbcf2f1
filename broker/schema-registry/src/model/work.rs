//! The parsing and comparing that one attempt at an answer may do.

use std::sync::atomic::{AtomicBool, Ordering};

use lockgate_schema_formats::{Budget, Cost, Schema, SchemaError, SchemaType};

use crate::limits::{SMALL_WORK_BYTES, SMALL_WORK_STEPS};
use crate::model::state::Referenced;

/// A request is first tried as [`small`](Self::small) work. The few that exceed it are repeated as [`large`](Self::large) work,
/// which a broker does for one request at a time.
#[derive(Debug)]
pub struct Work {
    pub(crate) budget: Budget,
    /// The limits of the budget for a subject without versions.
    unit: Cost,
    is_small: bool,
    is_exceeded: AtomicBool,
}

impl Work {
    pub fn small() -> Self {
        Self::new(Budget::with_limits(SMALL_WORK_STEPS, SMALL_WORK_BYTES), true)
    }

    pub fn large() -> Self {
        Self::new(Budget::for_request(), false)
    }

    pub(crate) fn new(budget: Budget, is_small: bool) -> Self {
        Self { unit: budget.limits(), budget, is_small, is_exceeded: AtomicBool::new(false) }
    }

    /// Ends the work, from any thread. Its result means nothing then.
    pub fn cancel(&self) {
        self.budget.cancel();
    }

    /// Whether small work was not enough. Its result means nothing then.
    pub fn is_exceeded(&self) -> bool {
        self.is_exceeded.load(Ordering::Relaxed)
    }

    /// Whether the work was cancelled or has exceeded its budget. Its result means nothing then.
    pub fn has_ended(&self) -> bool {
        self.is_exceeded() || self.budget.without_limits().spend(0).is_err()
    }

    /// Runs a parser or a comparison within the budget.
    pub(crate) fn run<T>(&self, work: impl FnOnce(&Budget) -> Result<T, SchemaError>) -> Result<T, SchemaError> {
        work(&self.budget).inspect_err(|error| {
            if self.is_small && matches!(error, SchemaError::TooMuchWork { .. } | SchemaError::TooMuchMemory { .. }) {
                self.is_exceeded.store(true, Ordering::Relaxed);
            }
        })
    }

    /// Parses a subject's new version.
    ///
    /// Loading the subject's latest version may cost more than one budget (`latest`). Large work then gets the least multiple
    /// of the budget that covers this cost. The new version has to fit into the same multiple, so budgets cannot be raised
    /// version by version.
    ///
    /// `parse` parses the given text, or with `None` the one that was sent. `stored_text` selects the text that would be stored.
    pub(crate) fn parse_next_version(
        &self,
        latest: impl FnOnce() -> Cost,
        parse: impl Fn(Option<&str>, &Budget) -> Result<Schema, SchemaError>,
        stored_text: fn(&Schema) -> &str,
    ) -> Result<Schema, SchemaError> {
        let latest = if self.is_small { Cost::default() } else { latest() };
        let unit = self.unit;
        let needed = |cost: usize, unit: usize| if unit == 0 { 1 } else { cost.div_ceil(unit).max(1) };
        let multiple = needed(latest.steps, unit.steps).max(needed(latest.memory_bytes, unit.memory_bytes));
        let limits = |more: Cost| Cost {
            steps: unit.steps.saturating_mul(multiple).saturating_add(more.steps),
            memory_bytes: unit.memory_bytes.saturating_mul(multiple).saturating_add(more.memory_bytes),
        };

        self.budget.set_limits(limits(Cost::default()));
        let parsed = self.run(|budget| parse(None, budget))?;
        if multiple > 1 {
            // The stored text decides the next multiple, and may cost more than the one that was sent.
            let again = self.budget.without_limits();
            again.set_limits(limits(Cost::default()));
            parse(Some(stored_text(&parsed)), &again)?;
        }

        // A schema that takes nearly all of the multiple still has to be compared.
        self.budget.set_limits(limits(latest));
        Ok(parsed)
    }

    /// Runs work on a stored schema, which has to load: as large work it has no limits.
    pub(crate) fn run_on_stored<T>(
        &self,
        work: impl FnOnce(&Budget) -> Result<T, SchemaError>,
    ) -> Result<T, SchemaError> {
        if self.is_small {
            // Any error may be due to a limit.
            work(&self.budget).inspect_err(|_| self.is_exceeded.store(true, Ordering::Relaxed))
        } else {
            work(&self.budget.without_limits())
        }
    }
}

/// Unpacks the referenced texts, and parses a schema with them.
pub(crate) fn parse(
    kind: SchemaType,
    text: &str,
    referenced: &[Referenced],
    budget: &Budget,
) -> Result<Schema, SchemaError> {
    budget.reserve(text.len() + referenced.iter().map(|one| one.schema.text_len()).sum::<usize>())?;
    Schema::parse(kind, text, &referenced.iter().map(Referenced::text).collect::<Vec<_>>(), budget)
}
