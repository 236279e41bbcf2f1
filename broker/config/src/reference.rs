//! Generates `docs/configuration.md` from the comments and the defaults of the settings' fields.

use std::fmt::Write;

use lockgate_catalog::topic_config::TOPIC_CONFIGS;
use toml::{Table, Value};

use super::load::{all_settings, section_of_list};
use super::{Config, IssuerSettings, MirrorCredential};

/// The key of the settings before the first section.
const TOP_LEVEL: &str = "";
/// The key that stands for all sections whose names the user chooses.
const NAMED_SECTION: &str = "mirror_credentials.NAME";

/// A section of the config file, with the struct that holds its settings.
struct Section {
    key: &'static str,
    title: &'static str,
    struct_name: &'static str,
    /// The Rust file that defines the struct.
    source: &'static str,
}

struct Setting {
    key: &'static str,
    doc: String,
}

const SECTIONS: &[Section] = &[
    Section { key: TOP_LEVEL, title: "General", struct_name: "Config", source: include_str!("lib.rs") },
    Section {
        key: "cluster",
        title: "A cluster on object storage: `[cluster]`",
        struct_name: "ClusterSettings",
        source: include_str!("cluster.rs"),
    },
    Section {
        key: "listeners",
        title: "Listeners: one `[[listeners]]` section for each",
        struct_name: "ListenerSettings",
        source: include_str!("listener.rs"),
    },
    Section {
        key: "oauthbearer",
        title: "Tokens: `[oauthbearer]`, for listeners whose `mechanisms` name OAUTHBEARER",
        struct_name: "OauthBearerSettings",
        source: include_str!("../../auth/src/token/settings.rs"),
    },
    Section {
        key: "issuers",
        title: "Tokens of [several issuers](identities.md): one `[[issuers]]` section for each",
        struct_name: "IssuerSettings",
        source: include_str!("../../auth/src/token/settings.rs"),
    },
    Section {
        key: "kerberos",
        title: "Kerberos: `[kerberos]`, for listeners whose `mechanisms` name GSSAPI",
        struct_name: "KerberosSettings",
        source: include_str!("../../auth/src/kerberos/settings.rs"),
    },
    Section {
        key: "http",
        title: "Operations over HTTP: `[http]`",
        struct_name: "HttpSettings",
        source: include_str!("lib.rs"),
    },
    Section {
        key: "console",
        title: "Console: `[console]`",
        struct_name: "ConsoleSettings",
        source: include_str!("console.rs"),
    },
    Section {
        key: "schema_registry",
        title: "Schema registry: `[schema_registry]`",
        struct_name: "SchemaRegistrySettings",
        source: include_str!("schema_registry.rs"),
    },
    Section {
        key: "log",
        title: "The broker's own log: `[log]`",
        struct_name: "LogSettings",
        source: include_str!("log.rs"),
    },
    Section {
        key: "limits",
        title: "Limits: `[limits]`",
        struct_name: "LimitSettings",
        source: include_str!("lib.rs"),
    },
    Section {
        key: "groups",
        title: "Consumer groups: `[groups]`",
        struct_name: "GroupSettings",
        source: include_str!("groups.rs"),
    },
    Section {
        key: "share_groups",
        title: "Share groups: `[share_groups]`",
        struct_name: "ShareGroupSettings",
        source: include_str!("../../catalog/src/share_config/mod.rs"),
    },
    Section {
        key: "transactions",
        title: "Transactions: `[transactions]`",
        struct_name: "TransactionSettings",
        source: include_str!("lib.rs"),
    },
    Section {
        key: NAMED_SECTION,
        title: "Sources of mirrors: one `[mirror_credentials.NAME]` section for each",
        struct_name: "MirrorCredential",
        source: include_str!("mirror_credential.rs"),
    },
];

const INTRODUCTION: &str = "# Configuration

<!-- Made from the code. Update it with `make docs`. -->

One TOML file. Every setting has a default, so an empty file is a valid one; [`lockgate.toml`](lockgate.toml) is a
commented example. `lockgate check-config` validates a file as the broker would. An unknown
key is an error that names the nearest known one, and a broker with a wrong configuration ends with exit status 64
before it opens a port.

The environment overrides the file: `LOCKGATE_` and the key in capitals, with `__` between section and key. So
`LOCKGATE_DATA` is `data`, `LOCKGATE_LIMITS__CONNECTIONS` is `limits.connections`, `LOCKGATE_LISTENERS__0__BIND` is the
first listener's `bind` and `LOCKGATE_TOPIC_DEFAULTS__RETENTION_MS` is `retention.ms` in `topic_defaults`. Items of lists
are separated by commas.
";

const TOPIC_INTRODUCTION: &str = "
## Topic configs: `[topic_defaults]`

Configs of topics have Kafka's names. A topic's own value wins; then a broker-wide default that was set through the API
(under the name in the second column), then the value in `[topic_defaults]`, then the default below. Values are strings:

```toml
[topic_defaults]
\"retention.ms\" = \"86400000\"
```

";

