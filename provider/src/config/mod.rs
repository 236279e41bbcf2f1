//! The provider block: its schema, and how it is combined with environment variables into connection settings.

mod aws;
mod cluster_connector;
mod connect;
mod sasl;

use std::time::Duration;

use lockgate_client::{
    AdminUser, HostKeyPolicy, Secret, Settings, SshAddress, SshSettings, SshTunnel, TlsSettings, names_sasl_plaintext,
};
use lockgate_common::duration;
use lockgate_tfplugin::{Attribute, AttributePath, Diagnostic, Diagnostics, Field, Schema, Type, TypedValue, model};

use self::aws::AwsConfig;
pub(crate) use self::cluster_connector::SettingsConnector;
use self::connect::ConnectConfig;
pub(crate) use self::connect::{ConnectSetup, connect_setup};
use self::sasl::SaslConfig;
use crate::password::password_from_file_warning;
use crate::session::ConnectionTimeouts;

/// It holds even if `timeouts.connect` allows more for the whole cluster.
const MAX_CONNECT_TIME_PER_SERVER: Duration = Duration::from_secs(10);

model! {
    pub struct ProviderConfig {
        cluster: Field<String>,
        listener: Field<String>,
        bootstrap_servers: Field<Vec<Field<String>>>,
        tls: Field<TlsConfig>,
        sasl: Field<SaslConfig>,
        ssh: Field<SshConfig>,
        aws: Field<AwsConfig>,
        connect: Field<ConnectConfig>,
        timeouts: Field<TimeoutConfig>,
    }
}

model! {
    pub(crate) struct TlsConfig {
        ca_pem: Field<String>,
        ca_file: Field<String>,
        system_ca: Field<bool>,
        client_cert_pem: Field<String>,
        client_cert_file: Field<String>,
        client_key_pem: Field<String>,
        client_key_file: Field<String>,
        server_name: Field<String>,
    }
}

model! {
    pub(crate) struct SshConfig {
        host: Field<String>,
        private_key: Field<String>,
        private_key_file: Field<String>,
        passphrase: Field<String>,
        host_key: Field<String>,
        known_hosts_file: Field<String>,
        jump_hosts: Field<Vec<Field<String>>>,
    }
}

model! {
    pub(crate) struct TimeoutConfig {
        connect: Field<String>,
        ready: Field<String>,
    }
}

pub(crate) fn schema() -> Schema {
    Schema::new(
        "Topics, ACLs, users and quotas of a Lockgate cluster, or of Apache Kafka 2.8 or later. Name the cluster by its URL, or by \
         its servers with `tls` and `sasl`. Settings that the block leaves out are taken from environment variables.",
        vec![
            optional_text(
                "cluster",
                "The cluster's URL (`LOCKGATE_CLUSTER`): `s3://bucket/prefix`, `az://account/container/prefix` or \
                 `gs://bucket/prefix` for a cluster on object storage, `file://` and the absolute path of its data folder for \
                 a broker on this machine. The provider finds CA, addresses and credentials there, with \
                 [your cloud credentials](guides/cloud-credentials.md). A CA in `tls` replaces the one there. With `sasl` or a \
                 client certificate, the provider logs in with that, and reads only `public/`.",
            ),
            optional_text(
                "listener",
                "The listener under `cluster` whose addresses and CA are used (`LOCKGATE_LISTENER`). Default: the first one in \
                 `public/cluster.json`.",
            ),
            Attribute::optional(
                "bootstrap_servers",
                Type::string_list(),
                "Bootstrap servers, each as `host:port` (`LOCKGATE_BOOTSTRAP_SERVERS`, separated by commas). Can be set \
                 together with `cluster`, to reach its brokers at other addresses.",
            ),
            Attribute::nested(
                "tls",
                tls_attributes(),
                "TLS settings. Without `cluster`, `sasl` needs them, unless the servers are written as \
                 `SASL_PLAINTEXT://host:port`.",
            ),
            sasl::attribute(),
            Attribute::nested(
                "ssh",
                ssh_attributes(),
                "SSH host through which the provider reaches all brokers, for clusters in a private network. The host \
                 resolves their names, so no address has to change. What is not set here is taken from `~/.ssh/config` \
                 and the SSH agent, as `ssh` does. Files and buckets under `cluster` are reached directly.",
            ),
            aws::attribute(),
            connect::attribute(),
            Attribute::nested("timeouts", timeout_attributes(), "How long the provider tries to connect."),
        ],
    )
}

