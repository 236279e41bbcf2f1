//! Checks of settings that types cannot express.

use std::collections::HashSet;
use std::net::{IpAddr, SocketAddr};

use lockgate_auth::mapping::MappingRules;
use lockgate_bucket::ClusterUrl;
use lockgate_catalog::group_config::Assignor;
use lockgate_catalog::topic_config::{self, TOPIC_CONFIGS, TopicDefaults};
use lockgate_common::limits;
use tracing_subscriber::EnvFilter;

use super::limits::{MAX_DELETION_GRACE_MS, MAX_REVISION_BYTES, MAX_SUBNET_ZONES, MAX_ZONE_SUBNETS};
use super::load::SettingOrigins;
use super::{AUTO, ClientCertificates, ClusterSettings, Config, ListenerSettings, SaslMechanism};

/// All problems, as sentences that begin with the place and the key.
pub(super) fn find_problems(config: &Config, origin: &SettingOrigins) -> Vec<String> {
    let mut found = ConfigProblems { origin, sentences: Vec::new() };
    check_paths(config, &mut found);
    if !found.sentences.is_empty() {
        return found.sentences;
    }

    check_general(config, &mut found);
    for (index, listener) in config.listeners.iter().enumerate() {
        check_security(&format!("listeners.{index}"), listener, &mut found);
        check_addresses(index, listener, &config.listeners[..index], &mut found);
    }

    check_cluster(config, &mut found);
    check_zone_subnets(config, &mut found);
    super::tokens::check(config, &mut found);
    check_http(config, &mut found);
    config.console.check(&mut found);
    check_schema_registry(config, &mut found);

    for (key, sentence) in super::kerberos::problems(config) {
        found.report(key, sentence);
    }
    for (name, credential) in &config.mirror_credentials {
        for (key, sentence) in credential.problems(name) {
            found.report(&key, sentence);
        }
    }

    check_limits(config, &mut found);
    super::share_groups::check(&config.share_groups, &mut found);
    check_topic_defaults(config, &mut found);

    found.sentences
}

pub(super) struct ConfigProblems<'a> {
    origin: &'a SettingOrigins,
    sentences: Vec<String>,
}

impl ConfigProblems<'_> {
    /// Adds a problem. `sentence` continues after the setting's key.
    fn report(&mut self, key: &str, sentence: impl AsRef<str>) {
        self.sentences.push(format!("{} {}", self.origin.describe(key), sentence.as_ref()));
    }

    pub(super) fn require(&mut self, is_valid: bool, key: &str, sentence: impl AsRef<str>) {
        if !is_valid {
            self.report(key, sentence);
        }
    }
}

/// Refuses PEM text in place of a file's path, before other checks print the path and thereby a private key.
fn check_paths(config: &Config, found: &mut ConfigProblems) {
    for (key, path) in config.files() {
        let is_pem = path.to_string_lossy().contains("-----BEGIN");
        found.require(!is_pem, &key, "contains PEM text; write that to a file, and put the file's path here");
    }
}

fn check_general(config: &Config, found: &mut ConfigProblems) {
    found.require(!config.data.as_os_str().is_empty(), "data", "must not be empty");
    found.require(config.node_id >= 0, "node_id", "must not be negative");
    if let Some(revision) = &config.revision {
        let is_valid = revision.len() <= MAX_REVISION_BYTES && !revision.contains(char::is_control);
        found.require(is_valid, "revision", format!("must be one line of at most {MAX_REVISION_BYTES} bytes"));
    }
    let sentence = format!("must have at most {} bytes", limits::HOST_NAME);
    found.require(config.machine.len() <= limits::HOST_NAME, "machine", sentence);

    for name in &config.certificate_names {
        // A host name is checked with an arbitrary port.
        let is_name =
            name.parse::<IpAddr>().is_ok() || host_and_port(&format!("{}:1", name.trim_start_matches("*."))).is_ok();
        found.require(
            is_name,
            "certificate_names",
            format!("contains {name:?}, which is not a valid host name or address"),
        );
    }

    let partitions = 1..=limits::PARTITIONS_PER_TOPIC;
    let most = limits::PARTITIONS_PER_TOPIC;
    found.require(
        partitions.contains(&config.default_partitions),
        "default_partitions",
        format!("must be from 1 to {most}"),
    );
    found.require(
        config.topic_deletion_grace_ms <= MAX_DELETION_GRACE_MS,
        "topic_deletion_grace_ms",
        format!("must be at most {MAX_DELETION_GRACE_MS}, which is a year"),
    );

    for user in &config.super_users {
        let named = user.strip_prefix("User:").is_some_and(|name| !name.is_empty() && name != "*");
        found.require(named, "super_users", format!("contains {user:?}, which does not have the form User:name"));
    }
    found.require(!config.listeners.is_empty(), "listeners", "must not be empty: clients need a listener");

    let filter = EnvFilter::builder().parse(&config.log.level);
    if let Err(error) = filter {
        found.report("log.level", format!("is not a valid level or filter: {error}"));
    }
    for (key, sentence) in super::log::bucket_problems(config) {
        found.report(key, sentence);
    }
}

