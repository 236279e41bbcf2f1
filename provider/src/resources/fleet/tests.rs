//! The resource with machines in memory.

use lockgate_tfplugin::plan_model;

use super::fake::{FakeFleet, FakeMachine, VERSION};
use super::model::{HostModel, SshModel};
use super::*;

const CLUSTER: &str = "s3://acme-events/prod";

impl FakeFleet {
    fn resource(&self) -> FleetResource {
        FleetResource { session: Session::default(), engine: Arc::new(self.clone()) }
    }
}

fn host(address: &str) -> HostModel {
    HostModel { address: address.into(), ..HostModel::default() }
}

/// A cluster on these hosts whose keys are pinned.
fn fleet(hosts: &[(&str, HostModel)]) -> FleetModel {
    let hosts = hosts.iter().map(|(name, host)| ((*name).to_owned(), Field::Known(host.clone())));
    let ssh = SshModel { new_hosts: "pin".into(), ..SshModel::default() };
    FleetModel {
        cluster: CLUSTER.into(),
        hosts: Field::Known(hosts.collect()),
        ssh: Field::Known(ssh),
        ..FleetModel::default()
    }
}

fn two_hosts() -> FleetModel {
    fleet(&[("b1", host("10.0.0.1")), ("b2", host("10.0.0.2"))])
}

fn single_broker() -> FleetModel {
    FleetModel { cluster: Field::Null, ..two_hosts() }
}

type Stored = (FleetModel, PrivateState);

async fn plan(
    resource: &FleetResource,
    prior: Option<&Stored>,
    config: &FleetModel,
) -> (ResourcePlan<FleetModel>, Diagnostics) {
    let mut plan = plan_model(&Resource::schema(resource), prior.map(|(state, _)| state), config);
    let mut private = prior.map(|(_, private)| private.clone()).unwrap_or_default();
    let diagnostics = Resource::plan(resource, &mut plan, &mut private).await;
    (plan, diagnostics)
}

async fn create(resource: &FleetResource, config: &FleetModel) -> Stored {
    let (plan, diagnostics) = plan(resource, None, config).await;
    assert!(diagnostics.is_empty(), "{diagnostics:?}");
    let created = resource.create(plan.state, config.clone()).await;
    assert!(created.diagnostics.is_empty(), "{:?}", created.diagnostics);
    (created.state.expect("it exists"), created.private)
}

async fn refresh(resource: &FleetResource, stored: Stored) -> (Stored, Diagnostics) {
    let read = resource.read(stored.0, stored.1).await;
    ((read.state.expect("it stays"), read.private), read.diagnostics)
}

/// Plans and applies, as Terraform does.
async fn update(resource: &FleetResource, stored: Stored, config: &FleetModel) -> (Stored, Diagnostics) {
    let (plan, diagnostics) = plan(resource, Some(&stored), config).await;
    assert!(!diagnostics.has_errors() && plan.has_changes(), "{diagnostics:?}");
    let updated = resource.update(stored.0, plan.state.clone(), config.clone(), stored.1).await;
    let state = updated.state.expect("it stays");
    if !updated.diagnostics.has_errors() {
        // Terraform refuses another value than a known one of the plan.
        let with_computed = |field: &TextMap, actual: &TextMap| field.is_unknown() || field == actual;
        assert!(with_computed(&plan.state.host_keys, &state.host_keys), "{:?}", state.host_keys);
        assert!(with_computed(&plan.state.versions, &state.versions), "{:?}", state.versions);
    }
    ((state, updated.private), updated.diagnostics)
}

fn text(diagnostics: &Diagnostics) -> String {
    diagnostics.iter().map(|d| format!("{}\n{}\n", d.summary, d.detail)).collect()
}