pub(crate) fn optional_text(name: &'static str, description: &'static str) -> Attribute {
    Attribute::optional(name, Type::String, description)
}

fn tls_attributes() -> Vec<Attribute> {
    vec![
        optional_text(
            "ca_pem",
            "The CA that signed the brokers' certificates, as PEM text (`LOCKGATE_TLS_CA_PEM`). Without `cluster`, `tls` \
             needs it, `ca_file` or `system_ca`.",
        ),
        optional_text("ca_file", "Path of a PEM file with that CA, instead of `ca_pem` (`LOCKGATE_TLS_CA_FILE`)."),
        Attribute::optional(
            "system_ca",
            Type::Bool,
            "Trusts the authorities of this machine instead of a CA, for brokers with public certificates such as Amazon MSK \
             (`LOCKGATE_TLS_SYSTEM_CA`).",
        ),
        optional_text(
            "client_cert_pem",
            "Client certificate, as PEM text, for brokers that ask for one (`LOCKGATE_TLS_CLIENT_CERT_PEM`).",
        ),
        optional_text(
            "client_cert_file",
            "Path of a PEM file with that certificate, instead of `client_cert_pem` (`LOCKGATE_TLS_CLIENT_CERT_FILE`).",
        ),
        optional_text("client_key_pem", "Key of the client certificate, as PEM text (`LOCKGATE_TLS_CLIENT_KEY_PEM`).")
            .sensitive(),
        optional_text(
            "client_key_file",
            "Path of a PEM file with that key, instead of `client_key_pem` (`LOCKGATE_TLS_CLIENT_KEY_FILE`).",
        ),
        optional_text(
            "server_name",
            "The name in the brokers' certificates, when it is not the host that the provider connects to \
             (`LOCKGATE_TLS_SERVER_NAME`).",
        ),
    ]
}

fn ssh_attributes() -> Vec<Attribute> {
    vec![
        optional_text(
            "host",
            "The host as `user@host:port` or as a name in `~/.ssh/config` (`LOCKGATE_SSH`). User and port are optional.",
        ),
        optional_text("private_key", "Private key, as text (`LOCKGATE_SSH_PRIVATE_KEY`).").sensitive(),
        optional_text(
            "private_key_file",
            "Path of a file with the private key, instead of `private_key` (`LOCKGATE_SSH_PRIVATE_KEY_FILE`). Default: the keys \
             that `ssh` would use.",
        ),
        optional_text("passphrase", "Passphrase of the private key, if it is encrypted (`LOCKGATE_SSH_PASSPHRASE`).")
            .sensitive(),
        optional_text(
            "host_key",
            "The host's public key, such as `ssh-ed25519 AAAA…` (`LOCKGATE_SSH_HOST_KEY`). Default: the key must be in a \
             `known_hosts` file.",
        ),
        optional_text(
            "known_hosts_file",
            "Path of a file with the keys of known hosts, instead of those that `ssh` reads \
             (`LOCKGATE_SSH_KNOWN_HOSTS_FILE`).",
        ),
        Attribute::optional(
            "jump_hosts",
            Type::string_list(),
            "Jump hosts for `host`, the nearest first, in the same format. Their keys must be in a `known_hosts` file. \
             Default: `ProxyJump` in `~/.ssh/config`.",
        ),
    ]
}

fn timeout_attributes() -> Vec<Attribute> {
    vec![
        optional_text(
            "connect",
            "How long one attempt to connect to the cluster may take, such as `500ms`, `1m30s`, `2h` or `7d` \
             (`LOCKGATE_TIMEOUT_CONNECT`). Default `30s`.",
        ),
        optional_text(
            "ready",
            "How long an apply waits for the cluster to be ready, for example when the same apply creates it, \
             with the same units (`LOCKGATE_TIMEOUT_READY`). Default `20m`. Set it to a few seconds for a cluster that exists \
             already. An apply that only deletes waits at most 15 seconds. While an apply waits, the provider \
             says why, at once and every ten seconds: at the terminal or, without one, in Terraform's output (on Linux). Where \
             the system denies access to that output, `TF_LOG_PROVIDER=WARN` shows the same.",
        ),
    ]
}

