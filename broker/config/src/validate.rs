//! Checks of settings that types cannot express.

use std::collections::HashSet;
use std::net::IpAddr;

use lockgate_auth::Principal;
use lockgate_auth::mapping::MappingRules;
use lockgate_bucket::ClusterUrl;
use lockgate_catalog::group_config::Assignor;
use lockgate_catalog::topic_config::{self, TOPIC_CONFIGS, TopicDefaults};
use lockgate_common::limits;
use tracing_subscriber::EnvFilter;

use super::address::{collide, host_and_port};
use super::limits::{MAX_DELETION_GRACE_MS, MAX_REVISION_BYTES, MAX_SUBNET_ZONES, MAX_ZONE_SUBNETS};
use super::load::SettingOrigins;
use super::{AUTO, ClientCertificates, ClusterSettings, Config, ListenerSettings, SaslMechanism};

/// A cluster keeps at most 100 restore points, of which the schedule may use this many.
const MAX_SCHEDULED_RESTORE_POINTS: u64 = 80;

/// Returns one sentence for each problem. It begins with the file or variable that has the setting, and the setting's key.
pub(super) fn find_problems(config: &Config, origin: &SettingOrigins) -> Vec<String> {
    let mut problems = ConfigProblems { origin, sentences: Vec::new() };
    check_paths(config, &mut problems);
    // The messages of the other checks could reveal a private key that was written in place of a path.
    if !problems.sentences.is_empty() {
        return problems.sentences;
    }

    check_general(config, &mut problems);
    for (index, listener) in config.listeners.iter().enumerate() {
        check_security(&format!("listeners.{index}"), listener, &mut problems);
        check_addresses(index, listener, &config.listeners[..index], &mut problems);
    }

    check_cluster(config, &mut problems);
    check_zone_subnets(config, &mut problems);
    super::tokens::check(config, &mut problems);
    check_http(config, &mut problems);
    config.console.check(&mut problems);
    check_schema_registry(config, &mut problems);

    for (key, sentence) in super::kerberos::problems(config) {
        problems.report(key, sentence);
    }
    for (name, credential) in &config.mirror_credentials {
        for (key, sentence) in credential.problems(name) {
            problems.report(&key, sentence);
        }
    }

    check_limits(config, &mut problems);
    check_transactions(config, &mut problems);
    check_groups(config, &mut problems);
    check_consumer_groups(config, &mut problems);
    super::share_groups::check(&config.share_groups, &mut problems);
    check_topic_defaults(config, &mut problems);

    problems.sentences
}

/// Collects the problems of all checks, so that the user sees them at once.
pub(super) struct ConfigProblems<'a> {
    origin: &'a SettingOrigins,
    sentences: Vec<String>,
}

impl ConfigProblems<'_> {
    /// Adds a problem. `sentence` continues after the setting's key.
    pub(super) fn report(&mut self, key: &str, sentence: impl AsRef<str>) {
        self.sentences.push(format!("{} {}", self.origin.describe(key), sentence.as_ref()));
    }

    /// Adds a problem unless `is_valid`.
    pub(super) fn require(&mut self, is_valid: bool, key: &str, sentence: impl AsRef<str>) {
        if !is_valid {
            self.report(key, sentence);
        }
    }
}

/// Refuses PEM text in place of a file's path.
fn check_paths(config: &Config, problems: &mut ConfigProblems) {
    for (key, path) in config.files() {
        let is_pem = path.to_string_lossy().contains("-----BEGIN");
        problems.require(!is_pem, &key, "contains PEM text; write that to a file, and put the file's path here");
    }
}