impl Section {
    /// Reads the struct's fields with their comments. A test compares them with the keys that serde knows.
    fn settings(&self) -> Vec<Setting> {
        let start = format!("pub struct {} {{", self.struct_name);
        let body = self.source.lines().skip_while(|line| *line != start).skip(1).take_while(|line| *line != "}");

        let mut settings = Vec::new();
        let mut comment = Vec::new();
        for line in body.map(str::trim) {
            if let Some(text) = line.strip_prefix("/// ") {
                comment.push(text);
            } else if let Some(field) = line.strip_prefix("pub ") {
                let (key, _) = field.split_once(':').expect("a field has a type");
                settings.push(Setting { key, doc: comment.join(" ") });
                comment.clear();
            }
        }

        // `Config` also has a field for each section. Those fields are left out, since each section has its own table.
        if self.key == TOP_LEVEL {
            let schema = all_settings();
            settings.retain(|setting| {
                let value = &schema[setting.key];
                let is_section = value.is_table() || section_of_list(value).is_some();
                !is_section
            });
        }
        settings
    }

    fn defaults(&self) -> Table {
        let config = Value::try_from(Config::default()).expect("settings can be serialized as TOML");
        let defaults = match self.key {
            TOP_LEVEL => Table::try_from(config),
            "listeners" => Table::try_from(&config["listeners"][0]),
            "issuers" => Table::try_from(IssuerSettings::default()),
            NAMED_SECTION => Table::try_from(MirrorCredential::default()),
            key => Table::try_from(&config[key]),
        };
        defaults.expect("a section is a table")
    }
}

/// The page `docs/configuration.md`.
fn markdown() -> String {
    let mut page = INTRODUCTION.to_owned();
    for section in SECTIONS {
        let _ = write!(page, "\n## {}\n\n| setting | default | meaning |\n| --- | --- | --- |\n", section.title);

        let defaults = section.defaults();
        for Setting { key, doc } in section.settings() {
            assert!(!doc.is_empty(), "describe {}::{key} in a comment at its field", section.struct_name);
            let default = defaults.get(key).map(|value| format!("`{value}`")).unwrap_or_default();
            let _ = writeln!(page, "| `{key}` | {default} | {doc} |");
        }
    }

    page.push_str(TOPIC_INTRODUCTION);
    page.push_str("| config | broker-wide | default | meaning |\n| --- | --- | --- | --- |\n");
    for config in TOPIC_CONFIGS {
        let broker_name = code_cell(config.broker_name);
        let default = code_cell(config.default);
        let _ = writeln!(page, "| `{}` | {broker_name} | {default} | {} |", config.name, config.doc);
    }
    page
}

/// Formats the text of a table cell as code. An empty cell stays empty.
fn code_cell(text: &str) -> String {
    if text.is_empty() { String::new() } else { format!("`{text}`") }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;
    use std::path::Path;

    use super::*;
    use crate::kafka_configs;
    use crate::load::ANY_NAME;

    #[test]
    fn documentation_and_structs_have_same_settings() {
        let settings = all_settings();
        let mut known = BTreeSet::new();
        for (key, value) in &settings {
            match value {
                Value::Array(items) if items.first().is_some_and(Value::is_table) => {
                    known.extend(items[0].as_table().expect("checked").keys().map(|name| format!("{key}.{name}")));
                }
                Value::Table(inner) if inner.contains_key(ANY_NAME) => {
                    let names = inner[ANY_NAME].as_table().expect("a section").keys();
                    known.extend(names.map(|name| format!("{key}.{ANY_NAME}.{name}")));
                }
                Value::Table(inner) => known.extend(inner.keys().map(|name| format!("{key}.{name}"))),
                _ => drop(known.insert(format!(".{key}"))),
            }
        }
        let explained: BTreeSet<_> = SECTIONS
            .iter()
            .flat_map(|section| {
                section.settings().into_iter().map(|setting| format!("{}.{}", section.key, setting.key))
            })
            .collect();
        assert_eq!(explained, known);
    }

    #[test]
    fn kafkas_names_of_settings_are_fixed_configs_of_these_settings() {
        let mut keys = BTreeSet::new();
        for section in SECTIONS {
            for setting in section.settings() {
                let key = format!("{}.{}", section.key, setting.key).trim_start_matches('.').to_owned();
                let name = setting.doc.split_once("Kafka's `").and_then(|(_, rest)| rest.split_once('`'));
                if let Some((name, _)) = name
                    && ["", "limits", "groups", "share_groups", "transactions"].contains(&section.key)
                {
                    assert_eq!(kafka_configs::setting_of(name), Some(&*key), "{name}");
                }
                keys.insert(key);
            }
        }
        for setting in
            kafka_configs::fixed(&Config::default()).filter_map(|fixed| kafka_configs::setting_of(fixed.name))
        {
            assert!(keys.contains(setting), "{setting}");
        }
    }

    #[test]
    fn configuration_page_is_current() {
        let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../docs/configuration.md");
        if std::env::var_os("LOCKGATE_WRITE_DOCS").is_some() {
            std::fs::write(&path, markdown()).expect("docs can be written");
        }
        let page = std::fs::read_to_string(&path).expect("docs/configuration.md exists");
        assert!(page == markdown(), "run `make docs`");
    }
}
