use super::*;

fn fleet(text: &str, secrets: FleetSecrets) -> Result<Fleet, String> {
    let definition = toml::from_str(text).expect("a definition");
    Fleet::new(definition, secrets, "/nowhere/lockgate".into()).map_err(|error| error.to_string())
}

#[test]
fn new_with_unreadable_files_names_setting_and_path() {
    let error = fleet("environment_file = \"/nowhere/a\"\nhosts.a = {}", FleetSecrets::default()).err();
    assert!(error.is_some_and(|error| error.starts_with("environment_file: /nowhere/a cannot be read")));
    let secrets = FleetSecrets { metrics_token: Some(" \n".into()), ..FleetSecrets::default() };
    assert!(fleet("hosts.a = {}", secrets).err().is_some_and(|error| error.contains("the token must not be empty")));
}

#[test]
fn new_refuses_keytabs_that_cannot_be_installed() {
    let given =
        |keytab: &str| FleetSecrets { keytabs: [("a".to_owned(), keytab.into())].into(), ..FleetSecrets::default() };
    assert!(fleet("hosts.a = {}", given("BQL/\nAA==\n")).is_ok());
    for (text, secrets, expected) in [
        (
            "hosts.a.keytab_file = \"/nowhere/a\"",
            FleetSecrets::default(),
            "hosts.a: keytab_file: /nowhere/a cannot be read",
        ),
        ("hosts.a = {}", given("secret!"), "keytabs: that of a is not valid base64"),
        ("hosts.a = {}\nconfig.kerberos.keytab = \"/k\"", given("BQI="), "config.kerberos.keytab: remove it"),
    ] {
        let error = fleet(text, secrets).err().expect(expected);
        assert!(error.starts_with(expected) && !error.contains("secret!"), "{error}");
    }
}

#[test]
fn new_prefers_given_environment_to_file() {
    let environment = [("KEY".to_owned(), Secret::from("value"))].into();
    let secrets = FleetSecrets { environment: Some(environment), ..FleetSecrets::default() };
    let fleet = fleet("environment_file = \"/nowhere/a\"\nhosts.a = {}", secrets).expect("a fleet");
    let file = &fleet.members["a"].files.files[1];
    assert_eq!(file.content, Some("KEY=\"value\"\n".into()));
}

#[tokio::test]
async fn plan_without_usable_program_says_so() {
    let fleet = fleet("hosts.a = {}", FleetSecrets::default()).expect("a fleet");
    let error = fleet.plan(&()).await.expect_err("there is no program").to_string();
    assert!(error.starts_with("/nowhere/lockgate: "), "{error}");
}

#[tokio::test]
async fn removed_settings_are_named_before_any_connection_but_leave_the_fleet_readable() {
    let environment = [("LOCKGATE_CLUSTER__ACCEPT_JOURNAL_LOSS".to_owned(), Secret::from("false"))].into();
    let secrets = FleetSecrets { environment: Some(environment), ..FleetSecrets::default() };
    let fleet =
        fleet("config.cluster.journal_wait_ms = 1\nconfig.groups.alert_without_members = false\nhosts.a = {}", secrets)
            .expect("an earlier state");
    for result in [fleet.plan(&()).await, fleet.apply(&()).await, fleet.upgrade(&()).await] {
        let Err(FleetError::Definition(problems)) = result else { panic!("{result:?}") };
        assert!(problems[0].starts_with("config.cluster.journal_wait_ms: no longer exists"), "{problems:?}");
        assert!(problems[1].contains("LOCKGATE_CLUSTER__ACCEPT_JOURNAL_LOSS no longer exists"), "{problems:?}");
        assert!(problems[2].starts_with("config.groups.alert_without_members: no longer exists"), "{problems:?}");
    }
}

#[tokio::test]
async fn backup_in_the_own_bucket_is_refused_before_any_connection_but_leaves_the_fleet_readable() {
    for url in ["s3://b/c", "s3://b/backup?region=eu-west-1"] {
        let text = format!("cluster = 's3://b/c'\nbackup = {{ url = '{url}', host = 'a' }}\nhosts.a = {{}}");
        let fleet = fleet(&text, FleetSecrets::default()).expect("an earlier state");
        for result in [fleet.plan(&()).await, fleet.apply(&()).await, fleet.upgrade(&()).await] {
            let error = result.expect_err("it would be lost with the cluster").to_string();
            assert!(error.contains("backup.url: ") && error.contains("own bucket"), "{error}");
        }
    }
}

