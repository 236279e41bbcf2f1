//! Finds secrets in a connector's attribute `config`, which Terraform stores in plan and state.
//!
//! Many connectors declare their secrets as ordinary texts, and a plan may not reach Connect. So besides the keys that
//! Connect calls passwords, the names of keys and the forms of values count.

use lockgate_tfplugin::{AttributePath, Diagnostic, Field};

use super::NOT_SHOWN;
use crate::resources::config_field::ConfigField;

/// In lower case and without separators.
const SECRET_NAME_ENDINGS: [&str; 14] = [
    "password",
    "passwd",
    "pwd",
    "passphrase",
    "secret",
    "token",
    "secretkey",
    "secretaccesskey",
    "privatekey",
    "apikey",
    "accountkey",
    "sharedaccesskey",
    "keystorekey",
    "basicauthuserinfo",
];
/// Such a reference has only the place of a secret.
const CONFIG_PROVIDER_REFERENCE_START: &str = "${";

/// The keys of `config` that have a secret. `password_keys` are those that Connect declares as passwords.
pub(super) fn find<'a>(config: &'a ConfigField, password_keys: &[&str]) -> Vec<&'a str> {
    let mut found = Vec::new();
    for (key, value) in config.known().into_iter().flatten() {
        let is_secret_key = is_secret_name(key) || password_keys.contains(&key.as_str());
        let has_secret = match value {
            Field::Null => false,
            Field::Unknown => is_secret_key,
            Field::Known(value) => {
                (is_secret_key && may_be_secret(value)) || has_secret_parameter(value) || has_password_in_url(value)
            }
        };
        if has_secret {
            found.push(key.as_str());
        }
    }
    found
}

pub(super) fn message(keys: &[&str]) -> String {
    format!(
        "config is stored in plan and state, and has a secret in: {}. Move it to secrets_wo, or refer to a config provider \
         of the workers, as in \"$${{file:PATH:KEY}}\".",
        keys.join(", ")
    )
}

pub(super) fn error(config: &ConfigField, password_keys: &[&str]) -> Option<Diagnostic> {
    let keys = find(config, password_keys);
    if keys.is_empty() {
        return None;
    }
    // Terraform prints the line of the attribute that an error points at, and that of `config` may have the secret.
    Some(Diagnostic::error("A secret is in config", message(&keys)).at(AttributePath::root("name")))
}

fn is_secret_name(name: &str) -> bool {
    let letters = name.replace(['.', '_', '-'], "").to_ascii_lowercase();
    SECRET_NAME_ENDINGS.iter().any(|ending| letters.ends_with(ending))
}

fn may_be_secret(value: &str) -> bool {
    !["", "true", "false", NOT_SHOWN].contains(&value.trim()) && !value.contains(CONFIG_PROVIDER_REFERENCE_START)
}

/// Whether a text such as a JDBC URL or a JAAS config has a part like `password=…`.
fn has_secret_parameter(value: &str) -> bool {
    value.match_indices('=').any(|(index, _)| {
        let name = value[..index].trim_end();
        let rest = value[index + 1..].trim_start().trim_start_matches(['"', '\'']);
        let parameter = rest.split(['"', '\'', '&', ';', ' ']).next().unwrap_or_default();
        is_secret_name(name) && may_be_secret(parameter)
    })
}

/// Whether a text has a URL like `scheme://user:password@host`.
fn has_password_in_url(value: &str) -> bool {
    value.split("://").skip(1).any(|rest| {
        let authority = rest.split(['/', '?', ';', ' ']).next().unwrap_or_default();
        let Some((login, _host)) = authority.rsplit_once('@') else { return false };
        login
            .split_once(':')
            .is_some_and(|(user, password)| !user.contains(CONFIG_PROVIDER_REFERENCE_START) && may_be_secret(password))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn is_refused(key: &str, value: Field<String>) -> bool {
        error(&Field::Known([(key.to_owned(), value)].into()), &["declared"]).is_some()
    }

    #[test]
    fn secrets_are_found_by_declaration_name_and_form() {
        for (key, value) in [
            ("declared", "x"),
            ("database.password", "x"),
            ("aws.secret.access.key", "x"),
            ("camel.kamelet.source.accessToken", "x"),
            ("connection.url", "jdbc:postgresql://db/shop?user=a&password=x"),
            ("connection.uri", "mongodb://a:x@db:27017/shop"),
            ("producer.override.sasl.jaas.config", "Module required username=\"${env:A}\" password=\"x\";"),
        ] {
            assert!(is_refused(key, value.into()), "{key}");
        }
        assert!(is_refused("database.password", Field::Unknown));
    }

    #[test]
    fn references_and_other_configs_are_no_secrets() {
        for (key, value) in [
            ("declared", "${file:/secrets/db:password}"),
            ("database.password", NOT_SHOWN),
            ("database.password", ""),
            ("key.converter", "org.apache.kafka.connect.json.JsonConverter"),
            ("oauth.token.url", "https://login:8443/token?for=a@b"),
            ("column.exclude.list", "public.users.password"),
            ("connection.url", "jdbc:postgresql://db:5432/shop?password=${env:PASSWORD}"),
            ("connection.uri", "mongodb://${env:USER}:${file:/secrets/db:password}@db"),
            ("sasl.jaas.config", "Module required username=\"a\" password=\"${env:B}\";"),
        ] {
            assert!(!is_refused(key, value.into()), "{key}");
        }
        assert!(!is_refused("database.password", Field::Null) && !is_refused("topic", Field::Unknown));
    }
}
