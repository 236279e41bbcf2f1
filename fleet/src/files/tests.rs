use rand::RngExt;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;

use super::*;

fn definition(text: &str) -> FleetDefinition {
    toml::from_str(text).expect("a definition")
}

fn common(token: Option<&str>) -> CommonFiles {
    let environment = [("b", "1"), ("AWS_KEY", "a \"b\" \\c $d")].map(|(name, value)| (name.to_owned(), value.into()));
    CommonFiles { environment: environment.into(), metrics_token: token.map(Into::into), ..CommonFiles::default() }
}

fn text<'a>(files: &'a HostFiles, path: &str) -> &'a str {
    let file = files.files.iter().find(|file| file.path == path).expect("a file");
    file.content.as_ref().map_or("", Secret::expose)
}

#[test]
fn config_of_single_broker_has_the_bytes_of_ansible() {
    let definition = definition("hosts.a.address = \"root@10.0.0.1:2222\"");
    let files = HostFiles::new(&definition, "a", &common(None));
    let expected = r#"
data = "/var/lib/lockgate"
http.bind = "127.0.0.1:9644"

[[listeners]]
name = "clients"
bind = "0.0.0.0:9093"
advertised = "10.0.0.1:9093"
protocol = "SASL_SSL"
"#;
    assert_eq!(text(&files, CONFIG), format!("{}{}", HEADER, expected.trim_start()));
    assert_eq!(text(&files, ENVIRONMENT), "AWS_KEY=\"a \\\"b\\\" \\\\c $d\"\nb=\"1\"\n");
    assert_eq!(files.files[2].content, None);
}