fn check_general(config: &Config, problems: &mut ConfigProblems) {
    problems.require(!config.data.as_os_str().is_empty(), "data", "must not be empty");
    problems.require(config.node_id >= 0, "node_id", "must not be negative");
    if let Some(revision) = &config.revision {
        let is_valid = revision.len() <= MAX_REVISION_BYTES && !revision.contains(char::is_control);
        problems.require(is_valid, "revision", format!("must be one line of at most {MAX_REVISION_BYTES} bytes"));
    }
    let sentence = format!("must have at most {} bytes", limits::HOST_NAME);
    problems.require(config.machine.len() <= limits::HOST_NAME, "machine", sentence);

    for name in &config.certificate_names {
        problems.require(
            is_valid_certificate_name(name),
            "certificate_names",
            format!("contains {name:?}, which is not a valid host name or address"),
        );
    }

    let max = limits::PARTITIONS_PER_TOPIC;
    problems.require(
        (1..=max).contains(&config.default_partitions),
        "default_partitions",
        format!("must be from 1 to {max}"),
    );
    problems.require(
        config.topic_deletion_grace_ms <= MAX_DELETION_GRACE_MS,
        "topic_deletion_grace_ms",
        format!("must be at most {MAX_DELETION_GRACE_MS}, which is a year"),
    );

    for user in &config.super_users {
        let names_one_user = user.strip_prefix("User:").is_some_and(|name| !name.is_empty() && name != "*");
        problems.require(
            names_one_user,
            "super_users",
            format!("contains {user:?}, which does not have the form User:name"),
        );
    }
    problems.require(!config.listeners.is_empty(), "listeners", "must not be empty: clients need a listener");

    let filter = EnvFilter::builder().parse(&config.log.level);
    if let Err(error) = filter {
        problems.report("log.level", format!("is not a valid level or filter: {error}"));
    }
    for (key, sentence) in super::log::bucket_problems(config) {
        problems.report(key, sentence);
    }
}

/// Whether the name is an IP address, a host name, or a wildcard such as `*.example.com`.
fn is_valid_certificate_name(name: &str) -> bool {
    if name.parse::<IpAddr>().is_ok() {
        return true;
    }

    // `host_and_port` validates host names but needs a port, so an arbitrary one is appended.
    let host = name.trim_start_matches("*.");
    host_and_port(&format!("{host}:1")).is_ok()
}

/// Checks a listener's name, SASL mechanisms and certificate settings.
fn check_security(section: &str, listener: &ListenerSettings, problems: &mut ConfigProblems) {
    let key = |name: &str| format!("{section}.{name}");
    let has_valid_name = !listener.name.is_empty()
        && listener.name.bytes().all(|byte| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'_'));
    problems.require(has_valid_name, &key("name"), "must consist of ASCII letters, digits, '-' and '_'");

    if listener.protocol.sasl() && listener.mechanisms.is_empty() {
        problems.report(&key("mechanisms"), "must not be empty on a listener with SASL");
    }
    let mechanisms = &listener.mechanisms;
    let has_duplicate = mechanisms.iter().enumerate().any(|(index, mechanism)| mechanisms[..index].contains(mechanism));
    problems.require(!has_duplicate, &key("mechanisms"), "contains a duplicate mechanism");

    check_certificates(section, listener, problems);
}

/// Checks the settings for the certificates of a listener's clients, and for its own.
fn check_certificates(section: &str, listener: &ListenerSettings, problems: &mut ConfigProblems) {
    let key = |name: &str| format!("{section}.{name}");
    let has_tls = listener.protocol.tls();
    let has_ca_file = listener.client_ca_file.is_some();
    if listener.client_certificates != ClientCertificates::None {
        problems.require(has_tls, &key("client_certificates"), "needs a protocol with TLS: SASL_SSL or SSL");
        problems.require(
            has_ca_file,
            &key("client_ca_file"),
            "is missing; client certificates need the authorities that sign them",
        );
    } else if has_ca_file {
        problems
            .report(&key("client_ca_file"), "has no effect unless client_certificates is \"optional\" or \"required\"");
    }

    if listener.client_crl_file.is_some() {
        problems.require(has_ca_file, &key("client_crl_file"), "has no effect without client_ca_file");
    }
    if let Err(error) = MappingRules::parse(&listener.principal_mapping_rules) {
        problems.report(&key("principal_mapping_rules"), format!("cannot be used: {error}"));
    }

    check_allowed_first_users(section, &listener.allowed_super_users, problems);
    let logs_in_by_certificate = has_ca_file && !listener.protocol.sasl();
    problems.require(
        logs_in_by_certificate || listener.allowed_super_users.is_empty(),
        &key("allowed_super_users"),
        "has no effect unless the protocol is SSL, with client certificates",
    );

    let has_key_file = listener.key_file.is_some();
    if listener.certificate_file.is_some() {
        problems.require(has_key_file, &key("key_file"), "is missing; certificate_file needs its private key");
        problems.require(has_tls, &key("certificate_file"), "needs a protocol with TLS: SASL_SSL or SSL");
    } else if has_key_file {
        problems.report(&key("certificate_file"), "is missing; key_file needs its certificate");
    } else if listener.ca_file.is_some() {
        problems.report(&key("ca_file"), "has no effect without certificate_file; client_ca_file verifies clients");
    }
}

