//! Follows `docs/share-groups.md` with each of its workers.

use std::fs::File;
use std::process::Command;

use anyhow::{Context, Result};
use lockgate_harness::broker::{Broker, Options};
use lockgate_harness::command::Process;
use lockgate_harness::guide::{Guide, shell};
use lockgate_harness::operator::Operator;
use lockgate_harness::program::{QUICK_JVM, installed};
use lockgate_harness::{step, until};

use super::{GROUP, TIMEOUT};

#[test]
fn java_worker_of_the_page_finishes_all_jobs() -> Result<()> {
    let mut java = Command::new("java");
    java.args(QUICK_JVM).arg("-cp").arg(installed("java/4.4.0/lib")?.join("*"));
    follow("### Java", "java", "Worker.java", java)
}

#[test]
fn python_worker_of_the_page_finishes_all_jobs() -> Result<()> {
    let mut python = Command::new(installed("venv/bin/python")?);
    python.arg("-u");
    follow("### Python", "python", "worker.py", python)
}

fn follow(heading: &str, language: &str, file: &str, mut interpreter: Command) -> Result<()> {
    step("create the queue and start the worker");
    let page = Guide::read("docs/share-groups.md")?;
    let broker = Broker::start(&Options::default())?;
    let folder = tempfile::tempdir()?;
    let folder = folder.path();
    let run = |commands: &str| {
        shell(folder, &format!("export LOCKGATE_CLUSTER=file://{}\n{commands}", broker.data().display()))
    };

    let queue = page.section("## A first queue")?;
    let worker = page.section("## Workers")?.section(heading)?;
    std::fs::write(folder.join("worker.password"), "correct horse battery staple")?;
    run(&queue.block("sh")?)?;
    run(&worker.block("sh")?)?;

    std::fs::write(folder.join(file), worker.block(language)?)?;
    let output = folder.join("output");
    let errors = folder.join("errors");
    interpreter.arg(file).current_dir(folder).stdout(File::create(&output)?).stderr(File::create(&errors)?);
    let _process = Process(interpreter.spawn()?);

    step("wait for the jobs");
    let operator = Operator::of(&broker)?;
    let delayed = "lockgate_share_records_delayed{group=\"workers\",topic=\"jobs\"} 1\n";
    let waits = until(TIMEOUT, "the released job waits", || broker.metrics().ok()?.contains(delayed).then_some(()));
    waits.with_context(|| std::fs::read_to_string(&errors).unwrap_or_default())?;
    operator.configure_group(GROUP, &[("share.redelivery.backoff.ms", "10")])?;
    let finished = until(TIMEOUT, "all jobs are finished", || {
        let offsets = operator.wait(operator.admin().share_group_offsets(GROUP)).ok()?;
        (offsets.into_values().flatten().next()?.lag == Some(0)).then_some(())
    });
    finished.with_context(|| std::fs::read_to_string(&errors).unwrap_or_default())?;
    assert_eq!(std::fs::read_to_string(output)?, "letter.txt: 6 bytes\n");

    step("handle the dead letters");
    let dead_letters = page.section("## Dead letters")?;
    for (commands, printed) in dead_letters.blocks("sh").iter().zip(dead_letters.blocks("text")) {
        assert_eq!(run(commands)?, printed);
    }
    assert_eq!(run("lockgate consume jobs --offset 3 --exit-at-end")?, "photo.png\nmissing.txt\n");
    Ok(())
}
