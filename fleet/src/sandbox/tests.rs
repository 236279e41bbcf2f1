use super::*;
use crate::files::{CommonFiles, HostFiles};

fn config(settings: &str) -> Table {
    let definition = toml::from_str(&format!("{settings}\nhosts.a = {{}}")).expect("a definition");
    HostFiles::new(&definition, "a", &CommonFiles::default()).config
}

fn new_host() -> Inspection {
    let mut found = Inspection::default();
    found.sandbox.first_unprivileged_port = 1024;
    found
}

#[test]
fn problems_name_setting_and_cause_unless_the_host_allows_it() {
    let cases = [
        ("data = \"/home/kafka\"", "data: /home/kafka is below /home, which systemd hides", "ProtectHome"),
        ("config.journal_folder = \"/srv/a\"", "journal_folder: the broker may not write to /srv/a", "ReadWritePaths"),
        ("data = \"/root/kafka\"", "data: /root/kafka is below /root", "BindPaths"),
        ("data = \"/var/tmp/kafka\"", "data: /var/tmp/kafka is below /var/tmp", "PrivateTmp"),
        ("config.tls.key_file = \"/home/a/key\"", "tls.key_file: /home/a/key is below /home", "ProtectHome"),
        ("cluster = \"file:///srv/a\"", "cluster: the broker may not write to /srv/a", "ReadWritePaths"),
        ("port = 443", "port 443 (listeners.0.bind) is privileged", "AmbientCapabilities"),
        ("http_port = 80", "port 80 (http.bind) is privileged", "User"),
        ("cluster = \"s3://a/b\"\npeer_port = 1023", "port 1023 (cluster.bind) is privileged", "User"),
        (
            "config.schema_registry = {enabled = true, bind = \"0.0.0.0:443\"}",
            "port 443 (schema_registry.bind)",
            "User",
        ),
    ];
    for (settings, expected, remedy) in cases {
        let wanted = config(settings);
        let found = problems(&wanted, &new_host());
        assert!(found.len() == 1 && found[0].starts_with(expected), "{settings}: {found:?}");
        let mut with_drop_in = new_host();
        let mut running = new_host();
        with_drop_in.sandbox.overrides.insert(remedy.to_owned());
        running.config = Some(wanted.to_string());
        running.service.is_active = true;
        for allowing in [with_drop_in, running] {
            assert_eq!(problems(&wanted, &allowing), Vec::<String>::new(), "{settings}");
        }
    }
}

#[test]
fn problems_depend_on_the_machine() {
    let with = |settings: &str, change: fn(&mut Inspection)| {
        let mut found = new_host();
        change(&mut found);
        problems(&config(settings), &found).concat()
    };
    assert_eq!(with("config.journal_folder = \"\"", |_| {}), "");
    assert_eq!(with("data = \"/srv/a\"\nconfig.journal_folder = \"/srv/a/b\"", |_| {}), "");
    assert_eq!(with("data = \"/homes/a\"\nport = 1024", |_| {}), "");
    assert_eq!(with("cluster = \"file:///var/lib/lockgate/a\"", |_| {}), "");
    assert_eq!(with("port = 443", |found| found.sandbox.first_unprivileged_port = 443), "");
    let linked = with("data = \"/srv/a\"", |found| found.sandbox.resolved_data_folder = Some("/home/a".to_owned()));
    assert!(linked.starts_with("data: /home/a is below /home"), "{linked}");
    let closed = with("data = \"/srv/a\"", |found| found.sandbox.closed_folder = Some("/srv".to_owned()));
    assert!(closed.ends_with("chmod o+x /srv"), "{closed}");
}

#[test]
fn unit_has_the_restrictions_that_are_checked() {
    let unit = files::SERVICE_FILES[0].text;
    let settings = HIDDEN_FOLDERS.iter().map(|folder| format!("{}=yes", folder.unit_setting));
    for line in settings.chain(["ProtectSystem=strict", "CapabilityBoundingSet="].map(str::to_owned)) {
        assert!(unit.lines().any(|present| present == line), "{line}");
    }
}