#[tokio::test]
async fn a_created_fleet_has_versions_and_pinned_keys_and_plans_no_change() {
    let machines = FakeFleet::with_machines(&["10.0.0.1", "10.0.0.2"]);
    let resource = machines.resource();
    let stored = create(&resource, &two_hosts()).await;
    assert_eq!(machines.take_log(), ["wait for b1 b2", "apply b1 b2"]);
    assert_eq!(stored.0.versions.entries()["b2"], VERSION);
    assert_eq!(stored.0.host_keys.entries()["b1"], "key of 10.0.0.1");
    let (refreshed, warnings) = refresh(&resource, stored.clone()).await;
    assert_eq!((&refreshed.0, warnings.is_empty()), (&stored.0, true));
    let (plan, diagnostics) = plan(&resource, Some(&refreshed), &two_hosts()).await;
    assert!(!plan.has_changes() && diagnostics.is_empty(), "{plan:?} {diagnostics:?}");
}

#[tokio::test]
async fn a_failed_creation_leaves_no_state_and_the_next_one_continues() {
    let machines = FakeFleet::with_machines(&["10.0.0.1", "10.0.0.2"]);
    machines.contents().next_apply_fails = true;
    let resource = machines.resource();
    let (plan, _) = plan(&resource, None, &two_hosts()).await;
    let created = resource.create(plan.state, two_hosts()).await;
    assert!(created.state.is_none() && text(&created.diagnostics).contains("Apply again"), "{:?}", created.diagnostics);
    create(&resource, &two_hosts()).await;
}

#[tokio::test]
async fn a_creation_without_a_program_is_refused_in_the_plan() {
    let machines = FakeFleet::default();
    machines.contents().program_problem = Some("There is none. Set package.".to_owned());
    let resource = machines.resource();
    let (_, diagnostics) = plan(&resource, None, &two_hosts()).await;
    assert!(diagnostics.has_errors() && text(&diagnostics).contains("Set package"), "{diagnostics:?}");
    let with_package = FleetModel { package: "lockgate.deb".into(), ..two_hosts() };
    assert!(plan(&resource, None, &with_package).await.1.is_empty());
}

#[tokio::test]
async fn a_plan_warns_only_if_it_uploads_a_development_build() {
    const WARNS: bool = true;
    const IS_SILENT: bool = false;

    let machines = FakeFleet::with_machines(&["10.0.0.1", "10.0.0.2", "10.0.0.3"]);
    let resource = machines.resource();
    let stored = create(&resource, &two_hosts()).await;
    let (stored, _) = refresh(&resource, stored).await;
    machines.contents().is_development_build = true;
    let with_third = |third| fleet(&[("b1", host("10.0.0.1")), ("b2", host("10.0.0.2")), ("b3", third)]);
    let with_package = |config| FleetModel { package: "lockgate.deb".into(), ..config };
    let unknown = HostModel { address: Field::Unknown, ..HostModel::default() };
    let cases = [
        ("new fleet", None, two_hosts(), WARNS),
        ("new fleet from a package", None, with_package(two_hosts()), IS_SILENT),
        ("no change", Some(&stored), two_hosts(), IS_SILENT),
        ("changed setting", Some(&stored), FleetModel { port: 9095.into(), ..two_hosts() }, IS_SILENT),
        ("new host", Some(&stored), with_third(host("10.0.0.3")), WARNS),
        ("new host with an unknown address", Some(&stored), with_third(unknown), WARNS),
        ("new host from a package", Some(&stored), with_package(with_third(host("10.0.0.3"))), IS_SILENT),
    ];
    for (case, prior, config, warns) in cases {
        let (_, diagnostics) = plan(&resource, prior, &config).await;
        assert!(!diagnostics.has_errors(), "{case}: {diagnostics:?}");
        assert_eq!(text(&diagnostics).contains("development build"), warns, "{case}: {diagnostics:?}");
    }
}

#[tokio::test]
async fn an_added_host_is_the_only_one_that_the_apply_waits_for() {
    let machines = FakeFleet::with_machines(&["10.0.0.1", "10.0.0.2", "10.0.0.3"]);
    let resource = machines.resource();
    let stored = create(&resource, &two_hosts()).await;
    machines.take_log();
    let three = fleet(&[("b1", host("10.0.0.1")), ("b2", host("10.0.0.2")), ("b3", host("10.0.0.3"))]);
    let (stored, _) = refresh(&resource, stored).await;
    let (_, warnings) = plan(&resource, Some(&stored), &three).await;
    assert!(text(&warnings).contains(&format!("b3: new broker, version {VERSION}")), "{warnings:?}");
    let (stored, diagnostics) = update(&resource, stored, &three).await;
    assert!(diagnostics.is_empty(), "{diagnostics:?}");
    assert_eq!(machines.take_log(), ["wait for b3", "apply b1 b2 b3"]);
    assert_eq!(stored.0.host_keys.entries().len(), 3);
}

