//! The provider block together with the environment.

use super::*;

fn no_env(_: &str) -> Option<String> {
    None
}

fn known_settings(config: &ProviderConfig, env: impl Fn(&str) -> Option<String>) -> (Settings, ConnectionTimeouts) {
    match settings(config, env).expect("valid settings") {
        ProviderSettings::Known(settings, timeouts) => (*settings, timeouts),
        ProviderSettings::Unknown | ProviderSettings::WithoutCluster(_) => panic!("{config:?} names a cluster"),
    }
}

#[test]
fn connect_urls_of_the_environment_keep_their_scheme() {
    let urls = "https://one.example:8083, https://two.example:8083";
    let setup =
        connect_setup(&ProviderConfig::default(), |name| (name == "LOCKGATE_CONNECT_URLS").then(|| urls.to_owned()));
    assert!(matches!(setup, ConnectSetup::Ready(_)), "{setup:?}");
}

#[test]
fn a_cluster_url_is_enough_and_selects_the_terraform_user() {
    let config = ProviderConfig { cluster: "file:///data".into(), ..ProviderConfig::default() };
    let (settings, timeouts) = known_settings(&config, no_env);
    assert_eq!(settings.cluster.as_deref(), Some("file:///data"));
    assert_eq!(settings.admin_user, AdminUser::Terraform);
    assert_eq!(timeouts, ConnectionTimeouts::default());
}

#[test]
fn the_connection_of_the_block_replaces_all_of_the_environments() {
    let env = |name: &str| {
        let value = match name {
            "LOCKGATE_CLUSTER" => "file:///env",
            "LOCKGATE_TIMEOUT_READY" => "3m",
            _ => return None,
        };
        Some(value.to_owned())
    };
    let servers = vec!["b1:9092".into()];
    let config = ProviderConfig { bootstrap_servers: servers.into(), ..ProviderConfig::default() };
    let (settings, timeouts) = known_settings(&config, env);
    assert_eq!((settings.cluster, timeouts.ready), (None, Duration::from_secs(180)));
    let (settings, _) = known_settings(&ProviderConfig::default(), env);
    assert_eq!(settings.cluster.as_deref(), Some("file:///env"));
}

#[test]
fn an_unknown_setting_is_not_replaced_by_the_environment() {
    let env = |name: &str| (name == "LOCKGATE_CLUSTER").then(|| "file:///env".to_owned());
    let tls = TlsConfig { ca_pem: Field::Unknown, ..TlsConfig::default() };
    let ssh = SshConfig { host: Field::Unknown, ..SshConfig::default() };
    for config in [
        ProviderConfig { cluster: Field::Unknown, ..ProviderConfig::default() },
        ProviderConfig { tls: Field::Known(tls), ..ProviderConfig::default() },
        ProviderConfig { ssh: Field::Known(ssh), ..ProviderConfig::default() },
    ] {
        assert!(matches!(settings(&config, env), Ok(ProviderSettings::Unknown)), "{config:?}");
    }
}

#[test]
fn the_ssh_host_goes_with_a_cluster_of_the_environment() {
    let env = |name: &str| match name {
        "LOCKGATE_CLUSTER" => Some("file:///env".to_owned()),
        "LOCKGATE_SSH_PRIVATE_KEY" => Some("key".to_owned()),
        _ => None,
    };
    let ssh = SshConfig {
        host: "admin@bastion".into(),
        jump_hosts: vec!["edge:2222".into()].into(),
        host_key: "ssh-ed25519 AAAA".into(),
        ..SshConfig::default()
    };
    let config = ProviderConfig { ssh: Field::Known(ssh), ..ProviderConfig::default() };
    let (settings, _) = known_settings(&config, env);
    let ssh = settings.ssh.expect("SSH settings");
    assert_eq!(settings.cluster.as_deref(), Some("file:///env"));
    assert_eq!(ssh.address, "admin@bastion".parse().ok());
    assert_eq!(ssh.settings.private_key, Some("key".into()));
    assert_eq!(ssh.settings.jump_hosts, "edge:2222".parse().ok().map(|host| vec![host]));
    assert_eq!(ssh.settings.host_key, HostKeyPolicy::Exactly("ssh-ed25519 AAAA".to_owned()));
}

