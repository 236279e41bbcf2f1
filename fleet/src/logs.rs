//! Prints the logs of several brokers, merged by time.

use std::collections::BTreeMap;
use std::io;
use std::time::Duration;

use tokio::io::{AsyncWrite, AsyncWriteExt};
use tokio::time::sleep;

use crate::error::{FleetError, HostProblem};
use crate::fleet::LogOptions;
use crate::host::LogLine;
use crate::run::{Member, Run};

const FOLLOW_INTERVAL: Duration = Duration::from_secs(1);
/// While following, further lines are left out.
const MAX_LINES_PER_HOST_AND_INTERVAL: u32 = 10_000;

type Output<'a> = &'a mut (dyn AsyncWrite + Send + Unpin);

pub(crate) async fn write<'a>(
    run: &Run<'a>,
    members: Vec<&'a Member>,
    options: &LogOptions,
    output: Output<'_>,
) -> Result<(), FleetError> {
    let mut cursors = BTreeMap::new();
    let mut problems = read(run, &members, options.lines, &mut cursors, output).await?;
    if !options.follow {
        return if problems.is_empty() { Ok(()) } else { Err(FleetError::Failed(problems)) };
    }

    loop {
        // A host that cannot be read is reported only when it begins to fail.
        let failing_hosts: Vec<_> = problems.iter().map(|problem| problem.host.clone()).collect();
        sleep(FOLLOW_INTERVAL).await;
        problems = read(run, &members, MAX_LINES_PER_HOST_AND_INTERVAL, &mut cursors, output).await?;
        for problem in problems.iter().filter(|problem| !failing_hosts.contains(&problem.host)) {
            write_line(output, &problem.host, &format!("(no log: {})", problem.message)).await?;
        }
    }
}

/// Reads the lines after each host's cursor, writes them to `output`, and advances the cursors. Returns the problems of
/// the hosts that cannot be read.
async fn read<'a>(
    run: &Run<'a>,
    members: &[&'a Member],
    max_lines: u32,
    cursors: &mut BTreeMap<&'a str, String>,
    output: Output<'_>,
) -> Result<Vec<HostProblem>, FleetError> {
    let read_after = &*cursors;
    let logs = run
        .call_each(members.iter().copied(), |member| {
            let after = read_after.get(member.name.as_str()).map(String::as_str);
            member.host.log(max_lines, after)
        })
        .await;

    let mut merged: Vec<(&str, LogLine)> = Vec::new();
    for (name, lines) in logs.results {
        if let Some(last) = lines.last() {
            cursors.insert(name, last.cursor.clone());
        }
        merged.extend(lines.into_iter().map(|line| (name, line)));
    }
    merged.sort_by_key(|(_, line)| line.host_unix_micros);

    for (name, line) in merged {
        write_line(output, name, &line.text).await?;
    }
    output.flush().await.map_err(output_problem)?;
    Ok(logs.problems)
}

async fn write_line(output: Output<'_>, host: &str, text: &str) -> Result<(), FleetError> {
    let lines: String = text.lines().map(|line| format!("{host}: {line}\n")).collect();
    output.write_all(lines.as_bytes()).await.map_err(output_problem)
}

fn output_problem(error: io::Error) -> FleetError {
    FleetError::Definition(vec![format!("the log cannot be written: {error}")])
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::definition::FleetDefinition;
    use crate::simulation::{Fault, World, run};

    #[tokio::test]
    async fn write_prefixes_lines_and_reports_unreachable_hosts_afterwards() {
        let definition: FleetDefinition =
            toml::from_str("hosts.a = {}\nhosts.b = {}\nhosts.c = {}").expect("a definition");
        let world = World::default();
        let members = world.members(&definition);
        world.state.lock().machines.get_mut("b").expect("a machine").fault = Some(Fault::Unreachable("no answer"));
        let options = LogOptions { hosts: Vec::new(), lines: 1, follow: false };
        let mut output = Vec::new();
        let written = write(&run(&members, &definition), members.values().collect(), &options, &mut output).await;
        assert_eq!(written.expect_err("one host does not answer").to_string(), "b: no answer");
        assert_eq!(String::from_utf8_lossy(&output), "a: last words of a\nc: last words of c\n");
    }
}