/// Checks `allowed_super_users` of a section that refuses only the first users.
pub(super) fn check_allowed_first_users(section: &str, allowed_users: &[String], problems: &mut ConfigProblems) {
    for user in allowed_users {
        problems.require(
            user.starts_with("User:") && Principal::parse(user).is_first_user(),
            &format!("{section}.allowed_super_users"),
            format!("contains {user:?}; it takes only User:admin and User:terraform, since no other name is refused"),
        );
    }
}

fn check_zone_subnets(config: &Config, problems: &mut ConfigProblems) {
    let subnets = &config.cluster.zone_subnets;
    let key = "cluster.zone_subnets";
    if subnets.len() > MAX_ZONE_SUBNETS {
        problems.report(key, format!("has {} entries; the limit is {MAX_ZONE_SUBNETS}", subnets.len()));
        return;
    }

    let zones: HashSet<_> = subnets.iter().map(|subnet| &subnet.zone).collect();
    if zones.len() > MAX_SUBNET_ZONES {
        problems.report(key, format!("has {} zones; the limit is {MAX_SUBNET_ZONES}", zones.len()));
    }

    for (index, subnet) in subnets.iter().enumerate() {
        if let Some(other) = subnets[..index].iter().find(|other| other.conflicts_with(subnet)) {
            problems.report(key, format!("has a subnet in two zones: {other} and {subnet}"));
        }
    }
}

fn check_cluster(config: &Config, problems: &mut ConfigProblems) {
    let cluster = &config.cluster;
    let Some(url) = &cluster.url else { return };
    if let Err(error) = url.parse::<ClusterUrl>() {
        problems.report("cluster.url", format!("cannot be used: {error}"));
    }

    check_cluster_address(config, url, problems);
    check_cluster_placement(cluster, url, problems);
    check_cluster_times(cluster, problems);
    check_cluster_tuning(cluster, problems);
}

/// Checks the address at which other brokers connect.
fn check_cluster_address(config: &Config, url: &str, problems: &mut ConfigProblems) {
    let cluster = &config.cluster;
    let in_cloud = !url.starts_with("file:");
    match cluster.advertised.as_deref() {
        Some(AUTO) => {
            problems.require(cluster.bind.port() != 0, "cluster.bind", "needs a port, since `advertised` is \"auto\"");
        }
        Some(advertised) => {
            if let Err(problem) = host_and_port(advertised) {
                problems.report("cluster.advertised", problem);
            }
        }
        None if in_cloud && cluster.bind.ip().is_loopback() => problems.report(
            "cluster.advertised",
            format!(
                "is missing; brokers on other machines cannot connect to {}, so set `bind`, too",
                cluster.bind.ip()
            ),
        ),
        None => problems.require(
            !cluster.bind.ip().is_unspecified(),
            "cluster.advertised",
            format!("is missing; {} cannot be advertised to other brokers", cluster.bind.ip()),
        ),
    }

    for listener in &config.listeners {
        let sentence = format!("{} conflicts with listener `{}` on {}", cluster.bind, listener.name, listener.bind);
        problems.require(!collide(cluster.bind, listener.bind), "cluster.bind", sentence);
    }
}