fn check_security(section: &str, listener: &ListenerSettings, found: &mut ConfigProblems) {
    let key = |name: &str| format!("{section}.{name}");
    let named = !listener.name.is_empty()
        && listener.name.bytes().all(|byte| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'_'));
    found.require(named, &key("name"), "must consist of ASCII letters, digits, '-' and '_'");

    if listener.protocol.sasl() && listener.mechanisms.is_empty() {
        found.report(&key("mechanisms"), "must not be empty on a listener with SASL");
    }
    let repeated =
        (1..listener.mechanisms.len()).any(|at| listener.mechanisms[..at].contains(&listener.mechanisms[at]));
    found.require(!repeated, &key("mechanisms"), "contains a duplicate mechanism");

    let has_tls = listener.protocol.tls();
    let has_ca_file = listener.client_ca_file.is_some();
    if listener.client_certificates != ClientCertificates::None {
        found.require(has_tls, &key("client_certificates"), "needs a protocol with TLS: SASL_SSL or SSL");
        found.require(
            has_ca_file,
            &key("client_ca_file"),
            "is missing; client certificates need the authorities that sign them",
        );
    } else if has_ca_file {
        found
            .report(&key("client_ca_file"), "has no effect unless client_certificates is \"optional\" or \"required\"");
    }

    if listener.client_crl_file.is_some() {
        found.require(has_ca_file, &key("client_crl_file"), "has no effect without client_ca_file");
    }
    if let Err(error) = MappingRules::parse(&listener.principal_mapping_rules) {
        found.report(&key("principal_mapping_rules"), format!("cannot be used: {error}"));
    }

    let has_key_file = listener.key_file.is_some();
    if listener.certificate_file.is_some() {
        found.require(has_key_file, &key("key_file"), "is missing; certificate_file needs its private key");
        found.require(has_tls, &key("certificate_file"), "needs a protocol with TLS: SASL_SSL or SSL");
    } else if has_key_file {
        found.report(&key("certificate_file"), "is missing; key_file needs its certificate");
    }
}

fn check_zone_subnets(config: &Config, found: &mut ConfigProblems) {
    let subnets = &config.cluster.zone_subnets;
    let key = "cluster.zone_subnets";
    if subnets.len() > MAX_ZONE_SUBNETS {
        return found.report(key, format!("has {} entries; the limit is {MAX_ZONE_SUBNETS}", subnets.len()));
    }

    let zones = subnets.iter().map(|subnet| &subnet.zone).collect::<HashSet<_>>().len();
    found.require(zones <= MAX_SUBNET_ZONES, key, format!("has {zones} zones; the limit is {MAX_SUBNET_ZONES}"));

    for (index, subnet) in subnets.iter().enumerate() {
        if let Some(other) = subnets[..index].iter().find(|other| other.conflicts_with(subnet)) {
            found.report(key, format!("has a subnet in two zones: {other} and {subnet}"));
        }
    }
}

fn check_cluster(config: &Config, found: &mut ConfigProblems) {
    let cluster = &config.cluster;
    let Some(url) = &cluster.url else { return };
    if let Err(error) = url.parse::<ClusterUrl>() {
        found.report("cluster.url", format!("cannot be used: {error}"));
    }

    check_cluster_address(config, url, found);
    check_cluster_placement(cluster, url, found);
    check_cluster_times(cluster, found);
    check_cluster_tuning(cluster, found);
}