#[tokio::test]
async fn a_plan_with_unknown_addresses_connects_to_the_known_hosts_only() {
    let machines = FakeFleet::with_machines(&["10.0.0.1"]);
    let resource = machines.resource();
    let stored = create(&resource, &fleet(&[("b1", host("10.0.0.1"))])).await;
    let (stored, _) = refresh(&resource, stored).await;
    let unknown = HostModel { address: Field::Unknown, machine_id: Field::Unknown, ..HostModel::default() };
    let config = fleet(&[("b1", host("10.0.0.1")), ("b2", unknown)]);
    let (plan, diagnostics) = plan(&resource, Some(&stored), &config).await;
    assert!(diagnostics.is_empty(), "{diagnostics:?}");
    assert!(plan.state.host_keys.is_unknown() && plan.state.versions.is_unknown());
}

#[tokio::test]
async fn a_removed_host_is_stopped_if_it_still_answers() {
    for is_gone in [false, true] {
        let machines = FakeFleet::with_machines(&["10.0.0.1", "10.0.0.2"]);
        let resource = machines.resource();
        let stored = create(&resource, &two_hosts()).await;
        let (stored, _) = refresh(&resource, stored).await;
        machines.take_log();
        let one = fleet(&[("b1", host("10.0.0.1"))]);
        let (_, warnings) = plan(&resource, Some(&stored), &one).await;
        assert!(text(&warnings).contains("b2: hand over its shards"), "{warnings:?}");
        machines.contents().machines.get_mut("10.0.0.2").expect("a machine").is_off = is_gone;
        let (stored, diagnostics) = update(&resource, stored, &one).await;
        assert_eq!(machines.take_log().contains(&"remove 10.0.0.2".to_owned()), !is_gone);
        assert_eq!(text(&diagnostics).contains("Host b2 is unreachable"), is_gone, "{diagnostics:?}");
        assert_eq!(stored.0.host_keys.entries().into_keys().collect::<Vec<_>>(), ["b1"]);
    }
}

#[tokio::test]
async fn a_machine_with_another_name_or_address_is_not_stopped() {
    let machines = FakeFleet::with_machines(&["10.0.0.1", "10.0.0.2"]);
    let resource = machines.resource();
    let stored = create(&resource, &two_hosts()).await;
    let renamed = fleet(&[("b1", host("10.0.0.1")), ("kafka-2", host("root@10.0.0.2"))]);
    let (stored, _) = update(&resource, stored, &renamed).await;
    machines.take_log();
    let with_user = fleet(&[("b1", host("admin@10.0.0.1")), ("kafka-2", host("root@10.0.0.2"))]);
    let (stored, _) = update(&resource, stored, &with_user).await;
    assert_eq!(machines.take_log(), ["apply b1 kafka-2"], "a different user does not mean a different machine");
    // The same machine at its other address: it has the same key.
    let second = machines.contents().machines["10.0.0.2"].clone();
    machines.contents().machines.insert("192.168.0.2".to_owned(), second);
    let moved = fleet(&[("b1", host("10.0.0.1")), ("kafka-2", host("192.168.0.2"))]);
    update(&resource, stored, &moved).await;
    assert!(!machines.take_log().iter().any(|entry| entry.starts_with("remove")));
}

