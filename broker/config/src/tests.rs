use std::ffi::OsString;
use std::io::Write;
use std::path::Path;

use super::*;

/// Loads a file with this text. In messages its path is replaced by `FILE`.
pub(crate) fn load_text(text: &str, env: &[(&str, &str)]) -> Result<Config, Vec<String>> {
    let mut file = tempfile::NamedTempFile::new().expect("a temporary file");
    file.write_all(text.as_bytes()).expect("the file is written");
    let path = file.path().display().to_string();
    let env = env.iter().map(|(name, value)| (OsString::from(name), OsString::from(value)));
    load(Some(file.path()), env)
        .map_err(|error| error.problems.into_iter().map(|problem| problem.replace(&path, "FILE")).collect())
}

/// The only problem of a file.
pub(crate) fn problem(text: &str) -> String {
    let problems = load_text(text, &[]).expect_err("the configuration was accepted");
    assert_eq!(problems.len(), 1, "{problems:?}");
    problems[0].clone()
}

#[test]
fn empty_file_loads_defaults() {
    assert_eq!(load(None, []).expect("defaults are valid"), Config::default());
    assert_eq!(load_text("", &[]), Ok(Config::default()));
}

#[test]
fn revision_is_one_short_line() {
    let load = |revision: &str| load_text("", &[("LOCKGATE_REVISION", revision)]).map(|config| config.revision);
    assert_eq!(load("012345678901"), Ok(Some("012345678901".to_owned())));
    let refusal = "environment variable LOCKGATE_REVISION: `revision` must be one line of at most 64 bytes";
    for revision in ["a".repeat(65).as_str(), "a\nb"] {
        assert_eq!(load(revision), Err(vec![refusal.to_owned()]));
    }
}

#[test]
fn error_for_kafkas_name_of_a_setting_names_the_setting() {
    for text in ["transaction.max.timeout.ms = 1", "'transaction.max.timeout.ms' = 1"] {
        let problem = problem(text);
        assert!(
            problem.ends_with("Kafka's `transaction.max.timeout.ms` is `transactions.max_timeout_ms` here"),
            "{problem}"
        );
    }
}

#[test]
fn load_accepts_utf8_with_mark_and_utf16() {
    let text = "# Größe\r\nnode_id = 7\r\n";
    let utf16: Vec<u8> = "\u{feff}".encode_utf16().chain(text.encode_utf16()).flat_map(u16::to_le_bytes).collect();
    for bytes in [text.as_bytes(), format!("\u{feff}{text}").as_bytes(), &utf16] {
        let file = tempfile::NamedTempFile::new().expect("a temporary file");
        std::fs::write(file.path(), bytes).expect("written");
        assert_eq!(load(Some(file.path()), []).expect("valid").node_id, 7);
    }
}

#[test]
fn error_for_pem_text_in_place_of_path_omits_text() {
    let env = [("LOCKGATE_LISTENERS__0__KEY_FILE", "-----BEGIN PRIVATE KEY-----\nhunter2")];
    let problems = load_text("", &env).expect_err("no path").join("\n");
    assert!(problems.contains("listeners.0.key_file") && problems.contains("PEM text"), "{problems}");
    assert!(!problems.contains("hunter2"), "{problems}");
}

#[test]
fn example_file_sets_defaults_and_contains_other_settings_as_comments() {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../docs/lockgate.toml");
    let config = load(Some(&path), []).unwrap_or_else(|error| panic!("{error}"));
    assert_eq!(config, Config::default());

    let text = std::fs::read_to_string(path).expect("the example is there");
    let is_setting =
        |line: &str| line.starts_with('[') || line.split_once(" = ").is_some_and(|(key, _)| !key.contains(' '));
    let commented = text.lines().filter_map(|line| line.strip_prefix("# ").filter(|line| is_setting(line)));
    let config =
        load_text(&commented.collect::<Vec<_>>().join("\n"), &[]).unwrap_or_else(|problems| panic!("{problems:?}"));
    let advertised: Vec<_> = config.listeners.iter().filter_map(|listener| listener.advertised.as_deref()).collect();
    assert_eq!(advertised, ["broker.example.com:9093", "broker.example.com:9097", "broker.example.com:9096"]);
    assert_eq!(config.cluster.url.as_deref(), Some("s3://my-bucket/kafka"));
}