/// Checks the address at which other brokers connect.
fn check_cluster_address(config: &Config, url: &str, found: &mut ConfigProblems) {
    let cluster = &config.cluster;
    match &cluster.advertised {
        None if cluster.bind.ip().is_loopback() && !url.starts_with("file:") => found.report(
            "cluster.advertised",
            format!(
                "is missing; brokers on other machines cannot connect to {}, so set `bind`, too",
                cluster.bind.ip()
            ),
        ),
        Some(advertised) if advertised == AUTO => {
            found.require(cluster.bind.port() != 0, "cluster.bind", "needs a port, since `advertised` is \"auto\"");
        }
        Some(advertised) => {
            if let Err(problem) = host_and_port(advertised) {
                found.report("cluster.advertised", problem);
            }
        }
        None => found.require(
            !cluster.bind.ip().is_unspecified(),
            "cluster.advertised",
            format!("is missing; {} cannot be advertised to other brokers", cluster.bind.ip()),
        ),
    }

    for listener in &config.listeners {
        let bound = format!("{} conflicts with listener `{}` on {}", cluster.bind, listener.name, listener.bind);
        found.require(!collide(cluster.bind, listener.bind), "cluster.bind", bound);
    }
}

fn check_cluster_placement(cluster: &ClusterSettings, url: &str, found: &mut ConfigProblems) {
    found.require(cluster.node_id.is_none_or(|id| id >= 0), "cluster.node_id", "must not be negative");
    let most = limits::SHARDS;
    found.require((1..=most).contains(&cluster.shards), "cluster.shards", format!("must be from 1 to {most}"));
    found.require(cluster.zone.len() <= limits::HOST_NAME, "cluster.zone", "is too long for a name");

    let in_cloud = !url.starts_with("file:");
    found.require(
        in_cloud || cluster.zone != AUTO,
        "cluster.zone",
        "can be \"auto\" only with a cluster in a cloud's bucket",
    );
    let on_aws = url.starts_with("s3:");
    found.require(
        on_aws || cluster.auto_scaling_group.is_none(),
        "cluster.auto_scaling_group",
        "needs a cluster on s3://",
    );

    for server in &cluster.bootstrap_servers {
        let sentence = format!("contains {server:?}, which does not have the form host:port");
        found.require(host_and_port(server).is_ok(), "cluster.bootstrap_servers", sentence);
    }
}

fn check_cluster_times(cluster: &ClusterSettings, found: &mut ConfigProblems) {
    found.require(
        (1..=10_000).contains(&cluster.flush_interval_ms),
        "cluster.flush_interval_ms",
        "must be from 1 to 10000; producers wait for it",
    );
    found.require(
        cluster.journal_wait_ms.is_none_or(|wait| wait >= 1_000),
        "cluster.journal_wait_ms",
        "must be at least 1000; leave it out to wait without a limit",
    );
    found.require(
        (1_500..=6_000).contains(&cluster.suspect_after_ms),
        "cluster.suspect_after_ms",
        "must be from 1500 to 6000; a broker that is silent for 6 s counts as failed in any case",
    );

    let interval = cluster.backup_interval_ms;
    let retention = cluster.backup_retention_ms;
    found.require(interval == 0 || interval >= 1_000, "cluster.backup_interval_ms", "must be 0, or at least 1000");
    found.require(
        lockgate_common::limits::RESTORE_POINT_RETENTION_MS.contains(&retention)
            && (interval == 0 || (1..=80).contains(&(retention / interval))),
        "cluster.backup_retention_ms",
        "must be from 1000 to 366 days, and from 1 to 80 times `cluster.backup_interval_ms`; a cluster keeps at most 100 restore points",
    );
}

fn check_cluster_tuning(cluster: &ClusterSettings, found: &mut ConfigProblems) {
    let replay = 1 << 10..=64 << 20;
    found.require(
        replay.contains(&cluster.replay_bytes),
        "cluster.replay_bytes",
        "must be from 1024 to 67108864 (64 MiB)",
    );
    found.require(cluster.buffer_bytes >= 16 << 20, "cluster.buffer_bytes", "must be at least 16777216 (16 MiB)");
    found.require(cluster.journal_bytes >= 16 << 20, "cluster.journal_bytes", "must be at least 16777216 (16 MiB)");
    let is_average = (1_000..=3_600_000).contains(&cluster.auto_average_ms);
    found.require(is_average, "cluster.auto_average_ms", "must be from 1000 to 3600000");
    found.require(cluster.garbage_age_ms >= 1_000, "cluster.garbage_age_ms", "must be at least 1000");
}