#[test]
fn an_invalid_ssh_host_never_means_a_direct_connection() {
    let ssh = SshConfig {
        host: "bastion:port".into(),
        jump_hosts: vec!["edge".into(), "edge:port".into()].into(),
        ..SshConfig::default()
    };
    let config = ProviderConfig { cluster: "file:///d".into(), ssh: Field::Known(ssh), ..ProviderConfig::default() };
    let paths: Vec<_> = validate(&config).iter().filter_map(|d| d.path.as_ref().map(ToString::to_string)).collect();
    assert_eq!(paths, ["ssh.host", "ssh.jump_hosts[1]"]);
    assert!(settings(&config, no_env).is_err());
}

#[test]
fn a_block_without_a_cluster_is_valid() {
    let settings = settings(&ProviderConfig::default(), no_env);
    assert!(matches!(settings, Ok(ProviderSettings::WithoutCluster(_))));
}

#[test]
fn validation_finds_invalid_values_and_a_listener_without_a_url() {
    let sasl = SaslConfig { username: "u".into(), mechanism: "NTLM".into(), ..SaslConfig::default() };
    let timeouts = TimeoutConfig { ready: "ten minutes".into(), ..TimeoutConfig::default() };
    let config = ProviderConfig {
        listener: "company".into(),
        bootstrap_servers: vec!["b1:9092".into()].into(),
        sasl: Field::Known(sasl),
        timeouts: Field::Known(timeouts),
        ..ProviderConfig::default()
    };
    let diagnostics = validate(&config);
    let paths: Vec<_> = diagnostics.iter().map(|d| d.path.clone().expect("a path").to_string()).collect();
    assert_eq!(paths, ["timeouts.ready", "sasl.mechanism", "cluster"]);
}

#[test]
fn durations_need_a_number_and_a_unit() {
    assert_eq!(parse_duration("500ms"), Ok(Duration::from_millis(500)));
    assert_eq!(parse_duration("1h"), Ok(Duration::from_secs(3600)));
    assert_eq!(parse_duration("7d"), Ok(Duration::from_secs(604_800)));
    for invalid in ["", "30", "s", "0s", "10M", "99999999999999999h"] {
        assert!(parse_duration(invalid).is_err(), "{invalid}");
    }
}

#[test]
fn the_aws_identity_goes_with_a_cluster_of_the_environment() {
    use lockgate_client::ClusterUrl;
    use lockgate_client::bucket::{AwsIdentity, AwsRole};
    let env = |name: &str| (name == "LOCKGATE_CLUSTER").then(|| "s3://b/p".to_owned());
    let arn = "arn:aws:iam::1:role/deploy";
    let aws = AwsConfig { profile: "".into(), role_arn: arn.into(), external_id: "x".into(), ..AwsConfig::default() };
    let config = ProviderConfig { aws: Field::Known(aws), ..ProviderConfig::default() };
    assert!(validate(&config).is_empty());
    let role = AwsRole { arn: arn.to_owned(), external_id: Some("x".to_owned()), session_name: None };
    let url = "s3://b/p".parse::<ClusterUrl>().expect("a URL");
    let expected = url.with_aws_identity(AwsIdentity { profile: None, role: Some(role) });
    assert_eq!(known_settings(&config, env).0.cluster_url().expect("a URL"), Some(expected));

    let aws = AwsConfig { role_arn: Field::Unknown, external_id: "x".into(), ..AwsConfig::default() };
    let config = ProviderConfig { aws: Field::Known(aws), ..ProviderConfig::default() };
    assert!(validate(&config).is_empty());
    assert!(matches!(settings(&config, env), Ok(ProviderSettings::Unknown)));
}

#[test]
fn validation_finds_an_invalid_role_and_options_without_a_role() {
    for (aws, expected) in [
        (AwsConfig { role_arn: "deploy".into(), ..AwsConfig::default() }, "aws.role_arn"),
        (AwsConfig { session_name: "ci".into(), ..AwsConfig::default() }, "aws.session_name"),
    ] {
        let diagnostics = validate(&ProviderConfig { aws: Field::Known(aws), ..ProviderConfig::default() });
        let paths: Vec<_> = diagnostics.iter().map(|d| d.path.clone().expect("a path").to_string()).collect();
        assert_eq!(paths, [expected]);
    }
}
