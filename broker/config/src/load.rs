//! Loads a [`Config`] from a TOML file and the environment:
//!
//! 1. Parse the file into an untyped table.
//! 2. Compare its keys with the *schema*: a table that has every setting, with a sample value of its type ([`all_settings`]).
//! 3. Write the environment variables into the table.
//! 4. Convert the table to a [`Config`], which checks the types.
//! 5. Validate the values.
//!
//! Each problem is one sentence that names the file or variable, and the setting's *full key*: its path with dots, in which
//! sections of a list have their index, as in `listeners.0.bind`.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::fmt;
use std::path::{Path, PathBuf};

use lockgate_common::text;
use toml::{Table, Value};

use super::environment::apply_environment;
use super::{ClusterSettings, Config, HttpSettings, ListenerSettings, OauthBearerSettings, kafka_configs, validate};

/// The full key of the file's top level, outside of all sections.
const TOP_LEVEL: &str = "";
/// The only section whose keys contain dots and are not fields of a struct.
pub(super) const TOPIC_DEFAULTS: &str = "topic_defaults";
/// In the schema, this key stands for a section name that the user chooses, as in `[mirror_credentials.NAME]`.
pub(super) const ANY_NAME: &str = "NAME";
const JOURNAL_IS_NEVER_GIVEN_UP: &str = "only `lockgate broker forget` gives a journal up";
/// Settings that config files may still have, each with the reason for its removal.
const REMOVED_SETTINGS: [(&str, &str); 3] = [
    ("cluster.accept_journal_loss", JOURNAL_IS_NEVER_GIVEN_UP),
    ("cluster.journal_wait_ms", JOURNAL_IS_NEVER_GIVEN_UP),
    ("groups.alert_without_members", "a group that may lag says so in its config `alert.max.lag.ms`"),
];
/// The page of the manual that maps Kafka's settings to Lockgate's.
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
    pub(super) variable_by_key: BTreeMap<String, String>,
}

impl SettingOrigins {
    /// Begins a sentence about a setting or section: where it was set, and its full key. That place is the variable that has
    /// set the key or anything inside it, and otherwise the file.
    pub(super) fn describe(&self, key: &str) -> String {
        for (variable_key, variable) in &self.variable_by_key {
            let is_inside_key = variable_key.strip_prefix(key).is_some_and(|rest| rest.starts_with('.'));
            if variable_key == key || is_inside_key {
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

    let schema = all_settings();
    let mut origins = SettingOrigins { file: path.map(Path::to_owned), variable_by_key: BTreeMap::new() };
    let mut problems = Vec::new();
    let mut key_checker = KeyChecker { origins: &origins, problems: &mut problems };
    key_checker.report_unknown_keys(TOP_LEVEL, &table, &schema);
    apply_environment(&mut table, env, &schema, &mut origins, &mut problems);
    if !problems.is_empty() {
        return Err(ConfigError { problems });
    }

    let config = into_config(table, &origins)?;
    let problems = validate::find_problems(&config, &origins);
    if problems.is_empty() { Ok(config) } else { Err(ConfigError { problems }) }
}

fn read_table(path: &Path) -> Result<Table, ConfigError> {
    let text = text::read(path).map_err(|error| format!("{}: cannot be read: {error}", path.display()))?;
    text.parse::<Table>().map_err(|error| syntax_error(path, &text, &error))
}

/// Explains why the file with this text is not valid TOML.
fn syntax_error(path: &Path, text: &str, error: &toml::de::Error) -> ConfigError {
    if let Some(key) = kafka_configs::key_of_properties(text) {
        return ConfigError::from(format!(
            "{}: this looks like Kafka's server.properties (it sets `{key}`), but Lockgate's config is TOML with other \
             names; translate it with the table in {KAFKA_SETTINGS_PAGE}",
            path.display()
        ));
    }

    let error_position = error.span().map_or(0, |span| span.start.min(text.len()));
    let line = text[..error_position].matches('\n').count() + 1;
    let message = error.message().replace('\n', ", ");
    ConfigError::from(format!("{} line {line}: invalid TOML: {message}", path.display()))
}

/// The schema: a table with all settings, to look up keys and the types of their values. Optional settings get sample values,
/// because TOML would leave them out otherwise. Each list of sections has one sample section.
pub(super) fn all_settings() -> Table {
    let file = || Some(PathBuf::from("file"));
    let listener = ListenerSettings {
        advertised: Some("host:9093".to_owned()),
        client_ca_file: file(),
        client_crl_file: file(),
        certificate_file: file(),
        key_file: file(),
        ca_file: file(),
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
        create: Some(true),
        advertised: Some("host:9094".to_owned()),
        node_id: Some(1),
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
        revision: Some("4f1c09be77d2".to_owned()),
        ..Config::default()
    })
    .expect("settings can be serialized as TOML")
}

/// The full key of `key` in the section whose full key is `prefix`.
pub(super) fn join(prefix: &str, key: &str) -> String {
    if prefix == TOP_LEVEL { key.to_owned() } else { format!("{prefix}.{key}") }
}

/// Compares the structure of the file with the schema.
struct KeyChecker<'a> {
    origins: &'a SettingOrigins,
    problems: &'a mut Vec<String>,
}

impl KeyChecker<'_> {
    /// Reports the keys of a section that the schema lacks. Also reports a value in place of a section, and the reverse.
    fn report_unknown_keys(&mut self, section_key: &str, section: &Table, schema: &Table) {
        for (key, value) in section {
            let full_key = join(section_key, key);
            match expected_entry(schema, key) {
                ExpectedEntry::Section(section_schema) => self.check_section(&full_key, value, section_schema),
                ExpectedEntry::SectionList(item_schema) => self.check_section_list(&full_key, value, item_schema),
                ExpectedEntry::Setting => self.check_setting(&full_key, value),
                ExpectedEntry::Unknown => {
                    let hint =
                        kafka_name_hint(&full_key, value).unwrap_or_else(|| suggest_key(section_key, key, schema));
                    self.report(&full_key, &format!("is not a setting{hint}"));
                }
            }
        }
    }

