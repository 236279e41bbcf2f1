//! The attribute `connect` of the provider block.

use lockgate_client::Settings;
use lockgate_client::connect::{ConnectClient, ConnectSettings};
use lockgate_tfplugin::{Attribute, Field, Type, TypedValue, model};

use super::{ProviderConfig, block_settings, optional_text};

model! {
    pub(crate) struct ConnectConfig {
        urls: Field<Vec<Field<String>>>,
        username: Field<String>,
        password: Field<String>,
        ca_pem: Field<String>,
        client_cert_pem: Field<String>,
        client_key_pem: Field<String>,
        allow_plain_http: Field<bool>,
    }
}

pub(super) fn attribute() -> Attribute {
    let attributes = vec![
        Attribute::optional(
            "urls",
            Type::string_list(),
            "REST addresses of workers of one Connect cluster, which are tried in turn (`LOCKGATE_CONNECT_URLS`, separated by \
             commas).",
        ),
        optional_text("username", "The user for HTTP Basic authentication (`LOCKGATE_CONNECT_USERNAME`)."),
        optional_text("password", "That user's password (`LOCKGATE_CONNECT_PASSWORD`).").sensitive(),
        optional_text(
            "ca_pem",
            "The CA that signed the workers' certificates, as PEM text (`LOCKGATE_CONNECT_CA_PEM`). By default the CAs of this \
             machine.",
        ),
        optional_text("client_cert_pem", "A client certificate, as PEM text (`LOCKGATE_CONNECT_CLIENT_CERT_PEM`)."),
        optional_text("client_key_pem", "Its private key, as PEM text (`LOCKGATE_CONNECT_CLIENT_KEY_PEM`).")
            .sensitive(),
        Attribute::optional(
            "allow_plain_http",
            Type::Bool,
            "Allows `http://` to another machine without `ssh`, which shows the login and all secrets to the network.",
        ),
    ];

    Attribute::nested(
        "connect",
        attributes,
        "Kafka Connect, for `lockgate_connector`. It is reached through `ssh` if that is set.",
    )
}

#[derive(Clone, Debug, Default)]
pub(crate) enum ConnectSetup {
    #[default]
    SettingsUnknown,
    Invalid {
        problem: String,
    },
    Ready(Box<ConnectClient>),
}

impl ConnectSetup {
    pub(crate) fn into_client(self) -> Result<ConnectClient, String> {
        match self {
            Self::SettingsUnknown => Err("The provider's configuration is not known.".to_owned()),
            Self::Invalid { problem } => Err(problem),
            Self::Ready(client) => Ok(*client),
        }
    }
}

/// Creates the client from the provider block. Settings that the block leaves out are taken from the environment.
pub(crate) fn connect_setup(config: &ProviderConfig, env: impl Fn(&str) -> Option<String>) -> ConnectSetup {
    let settings_are_known =
        config.connect.is_wholly_known() && config.ssh.is_wholly_known() && config.cluster.is_wholly_known();
    if !settings_are_known {
        return ConnectSetup::SettingsUnknown;
    }
    match connect_client(config, env) {
        Ok(client) => ConnectSetup::Ready(Box::new(client)),
        Err(problem) => ConnectSetup::Invalid { problem },
    }
}

fn connect_client(config: &ProviderConfig, env: impl Fn(&str) -> Option<String>) -> Result<ConnectClient, String> {
    let block = config.connect.known().cloned().unwrap_or_default();
    let settings = connect_settings(&block, &env)?;

    // The cluster's settings include the SSH tunnel, through which Kafka Connect is reached too.
    let env_settings = Settings::from_env(&env).map_err(|error| error.to_string())?;
    let cluster_settings = block_settings(config).or(env_settings).map_err(|error| error.to_string())?;
    ConnectClient::new(settings, &cluster_settings).map_err(|error| error.to_string())
}

/// Combines the attribute `connect` with the `LOCKGATE_CONNECT_` environment variables.
fn connect_settings(block: &ConnectConfig, env: &impl Fn(&str) -> Option<String>) -> Result<ConnectSettings, String> {
    let field_or_env = |field: &Field<String>, variable| match field.known() {
        Some(value) => Some(value.clone()),
        None => env(variable).filter(|value| !value.is_empty()),
    };

    let password = field_or_env(&block.password, "LOCKGATE_CONNECT_PASSWORD").unwrap_or_default();
    let certificate = field_or_env(&block.client_cert_pem, "LOCKGATE_CONNECT_CLIENT_CERT_PEM");
    let key = field_or_env(&block.client_key_pem, "LOCKGATE_CONNECT_CLIENT_KEY_PEM");
    if certificate.is_some() != key.is_some() {
        return Err("Set both connect.client_cert_pem and connect.client_key_pem, or neither.".to_owned());
    }

    let urls = match block.urls.known() {
        Some(urls) => urls.iter().filter_map(Field::known).cloned().collect(),
        None => {
            let list = env("LOCKGATE_CONNECT_URLS").unwrap_or_default();
            list.split(',').map(str::trim).filter(|url| !url.is_empty()).map(str::to_owned).collect()
        }
    };

    Ok(ConnectSettings {
        urls,
        user_and_password: field_or_env(&block.username, "LOCKGATE_CONNECT_USERNAME")
            .map(|user| (user, password.into())),
        ca_pem: field_or_env(&block.ca_pem, "LOCKGATE_CONNECT_CA_PEM"),
        client_cert_and_key_pem: certificate.zip(key.map(Into::into)),
        allow_plain_http: block.allow_plain_http.is_true(),
    })
}
