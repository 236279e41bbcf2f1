//! Mirrors from a restored copy of their own cluster, which has the same id, CA and users.

use anyhow::{Result, ensure};
use lockgate_harness::arguments::Brokers;
use lockgate_harness::broker::Options;
use lockgate_harness::cluster::Cluster;
use lockgate_harness::guide::Prompt;
use lockgate_harness::step;

const REFUSAL: &str = "leads to this cluster's own brokers";

#[test]
fn url_of_a_copy_that_leads_to_the_original_is_refused() -> Result<()> {
    let original = Cluster::of_folder(Brokers(1), |_| Options { plaintext: true, ..Options::default() })?;
    original.settled()?;
    let folder = tempfile::tempdir()?;
    let prompt = Prompt::new(format!(
        r#"OWN=file://{} NEW=file://{}/bucket
        by_url() {{ lockgate --cluster $OWN "$@"; }}
        by_other_listener() {{ lockgate --bootstrap-servers {} "$@"; }}"#,
        original.bucket().display(),
        folder.path().display(),
        original.brokers[0].plaintext_address()
    ))?;
    prompt.run(
        "by_url topic create orders --partitions 1; seq 60 | by_url produce orders
        by_url backup create; by_url backup restore --to $NEW; by_url topic delete orders --yes",
    )?;

    step("the copy's broker has the original's bootstrap servers");
    let cluster = vec![format!("bootstrap_servers = [{:?}]", original.bootstrap())];
    let copy = Cluster::in_folder(folder, Brokers(1), |_| Options { cluster: cluster.clone(), ..Options::default() })?;
    prompt.until(&format!("cat {}/public/cluster.json", copy.bucket().display()), &original.bootstrap())?;
    let create = "mirror create rescue --topic orders --topic-prefix restored.";
    for lockgate in ["by_url", "by_other_listener"] {
        prompt.fails(&format!("{lockgate} {create} --from $NEW"), REFUSAL)?;
        prompt
            .run(&format!("{lockgate} {create} --dry-run --from self; {lockgate} {create} --dry-run --from $OWN/"))?;
    }

    step("the copy's own address is accepted");
    let output =
        prompt.run(&format!("by_url {create} --from $NEW --source-bootstrap-servers {} 2>&1", copy.bootstrap()))?;
    ensure!(!output.contains("is a copy"), "{output}");
    prompt.fails("by_url mirror alter rescue --from $NEW", REFUSAL)?;
    prompt.until("by_url consume restored.orders -b -e | wc -l", "60").map(drop)
}

#[test]
fn copied_folder_of_a_single_broker_is_refused() -> Result<()> {
    let (_source, target, prompt) = super::pair::pair()?;
    prompt.run(&format!("mkdir copy; cp --archive {0}/public {0}/admin copy", target.data().display()))?;

    let create = "dst mirror create m --topic orders --topic-prefix restored.";
    prompt.fails(&format!("{create} --from file://$PWD/copy"), REFUSAL)?;
    prompt.run(&format!("{create} --from $DST")).map(drop)
}