    fn check_section(&mut self, full_key: &str, value: &Value, schema: &Table) {
        let Value::Table(section) = value else {
            self.report(full_key, &format!("is a section: write its settings below [{full_key}]"));
            return;
        };

        // The keys of `[topic_defaults]` are not in the schema. They are checked later, with the values.
        if full_key != TOPIC_DEFAULTS {
            self.report_unknown_keys(full_key, section, schema);
        }
    }

    fn check_section_list(&mut self, full_key: &str, value: &Value, item_schema: &Table) {
        let Value::Array(items) = value else {
            self.report(full_key, &format!("is a list of sections: write [[{full_key}]]"));
            return;
        };

        for (index, item) in items.iter().enumerate() {
            let item_key = join(full_key, &index.to_string());
            match item.as_table() {
                Some(section) => self.report_unknown_keys(&item_key, section, item_schema),
                None => self.report(&item_key, "is a section, not a single value"),
            }
        }
    }

    fn check_setting(&mut self, full_key: &str, value: &Value) {
        if value.is_table() {
            self.report(full_key, "is a single value, not a section");
        }
    }

    fn report(&mut self, full_key: &str, complaint: &str) {
        self.problems.push(format!("{} {complaint}", self.origins.describe(full_key)));
    }
}

/// What the schema expects at a key.
pub(super) enum ExpectedEntry<'a> {
    /// A section such as `[limits]`, with its schema.
    Section(&'a Table),
    /// A list of sections such as `[[listeners]]`, with the schema of each.
    SectionList(&'a Table),
    Setting,
    Unknown,
}

pub(super) fn expected_entry<'a>(schema: &'a Table, key: &str) -> ExpectedEntry<'a> {
    let Some(sample) = schema.get(key).or_else(|| schema.get(ANY_NAME)) else { return ExpectedEntry::Unknown };
    if let Some(section_schema) = sample.as_table() {
        ExpectedEntry::Section(section_schema)
    } else if let Some(item_schema) = section_of_list(sample) {
        ExpectedEntry::SectionList(item_schema)
    } else {
        ExpectedEntry::Setting
    }
}

/// The first section of a list of sections, such as `[[listeners]]`. `None` for all other values.
pub(super) fn section_of_list(value: &Value) -> Option<&Table> {
    value.as_array()?.first()?.as_table()
}

/// If an unknown key is Kafka's name of a setting, returns a hint with Lockgate's name, to append to the problem's sentence.
fn kafka_name_hint(key: &str, value: &Value) -> Option<String> {
    match value {
        // TOML reads `num.partitions = 3` as a table `num` with the key `partitions`, so the name continues in the table.
        Value::Table(inner) => inner.iter().find_map(|(name, value)| kafka_name_hint(&join(key, name), value)),
        _ => kafka_configs::setting_of(key).map(|setting| format!("; Kafka's `{key}` is `{setting}` here")),
    }
}

