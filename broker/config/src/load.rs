//! Loads a [`Config`] from a file and the environment. Every error is one sentence with the place and the key.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::fmt;
use std::path::{Path, PathBuf};

use lockgate_common::text;
use toml::{Table, Value};

use super::environment::apply_environment;
use super::{ClusterSettings, Config, HttpSettings, ListenerSettings, OauthBearerSettings, kafka_configs, validate};

/// The only section whose keys contain dots and are not fields of a struct.
pub(super) const TOPIC_DEFAULTS: &str = "topic_defaults";
/// In [`all_settings`], this name stands for the sections whose names the user chooses.
pub(super) const ANY_NAME: &str = "NAME";
/// The table of Kafka's settings and ours.
const KAFKA_SETTINGS_PAGE: &str = "https://github.com/lockgate/lockgate/blob/main/docs/server-properties.md";

/// All errors in the settings, one sentence each.
#[derive(Debug, thiserror::Error)]
pub struct ConfigError {
    pub problems: Vec<String>,
}

impl fmt::Display for ConfigError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.problems.join("\n"))
    }
}

impl From<String> for ConfigError {
    fn from(problem: String) -> Self {
        Self { problems: vec![problem] }
    }
}

/// Where each setting comes from, for error messages.
pub(super) struct SettingOrigins {
    file: Option<PathBuf>,
    /// The name of the variable that has set each key.
    pub(super) variables: BTreeMap<String, String>,
}

impl SettingOrigins {
    /// The beginning of a sentence about a setting, with its place.
    pub(super) fn describe(&self, key: &str) -> String {
        for (set_key, variable) in &self.variables {
            let is_in_section = set_key.strip_prefix(key).is_some_and(|rest| rest.starts_with('.'));
            if set_key == key || is_in_section {
                return format!("environment variable {variable}: `{key}`");
            }
        }

        match &self.file {
            Some(file) => format!("{}: `{key}`", file.display()),
            None => format!("settings: `{key}`"),
        }
    }
}

/// Loads the config. Variables override the file, and other settings have their defaults.
pub fn load(path: Option<&Path>, env: impl IntoIterator<Item = (OsString, OsString)>) -> Result<Config, ConfigError> {
    let mut table = match path {
        Some(path) => read_table(path)?,
        None => Table::new(),
    };

    let known = all_settings();
    let mut origin = SettingOrigins { file: path.map(Path::to_owned), variables: BTreeMap::new() };
    let mut problems = Vec::new();
    report_unknown_keys("", &table, &known, &origin, &mut problems);
    apply_environment(&mut table, env, &known, &mut origin, &mut problems);
    if !problems.is_empty() {
        return Err(ConfigError { problems });
    }

    let config = into_config(table, &origin)?;
    let problems = validate::find_problems(&config, &origin);
    if problems.is_empty() { Ok(config) } else { Err(ConfigError { problems }) }
}

fn read_table(path: &Path) -> Result<Table, ConfigError> {
    let text = text::read(path).map_err(|error| format!("{}: cannot be read: {error}", path.display()))?;
    let parsed = text.parse::<Table>();

    // Properties with only numbers and booleans are valid TOML. Their keys get hints of their own.
    if parsed.is_err()
        && let Some(key) = kafka_configs::key_of_properties(&text)
    {
        return Err(ConfigError::from(format!(
            "{}: this looks like Kafka's server.properties (it sets `{key}`), but Lockgate's config is TOML with other \
             names; translate it with the table in {KAFKA_SETTINGS_PAGE}",
            path.display()
        )));
    }

    parsed.map_err(|error| {
        let line = error.span().map_or(1, |span| text[..span.start.min(text.len())].matches('\n').count() + 1);
        let message = error.message().replace('\n', ", ");
        ConfigError::from(format!("{} line {line}: invalid TOML: {message}", path.display()))
    })
}

/// A table with all settings, to look up keys and the types of their values. Optional settings get arbitrary values,
/// because TOML would leave them out otherwise.
pub(super) fn all_settings() -> Table {
    let file = || Some(PathBuf::from("file"));
    let listener = ListenerSettings {
        advertised: Some("host:9093".to_owned()),
        client_ca_file: file(),
        client_crl_file: file(),
        certificate_file: file(),
        key_file: file(),
        ..ListenerSettings::default()
    };
    let http = HttpSettings { token_file: file(), console: Some(true), ..HttpSettings::default() };

    let oauthbearer = OauthBearerSettings {
        console_client_id: Some("console".to_owned()),
        console_authorization_url: Some("https://host/authorize".to_owned()),
        console_token_url: Some("https://host/token".to_owned()),
        jwks: Some("https://host/keys".to_owned()),
        ca_file: file(),
        issuer: Some("https://host".to_owned()),
        ..OauthBearerSettings::default()
    };

    let cluster = ClusterSettings {
        url: Some("s3://bucket/prefix".to_owned()),
        advertised: Some("host:9094".to_owned()),
        node_id: Some(1),
        journal_wait_ms: Some(120_000),
        auto_scaling_group: Some("group".to_owned()),
        ..ClusterSettings::default()
    };

    let schema_registry = super::SchemaRegistrySettings {
        client_ca_file: file(),
        client_crl_file: file(),
        certificate_file: file(),
        key_file: file(),
        ..Default::default()
    };

    Table::try_from(Config {
        listeners: vec![listener],
        mirror_credentials: [(ANY_NAME.to_owned(), super::MirrorCredential::with_all_settings())].into(),
        issuers: vec![super::tokens::issuer_with_all_settings(&oauthbearer)],
        oauthbearer,
        kerberos: super::KerberosSettings {
            keytab: file(),
            default_realm: Some("EXAMPLE.COM".to_owned()),
            ..Default::default()
        },
        http,
        console: super::ConsoleSettings {
            cluster_name: Some("production".to_owned()),
            public_url: Some("https://host/kafka".to_owned()),
            ..Default::default()
        },
        schema_registry,
        cluster,
        journal_folder: file(),
        mask_min_insync_replicas: Some(true),
        revision: Some("4f1c09be77d2".to_owned()),
        ..Config::default()
    })
    .expect("settings can be serialized as TOML")
}