fn check_addresses(
    index: usize,
    listener: &ListenerSettings,
    earlier: &[ListenerSettings],
    found: &mut ConfigProblems,
) {
    let key = |name: &str| format!("listeners.{index}.{name}");
    if let Some(advertised) = listener.advertised.as_deref().filter(|advertised| *advertised != AUTO) {
        if let Err(problem) = host_and_port(advertised.strip_prefix("*.").unwrap_or(advertised)) {
            found.report(&key("advertised"), problem);
        }
    } else {
        found.require(
            listener.advertised.is_some() || !listener.bind.ip().is_unspecified(),
            &key("advertised"),
            format!("is missing; {} cannot be advertised to clients", listener.bind.ip()),
        );
    }

    if let Some(domain) = listener.domain() {
        // Clients refuse a wildcard directly below a top-level domain, and Java sends no server name with an underscore.
        let has_valid_labels = domain
            .split('.')
            .all(|label| !label.is_empty() && label.bytes().all(|it| it.is_ascii_alphanumeric() || it == b'-'));
        let is_name = domain.contains('.') && has_valid_labels && domain.parse::<IpAddr>().is_err();
        found.require(is_name, &key("advertised"), "must have a domain such as kafka.example.com after `*.`");
        let sentence = "with `*.` needs a protocol with TLS, whose server name tells the brokers apart";
        found.require(listener.protocol.tls(), &key("advertised"), sentence);
    }

    let is_usable = listener.proxy_protocol_from.is_empty() || listener.protocol.tls();
    found.require(is_usable, &key("proxy_protocol_from"), "needs a protocol with TLS: SASL_SSL or SSL");

    for (other_index, other) in earlier.iter().enumerate() {
        let taken = format!("is also the name of listener {other_index}");
        found.require(listener.name != other.name, &key("name"), taken);
        let bound = format!("{} conflicts with listener `{}` on {}", listener.bind, other.name, other.bind);
        found.require(!collide(listener.bind, other.bind), &key("bind"), bound);
    }
}

/// Whether the addresses cannot both be bound. Port 0 never collides, since the system selects a free port.
fn collide(one: SocketAddr, other: SocketAddr) -> bool {
    let same_family = one.is_ipv4() == other.is_ipv4();
    // A listener on [::] also accepts IPv4.
    let takes_all = |address: IpAddr| address.is_unspecified() && (same_family || address.is_ipv6());
    one.port() != 0
        && one.port() == other.port()
        && (one.ip() == other.ip() || takes_all(one.ip()) || takes_all(other.ip()))
}

/// Splits `host:port`. IPv6 addresses have brackets.
pub fn host_and_port(text: &str) -> Result<(&str, u16), String> {
    let form = || format!("{text:?} does not have the form host:port");
    let (host, port) = text.rsplit_once(':').ok_or_else(form)?;
    let port = port.parse::<u16>().ok().filter(|port| *port != 0).ok_or_else(form)?;

    let host = match host.strip_prefix('[') {
        Some(inner) => {
            let inner = inner.strip_suffix(']').ok_or_else(form)?;
            inner.parse::<std::net::Ipv6Addr>().map_err(|_| form())?;
            inner
        }
        None => host,
    };

    let bracketed = text.starts_with('[');
    let is_plain = host.bytes().all(|byte| byte.is_ascii_alphanumeric() || matches!(byte, b'.' | b'-' | b'_'));
    if host.is_empty() || host.len() > limits::HOST_NAME || (!bracketed && !is_plain) {
        return Err(form());
    }
    if host.parse::<IpAddr>().is_ok_and(|address| address.is_unspecified()) {
        return Err(format!("{text:?} is not an address that clients can connect to"));
    }
    Ok((host, port))
}

fn check_http(config: &Config, found: &mut ConfigProblems) {
    let http = &config.http;
    if !http.enabled {
        return;
    }

    if !http.bind.ip().is_loopback() {
        found.require(http.tls, "http.tls", format!("must be true, since {} is not loopback", http.bind));
        // A cluster has a token in its bucket.
        let has_token = http.token_file.is_some() || config.cluster.url.is_some();
        found.require(
            has_token,
            "http.token_file",
            format!("is missing, and needed since {} is not loopback", http.bind),
        );
    }

    for listener in &config.listeners {
        let bound = format!("{} conflicts with listener `{}` on {}", http.bind, listener.name, listener.bind);
        found.require(!collide(http.bind, listener.bind), "http.bind", bound);
    }
}

fn check_schema_registry(config: &Config, found: &mut ConfigProblems) {
    let Some(own) = config.schema_registry.listener() else { return };
    check_security("schema_registry", &own, found);

    let fits_http =
        own.mechanisms.iter().all(|mechanism| matches!(mechanism, SaslMechanism::Plain | SaslMechanism::OauthBearer));
    found.require(
        fits_http,
        "schema_registry.mechanisms",
        "accepts only PLAIN and OAUTHBEARER; PLAIN checks the passwords of SCRAM users",
    );

    let mut others: Vec<_> = config.listeners.iter().map(|listener| listener.bind).collect();
    if config.http.enabled {
        others.push(config.http.bind);
    }
    if config.cluster.url.is_some() {
        others.push(config.cluster.bind);
    }
    for other in others {
        found.require(
            !collide(own.bind, other),
            "schema_registry.bind",
            format!("{} conflicts with the listener on {other}", own.bind),
        );
    }
}