#[test]
fn cluster_with_another_data_folder_may_write_to_it() {
    let fleet = fleet("cluster = 's3://a/b'\ndata = '/srv/kafka'\nhosts.a = {}", FleetSecrets::default());
    let files = &fleet.expect("a fleet").members["a"].files;
    assert_eq!(files.config["data"].as_str(), Some("/srv/kafka"));
    let drop_in = files.files.iter().find(|file| file.path == crate::files::DATA_DROP_IN).expect("a drop-in");
    assert_eq!(drop_in.content, Some("[Service]\nReadWritePaths=/srv/kafka\n".into()));
}

#[tokio::test]
async fn remove_of_unknown_host_lists_known_ones() {
    let fleet = fleet("hosts.a = {}\nhosts.b = {}", FleetSecrets::default()).expect("a fleet");
    let error = fleet.remove("c", &()).await.expect_err("there is no c").to_string();
    assert_eq!(error, "host \"c\" not found; the fleet has a, b");
}

/// Callers run operations in tasks of their own.
#[test]
fn futures_of_operations_can_be_sent_to_other_threads() {
    fn check(_: impl Future + Send) {}
    let fleet = fleet("hosts.a = {}", FleetSecrets::default()).expect("a fleet");
    let mut output = Vec::new();
    let options = LogOptions { hosts: Vec::new(), lines: 1, follow: false };
    check(fleet.plan(&()));
    check(fleet.apply(&()));
    check(fleet.upgrade(&()));
    check(fleet.restart(&()));
    check(fleet.remove("a", &()));
    check(fleet.stop(&()));
    check(fleet.status());
    check(fleet.check());
    check(fleet.read_definition());
    check(fleet.wait_until_reachable(Duration::ZERO, &()));
    check(fleet.support_bundle(&()));
    check(fleet.logs(&options, &mut output));
}

#[test]
fn default_jump_host_applies_unless_the_definition_has_jump_hosts() {
    let address: SshAddress = "admin@bastion".parse().expect("an address");
    let jump_host = DefaultJumpHost {
        address: address.clone(),
        private_key_file: Some("/session/key".into()),
        known_hosts_file: Some("/session/known".into()),
    };
    let own = SshSettings { private_key_file: Some("/fleet/key".into()), ..SshSettings::default() };
    let expected =
        SshSettings { jump_hosts: Some(vec![address]), known_hosts_file: Some("/session/known".into()), ..own.clone() };
    assert_eq!(jump_host.apply_to(&own), Some(expected));
    assert_eq!(jump_host.apply_to(&SshSettings { jump_hosts: Some(Vec::new()), ..own }), None);
}

#[test]
fn files_are_read_as_editors_save_them() {
    let utf16 =
        |text: &str, bytes: fn(u16) -> [u8; 2]| format!("\u{feff}{text}").encode_utf16().flat_map(bytes).collect();
    type Encoding<'a> = &'a dyn Fn(&str) -> Vec<u8>;
    let encodings: [Encoding<'_>; 5] = [
        &|text| text.into(),
        &|text| format!("\u{feff}{text}\n\n").into(),
        &|text| format!("{text}\n\n").replace('\n', "\r\n").into(),
        &|text| utf16(text, u16::to_le_bytes),
        &|text| utf16(text, u16::to_be_bytes),
    ];
    for (index, encode) in encodings.iter().enumerate() {
        let folder = tempfile::tempdir().expect("a folder");
        let definition = "environment_file = \"env\"\nmetrics_token_file = \"token\"\nhosts.a = {}";
        for (name, text) in [("fleet.toml", definition), ("env", "A=1\nB=2"), ("token", "secret")] {
            std::fs::write(folder.path().join(name), encode(text)).expect("a file");
        }
        let definition = FleetDefinition::load(&folder.path().join("fleet.toml")).expect("a definition");
        let fleet = Fleet::new(definition, FleetSecrets::default(), PathBuf::new()).expect("a fleet");
        let files = &fleet.members["a"].files.files;
        assert_eq!(files[1].content, Some("A=\"1\"\nB=\"2\"\n".into()), "encoding {index}");
        assert_eq!(files[2].content, Some("secret".into()), "encoding {index}");
    }
}