#[tokio::test]
async fn a_new_machine_of_the_same_name_gets_a_new_key_and_the_old_one_is_stopped() {
    let machines = FakeFleet::with_machines(&["10.0.0.1", "10.0.0.2", "10.0.0.9"]);
    let resource = machines.resource();
    let stored = create(&resource, &two_hosts()).await;
    machines.take_log();
    let replaced = fleet(&[("b1", host("10.0.0.9")), ("b2", host("10.0.0.2"))]);
    let (stored, diagnostics) = update(&resource, stored, &replaced).await;
    assert!(diagnostics.is_empty(), "{diagnostics:?}");
    assert_eq!(machines.take_log(), ["wait for b1", "apply b1 b2", "remove 10.0.0.1"]);
    assert_eq!(stored.0.host_keys.entries()["b1"], "key of 10.0.0.9");

    // At the same address only the id tells that it is another machine.
    machines.add_machine("10.0.0.2", "a new key");
    let (stored, warnings) = refresh(&resource, stored).await;
    assert!(text(&warnings).contains("b2: shows another key"), "{warnings:?}");
    let with_id = HostModel { machine_id: "server-7".into(), ..host("10.0.0.2") };
    let (stored, diagnostics) = update(&resource, stored, &fleet(&[("b1", host("10.0.0.9")), ("b2", with_id)])).await;
    assert!(diagnostics.is_empty(), "{diagnostics:?}");
    assert_eq!(stored.0.host_keys.entries()["b2"], "a new key");
}

#[tokio::test]
async fn a_change_on_a_host_is_found_and_reverted() {
    let machines = FakeFleet::with_machines(&["10.0.0.1", "10.0.0.2"]);
    let resource = machines.resource();
    let stored = create(&resource, &two_hosts()).await;
    let stop = |machine: &mut FakeMachine| machine.broker.as_mut().expect("a broker").is_running = false;
    stop(machines.contents().machines.get_mut("10.0.0.2").expect("a machine"));
    let (stored, _) = refresh(&resource, stored).await;
    assert!(!stored.0.versions.entries().contains_key("b2"), "a stopped broker has no running version");
    let (_, warnings) = plan(&resource, Some(&stored), &two_hosts()).await;
    assert_eq!(text(&warnings), "The apply changes 1 host\nb2: start\n");
    update(&resource, stored, &two_hosts()).await;
    assert!(machines.broker("10.0.0.2").is_some_and(|broker| broker.is_running));
}

#[tokio::test]
async fn hosts_that_do_not_answer_are_a_warning_and_stay_in_the_state() {
    let machines = FakeFleet::with_machines(&["10.0.0.1", "10.0.0.2"]);
    let resource = machines.resource();
    let stored = create(&resource, &two_hosts()).await;
    machines.contents().machines.get_mut("10.0.0.2").expect("a machine").is_off = true;
    let (refreshed, warnings) = refresh(&resource, stored.clone()).await;
    assert_eq!(refreshed.0, stored.0);
    assert!(text(&warnings).contains("Host b2 is unreachable\nb2: does not answer"), "{warnings:?}");
    let (plan, warnings) = plan(&resource, Some(&refreshed), &two_hosts()).await;
    assert!(!plan.has_changes() && warnings.is_empty(), "{warnings:?}");
}

#[tokio::test]
async fn a_protected_fleet_is_neither_destroyed_nor_replaced() {
    let machines = FakeFleet::with_machines(&["10.0.0.1", "10.0.0.2"]);
    let resource = machines.resource();
    let (state, private) = create(&resource, &two_hosts()).await;
    assert!(resource.plan_destroy(&state, &mut private.clone()).await.has_errors());
    let deleted = resource.delete(state.clone(), private.clone()).await;
    assert!(deleted.diagnostics.has_errors() && deleted.state.is_some());
    let elsewhere = FleetModel { cluster: "s3://other/prod".into(), ..two_hosts() };
    let (_, diagnostics) = plan(&resource, Some(&(state, private)), &elsewhere).await;
    assert!(text(&diagnostics).contains("nothing may replace it"), "{diagnostics:?}");
}