pub(super) fn join(prefix: &str, key: &str) -> String {
    if prefix.is_empty() { key.to_owned() } else { format!("{prefix}.{key}") }
}

/// Reports keys that are no settings, and values where a section belongs or the other way round.
fn report_unknown_keys(
    prefix: &str,
    table: &Table,
    settings: &Table,
    origin: &SettingOrigins,
    problems: &mut Vec<String>,
) {
    for (key, value) in table {
        let full = join(prefix, key);
        let Some(known) = settings.get(key).or_else(|| settings.get(ANY_NAME)) else {
            let nearest = kafka_name_hint(&full, value).unwrap_or_else(|| suggest_key(prefix, key, settings));
            problems.push(format!("{} is not a setting{nearest}", origin.describe(&full)));
            continue;
        };

        if let Some(section) = known.as_table() {
            match value {
                Value::Table(_) if full == TOPIC_DEFAULTS => {}
                Value::Table(inner) => report_unknown_keys(&full, inner, section, origin, problems),
                _ => {
                    problems
                        .push(format!("{} is a section: write its settings below [{full}]", origin.describe(&full)));
                }
            }
        } else if let Some(known) = section_of_list(known) {
            let Value::Array(items) = value else {
                problems.push(format!("{} is a list of sections: write [[{full}]]", origin.describe(&full)));
                continue;
            };
            for (index, item) in items.iter().enumerate() {
                let full = join(&full, &index.to_string());
                match item.as_table() {
                    Some(item) => report_unknown_keys(&full, item, known, origin, problems),
                    None => problems.push(format!("{} is a section, not a single value", origin.describe(&full))),
                }
            }
        } else if value.is_table() {
            problems.push(format!("{} is a single value, not a section", origin.describe(&full)));
        }
    }
}

/// The first section of a list of sections, such as `[[listeners]]`. `None` for all other values.
pub(super) fn section_of_list(value: &Value) -> Option<&Table> {
    value.as_array()?.first()?.as_table()
}

/// The end of a sentence about an unknown key that is Kafka's name of a setting. Without quotes, TOML makes nested
/// tables of such a name.
fn kafka_name_hint(key: &str, value: &Value) -> Option<String> {
    match value {
        Value::Table(inner) => inner.iter().find_map(|(name, value)| kafka_name_hint(&join(key, name), value)),
        _ => kafka_configs::setting_of(key).map(|setting| format!("; Kafka's `{key}` is `{setting}` here")),
    }
}

/// The end of a sentence about an unknown key, with the most similar one.
pub(super) fn suggest_key(prefix: &str, key: &str, settings: &Table) -> String {
    let best = settings.keys().min_by_key(|known| strsim::osa_distance(known, key));
    best.map(|known| format!("; did you mean `{}`?", join(prefix, known))).unwrap_or_default()
}

fn into_config(table: Table, origin: &SettingOrigins) -> Result<Config, ConfigError> {
    // Each value is converted alone first, so that an error names its key.
    let mut problems = Vec::new();
    for_each_value("", &table, &mut |key, single| {
        if let Err(error) = single.try_into::<Config>() {
            problems.push(format!("{}: {}", origin.describe(key), error.message().replace('\n', ", ")));
        }
    });
    if !problems.is_empty() {
        return Err(ConfigError { problems });
    }

    // After the conversion, default mechanisms cannot be told from the same ones in the file.
    let has_defaults: Vec<bool> = match table.get("listeners").and_then(Value::as_array) {
        Some(listeners) => listeners.iter().map(|listener| listener.get("mechanisms").is_none()).collect(),
        None => Vec::new(),
    };

    let mut config: Config =
        table.try_into().map_err(|error: toml::de::Error| ConfigError::from(error.message().to_owned()))?;
    for (listener, has_defaults) in config.listeners.iter_mut().zip(has_defaults) {
        listener.restrict_default_mechanisms(has_defaults);
    }
    Ok(config)
}

/// Calls `each` with the key of every value and a table that contains only this value. So type errors can be reported
/// for a single key.
fn for_each_value(prefix: &str, table: &Table, each: &mut dyn FnMut(&str, Table)) {
    for (key, value) in table {
        let full_key = join(prefix, key);
        // Each level of the recursion wraps the value in its own key, which rebuilds the path from the root.
        let under_key = |value: Value| Table::from_iter([(key.clone(), value)]);

        match value {
            Value::Table(section) => {
                for_each_value(&full_key, section, &mut |leaf_key, single| {
                    each(leaf_key, under_key(Value::Table(single)))
                });
            }
            Value::Array(items) if items.iter().any(Value::is_table) => {
                for (index, item) in items.iter().enumerate() {
                    let item_key = join(&full_key, &index.to_string());
                    match item.as_table() {
                        Some(section) => for_each_value(&item_key, section, &mut |leaf_key, single| {
                            each(leaf_key, under_key(Value::Array(vec![Value::Table(single)])));
                        }),
                        None => each(&item_key, under_key(Value::Array(vec![item.clone()]))),
                    }
                }
            }
            value => each(&full_key, under_key(value.clone())),
        }
    }
}