/// Loads each indented block of a page that contains settings, and returns their number.
fn load_examples(page: &str) -> usize {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../docs").join(page);
    let text = std::fs::read_to_string(path).expect("the page exists");
    let mut blocks = vec![String::new()];
    for line in text.lines() {
        match line.strip_prefix("    ") {
            Some(setting) => *blocks.last_mut().expect("one") += &format!("{setting}\n"),
            None if line.is_empty() => blocks.last_mut().expect("one").push('\n'),
            None => blocks.push(String::new()),
        }
    }
    let settings: Vec<_> = blocks.iter().filter(|block| block.contains("[[") || block.contains(" = ")).collect();
    for block in &settings {
        load_text(block, &[]).unwrap_or_else(|problems| panic!("{page}: {problems:?} in\n{block}"));
    }
    settings.len()
}

#[test]
fn examples_in_docs_are_valid() {
    assert_eq!(load_examples("security.md"), 4, "certificates, certificates with SASL, tokens, authenticating again");
    assert_eq!(load_examples("cluster-setup.md"), 2, "a cluster on S3, and one for a try");
}

#[test]
fn error_names_missing_or_invalid_file() {
    let error = load(Some(Path::new("/no/such.toml")), []).expect_err("there is no file");
    assert!(error.to_string().starts_with("/no/such.toml: cannot be read"), "{error}");
    assert!(problem("node_id = 1\nnode_id =").starts_with("FILE line 2: invalid TOML"));
}

#[test]
fn error_for_unknown_key_suggests_nearest_key() {
    assert_eq!(
        problem("[limits]\nconections = 5"),
        "FILE: `limits.conections` is not a setting; did you mean `limits.connections`?"
    );
    assert_eq!(
        problem("[[listeners]]\nname = 'a'\n[[listeners]]\nbnd = '127.0.0.1:1'"),
        "FILE: `listeners.1.bnd` is not a setting; did you mean `listeners.bind`?".replace(".bind", ".1.bind")
    );
    assert_eq!(
        problem("[topic_defaults]\n'retention.s' = '1'"),
        "FILE: `topic_defaults.retention.s` is not a topic config; did you mean `retention.ms`?"
    );
}

#[test]
fn error_for_wrong_type_names_key() {
    assert!(problem("node_id = 'one'").starts_with("FILE: `node_id`: invalid type"));
    assert!(problem("[[listeners]]\nprotocol = 'TLS'").starts_with("FILE: `listeners.0.protocol`: unknown variant"));
    assert!(problem("[limits]\nconnections = -1").starts_with("FILE: `limits.connections`: invalid value"));
}

#[test]
fn variables_override_file() {
    let config = load_text(
        "data = '/file'\n[[listeners]]\nname = 'one'\n",
        &[
            ("LOCKGATE_DATA", "/env"),
            ("LOCKGATE_LIMITS__CONNECTIONS", "7"),
            ("LOCKGATE_HTTP__ENABLED", "false"),
            ("LOCKGATE_LISTENERS__0__BIND", "127.0.0.1:1"),
            ("LOCKGATE_LISTENERS__1__NAME", "two"),
            ("LOCKGATE_LISTENERS__1__BIND", "127.0.0.1:2"),
            ("LOCKGATE_LISTENERS__1__MECHANISMS", "SCRAM-SHA-512, PLAIN"),
            ("LOCKGATE_TOPIC_DEFAULTS__RETENTION_MS", "5"),
            ("LOCKGATE_CLUSTER", "not a setting, but the command line's"),
            ("PATH", "/bin"),
        ],
    );
    let config = config.expect("valid");
    assert_eq!(config.data, Path::new("/env"));
    assert_eq!(config.limits.connections, 7);
    assert!(!config.http.enabled);
    assert_eq!(config.listeners.len(), 2);
    assert_eq!((config.listeners[0].name.as_str(), config.listeners[0].bind.port()), ("one", 1));
    assert_eq!(config.listeners[1].mechanisms, [SaslMechanism::ScramSha512, SaslMechanism::Plain]);
    assert_eq!(config.topic_defaults["retention.ms"], "5");
    assert!(problem("[topic_defaults]\nacknowledge = 'journal'").contains("set `cluster.acknowledge` instead"));
}

