//! The times between `--since` and `--until`.

use crate::failure::{CliError, CliResult};
use crate::output::format_time;

/// The end is not part of it.
#[derive(Clone, Copy, Debug)]
pub(super) struct Period {
    pub(super) since_ms: Option<i64>,
    pub(super) until_ms: Option<i64>,
}

impl Period {
    pub(super) fn new(since_ms: Option<i64>, until_ms: Option<i64>) -> CliResult<Self> {
        if let Some(since_ms) = since_ms
            && let Some(until_ms) = until_ms
            && until_ms <= since_ms
        {
            return Err(CliError::Usage(format!(
                "--until must be later than --since, which is {}",
                format_time(since_ms)
            )));
        }
        Ok(Self { since_ms, until_ms })
    }

    pub(super) fn has_begun(self, time_ms: i64) -> bool {
        self.since_ms.is_none_or(|since_ms| time_ms >= since_ms)
    }

    pub(super) fn has_ended(self, time_ms: i64) -> bool {
        self.until_ms.is_some_and(|until_ms| time_ms >= until_ms)
    }
}
