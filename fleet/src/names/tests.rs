use crate::definition::FleetDefinition;
use crate::simulation::{Fault, World};

const UNKNOWN: &str = "a: only the SSH config knows the name a, so clients cannot find the broker; set `advertised`";

fn definition(host: &str) -> FleetDefinition {
    toml::from_str(&format!("hosts.a = {{ {host} }}")).expect("a definition")
}

/// A machine whose name the hosts resolve to these addresses.
fn world(fault: Option<Fault>, addresses: &[&str]) -> World {
    let world = World::default();
    world.set_fault("a", fault);
    let addresses = addresses.iter().map(|address| address.parse().expect("an address"));
    world.state.lock().names.insert("a".to_owned(), addresses.collect());
    world
}

#[tokio::test]
async fn apply_refuses_name_that_only_ssh_knows_for_a_new_host() {
    for addresses in [&[][..], &["127.0.1.1"]] {
        let world = world(Some(Fault::SshAlias), addresses);
        let error = world.apply(&definition("")).await.expect_err("an alias").to_string();
        assert!(error.starts_with(UNKNOWN), "{error}");
        assert!(world.state.lock().machines["a"].version.is_none());
        let plan = world.apply(&definition("advertised = \"a\"")).await.expect("the user knows better");
        assert!(plan.warnings.is_empty(), "{plan:?}");
    }
    world(Some(Fault::SshAlias), &["10.0.0.1"]).apply(&definition("")).await.expect("a name of a private network");
}

#[tokio::test]
async fn apply_keeps_the_address_of_a_running_broker() {
    let with_alias = world(Some(Fault::SshAlias), &[]);
    with_alias.apply(&definition("advertised = \"a\"")).await.expect("a broker");
    let plan = with_alias.apply(&definition("")).await.expect("the same address");
    assert!(plan.is_empty() && plan.warnings[0].starts_with(UNKNOWN), "{plan:?}");

    let with_address = world(Some(Fault::SshAlias), &[]);
    with_address.apply(&definition("address = \"10.0.0.1\"")).await.expect("a broker");
    let error = with_address.apply(&definition("")).await.expect_err("an alias instead of the address").to_string();
    assert!(error.starts_with(UNKNOWN) && with_address.state.lock().restarted.is_empty(), "{error}");
}

#[tokio::test]
async fn apply_refuses_new_name_without_ipv4_address() {
    let error = world(None, &["fd00::1"]).apply(&definition("")).await.expect_err("IPv6 only").to_string();
    assert!(error.starts_with("a: a has only IPv6 addresses") && error.ends_with("\"fd00::1\""), "{error}");
    world(None, &["fd00::1", "10.0.0.1"]).apply(&definition("")).await.expect("both kinds");
}
