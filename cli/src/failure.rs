//! Errors of commands.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::io;

pub type CliResult<T = ()> = Result<T, CliError>;

#[derive(Debug, thiserror::Error)]
pub enum CliError {
    #[error("{0}")]
    Client(#[from] lockgate_client::Error),
    #[error("{0}.")]
    Io(#[from] io::Error),
    /// A file error, with a sentence that names the file.
    #[error("{0}: {1}.")]
    File(String, io::Error),
    #[error("{0}")]
    Text(String),
    /// The arguments are invalid.
    #[error("{0}")]
    Usage(String),
    /// Some items failed, one line each. The others succeeded.
    #[error("{}", .0.join("\n"))]
    Items(Vec<String>),
    /// Problems in the broker's config, one line each.
    #[error("{}", .0.join("\n"))]
    Config(Vec<String>),
    #[error("interrupted")]
    Interrupted,
}

impl CliError {
    /// Whether the reader of the output has closed the pipe (`lockgate consume … | head`).
    pub(super) fn is_closed_pipe(&self) -> bool {
        matches!(self, Self::Io(error) if error.kind() == io::ErrorKind::BrokenPipe)
    }
}

/// Collects errors of single items, so that the results of the others can be printed first.
#[derive(Default)]
pub(super) struct ItemErrors(Vec<String>);

impl ItemErrors {
    /// Returns the value, or stores the error with the name of the item.
    pub(super) fn collect<T>(&mut self, item: &str, result: lockgate_client::Result<T>) -> Option<T> {
        match result {
            Ok(value) => Some(value),
            Err(error) => {
                self.0.push(format!("{item}: {error}"));
                None
            }
        }
    }

    /// Returns the names of the items that succeeded, and stores the errors of the others.
    pub(super) fn succeeded<T>(
        &mut self,
        kind: &str,
        results: BTreeMap<String, lockgate_client::Result<T>>,
    ) -> Vec<String> {
        let mut names = Vec::new();
        for (name, result) in results {
            let value = self.collect(&format!("{kind} {name}"), result);
            if value.is_some() {
                names.push(name);
            }
        }
        names
    }

    /// All values, or the errors of all items that failed.
    pub(super) fn all<K: Display + Ord, T>(
        results: BTreeMap<K, lockgate_client::Result<T>>,
    ) -> CliResult<BTreeMap<K, T>> {
        let mut failures = Self::default();
        let mut values = BTreeMap::new();
        for (item, result) in results {
            if let Some(value) = failures.collect(&item.to_string(), result) {
                values.insert(item, value);
            }
        }

        failures.into_result()?;
        Ok(values)
    }

    pub(super) fn into_result(self) -> CliResult {
        if self.0.is_empty() { Ok(()) } else { Err(CliError::Items(self.0)) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn collect_keeps_values_and_stores_errors() {
        let mut failures = ItemErrors::default();
        assert_eq!(failures.collect("topic a", Ok(1)), Some(1));
        assert_eq!(failures.collect::<i32>("topic b", Err(lockgate_client::Error::Settings("No.".into()))), None);
        let Err(CliError::Items(lines)) = failures.into_result() else { panic!("items failed") };
        assert_eq!(lines, ["topic b: No."]);
    }

    #[test]
    fn is_closed_pipe_for_broken_pipe_only() {
        assert!(CliError::Io(io::ErrorKind::BrokenPipe.into()).is_closed_pipe());
        assert!(!CliError::Io(io::ErrorKind::NotFound.into()).is_closed_pipe());
    }
}
