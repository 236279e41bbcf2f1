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
    /// The normal limits of the budget. [`Self::parse_next_version`] may raise them to a multiple of this unit.
    unit: Cost,
    is_small: bool,
    is_exceeded: AtomicBool,
}

impl Work {
    pub fn small() -> Self {
        let is_small = true;
        Self::new(Budget::with_limits(SMALL_WORK_STEPS, SMALL_WORK_BYTES), is_small)
    }

    pub fn large() -> Self {
        let is_small = false;
        Self::new(Budget::for_request(), is_small)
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
        self.is_exceeded() || self.is_cancelled()
    }

    fn is_cancelled(&self) -> bool {
        // A budget without limits shares this one's cancellation, and fails for no other reason.
        self.budget.without_limits().spend(0).is_err()
    }

    /// Runs a parser or a comparison within the budget. Small work that reaches a limit is marked as exceeded.
    pub(crate) fn run<T>(&self, work: impl FnOnce(&Budget) -> Result<T, SchemaError>) -> Result<T, SchemaError> {
        work(&self.budget).inspect_err(|error| {
            if self.is_small && matches!(error, SchemaError::TooMuchWork { .. } | SchemaError::TooMuchMemory { .. }) {
                self.is_exceeded.store(true, Ordering::Relaxed);
            }
        })
    }

    /// Parses a subject's new version.
    ///
    /// The subject's latest version may be too large for the normal budget, and the subject must still be able to evolve. Large
    /// work therefore gets the smallest multiple of the normal budget that covers `cost_of_latest`. The new version has to fit
    /// into the same multiple, so a client cannot raise its budget version by version.
    ///
    /// `parse` parses the given text, or with `None` the one that was sent. `stored_text` selects the text that would be stored.
    pub(crate) fn parse_next_version(
        &self,
        cost_of_latest: impl FnOnce() -> Cost,
        parse: impl Fn(Option<&str>, &Budget) -> Result<Schema, SchemaError>,
        stored_text: fn(&Schema) -> &str,
    ) -> Result<Schema, SchemaError> {
        let latest_cost = if self.is_small { Cost::default() } else { cost_of_latest() };
        let unit = self.unit;
        let multiple =
            units_needed(latest_cost.steps, unit.steps).max(units_needed(latest_cost.memory_bytes, unit.memory_bytes));
        let limits = Cost {
            steps: unit.steps.saturating_mul(multiple),
            memory_bytes: unit.memory_bytes.saturating_mul(multiple),
        };

        self.budget.set_limits(limits);
        let parsed = self.run(|budget| parse(None, budget))?;
        if multiple > 1 {
            // The stored text has to fit too: it decides the next multiple, and may cost more than the text that was sent.
            let fresh_budget = self.budget.without_limits();
            fresh_budget.set_limits(limits);
            parse(Some(stored_text(&parsed)), &fresh_budget)?;
        }

        // Parsing may have used nearly all of the budget, so the comparison that follows gets some more.
        self.budget.set_limits(Cost {
            steps: limits.steps.saturating_add(latest_cost.steps),
            memory_bytes: limits.memory_bytes.saturating_add(latest_cost.memory_bytes),
        });
        Ok(parsed)
    }

    /// Runs work on a stored schema, which has to load: as large work it has no limits.
    pub(crate) fn run_on_stored<T>(
        &self,
        work: impl FnOnce(&Budget) -> Result<T, SchemaError>,
    ) -> Result<T, SchemaError> {
        if self.is_small {
            // Any error may be due to a limit, so the request is repeated as large work.
            work(&self.budget).inspect_err(|_| self.is_exceeded.store(true, Ordering::Relaxed))
        } else {
            work(&self.budget.without_limits())
        }
    }
}

/// The number of units that cover a cost, and at least one.
fn units_needed(cost: usize, unit: usize) -> usize {
    if unit == 0 { 1 } else { cost.div_ceil(unit).max(1) }
}

/// Unpacks the referenced texts, and parses a schema with them.
pub(crate) fn parse(
    kind: SchemaType,
    text: &str,
    referenced: &[Referenced],
    budget: &Budget,
) -> Result<Schema, SchemaError> {
    budget.reserve(text.len() + referenced.iter().map(|reference| reference.schema.text_len()).sum::<usize>())?;
    Schema::parse(kind, text, &referenced.iter().map(Referenced::text).collect::<Vec<_>>(), budget)
}
