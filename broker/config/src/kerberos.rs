//! Checks of the section `[kerberos]`.

use std::collections::BTreeSet;
use std::net::IpAddr;

use lockgate_auth::kerberos::{CLOCK_SKEW_SECONDS, Keytab, NameRules};

use super::{AUTO, Config, ListenerSettings, SaslMechanism, host_and_port};

fn kerberos_listeners(config: &Config) -> impl Iterator<Item = &ListenerSettings> {
    config.listeners.iter().filter(|listener| listener.offers(SaslMechanism::Gssapi))
}

/// The keys of invalid settings, each with a sentence that says what is wrong with it.
pub(super) fn problems(config: &Config) -> Vec<(&'static str, String)> {
    let settings = &config.kerberos;
    let mut problems = Vec::new();
    let mut report = |key: &'static str, sentence: &str| problems.push((key, sentence.to_owned()));

    let offers_gssapi = kerberos_listeners(config).next().is_some();
    let has_keytab = settings.keytab.is_some();
    if offers_gssapi && !has_keytab {
        report("kerberos.keytab", "is missing; GSSAPI needs the broker's keys");
    }
    if has_keytab && !offers_gssapi {
        report("kerberos.keytab", "has no effect unless a listener's mechanisms include GSSAPI");
    }

    if !is_principal_part(&settings.service_name) {
        let sentence = "must be a name without / and @, such as \"kafka\"; hosts and realms come from the keytab";
        report("kerberos.service_name", sentence);
    }
    if let Some(realm) = &settings.default_realm
        && !is_principal_part(realm)
    {
        let sentence = "must be a realm without / and @, such as \"EXAMPLE.COM\"";
        report("kerberos.default_realm", sentence);
    }

    let rules = &settings.principal_to_local_rules;
    let key = "kerberos.principal_to_local_rules";
    if rules.is_empty() {
        report(key, "must not be empty: a client that matches no rule is refused");
    }
    if let Err(error) = NameRules::parse(rules) {
        report(key, &format!("cannot be used: {error}"));
    }

    for user in &settings.allowed_super_users {
        if !config.super_users.contains(user) {
            let sentence = format!("contains {user:?}, which is not in super_users");
            report("kerberos.allowed_super_users", &sentence);
        }
    }

    if !CLOCK_SKEW_SECONDS.contains(&settings.clock_skew_seconds) {
        let sentence = format!("must be from {} to {}", CLOCK_SKEW_SECONDS.start(), CLOCK_SKEW_SECONDS.end());
        report("kerberos.clock_skew_seconds", &sentence);
    }

    problems
}

/// Whether the text can be one part of a principal `service/host@REALM`.
fn is_principal_part(text: &str) -> bool {
    !text.is_empty() && !text.contains(['/', '@'])
}

/// Returns a warning for each host that clients connect to and for which the keytab has no key. This is not an error, because
/// clients may resolve the host to another name by DNS, and ask for a ticket for that name.
pub fn keytab_warnings(config: &Config, keytab: &Keytab) -> Vec<String> {
    let service = &config.kerberos.service_name;
    let mut warnings = Vec::new();
    for host in client_hosts(config) {
        if keytab.has_key(service, &host) {
            continue;
        }

        let remedy = match host.parse::<IpAddr>() {
            Ok(_) => "advertise a host name instead of an address",
            Err(_) => "add that key, or advertise a name that has one",
        };
        warnings.push(format!(
            "clients connect to {host}, but kerberos.keytab has no AES key for {service}/{host}, only for {}; {remedy}",
            keytab.names()
        ));
    }
    warnings
}

/// The hosts at which clients reach the listeners with Kerberos, as far as the config names them.
fn client_hosts(config: &Config) -> BTreeSet<String> {
    let mut hosts = BTreeSet::new();
    for listener in kerberos_listeners(config) {
        match listener.advertised.as_deref() {
            // The address is not known before the broker starts.
            Some(AUTO) => {}
            Some(address) => {
                // Broker ids are not known yet, so only the domain of a wildcard is checked.
                let without_wildcard = address.strip_prefix("*.").unwrap_or(address);
                if let Some(host) = host_of(without_wildcard) {
                    hosts.insert(host);
                }
            }
            None => {
                hosts.insert(listener.bind.ip().to_string());
            }
        }
    }

    let has_listener_without_wildcard = kerberos_listeners(config).any(|listener| listener.domain().is_none());
    if has_listener_without_wildcard {
        hosts.extend(config.cluster.bootstrap_servers.iter().filter_map(|address| host_of(address)));
    }
    hosts
}

/// The host in `host:port`, or `None` if the address is not valid.
fn host_of(address: &str) -> Option<String> {
    let (host, _port) = host_and_port(address).ok()?;
    Some(host.to_owned())
}

#[cfg(test)]
mod tests {
    use lockgate_kerberos::testing::{Login, keytab};

    use super::*;
    use crate::load;

    const LISTENER: &str = "[[listeners]]\nmechanisms = ['GSSAPI']\n";

    fn load_text(text: &str) -> Result<Config, String> {
        let file = tempfile::NamedTempFile::new().expect("a temporary file");
        std::fs::write(file.path(), text).expect("written");
        load(Some(file.path()), []).map_err(|error| error.to_string())
    }

    #[test]
    fn invalid_kerberos_settings_are_refused() {
        let with = |line: &str| format!("{LISTENER}[kerberos]\nkeytab = '/k'\n{line}");
        load_text(&with("allowed_super_users = ['User:admin']")).expect("valid");
        for (text, expected) in [
            (LISTENER.to_owned(), "`kerberos.keytab` is missing"),
            ("[kerberos]\nkeytab = '/k'".to_owned(), "`kerberos.keytab` has no effect"),
            (with("service_name = 'kafka/host'"), "`kerberos.service_name` must be a name without /"),
            (with("default_realm = ''"), "`kerberos.default_realm` must be a realm"),
            (with("principal_to_local_rules = []"), "rules` must not be empty"),
            (with("principal_to_local_rules = ['RULE:a/b/']"), "rules` cannot be used: the rule `RULE:a/b/`"),
            (with("allowed_super_users = ['admin']"), "contains \"admin\", which is not in super_users"),
            (with("clock_skew_seconds = 0"), "must be from 1 to 3600"),
            (with("[schema_registry]\nenabled = true\nmechanisms = ['GSSAPI']"), "accepts only PLAIN and OAUTHBEARER"),
        ] {
            let error = load_text(&text).expect_err(expected);
            assert!(error.contains(expected), "{error}");
        }
    }

    #[test]
    fn keytab_warnings_name_the_hosts_without_a_key() {
        let keys = Keytab::parse(&keytab(&[&Login::at(0)]), "kafka").expect("valid");
        let mut config = load_text(&format!("{LISTENER}[kerberos]\nkeytab = '/k'")).expect("valid");
        config.listeners.push(ListenerSettings { advertised: Some("scram:1".into()), ..Default::default() });
        let warnings = keytab_warnings(&config, &keys);
        assert!(matches!(&warnings[..], [only] if only.contains("kafka/127.0.0.1") && only.contains("a host name")));
        config.listeners[0].advertised = Some("Broker:9093".into());
        assert_eq!(keytab_warnings(&config, &keys), Vec::<String>::new());
        config.cluster.bootstrap_servers = vec!["balancer:9093".into()];
        let warnings = keytab_warnings(&config, &keys);
        assert!(matches!(&warnings[..], [only] if only.contains("kafka/balancer, only for kafka/broker@EXAMPLE.COM")));
    }
}