#[test]
fn error_names_invalid_variable() {
    for (variable, value, sentence) in [
        ("LOCKGATE_NODE_ID", "x", "environment variable LOCKGATE_NODE_ID: `node_id` must be an integer, not \"x\""),
        (
            "LOCKGATE_LIMITS__CONECTIONS",
            "1",
            "environment variable LOCKGATE_LIMITS__CONECTIONS: `limits.conections` is not a setting; did you mean \
             `limits.connections`?",
        ),
        (
            "LOCKGATE_LISTENERS__3__NAME",
            "a",
            "environment variable LOCKGATE_LISTENERS__3__NAME: `listeners.3` does not exist; the next index is 0",
        ),
        ("LOCKGATE_NODE_ID", "-1", "environment variable LOCKGATE_NODE_ID: `node_id` must not be negative"),
    ] {
        assert_eq!(load_text("", &[(variable, value)]), Err(vec![sentence.to_owned()]));
    }
}

#[test]
fn plain_without_tls_has_to_be_listed() {
    let plaintext = "[[listeners]]\nprotocol = 'SASL_PLAINTEXT'\n";
    let config = load_text(plaintext, &[]).expect("valid");
    assert_eq!(config.listeners[0].mechanisms, [SaslMechanism::ScramSha512, SaslMechanism::ScramSha256]);
    let config = load_text(&format!("{plaintext}mechanisms = ['PLAIN']"), &[]).expect("valid");
    assert_eq!(config.listeners[0].mechanisms, [SaslMechanism::Plain]);
}

#[test]
fn every_problem_is_one_sentence() {
    for (text, sentence) in [
        ("listeners = []", "`listeners` must not be empty: clients need a listener"),
        ("[listeners]\nname = 'a'", "`listeners` is a list of sections: write [[listeners]]"),
        ("listeners = ['a']", "`listeners.0` is a section, not a single value"),
        ("cluster = 's3://b/p'", "`cluster` is a section: write its settings below [cluster]"),
        ("[default_partitions]\nnumber = 1", "`default_partitions` is a single value, not a section"),
        ("super_users = ['admin']", "`super_users` contains \"admin\", which does not have the form User:name"),
        (
            "topic_deletion_grace_ms = 86400000000",
            "`topic_deletion_grace_ms` must be at most 31536000000, which is a year",
        ),
        ("default_partitions = 0", "`default_partitions` must be from 1 to 10000"),
        ("[[listeners]]\nmechanisms = []", "`listeners.0.mechanisms` must not be empty on a listener with SASL"),
        ("[[listeners]]\nname = 'a b'", "`listeners.0.name` must consist of ASCII letters, digits, '-' and '_'"),
        ("[[listeners]]\n[[listeners]]\nbind = '127.0.0.1:1'", "`listeners.1.name` is also the name of listener 0"),
        (
            "[[listeners]]\n[[listeners]]\nname = 'b'\nbind = '0.0.0.0:9093'\nadvertised = 'h:1'",
            "`listeners.1.bind` 0.0.0.0:9093 conflicts with listener `clients` on 127.0.0.1:9093",
        ),
        (
            "[[listeners]]\nclient_certificates = 'required'",
            "`listeners.0.client_ca_file` is missing; client certificates need the authorities that sign them",
        ),
        (
            "[[listeners]]\nprotocol = 'PLAINTEXT'\nclient_certificates = 'optional'\nclient_ca_file = 'x'",
            "`listeners.0.client_certificates` needs a protocol with TLS: SASL_SSL or SSL",
        ),
        (
            "[[listeners]]\ncertificate_file = 'x'",
            "`listeners.0.key_file` is missing; certificate_file needs its private key",
        ),
        ("[[listeners]]\nkey_file = 'x'", "`listeners.0.certificate_file` is missing; key_file needs its certificate"),
        (
            "[[listeners]]\nbind = '0.0.0.0:9093'",
            "`listeners.0.advertised` is missing; 0.0.0.0 cannot be advertised to clients",
        ),
        ("[[listeners]]\nadvertised = 'host'", "`listeners.0.advertised` \"host\" does not have the form host:port"),
        (
            "[[listeners]]\nprincipal_mapping_rules = ['CN']",
            "`listeners.0.principal_mapping_rules` cannot be used: the rule `CN` is neither DEFAULT nor \
             RULE:pattern/replacement/ with L or U after it",
        ),
        ("[http]\nbind = '10.0.0.1:1'\ntoken_file = 'x'", "`http.tls` must be true, since 10.0.0.1:1 is not loopback"),
        (
            "[http]\nbind = '10.0.0.1:1'\ntls = true",
            "`http.token_file` is missing, and needed since 10.0.0.1:1 is not loopback",
        ),
        (
            "[http]\nbind = '127.0.0.1:9093'",
            "`http.bind` 127.0.0.1:9093 conflicts with listener `clients` on 127.0.0.1:9093",
        ),
        ("[limits]\nrequest_bytes = 1", "`limits.request_bytes` must be from 65536 to 1073741824"),
        ("[limits]\nidle_seconds = 0", "`limits.idle_seconds` must be at least 1"),
        (
            "[topic_defaults]\n'retention.ms' = '-5'",
            "`topic_defaults.retention.ms` is refused: Invalid value -5 for configuration retention.ms: Value must be at \
             least -1",
        ),
    ] {
        assert_eq!(problem(text), format!("FILE: {sentence}"));
    }
    oauthbearer_rules();
    assert!(problem("[log]\nlevel = 'lockgate=loud'").starts_with("FILE: `log.level` is not a valid level or filter"));
}