pub(crate) enum ProviderSettings {
    /// The connection depends on a value that is known only after apply.
    Unknown,
    /// No cluster is configured, which is enough for resources that need none.
    WithoutCluster(ConnectionTimeouts),
    Known(Box<Settings>, ConnectionTimeouts),
}

/// Checks the provider block by itself, without the environment variables.
pub(crate) fn validate(config: &ProviderConfig) -> Diagnostics {
    let mut diagnostics = Diagnostics::new();
    if let Some(timeouts) = config.timeouts.known() {
        for (name, timeout) in [("connect", &timeouts.connect), ("ready", &timeouts.ready)] {
            if let Some(text) = timeout.as_str()
                && let Err(error) = parse_timeout(name, text)
            {
                diagnostics.push(error);
            }
        }
    }

    if let Some(sasl) = config.sasl.known() {
        for error in sasl.errors() {
            diagnostics.push(error);
        }
        let path = AttributePath::root("sasl").attribute("password");
        diagnostics.extend(password_from_file_warning(&sasl.password, path));
    }
    for error in invalid_ssh_hosts(config) {
        diagnostics.push(error);
    }
    if let Some(aws) = config.aws.known() {
        for error in aws.errors() {
            diagnostics.push(error);
        }
    }

    // `or` fails if the block has settings that exclude each other. It is called here only for that check.
    if config.cluster.is_wholly_known()
        && let Err(error) = block_settings(config).or(Settings::default())
    {
        let path = AttributePath::root("cluster");
        diagnostics.push(Diagnostic::error("Conflicting settings in the provider block", error.to_string()).at(path));
    }
    diagnostics
}

/// Combines the provider block with the environment.
pub(crate) fn settings(
    config: &ProviderConfig,
    env: impl Fn(&str) -> Option<String>,
) -> Result<ProviderSettings, Diagnostic> {
    let invalid = |sentence: String| Diagnostic::error("Invalid provider configuration", sentence);
    let timeouts = timeouts(config, &env)?;

    let ProviderConfig { cluster, listener, bootstrap_servers, tls, sasl, ssh, aws, connect: _, timeouts: _ } = config;
    let is_known = cluster.is_wholly_known()
        && listener.is_wholly_known()
        && bootstrap_servers.is_wholly_known()
        && tls.is_wholly_known()
        && sasl.is_wholly_known()
        && ssh.is_wholly_known()
        && aws.is_wholly_known();
    if !is_known {
        // The environment is no substitute for unknown values: it might name another cluster.
        return Ok(ProviderSettings::Unknown);
    }

    // An invalid SSH host must not be ignored, or the connections would bypass the tunnel.
    if let Some(error) = invalid_ssh_hosts(config).into_iter().next() {
        return Err(error);
    }
    if let Some(sasl) = sasl.known()
        && let Some(error) = sasl.errors().into_iter().next()
    {
        return Err(error);
    }

    let from_env = Settings::from_env(env).map_err(|e| invalid(e.to_string()))?;
    let settings = block_settings(config).or(from_env).map_err(|e| invalid(e.to_string()))?;
    if settings.is_empty() {
        return Ok(ProviderSettings::WithoutCluster(timeouts));
    }

    let client_settings = Settings {
        admin_user: AdminUser::Terraform,
        connect_timeout: Some(timeouts.connect.min(MAX_CONNECT_TIME_PER_SERVER)),
        ..settings
    };
    Ok(ProviderSettings::Known(Box::new(client_settings), timeouts))
}

/// Converts the provider block to the client's settings, and leaves out unknown values.
fn block_settings(config: &ProviderConfig) -> Settings {
    let text = |field: &Field<String>| field.known().cloned();
    let servers = config.bootstrap_servers.known();
    Settings {
        cluster: text(&config.cluster),
        listener: text(&config.listener),
        bootstrap_servers: servers.map(|servers| servers.iter().filter_map(text).collect()),
        allows_plaintext_login: servers.into_iter().flatten().any(|server| names_sasl_plaintext(server.text())),
        tls: config.tls.known().map(|tls| TlsSettings {
            ca_pem: text(&tls.ca_pem),
            ca_file: text(&tls.ca_file).map(Into::into),
            system_ca: tls.system_ca.is_true(),
            client_cert_pem: text(&tls.client_cert_pem),
            client_cert_file: text(&tls.client_cert_file).map(Into::into),
            client_key_pem: text(&tls.client_key_pem).map(Secret::from),
            client_key_file: text(&tls.client_key_file).map(Into::into),
            server_name: text(&tls.server_name),
        }),
        sasl: config.sasl.known().map(SaslConfig::settings),
        ssh: config.ssh.known().map(ssh_tunnel),
        aws: config.aws.known().map(AwsConfig::identity).unwrap_or_default(),
        ..Settings::default()
    }
}

