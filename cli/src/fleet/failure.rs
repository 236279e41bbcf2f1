//! Converts the errors of `lockgate_fleet` to errors of commands.

use lockgate_fleet::{FleetError, HostProblem};
use serde::Serialize;

use super::super::failure::CliError;
use super::super::output::Output;
use super::progress::print_json_line;

const REFUSED: &str = "Nothing was changed, for these reasons:";
const FAILED: &str = "Stopped. When this is corrected, run the command again to continue:";

/// The last line that `--json` prints of a command that fails.
#[derive(Serialize)]
struct FleetProblems<'a> {
    problems: &'a [HostProblem],
}

/// Converts the error. With `--json`, it also prints the hosts' problems.
pub(super) fn into_cli_error(error: FleetError, output: Output) -> CliError {
    let (heading, problems) = match error {
        FleetError::Definition(lines) => return CliError::Items(lines),
        FleetError::Refused(problems) => (REFUSED, problems),
        FleetError::Failed(problems) => (FAILED, problems),
    };
    if output.is_json() {
        print_json_line(&FleetProblems { problems: &problems });
    }

    let mut lines = vec![heading.to_owned()];
    lines.extend(problems.iter().map(HostProblem::describe));
    CliError::Items(lines)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn into_cli_error_has_a_line_for_each_host_and_its_log() {
        let problem = |host: &str, log: &[&str]| HostProblem {
            host: host.to_owned(),
            message: "not ready after 300 s".to_owned(),
            log: log.iter().map(|&line| line.to_owned()).collect(),
        };
        let error = FleetError::Failed(vec![problem("kafka-1", &["first", "last"]), problem("kafka-2", &[])]);
        let CliError::Items(lines) = into_cli_error(error, Output::new(false)) else { panic!("hosts failed") };
        let expected = ["kafka-1: not ready after 300 s\n    first\n    last", "kafka-2: not ready after 300 s"];
        assert_eq!((lines[0].as_str(), &lines[1..]), (FAILED, &expected.map(str::to_owned)[..]));
    }
}