#[tokio::test]
async fn a_single_broker_is_removed_only_without_protection() {
    let machines = FakeFleet::with_machines(&["10.0.0.1", "10.0.0.2"]);
    let resource = machines.resource();
    let stored = create(&resource, &single_broker()).await;
    let one = FleetModel { hosts: fleet(&[("b1", host("10.0.0.1"))]).hosts, ..single_broker() };
    let (_, diagnostics) = plan(&resource, Some(&stored), &one).await;
    assert!(text(&diagnostics).contains("b2 would be removed"), "{diagnostics:?}");
    machines.take_log();
    let unprotected = |fleet: FleetModel| FleetModel { deletion_protection: false.into(), ..fleet };
    let (stored, _) = update(&resource, stored, &unprotected(single_broker())).await;
    assert!(machines.take_log().is_empty(), "only the state changes");
    update(&resource, stored, &unprotected(one)).await;
    assert_eq!(machines.take_log(), ["apply b1", "remove_all 10.0.0.2"]);
}

fn single_broker_on(name: &str, address: Field<String>, machine_id: Field<String>) -> FleetModel {
    FleetModel { cluster: Field::Null, ..fleet(&[(name, HostModel { address, machine_id, ..HostModel::default() })]) }
}

#[tokio::test]
async fn the_machine_of_a_single_broker_is_replaced_only_without_protection() {
    const REFUSED: bool = true;
    const ALLOWED: bool = false;

    let old = || Field::from("10.0.0.1");
    let new = || Field::from("10.0.0.9");
    let id = |id: &str| Field::<String>::from(id);
    let cases = [
        ("another address and id", id("1"), single_broker_on("b1", new(), id("2")), REFUSED),
        ("another id", id("1"), single_broker_on("b1", old(), id("2")), REFUSED),
        ("another id and name", id("1"), single_broker_on("kafka", old(), id("2")), REFUSED),
        ("a server that is replaced", id("1"), single_broker_on("b1", old(), Field::Unknown), REFUSED),
        ("the same without ids", Field::Null, single_broker_on("b1", Field::Unknown, Field::Null), REFUSED),
        ("an empty machine", Field::Null, single_broker_on("b1", new(), Field::Null), REFUSED),
        (
            "a machine that does not answer",
            Field::Null,
            single_broker_on("b1", "10.0.0.7".into(), Field::Null),
            REFUSED,
        ),
        ("another broker", Field::Null, single_broker_on("b1", "10.0.0.8".into(), Field::Null), REFUSED),
        ("its second address", Field::Null, single_broker_on("b1", "192.168.0.1".into(), Field::Null), ALLOWED),
        ("another address with the same id", id("1"), single_broker_on("b1", Field::Unknown, id("1")), ALLOWED),
        ("its first id", Field::Null, single_broker_on("b1", old(), id("1")), ALLOWED),
        ("another name", id("1"), single_broker_on("kafka", old(), id("1")), ALLOWED),
    ];
    for (case, machine_id, config, is_refused) in cases {
        let machines = FakeFleet::with_machines(&["10.0.0.1", "10.0.0.8", "10.0.0.9"]);
        let resource = machines.resource();
        create(&resource, &single_broker_on("other", "10.0.0.8".into(), Field::Null)).await;
        let stored = create(&resource, &single_broker_on("b1", old(), machine_id)).await;
        let first = machines.contents().machines["10.0.0.1"].clone();
        machines.contents().machines.insert("192.168.0.1".to_owned(), first);
        let (_, diagnostics) = plan(&resource, Some(&stored), &config).await;
        assert_eq!(diagnostics.has_errors(), is_refused, "{case}: {diagnostics:?}");
        assert_eq!(text(&diagnostics).contains("b1 would get another machine"), is_refused, "{case}");
        let unprotected = FleetModel { deletion_protection: false.into(), ..config };
        assert!(!plan(&resource, Some(&stored), &unprotected).await.1.has_errors(), "{case}");
    }
}