fn check_cluster_placement(cluster: &ClusterSettings, url: &str, problems: &mut ConfigProblems) {
    problems.require(cluster.node_id.is_none_or(|id| id >= 0), "cluster.node_id", "must not be negative");
    let max = limits::SHARDS;
    problems.require((1..=max).contains(&cluster.shards), "cluster.shards", format!("must be from 1 to {max}"));
    problems.require(cluster.zone.len() <= limits::HOST_NAME, "cluster.zone", "is too long for a name");

    if cluster.zone == AUTO && url.starts_with("file:") {
        problems.report("cluster.zone", "can be \"auto\" only with a cluster in a cloud's bucket");
    }
    if cluster.auto_scaling_group.is_some() && !url.starts_with("s3:") {
        problems.report("cluster.auto_scaling_group", "needs a cluster on s3://");
    }

    for server in &cluster.bootstrap_servers {
        let sentence = format!("contains {server:?}, which does not have the form host:port");
        problems.require(host_and_port(server).is_ok(), "cluster.bootstrap_servers", sentence);
    }
}

fn check_cluster_times(cluster: &ClusterSettings, problems: &mut ConfigProblems) {
    problems.require(
        (1..=10_000).contains(&cluster.flush_interval_ms),
        "cluster.flush_interval_ms",
        "must be from 1 to 10000; producers wait for it",
    );
    problems.require(
        (1_500..=6_000).contains(&cluster.suspect_after_ms),
        "cluster.suspect_after_ms",
        "must be from 1500 to 6000; a broker that is silent for 6 s counts as failed in any case",
    );

    let interval = cluster.backup_interval_ms;
    let retention = cluster.backup_retention_ms;
    problems.require(interval == 0 || interval >= 1_000, "cluster.backup_interval_ms", "must be 0, or at least 1000");

    let keeps_valid_point_count = match retention.checked_div(interval) {
        Some(point_count) => (1..=MAX_SCHEDULED_RESTORE_POINTS).contains(&point_count),
        // An interval of 0 turns the schedule off.
        None => true,
    };
    problems.require(
        limits::RESTORE_POINT_RETENTION_MS.contains(&retention) && keeps_valid_point_count,
        "cluster.backup_retention_ms",
        "must be from 1000 to 366 days, and from 1 to 80 times `cluster.backup_interval_ms`; a cluster keeps at most 100 restore points",
    );
}

fn check_cluster_tuning(cluster: &ClusterSettings, problems: &mut ConfigProblems) {
    let replay_range = (1 << 10)..=(64 << 20);
    problems.require(
        replay_range.contains(&cluster.replay_bytes),
        "cluster.replay_bytes",
        "must be from 1024 to 67108864 (64 MiB)",
    );
    problems.require(cluster.buffer_bytes >= 16 << 20, "cluster.buffer_bytes", "must be at least 16777216 (16 MiB)");
    problems.require(cluster.journal_bytes >= 16 << 20, "cluster.journal_bytes", "must be at least 16777216 (16 MiB)");
    let is_in_range = (1_000..=3_600_000).contains(&cluster.auto_average_ms);
    problems.require(is_in_range, "cluster.auto_average_ms", "must be from 1000 to 3600000");
    problems.require(cluster.garbage_age_ms >= 1_000, "cluster.garbage_age_ms", "must be at least 1000");
}

