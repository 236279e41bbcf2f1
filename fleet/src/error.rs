//! Why an operation on a fleet has failed.

use serde::Serialize;

/// Messages are sentences that say what was wrong, where, and what to do. They contain no secrets.
#[derive(Clone, Debug, PartialEq, thiserror::Error)]
pub enum FleetError {
    /// The definition cannot be used: one line for each problem.
    #[error("{}", .0.join("\n"))]
    Definition(Vec<String>),
    /// Nothing was changed, because these hosts are not ready for it.
    #[error("{}", lines(.0))]
    Refused(Vec<HostProblem>),
    /// The operation stopped at these hosts. The next run continues there.
    #[error("{}", lines(.0))]
    Failed(Vec<HostProblem>),
}

#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct HostProblem {
    pub host: String,
    pub message: String,
    /// End of the broker's log, if the broker has failed.
    pub log: Vec<String>,
}

impl HostProblem {
    /// The host and the message, with the log indented below them.
    pub fn describe(&self) -> String {
        let log = self.log.iter().map(|line| format!("\n    {line}")).collect::<String>();
        format!("{}: {}{log}", self.host, self.message)
    }
}

fn lines(problems: &[HostProblem]) -> String {
    problems.iter().map(HostProblem::describe).collect::<Vec<_>>().join("\n")
}