#[tokio::test]
async fn unknown_hosts_of_single_brokers_are_refused_and_a_wrong_new_address_can_be_corrected() {
    let machines = FakeFleet::with_machines(&["10.0.0.1", "10.0.0.2"]);
    let resource = machines.resource();
    let (stored, _) =
        refresh(&resource, create(&resource, &single_broker_on("b1", "10.0.0.1".into(), Field::Null)).await).await;
    let (_, errors) = plan(&resource, Some(&stored), &FleetModel { hosts: Field::Unknown, ..single_broker() }).await;
    assert!(errors.has_errors() && text(&errors).contains("cannot check the machines"), "{errors:?}");

    let typo = FleetModel { cluster: Field::Null, ..fleet(&[("b1", host("10.0.0.1")), ("b2", host("10.0.0.22"))]) };
    let (stored, diagnostics) = update(&resource, stored, &typo).await;
    assert!(diagnostics.has_errors());
    let (_, diagnostics) = update(&resource, stored, &single_broker()).await;
    assert!(!diagnostics.has_errors() && machines.broker("10.0.0.2").is_some(), "{diagnostics:?}");
}

#[tokio::test]
async fn another_region_is_the_same_cluster() {
    let machines = FakeFleet::with_machines(&["10.0.0.1", "10.0.0.2"]);
    let resource = machines.resource();
    let stored = create(&resource, &two_hosts()).await;
    let url = format!("{CLUSTER}?region=eu-west-1");
    let imported = Resource::import(&resource, &format!("{url},b1=10.0.0.1")).await.expect("a valid id");
    assert!(resource.read(imported, PrivateState::default()).await.state.is_some());
    let config = FleetModel { cluster: url.as_str().into(), ..two_hosts() };
    assert_eq!(plan(&resource, Some(&stored), &config).await.0.requires_replace, []);
    update(&resource, stored, &config).await;
    assert_eq!(machines.broker("10.0.0.1").expect("a broker").cluster, Some(url));
}

#[tokio::test]
async fn the_loss_of_all_machines_is_reported_with_the_way_back() {
    let machines = FakeFleet::with_machines(&["10.0.0.1", "10.0.0.2"]);
    let resource = machines.resource();
    let stored = create(&resource, &two_hosts()).await;
    machines.contents().machines.clear();
    let (_, warnings) = refresh(&resource, stored).await;
    assert!(text(&warnings).contains("terraform apply -target=lockgate_fleet.NAME"), "{warnings:?}");
}

#[tokio::test]
async fn a_deletion_stops_the_brokers_that_can_be_reached() {
    let machines = FakeFleet::with_machines(&["10.0.0.1", "10.0.0.2"]);
    let resource = machines.resource();
    let unprotected = FleetModel { deletion_protection: false.into(), ..two_hosts() };
    let (state, private) = create(&resource, &unprotected).await;
    machines.take_log();
    for machine in machines.contents().machines.values_mut() {
        machine.is_off = true;
    }
    let deleted = resource.delete(state.clone(), private.clone()).await;
    assert!(deleted.state.is_some() && text(&deleted.diagnostics).contains("terraform state rm"));
    machines.contents().machines.get_mut("10.0.0.1").expect("a machine").is_off = false;
    let deleted = resource.delete(state, private).await;
    assert!(deleted.state.is_none() && !deleted.diagnostics.has_errors(), "{:?}", deleted.diagnostics);
    assert!(text(&deleted.diagnostics).contains("Host b2 is unreachable"));
    assert_eq!(machines.take_log(), ["remove_all 10.0.0.1"]);
}

#[tokio::test]
async fn a_failed_update_is_continued_even_if_the_configuration_stays() {
    let machines = FakeFleet::with_machines(&["10.0.0.1", "10.0.0.2"]);
    let resource = machines.resource();
    let stored = create(&resource, &fleet(&[("b1", host("10.0.0.1"))])).await;
    machines.contents().next_apply_fails = true;
    let (stored, diagnostics) = update(&resource, stored, &two_hosts()).await;
    assert!(diagnostics.has_errors());
    assert_eq!(stored.0.hosts.known().expect("hosts").len(), 2, "the new host may have a broker");
    let (stored, _) = refresh(&resource, stored).await;
    let (stored, diagnostics) = update(&resource, stored, &two_hosts()).await;
    assert!(diagnostics.is_empty(), "{diagnostics:?}");
    let (plan, _) = plan(&resource, Some(&stored), &two_hosts()).await;
    assert!(!plan.has_changes());
}