fn oauthbearer_rules() {
    assert_eq!(
        problem("[oauthbearer]\njwks = 'keys.json'"),
        "FILE: `oauthbearer.jwks` has no effect unless a listener's mechanisms include OAUTHBEARER"
    );
    let good = [("jwks", "'https://issuer/keys'"), ("issuer", "'https://issuer'"), ("audiences", "['lockgate']")];
    let text = |key: &str, value: &str| {
        let mut text = "[[listeners]]\nmechanisms = ['OAUTHBEARER']\n[oauthbearer]\n".to_owned();
        for (known, default) in good.iter().filter(|(known, _)| *known != key) {
            text += &format!("{known} = {default}\n");
        }
        if !value.is_empty() {
            text += &format!("{key} = {value}\n");
        }
        text
    };
    let config = load_text(&text("scopes", "['kafka']"), &[]).expect("valid");
    assert_eq!(config.oauthbearer.principal_claim, "sub");
    for (key, value, sentence) in [
        ("jwks", "", "is missing; OAUTHBEARER needs the issuer's key set"),
        (
            "jwks",
            "'http://issuer/keys'",
            "must begin with https://, since issuer is not loopback: keys would be fetched without TLS",
        ),
        ("jwks", "'https://u:p@issuer/'", "must not contain a user name or password, which would appear in logs"),
        ("issuer", "", "is missing; without it any issuer with these keys would be accepted"),
        ("audiences", "[]", "is empty or contains an empty name; tokens for other services would be accepted"),
        ("scopes", "['a b']", "contains a scope that is not a single word"),
        ("principal_claim", "''", "must name a claim"),
        ("scope_claim", "''", "must name a claim"),
        ("clock_skew_seconds", "301", "must be at most 300: expired tokens are accepted for this long"),
        ("refresh_seconds", "0", "must be at least 1"),
        ("keep_seconds", "1", "must be at least oauthbearer.refresh_seconds, or keys expire before they are refreshed"),
        ("algorithms", "['none']", "is not a setting; did you mean `oauthbearer.audiences`?"),
    ] {
        let problem = problem(&text(key, value));
        assert!(problem.starts_with(&format!("FILE: `oauthbearer.{key}` {}", &sentence[..14])), "{problem}");
        assert!(key == "algorithms" || problem.ends_with(sentence), "{problem}");
    }
    assert_eq!(
        problem(&text("jwks", "'keys.json'\nca_file = 'ca.pem'")),
        "FILE: `oauthbearer.ca_file` has no effect unless jwks is an https:// URL"
    );
}