fn check_limits(config: &Config, found: &mut ConfigProblems) {
    let limits = &config.limits;
    found.require(limits.connections > 0, "limits.connections", "must be at least 1");
    found.require(limits.connections_per_address > 0, "limits.connections_per_address", "must be at least 1");

    let least = limits::FRAME_BEFORE_AUTHENTICATION;
    let most = limits::REQUEST_BYTES_CEILING;
    found.require(
        (least..=most).contains(&limits.request_bytes),
        "limits.request_bytes",
        format!("must be from {least} to {most}"),
    );
    found.require(
        limits.in_flight_bytes >= limits.request_bytes,
        "limits.in_flight_bytes",
        "must be at least limits.request_bytes, or the largest request never fits",
    );

    found.require(limits.idle_seconds > 0, "limits.idle_seconds", "must be at least 1");
    found.require(limits.stop_seconds > 0, "limits.stop_seconds", "must be at least 1");
    found.require(config.maintenance_interval_ms > 0, "maintenance_interval_ms", "must be at least 1");

    let transactions = &config.transactions;
    found.require(transactions.max_timeout_ms > 0, "transactions.max_timeout_ms", "must be at least 1");
    found.require(transactions.id_expiration_ms > 0, "transactions.id_expiration_ms", "must be at least 1");

    let groups = &config.groups;
    found.require(groups.max_size > 0, "groups.max_size", "must be at least 1");
    found.require(
        groups.min_session_timeout_ms <= groups.max_session_timeout_ms,
        "groups.min_session_timeout_ms",
        "must not be above groups.max_session_timeout_ms",
    );
    found.require(groups.offsets_retention_minutes > 0, "groups.offsets_retention_minutes", "must be at least 1");
    let interval = groups.offsets_retention_check_interval_ms;
    found.require(interval > 0, "groups.offsets_retention_check_interval_ms", "must be at least 1");
    check_consumer_groups(config, found);
}

fn check_consumer_groups(config: &Config, found: &mut ConfigProblems) {
    let groups = &config.groups;
    found.require(groups.consumer_max_size > 0, "groups.consumer_max_size", "must be at least 1");

    let interval = groups.consumer_heartbeat_interval_ms;
    found.require(interval > 0, "groups.consumer_heartbeat_interval_ms", "must be at least 1");
    found.require(
        interval < groups.consumer_session_timeout_ms,
        "groups.consumer_heartbeat_interval_ms",
        "must be below groups.consumer_session_timeout_ms, or sessions time out between heartbeats",
    );

    let refresh_ms = groups.consumer_regex_refresh_interval_ms;
    found.require(refresh_ms >= 10_000, "groups.consumer_regex_refresh_interval_ms", "must be at least 10000");

    let assignors = &groups.consumer_assignors;
    found.require(!assignors.is_empty(), "groups.consumer_assignors", "must not be empty: groups need an assignor");
    for name in assignors {
        let sentence = format!("contains the unknown assignor {name:?}; valid values are \"uniform\" and \"range\"");
        found.require(Assignor::parse(name).is_some(), "groups.consumer_assignors", sentence);
    }
}

fn check_topic_defaults(config: &Config, found: &mut ConfigProblems) {
    for (name, value) in &config.topic_defaults {
        let key = format!("topic_defaults.{name}");
        let nearest = TOPIC_CONFIGS.iter().min_by_key(|known| strsim::osa_distance(known.name, name));
        if topic_config::find(name).is_none() {
            let hint = nearest.map(|known| format!("; did you mean `{}`?", known.name)).unwrap_or_default();
            found.report(&key, format!("is not a topic config{hint}"));
        } else if name == topic_config::acknowledge::NAME {
            found.report(&key, "cannot be set here; set `cluster.acknowledge` instead");
        } else if let Err(message) = topic_config::validate(name, value) {
            found.report(&key, format!("is refused: {message}"));
        }
    }

    let none = Default::default();
    let defaults = TopicDefaults { file: &config.topic_defaults, dynamic: &none };
    if let Err(message) = topic_config::validate_together(&none, &defaults) {
        found.report("topic_defaults", format!("is refused: {message}"));
    }
}
