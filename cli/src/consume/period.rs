//! The times between `--since` and `--until`.

use crate::failure::{CliError, CliResult};
use crate::output::format_time;

/// A period in milliseconds since 1970. The end is not part of it.
#[derive(Clone, Copy, Debug)]
pub(super) struct Period {
    pub(super) since: Option<i64>,
    pub(super) until: Option<i64>,
}

impl Period {
    pub(super) fn new(since: Option<i64>, until: Option<i64>) -> CliResult<Self> {
        if let Some(since) = since
            && let Some(until) = until
            && until <= since
        {
            return Err(CliError::Usage(format!(
                "--until must be later than --since, which is {}",
                format_time(since)
            )));
        }
        Ok(Self { since, until })
    }

    pub(super) fn has_begun(self, time_ms: i64) -> bool {
        self.since.is_none_or(|since| time_ms >= since)
    }

    pub(super) fn has_ended(self, time_ms: i64) -> bool {
        self.until.is_some_and(|until| time_ms >= until)
    }
}
