//! A registry whose topic is mirrored from another cluster, and back.

use anyhow::{Result, ensure};
use lockgate_extensions::{MirrorRequest, MirrorSecrets, MirrorSpec, MirrorState};
use lockgate_harness::arguments::{BrokerIndex, Brokers};
use lockgate_harness::mirrors::{MirrorHandle, plain_spec};
use lockgate_harness::until;

use super::fixture::{Fixture, TIMEOUT, assert_fails, record_schema};

fn mirror_schemas<'a>(from: &Fixture, to: &'a Fixture) -> Result<MirrorHandle<'a>> {
    let spec = MirrorSpec { schemas: true, ..plain_spec(&[from.cluster.brokers[0].plaintext_address()], &[]) };
    to.operator.create_mirror("schemas", spec, MirrorSecrets::default())
}

fn gets_schema(fixture: &Fixture, id: i64, name: &str) -> Result<()> {
    let client = fixture.admin(BrokerIndex(0))?;
    let found = until(TIMEOUT, "the schema is copied", || client.get(&format!("/schemas/ids/{id}")).ok())?;
    ensure!(found["schema"] == record_schema(name), "{found}");
    Ok(())
}

fn fail_over(mirror: &MirrorHandle) -> Result<()> {
    mirror.send(|name| MirrorRequest::Failover { name, topics: Vec::new() })?;
    mirror.until("the mirror has failed over", |status| status.state == MirrorState::FailedOver).map(drop)
}

#[test]
fn mirrored_registry_keeps_ids_and_takes_changes_after_a_failover_in_both_directions() -> Result<()> {
    let primary = Fixture::start(Brokers(1), "")?;
    let standby = Fixture::start(Brokers(1), "")?;
    let first = primary.admin(BrokerIndex(0))?.register("orders", "First")?;
    let mirror = mirror_schemas(&primary, &standby)?;
    gets_schema(&standby, first, "First")?;
    assert_eq!(standby.admin(BrokerIndex(0))?.register("orders", "First")?, first);
    assert_fails(standby.admin(BrokerIndex(0))?.register("payments", "Second"), "is mirrored by 'schemas'");
    assert_fails(standby.lockgate("schema take-over --yes"), "is mirrored by 'schemas'");

    fail_over(&mirror)?;
    assert_fails(standby.lockgate("topic delete _schemas --yes"), "the schema registry stores its schemas there");
    assert_eq!(standby.admin(BrokerIndex(0))?.register("payments", "Second")?, first + 1);
    standby.lockgate("mirror delete schemas --yes")?;

    let back = mirror_schemas(&standby, &primary)?;
    gets_schema(&primary, first + 1, "Second")?;
    assert_fails(primary.admin(BrokerIndex(0))?.register("refunds", "Third"), "is mirrored by 'schemas'");
    fail_over(&back)?;
    assert_eq!(primary.admin(BrokerIndex(0))?.register("refunds", "Third")?, first + 2);
    Ok(())
}