/// Checks a listener's addresses, and that it shares neither its name nor its port with an earlier listener.
fn check_addresses(
    index: usize,
    listener: &ListenerSettings,
    earlier_listeners: &[ListenerSettings],
    problems: &mut ConfigProblems,
) {
    let key = |name: &str| format!("listeners.{index}.{name}");
    match listener.advertised.as_deref() {
        Some(AUTO) => {}
        Some(advertised) => {
            if let Err(problem) = host_and_port(advertised.strip_prefix("*.").unwrap_or(advertised)) {
                problems.report(&key("advertised"), problem);
            }
        }
        None => problems.require(
            !listener.bind.ip().is_unspecified(),
            &key("advertised"),
            format!("is missing; {} cannot be advertised to clients", listener.bind.ip()),
        ),
    }

    // With `advertised = "*.DOMAIN:port"`, all brokers share one address, and each has the name `b<id>.DOMAIN`.
    if let Some(domain) = listener.domain() {
        // Clients refuse a wildcard directly below a top-level domain, and Java sends no server name with an underscore.
        let has_valid_labels = domain
            .split('.')
            .all(|label| !label.is_empty() && label.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-'));
        let is_valid_domain = domain.contains('.') && has_valid_labels && domain.parse::<IpAddr>().is_err();
        problems.require(
            is_valid_domain,
            &key("advertised"),
            "must have a domain such as kafka.example.com after `*.`",
        );
        let sentence = "with `*.` needs a protocol with TLS, whose server name tells the brokers apart";
        problems.require(listener.protocol.tls(), &key("advertised"), sentence);
    }

    if !listener.proxy_protocol_from.is_empty() {
        problems.require(
            listener.protocol.tls(),
            &key("proxy_protocol_from"),
            "needs a protocol with TLS: SASL_SSL or SSL",
        );
    }

    for (other_index, other) in earlier_listeners.iter().enumerate() {
        let sentence = format!("is also the name of listener {other_index}");
        problems.require(listener.name != other.name, &key("name"), sentence);
        let sentence = format!("{} conflicts with listener `{}` on {}", listener.bind, other.name, other.bind);
        problems.require(!collide(listener.bind, other.bind), &key("bind"), sentence);
    }
}

fn check_http(config: &Config, problems: &mut ConfigProblems) {
    let http = &config.http;
    if !http.enabled {
        return;
    }

    if !http.bind.ip().is_loopback() {
        problems.require(http.tls, "http.tls", format!("must be true, since {} is not loopback", http.bind));
        // A cluster has a token in its bucket.
        let has_token = http.token_file.is_some() || config.cluster.url.is_some();
        problems.require(
            has_token,
            "http.token_file",
            format!("is missing, and needed since {} is not loopback", http.bind),
        );
    }

    for listener in &config.listeners {
        let sentence = format!("{} conflicts with listener `{}` on {}", http.bind, listener.name, listener.bind);
        problems.require(!collide(http.bind, listener.bind), "http.bind", sentence);
    }
}

fn check_schema_registry(config: &Config, problems: &mut ConfigProblems) {
    let Some(registry) = config.schema_registry.listener() else { return };
    check_security("schema_registry", &registry, problems);

    let fits_http = registry
        .mechanisms
        .iter()
        .all(|mechanism| matches!(mechanism, SaslMechanism::Plain | SaslMechanism::OauthBearer));
    problems.require(
        fits_http,
        "schema_registry.mechanisms",
        "accepts only PLAIN and OAUTHBEARER; PLAIN checks the passwords of SCRAM users",
    );

    let mut other_addresses: Vec<_> = config.listeners.iter().map(|listener| listener.bind).collect();
    if config.http.enabled {
        other_addresses.push(config.http.bind);
    }
    if config.cluster.url.is_some() {
        other_addresses.push(config.cluster.bind);
    }
    for other in other_addresses {
        problems.require(
            !collide(registry.bind, other),
            "schema_registry.bind",
            format!("{} conflicts with the listener on {other}", registry.bind),
        );
    }
}

fn check_limits(config: &Config, problems: &mut ConfigProblems) {
    let settings = &config.limits;
    problems.require(settings.connections > 0, "limits.connections", "must be at least 1");
    problems.require(settings.connections_per_address > 0, "limits.connections_per_address", "must be at least 1");

    let min = limits::FRAME_BEFORE_AUTHENTICATION;
    let max = limits::REQUEST_BYTES_CEILING;
    problems.require(
        (min..=max).contains(&settings.request_bytes),
        "limits.request_bytes",
        format!("must be from {min} to {max}"),
    );
    problems.require(
        settings.in_flight_bytes >= settings.request_bytes,
        "limits.in_flight_bytes",
        "must be at least limits.request_bytes, or the largest request never fits",
    );

    problems.require(settings.idle_seconds > 0, "limits.idle_seconds", "must be at least 1");
    problems.require(settings.stop_seconds > 0, "limits.stop_seconds", "must be at least 1");
    problems.require(config.maintenance_interval_ms > 0, "maintenance_interval_ms", "must be at least 1");
}

fn check_transactions(config: &Config, problems: &mut ConfigProblems) {
    let transactions = &config.transactions;
    problems.require(transactions.max_timeout_ms > 0, "transactions.max_timeout_ms", "must be at least 1");
    problems.require(transactions.id_expiration_ms > 0, "transactions.id_expiration_ms", "must be at least 1");
}

fn check_groups(config: &Config, problems: &mut ConfigProblems) {
    let groups = &config.groups;
    problems.require(groups.max_size > 0, "groups.max_size", "must be at least 1");
    problems.require(
        groups.min_session_timeout_ms <= groups.max_session_timeout_ms,
        "groups.min_session_timeout_ms",
        "must not be above groups.max_session_timeout_ms",
    );
    problems.require(groups.offsets_retention_minutes > 0, "groups.offsets_retention_minutes", "must be at least 1");
    let interval = groups.offsets_retention_check_interval_ms;
    problems.require(interval > 0, "groups.offsets_retention_check_interval_ms", "must be at least 1");
}

fn check_consumer_groups(config: &Config, problems: &mut ConfigProblems) {
    let groups = &config.groups;
    problems.require(groups.consumer_max_size > 0, "groups.consumer_max_size", "must be at least 1");

    let interval = groups.consumer_heartbeat_interval_ms;
    problems.require(interval > 0, "groups.consumer_heartbeat_interval_ms", "must be at least 1");
    problems.require(
        interval < groups.consumer_session_timeout_ms,
        "groups.consumer_heartbeat_interval_ms",
        "must be below groups.consumer_session_timeout_ms, or sessions time out between heartbeats",
    );

    let refresh_ms = groups.consumer_regex_refresh_interval_ms;
    problems.require(refresh_ms >= 10_000, "groups.consumer_regex_refresh_interval_ms", "must be at least 10000");

    let assignors = &groups.consumer_assignors;
    problems.require(!assignors.is_empty(), "groups.consumer_assignors", "must not be empty: groups need an assignor");
    for name in assignors {
        let sentence = format!("contains the unknown assignor {name:?}; valid values are \"uniform\" and \"range\"");
        problems.require(Assignor::parse(name).is_some(), "groups.consumer_assignors", sentence);
    }
}

fn check_topic_defaults(config: &Config, problems: &mut ConfigProblems) {
    for (name, value) in &config.topic_defaults {
        let key = format!("topic_defaults.{name}");
        if topic_config::find(name).is_none() {
            let nearest = TOPIC_CONFIGS.iter().min_by_key(|definition| strsim::osa_distance(definition.name, name));
            let hint = nearest.map(|definition| format!("; did you mean `{}`?", definition.name)).unwrap_or_default();
            problems.report(&key, format!("is not a topic config{hint}"));
        } else if name == topic_config::acknowledge::NAME {
            problems.report(&key, "cannot be set here; set `cluster.acknowledge` instead");
        } else if let Err(message) = topic_config::validate(name, value) {
            problems.report(&key, format!("is refused: {message}"));
        }
    }

    // Check the combination of the defaults, as it applies to a topic without configs of its own.
    let no_configs = Default::default();
    let defaults = TopicDefaults { file: &config.topic_defaults, dynamic: &no_configs };
    if let Err(message) = topic_config::validate_together(&no_configs, &defaults) {
        problems.report("topic_defaults", format!("is refused: {message}"));
    }
}
