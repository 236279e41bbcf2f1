//! Mirrors that stop at a time or at offsets.

use anyhow::{Result, ensure};
use lockgate_harness::arguments::RecordCount;
use lockgate_harness::batch::now_ms;
use lockgate_harness::step;
use lockgate_harness::transaction::Transaction;

use super::pair::pair;

#[test]
fn stop_leaves_out_all_of_a_transaction_that_commits_later() -> Result<()> {
    let (source, _target, prompt) = pair()?;
    prompt.run("src topic create debits credits")?;

    step("commit one transaction before the stop and one after it");
    let mut early = Transaction::open(source.plaintext_address(), "early", "debits", RecordCount(1))?;
    early.write("credits", RecordCount(1))?;
    early.commit()?;
    let mut late = Transaction::open(source.plaintext_address(), "late", "debits", RecordCount(1))?;
    prompt.run("echo plain | src produce debits; date -u +%FT%T.%3NZ >time; sleep 0.1")?;
    late.write("credits", RecordCount(1))?;
    late.commit()?;

    step("mirror up to the stop");
    let create = "dst mirror create m --from $SRC --topic '*' --stop-at $(cat time)";
    prompt.prints(&format!("{create} --dry-run"), "'debits' omits at least 1 transactions")?;
    prompt.run(&format!("{create}; dst mirror wait m --until writable"))?;
    let found = prompt.run("dst consume debits -b -e; dst consume credits -b -e")?;
    ensure!(found == "early 0\nplain\nearly 0\n", "{found}");
    Ok(())
}

#[test]
fn preview_shows_what_a_fast_clock_cuts_off_and_an_offset_includes_it() -> Result<()> {
    let (_source, _target, prompt) = pair()?;
    let line = |index| {
        let timestamp = now_ms() + if index == 1 { 600_000 } else { -60_000 };
        format!("{}\n", serde_json::json!({"value": "x", "timestamp": timestamp}))
    };
    std::fs::write(prompt.folder.path().join("records"), (0..102).map(line).collect::<String>())?;
    prompt.run("src topic create orders; src produce orders --json-lines -f records")?;

    let create = "dst mirror create m --from $SRC --topic orders --stop-at 1s";
    let warning =
        "ends at offset 1, and omits at least 100 earlier records behind it; a stop at the offset orders:0=102";
    prompt.prints(&format!("{create} --dry-run"), warning)?;
    prompt.fails(&format!("{create} --stop-at-offset orders:1=5"), "no partition orders:1")?;

    prompt.run(&format!("echo later | src produce orders; {create} --stop-at-offset orders:0=102"))?;
    prompt
        .prints("dst mirror wait m --until writable; echo has $(dst consume orders -b -e | wc -l)", "has 102")
        .map(drop)
}