/// A hint with the schema's key that is most similar to an unknown one, to append to the problem's sentence.
pub(super) fn suggest_key(section_key: &str, key: &str, schema: &Table) -> String {
    let full_key = join(section_key, key);
    if let Some((_, reason)) = REMOVED_SETTINGS.iter().find(|(removed_key, _)| *removed_key == full_key) {
        return format!(" any more, because {reason}; remove it");
    }
    match schema.keys().min_by_key(|valid_key| strsim::osa_distance(valid_key, key)) {
        Some(nearest_key) => format!("; did you mean `{}`?", join(section_key, nearest_key)),
        None => String::new(),
    }
}

/// Converts the table to a [`Config`], or reports each value that has the wrong type.
fn into_config(table: Table, origins: &SettingOrigins) -> Result<Config, ConfigError> {
    let problems = type_problems(&table, origins);
    if !problems.is_empty() {
        return Err(ConfigError { problems });
    }

    // Note now which listeners omit `mechanisms`, because the conversion fills in the default list.
    let omits_mechanisms = which_listeners_omit_mechanisms(&table);

    let mut config: Config =
        table.try_into().map_err(|error: toml::de::Error| ConfigError::from(error.message().to_owned()))?;
    for (listener, has_default_mechanisms) in config.listeners.iter_mut().zip(omits_mechanisms) {
        if has_default_mechanisms {
            // Without TLS, this removes PLAIN, which would send passwords unencrypted.
            listener.restrict_default_mechanisms();
        }
    }
    Ok(config)
}

/// For each listener in the table, whether it leaves `mechanisms` unset.
fn which_listeners_omit_mechanisms(table: &Table) -> Vec<bool> {
    let Some(listeners) = table.get("listeners").and_then(Value::as_array) else { return Vec::new() };
    listeners.iter().map(|listener| listener.get("mechanisms").is_none()).collect()
}

/// Finds the values with a wrong type. Converting the whole table would stop at the first one, so each value is converted
/// alone, as if the file had no other setting.
fn type_problems(table: &Table, origins: &SettingOrigins) -> Vec<String> {
    let mut problems = Vec::new();
    for IsolatedSetting { full_key, tree } in isolate_in_section(TOP_LEVEL, table) {
        if let Err(error) = tree.try_into::<Config>() {
            problems.push(format!("{}: {}", origins.describe(&full_key), error.message().replace('\n', ", ")));
        }
    }
    problems
}

/// One setting, without the others of its file.
struct IsolatedSetting {
    full_key: String,
    /// The setting's value inside its enclosing sections, such as `{ limits = { connections = 5 } }`.
    tree: Value,
}

/// Splits a section into its settings. The tree of each is the section with only that setting in it.
fn isolate_in_section(section_key: &str, section: &Table) -> Vec<IsolatedSetting> {
    let mut settings = Vec::new();
    for (key, value) in section {
        let entry_key = join(section_key, key);
        let entry_settings = match value {
            Value::Table(subsection) => isolate_in_section(&entry_key, subsection),
            Value::Array(items) if items.iter().any(Value::is_table) => isolate_in_list(&entry_key, items),
            _ => vec![IsolatedSetting { full_key: entry_key, tree: value.clone() }],
        };

        for IsolatedSetting { full_key, tree } in entry_settings {
            let section_with_one_key = Table::from_iter([(key.clone(), tree)]);
            settings.push(IsolatedSetting { full_key, tree: Value::Table(section_with_one_key) });
        }
    }
    settings
}

/// Splits a list of sections into their settings. The tree of each is a list of one section with only that setting in it.
fn isolate_in_list(list_key: &str, items: &[Value]) -> Vec<IsolatedSetting> {
    let mut settings = Vec::new();
    for (index, item) in items.iter().enumerate() {
        let item_key = join(list_key, &index.to_string());
        let item_settings = match item.as_table() {
            Some(section) => isolate_in_section(&item_key, section),
            None => vec![IsolatedSetting { full_key: item_key, tree: item.clone() }],
        };

        for IsolatedSetting { full_key, tree } in item_settings {
            settings.push(IsolatedSetting { full_key, tree: Value::Array(vec![tree]) });
        }
    }
    settings
}