#[tokio::test]
async fn a_new_environment_counts_with_a_new_version() {
    let machines = FakeFleet::with_machines(&["10.0.0.1", "10.0.0.2"]);
    let resource = machines.resource();
    let with_environment = |value: &str, version: i64| FleetModel {
        environment: text_map([("AWS_SECRET_ACCESS_KEY".to_owned(), value.to_owned())]),
        environment_version: version.into(),
        ..two_hosts()
    };
    let stored = create(&resource, &with_environment("one", 1)).await;
    assert!(!format!("{:?}", stored.0).contains("\"one\""), "the state has no secret");
    let (stored, _) = refresh(&resource, stored).await;
    let (same_version, _) = plan(&resource, Some(&stored), &with_environment("two", 1)).await;
    assert!(!same_version.has_changes());
    update(&resource, stored, &with_environment("two", 2)).await;
    assert_eq!(machines.broker("10.0.0.1").expect("a broker").environment, ["two"]);
}

#[tokio::test]
async fn an_interruption_ends_the_apply() {
    let machines = FakeFleet::with_machines(&["10.0.0.1", "10.0.0.2"]);
    machines.contents().apply_hangs = true;
    let resource = machines.resource();
    let (plan, _) = plan(&resource, None, &two_hosts()).await;
    resource.session.stop();
    let created = resource.create(plan.state, two_hosts()).await;
    assert!(text(&created.diagnostics).contains("Terraform was interrupted"), "{:?}", created.diagnostics);
}

#[tokio::test]
async fn an_import_reads_the_settings_of_the_hosts() {
    let machines = FakeFleet::with_machines(&["10.0.0.1", "10.0.0.2"]);
    let resource = machines.resource();
    let config = text_map([("limits.connections".to_owned(), "5000".to_owned())]);
    create(&resource, &FleetModel { config: config.clone(), ..two_hosts() }).await;
    let id = format!("{CLUSTER},b1=10.0.0.1,b2=10.0.0.2");
    let imported = Resource::import(&resource, &id).await.expect("a valid id");
    let ((state, _), diagnostics) = refresh(&resource, (imported, PrivateState::default())).await;
    assert!(diagnostics.is_empty(), "{diagnostics:?}");
    assert_eq!((state.config, state.port.as_i64()), (config, Some(9193)));
    let first = state.hosts.known().and_then(|hosts| hosts["b1"].known()).expect("a host").clone();
    assert_eq!(first, HostModel { zone: "z".into(), ..host("10.0.0.1") });
    let other = Resource::import(&resource, "s3://other/prod,b1=10.0.0.1").await.expect("a valid id");
    let read = resource.read(other, PrivateState::default()).await;
    assert!(read.state.is_none() && text(&read.diagnostics).contains(CLUSTER), "{:?}", read.diagnostics);
}

#[test]
fn validation_errors_point_at_the_invalid_attributes() {
    let resource = FakeFleet::default().resource();
    let ssh = SshModel {
        new_hosts: "trust".into(),
        private_key: "key".into(),
        private_key_file: "file".into(),
        ..SshModel::default()
    };
    let invalid = FleetModel {
        hosts: Field::Known(BTreeMap::new()),
        port: 70_000.into(),
        environment_version: 1.into(),
        ssh: Field::Known(ssh),
        ..FleetModel::default()
    };
    let diagnostics = resource.validate(&invalid);
    let paths: Vec<_> = diagnostics.iter().map(|d| d.path.clone().expect("a path").to_string()).collect();
    assert_eq!(paths, ["hosts", "port", "environment_version", "ssh.new_hosts", "ssh.private_key"]);
    assert!(resource.validate(&two_hosts()).is_empty());
    let unknown_host = fleet(&[("b1", HostModel { address: Field::Unknown, ..HostModel::default() })]);
    let config = text_map([("no_such_setting".to_owned(), "1".to_owned())]);
    let diagnostics = resource.validate(&FleetModel { config, ..unknown_host });
    assert!(text(&diagnostics).contains("no_such_setting"), "{diagnostics:?}");
}