fn ssh_tunnel(ssh: &SshConfig) -> SshTunnel {
    let address = |field: &Field<String>| field.as_str().and_then(|text| text.parse::<SshAddress>().ok());
    let text = |field: &Field<String>| field.known().cloned();
    SshTunnel {
        address: address(&ssh.host),
        settings: SshSettings {
            private_key: text(&ssh.private_key).map(Secret::from),
            private_key_file: text(&ssh.private_key_file).map(Into::into),
            passphrase: text(&ssh.passphrase).map(Secret::from),
            host_key: text(&ssh.host_key).map_or_else(HostKeyPolicy::default, HostKeyPolicy::Exactly),
            known_hosts_file: text(&ssh.known_hosts_file).map(Into::into),
            jump_hosts: ssh.jump_hosts.known().map(|hosts| hosts.iter().filter_map(address).collect()),
            ..SshSettings::default()
        },
    }
}

fn invalid_ssh_hosts(config: &ProviderConfig) -> Vec<Diagnostic> {
    let Some(ssh) = config.ssh.known() else { return Vec::new() };

    let path = AttributePath::root("ssh");
    let mut hosts = vec![(path.clone().attribute("host"), &ssh.host)];
    if let Some(jump_hosts) = ssh.jump_hosts.known() {
        for (index, host) in (0..).zip(jump_hosts) {
            hosts.push((path.clone().attribute("jump_hosts").index(index), host));
        }
    }

    let mut errors = Vec::new();
    for (path, host) in hosts {
        if let Some(host) = host.as_str()
            && let Err(reason) = host.parse::<SshAddress>()
        {
            errors.push(Diagnostic::error(format!("Invalid {path}"), format!("{reason}.")).at(path));
        }
    }
    errors
}

/// Takes each timeout from the block, or else from the environment. One that is unknown or not set gets its default.
fn timeouts(config: &ProviderConfig, env: &impl Fn(&str) -> Option<String>) -> Result<ConnectionTimeouts, Diagnostic> {
    let block = match &config.timeouts {
        Field::Null => TimeoutConfig::default(),
        Field::Unknown => TimeoutConfig { connect: Field::Unknown, ready: Field::Unknown },
        Field::Known(block) => block.clone(),
    };

    let defaults = ConnectionTimeouts::default();
    let connect = configured_timeout("connect", block.connect, "LOCKGATE_TIMEOUT_CONNECT", env)?;
    let ready = configured_timeout("ready", block.ready, "LOCKGATE_TIMEOUT_READY", env)?;
    Ok(ConnectionTimeouts {
        connect: connect.unwrap_or(defaults.connect),
        ready: ready.unwrap_or(defaults.ready),
        ..defaults
    })
}

/// Parses one timeout from its field, or from the environment variable if the field is null. Returns `None` if the field
/// is unknown, or if neither is set.
fn configured_timeout(
    name: &str,
    field: Field<String>,
    variable: &str,
    env: &impl Fn(&str) -> Option<String>,
) -> Result<Option<Duration>, Diagnostic> {
    let text = match field {
        Field::Known(text) => Some(text),
        Field::Unknown => None,
        Field::Null => env(variable).filter(|text| !text.is_empty()),
    };
    text.map(|text| parse_timeout(name, &text)).transpose()
}

fn parse_timeout(name: &str, text: &str) -> Result<Duration, Diagnostic> {
    parse_duration(text).map_err(|problem| {
        let path = AttributePath::root("timeouts").attribute(name);
        Diagnostic::error(format!("Invalid timeouts.{name}"), problem).at(path)
    })
}

/// Parses a time to wait, such as `500ms`, `10m` or `7d`.
pub(crate) fn parse_duration(text: &str) -> Result<Duration, String> {
    match duration::parse(text) {
        Ok(duration) if duration.is_zero() => Err(format!("{text:?} leaves no time to wait; write at least 1ms.")),
        Ok(duration) => Ok(duration),
        Err(error) => Err(format!("{text:?} is not a valid duration: {error}.")),
    }
}

#[cfg(test)]
mod tests;