#[test]
fn auto_is_allowed_for_clusters_in_clouds() {
    let cluster = "[[listeners]]\nbind = '0.0.0.0:9093'\nadvertised = 'auto'\n[http]\nbind = '0.0.0.0:9644'\ntls = true\n\
                   [cluster]\nbind = '0.0.0.0:9094'\nadvertised = 'auto'\nzone = 'auto'\n";
    load_text(&format!("{cluster}url = 's3://b/p'\nauto_scaling_group = 'g'"), &[])
        .expect("all that the cloud's modules write");
    for (more, sentence) in [
        ("url = 'file:///p'", "`cluster.zone` can be \"auto\" only with a cluster in a cloud's bucket"),
        (
            "url = 's3://b/p'\njournal_wait_ms = 120",
            "`cluster.journal_wait_ms` is not a setting any more, because only `lockgate broker forget` gives a journal up; remove it",
        ),
        (
            "url = 's3://b/p'\n[groups]\nalert_without_members = false",
            "`groups.alert_without_members` is not a setting any more, because a group that may lag says so in its config `alert.max.lag.ms`; remove it",
        ),
        (
            "url = 's3://b/p'\nsuspect_after_ms = 3",
            "`cluster.suspect_after_ms` must be from 1500 to 6000; a broker that is silent for 6 s counts as failed in any case",
        ),
        ("url = 'gs://b/p'\nauto_scaling_group = 'g'", "`cluster.auto_scaling_group` needs a cluster on s3://"),
        (
            "url = 's3://b/p'\nbootstrap_servers = ['lb']",
            "`cluster.bootstrap_servers` contains \"lb\", which does not have the form host:port",
        ),
    ] {
        assert_eq!(problem(&format!("{cluster}{more}")), format!("FILE: {sentence}"));
    }
}

#[test]
fn zone_subnets_are_loaded_and_checked() {
    let variable = ("LOCKGATE_CLUSTER__ZONE_SUBNETS", "10.0.1.0/24=a,fd00::/8=b,10.0.1.0/24=a");
    let subnets = load_text("", &[variable]).expect("valid").cluster.zone_subnets;
    assert_eq!(subnets.iter().map(ZoneSubnet::to_string).collect::<Vec<_>>().join(","), variable.1);
    let numbered = |count, zones| (0..count).map(|at: usize| format!("'fd00:{at}::/32={}',", at % zones)).collect();
    for (entries, sentence) in [
        ("'10.0.0.0/33=a'".to_owned(), ": invalid subnet \"10.0.0.0/33=a\": the prefix length must be from 0 to 32"),
        ("'::/0=a', '::/0=b'".to_owned(), " has a subnet in two zones: ::/0=a and ::/0=b"),
        (numbered(33, 33), " has 33 zones; the limit is 32"),
        (numbered(1_025, 3), " has 1025 entries; the limit is 1024"),
    ] {
        let found = problem(&format!("[cluster]\nzone_subnets = [{entries}]"));
        assert_eq!(found, format!("FILE: `cluster.zone_subnets`{sentence}"));
    }
}

#[test]
fn load_returns_all_problems() {
    let problems = load_text("node_id = -1\nlisteners = []", &[]).expect_err("two rules are broken");
    assert_eq!(problems.len(), 2);
}

#[test]
fn host_and_port_refuses_unusable_addresses() {
    assert_eq!(host_and_port("broker-1.example.com:9093"), Ok(("broker-1.example.com", 9093)));
    assert_eq!(host_and_port("[2001:db8::1]:9093"), Ok(("2001:db8::1", 9093)));
    for bad in
        ["", ":1", "host:", "host:0", "host:70000", "2001:db8::1:9093", "[host]:1", "a b:1", "0.0.0.0:1", "[::]:1"]
    {
        assert!(host_and_port(bad).is_err(), "{bad:?} was accepted");
    }
}

#[test]
fn kafkas_server_properties_are_recognized() {
    for text in [
        "# Kafka\nprocess.roles=broker,controller\nssl.key.password=hunter2",
        "broker.id = 0\r\nlog.dirs = /var/lib/kafka\r\n",
        "listeners=PLAINTEXT://[::]:9092",
    ] {
        let message = problem(text);
        assert!(message.contains("Kafka's server.properties") && !message.contains("hunter2"), "{message}");
        assert!(message.ends_with("docs/server-properties.md"), "{message}");
    }
    for text in ["listeners = [{", "[topic_defaults]\ncompression.type = zstd", "# broker.id=0\ndata = /x"] {
        assert!(problem(text).contains("invalid TOML"), "{text}");
    }
}

#[test]
fn table_of_kafkas_settings_names_existing_settings() {
    assert_eq!(load_examples("server-properties.md"), 1);

    let reference = include_str!("../../../tests/interfaces/config.txt");
    let page = include_str!("../../../docs/server-properties.md");
    for row in page.lines().filter(|line| line.starts_with("| `")) {
        let ours = row.split('|').nth(2).expect("a second column");
        for name in ours.split('`').skip(1).step_by(2) {
            assert!(reference.lines().any(|line| line == name.replace('"', "")), "{name} is not a setting");
        }
    }
}
