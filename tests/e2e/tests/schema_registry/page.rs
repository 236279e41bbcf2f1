//! Follows the example in `docs/schema-registry.md`.

use anyhow::{Context, Result};
use lockgate_harness::arguments::Brokers;
use lockgate_harness::broker::binary;
use lockgate_harness::guide::Guide;
use lockgate_harness::terraform::Terraform;

use super::fixture::Fixture;

#[test]
fn example_works_as_written() -> Result<()> {
    let fixture = Fixture::start(Brokers(1), "")?;
    let example = Guide::read("docs/schema-registry.md")?.section("## Example")?;
    let data = fixture.cluster.bucket().display().to_string();
    let here =
        |text: &str| text.replace("/var/lib/lockgate", &data).replace("https://localhost:8081", &fixture.urls[0]);

    let mut terraform = Terraform::complete(&here(&example.block("hcl")?))?;
    let programs = binary("lockgate")?.parent().context("no folder")?.display().to_string();
    terraform.set("PATH", &format!("{programs}:{}", std::env::var("PATH")?));
    terraform.write("order.avsc", &example.block("json")?)?;
    // The first block starts the broker. The provider under test needs no installation.
    terraform.write(
        "page.sh",
        &format!("set -e\n{}", here(&example.blocks("sh")[1..].concat()).replace("terraform init && ", "")),
    )?;

    let output = terraform.script("page.sh")?.succeeded()?;
    example.blocks("text").concat().lines().try_for_each(|line| output.includes(line))
}