#[test]
fn config_in_cluster_has_the_bytes_of_ansible() {
    let definition = definition(
        "cluster = \"s3://b/k\"\npeer_port = 1\nhttp_port = 2\nport = 3\nconfig.limits.connections = 5
        hosts.a = {advertised = \"kafka\", zone = \"z\u{e9}\"}",
    );
    let files = HostFiles::new(&definition, "a", &common(Some("token")));
    let expected = r#"
http.bind = "0.0.0.0:2"
http.tls = true
http.token_file = "/etc/lockgate/secrets/metrics.token"
cluster.url = "s3://b/k"
cluster.bind = "0.0.0.0:1"
cluster.advertised = "kafka:1"
cluster.zone = "zé"
limits.connections = 5

[[listeners]]
name = "clients"
bind = "0.0.0.0:3"
advertised = "kafka:3"
protocol = "SASL_SSL"
"#;
    assert_eq!(text(&files, CONFIG), format!("{}{}", HEADER, expected.trim_start()));
    assert_eq!(text(&files, METRICS_TOKEN), "token");
}

#[test]
fn keytab_is_written_as_bytes_and_adds_gssapi() {
    let common = CommonFiles { keytabs: [("a".to_owned(), "BQL/AA==".into())].into(), ..CommonFiles::default() };
    let files = HostFiles::new(&definition("hosts.a = {}"), "a", &common);
    let keytab = files.files.iter().find(|file| file.path == KEYTAB).expect("a keytab");
    assert_eq!(keytab.line(), format!("{KEYTAB} 640 lockgate BQL/AA==\n"));
    assert_eq!(keytab.sha256(), Some(sha256(&[5, 2, 0xff, 0])));
    let template = include_str!("../../../ansible/roles/broker/templates/lockgate.toml.j2");
    let line = |start| text(&files, CONFIG).lines().find(|line| line.starts_with(start)).expect(start);
    assert!(template.contains(line("kerberos.keytab = ")), "Ansible writes another line");
    assert_eq!(line("mechanisms = "), r#"mechanisms = ["SCRAM-SHA-512", "SCRAM-SHA-256", "PLAIN", "GSSAPI"]"#);
    let own = definition("hosts.a = {}\nconfig.listeners = [{name = \"clients\", mechanisms = [\"GSSAPI\"]}]");
    assert_eq!(HostFiles::new(&own, "a", &common).config["listeners"][0]["mechanisms"], Value::from(vec!["GSSAPI"]));
}

#[test]
fn keytab_is_removed_unless_config_names_it() {
    let keytab = |config: &str| {
        let files = HostFiles::new(&definition(&format!("hosts.a = {{}}\n{config}")), "a", &common(None)).files;
        files.into_iter().find(|file| file.path == KEYTAB).map(|file| file.content)
    };
    assert_eq!(keytab(""), Some(None));
    assert_eq!(keytab(&format!("config.kerberos.keytab = {KEYTAB:?}")), None);
}

#[test]
fn header_is_that_of_the_ansible_template() {
    let template = include_str!("../../../ansible/roles/broker/templates/lockgate.toml.j2");
    assert!(template.starts_with(HEADER), "{template}");
}

#[test]
fn config_merges_settings_of_clients_listener_and_of_http() {
    let definition = definition(
        "hosts.a = {}\n[config]\nhttp.bind = \"[::1]:9\"\ntopic_defaults.\"retention.ms\" = \"1\"
        listeners = [{name = \"clients\", mechanisms = [\"PLAIN\"], protocol = \"SASL_PLAINTEXT\"}, {name = \"b\", bind = \"0.0.0.0:5\"}]",
    );
    let config = HostFiles::new(&definition, "a", &common(None)).config;
    assert_eq!(config["http"]["bind"].as_str(), Some("[::1]:9"));
    assert_eq!(config["topic_defaults"]["retention.ms"].as_str(), Some("1"));
    let listeners = config["listeners"].as_array().expect("listeners");
    let names: Vec<_> = listeners.iter().filter_map(|listener| listener["name"].as_str()).collect();
    assert_eq!(names, ["b", "clients"]);
    assert_eq!(listeners[1]["protocol"].as_str(), Some("SASL_PLAINTEXT"));
    assert_eq!(listeners[1]["advertised"].as_str(), Some("a:9093"));
}

fn random_text(random: &mut StdRng) -> String {
    let special: Vec<char> = "\"'\\$`.#=[]{}\n\t\r\0\u{7f} ab1-_é😀".chars().collect();
    (0..random.random_range(0..8)).filter_map(|_| special.choose(random)).collect()
}

fn random_value(random: &mut StdRng, depth: u32) -> Value {
    match random.random_range(0..if depth == 0 { 4 } else { 6 }) {
        0 => random.random::<i64>().into(),
        1 => random.random::<bool>().into(),
        2 => f64::from(random.random::<i32>()).into(),
        3 => random_text(random).into(),
        4 => (0..random.random_range(0..3)).map(|_| random_value(random, depth - 1)).collect::<Vec<_>>().into(),
        _ => random_table(random, depth - 1).into(),
    }
}

fn random_table(random: &mut StdRng, depth: u32) -> Table {
    // Empty sections mean nothing, and are not written.
    (0..random.random_range(1..4)).map(|_| (random_text(random), random_value(random, depth))).collect()
}

#[test]
fn config_with_random_settings_keeps_them_all() {
    let mut random = lockgate_seed::rng(5);
    for _ in 0..500 {
        let mut definition = definition("hosts.a = {}");
        definition.config.insert("section".to_owned(), random_table(&mut random, 3).into());
        let config = HostFiles::new(&definition, "a", &common(None)).config;
        let written = flatten(&definition.config);
        let read = flatten(&config);
        for (name, value) in written {
            assert_eq!(read.get(&name), Some(&value), "{name}");
        }
    }
}

#[test]
fn line_has_content_in_base64() {
    let file = HostFile::secret(METRICS_TOKEN, Some("a b".into()));
    assert_eq!(file.line(), "/etc/lockgate/secrets/metrics.token 640 lockgate YSBi\n");
    assert_eq!(file.line_in("/run/x"), Some("/run/x/metrics.token 600 root YSBi\n".to_owned()));
    let removed = HostFile { content: None, ..file };
    assert_eq!(
        (removed.line(), removed.line_in("/a")),
        ("/etc/lockgate/secrets/metrics.token - - -\n".to_owned(), None)
    );
}

#[test]
fn config_with_ipv6_address_listens_on_ipv6() {
    let definition = definition("cluster = \"s3://b/k\"\nhosts.a.address = \"root@[fd00::1]:22\"");
    let files = HostFiles::new(&definition, "a", &common(Some("token")));
    let lines: Vec<_> =
        text(&files, CONFIG).lines().filter(|line| line.contains("bind") || line.contains("advertised")).collect();
    let expected = [
        "http.bind = \"[::]:9644\"",
        "cluster.bind = \"[::]:9094\"",
        "cluster.advertised = \"[fd00::1]:9094\"",
        "bind = \"[::]:9093\"",
        "advertised = \"[fd00::1]:9093\"",
    ];
    assert_eq!(lines, expected);
}

#[test]
fn issuers_add_their_mechanism_and_files_keep_their_bytes() {
    let common = CommonFiles { files: [("tls.pem".to_owned(), "AP8=".into())].into(), ..CommonFiles::default() };
    let files = HostFiles::new(&definition("hosts.a = {}\nconfig.issuers = [{ issuer = 'https://a' }]"), "a", &common);
    assert!(text(&files, CONFIG).ends_with("\"PLAIN\", \"OAUTHBEARER\"]\n"), "{}", text(&files, CONFIG));
    let file = files.files.last().expect("a file");
    assert_eq!(file.line(), "/etc/lockgate/files/tls.pem 640 lockgate AP8=\n");
    assert_eq!(file.line_in("/run/check").as_deref(), Some("/run/check/files/tls.pem 600 root AP8=\n"));
}

#[test]
fn backup_gives_one_host_its_credentials_and_all_their_settings() {
    let text =
        "cluster = 's3://a/b'\nbackup = {url = 's3://c/d', host = 'a', copy_seconds = 60}\nhosts = {a = {}, b = {}}";
    let common = CommonFiles { backup_environment: [("KEY".to_owned(), "of the copy".into())].into(), ..common(None) };
    let readers = |host| {
        let mut files = HostFiles::new(&definition(text), host, &common).files;
        files.retain(|file| file.content.as_ref().is_some_and(|content| content.expose().contains("of the copy")));
        files.iter().map(|file| file.permissions).collect::<Vec<_>>()
    };
    assert_eq!(readers("a"), ["600 root root"]);
    assert!(readers("b").is_empty());
    let files = HostFiles::new(&definition(text), "a", &common);
    assert!(self::text(&files, schedule::TIMER).contains("OnUnitActiveSec=60\n"));
    assert_eq!(files.config["cluster"]["create"].as_bool(), Some(false));

    let own = definition(&format!("{text}\nconfig.cluster = {{create = true, backup_interval_ms = 1000}}"));
    let config = HostFiles::new(&own, "b", &common).config;
    assert_eq!(config["cluster"]["create"].as_bool(), Some(true));
    assert_eq!(config["cluster"]["backup_copy_max_age_ms"].as_integer(), Some(122_000));
}
