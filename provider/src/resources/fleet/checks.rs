//! The checks of a fleet's configuration, which need no connection.

use std::collections::BTreeMap;

use lockgate_fleet::{FleetDefinition, own_bucket_problem};
use lockgate_tfplugin::{AttributePath, Diagnostic, Diagnostics, Field, Number};

use super::definition::{NEW_HOSTS_POLICIES, known_definition};
use super::engine::FleetEngine;
use super::messages::fleet_errors;
use super::model::{FleetModel, HostModel, SshModel};
use crate::resources::{check_count, enum_error, invalid_attribute};

const MAX_READY_SECONDS: i64 = 24 * 60 * 60;

pub(super) fn configuration_errors(config: &FleetModel, engine: &dyn FleetEngine) -> Diagnostics {
    let mut diagnostics = attribute_errors(config);
    if !diagnostics.has_errors()
        && let Some(definition) = checkable_definition(config)
        && let Err(error) = engine.validate(&definition)
    {
        diagnostics.extend(fleet_errors("use the configuration", &error));
    }
    diagnostics
}

fn attribute_errors(config: &FleetModel) -> Diagnostics {
    let mut diagnostics = Diagnostics::new();
    if config.hosts.known().is_some_and(BTreeMap::is_empty) {
        diagnostics.push(invalid_attribute("hosts", "hosts must name at least one host."));
    }

    let ports = [("port", &config.port), ("peer_port", &config.peer_port), ("http_port", &config.http_port)];
    for (name, field) in ports {
        check_count(name, field, i64::from(u16::MAX), &mut diagnostics);
    }
    check_count("ready_seconds", &config.ready_seconds, MAX_READY_SECONDS, &mut diagnostics);

    if !config.environment_version.is_null() && config.environment.is_null() {
        diagnostics.push(invalid_attribute("environment_version", "environment_version requires environment."));
    }
    if !config.metrics_token_version.is_null() && config.metrics_token.is_null() {
        diagnostics.push(invalid_attribute("metrics_token_version", "metrics_token_version requires metrics_token."));
    }

    diagnostics.extend(keytabs_error(config));
    diagnostics.extend(backup_error(config));
    if let Some(ssh) = config.ssh.known() {
        diagnostics.extend(ssh_errors(ssh));
    }
    diagnostics
}

fn ssh_errors(ssh: &SshModel) -> Diagnostics {
    let mut diagnostics = Diagnostics::new();
    let allowed = NEW_HOSTS_POLICIES.map(|(name, _)| name);
    if let Some(found) = ssh.new_hosts.as_str()
        && !allowed.contains(&found)
    {
        let path = AttributePath::root("ssh").attribute("new_hosts");
        diagnostics.push(enum_error("ssh.new_hosts", found, &allowed).at(path));
    }
    if !ssh.private_key.is_null() && !ssh.private_key_file.is_null() {
        let detail = "private_key and private_key_file are mutually exclusive.";
        let path = AttributePath::root("ssh").attribute("private_key");
        diagnostics.push(Diagnostic::error("Invalid ssh.private_key", detail).at(path));
    }
    diagnostics
}

fn backup_error(config: &FleetModel) -> Option<Diagnostic> {
    let backup = config.backup.known()?;
    if config.backup_environment.is_null() {
        let detail = "backup requires backup_environment: the copy needs its own credentials.";
        return Some(invalid_attribute("backup", detail));
    }
    if is_invalid_count(&backup.copy_seconds) || is_invalid_count(&backup.keep) {
        return Some(invalid_attribute("backup", "backup.copy_seconds and backup.keep must be whole numbers from 1."));
    }
    if let Some(hosts) = config.hosts.known()
        && let Some(backup_host) = backup.host.as_str()
        && !hosts.contains_key(backup_host)
    {
        return Some(invalid_attribute("backup", "backup.host must be a name in hosts."));
    }
    let problem = own_bucket_problem(config.cluster.as_str()?, backup.url.as_str()?)?;
    Some(invalid_attribute("backup", format!("{problem}.")))
}

/// Whether the field is known, and is not a whole number from 1 to `u32::MAX`.
fn is_invalid_count(field: &Field<Number>) -> bool {
    let Some(number) = field.known() else { return false };
    let is_valid = number.as_i64().is_some_and(|count| (1..=i64::from(u32::MAX)).contains(&count));
    !is_valid
}

/// Checks that every host has a keytab, since a client has to log in at every broker. Keytabs for other names are
/// accepted, so that a host can be removed before its keytab.
fn keytabs_error(config: &FleetModel) -> Option<Diagnostic> {
    let (Some(keytabs), Some(hosts)) = (config.keytabs.known(), config.hosts.known()) else { return None };
    if keytabs.is_empty() {
        return None;
    }

    for host in hosts.keys() {
        let has_keytab = keytabs.get(host).is_some_and(|keytab| !keytab.is_null());
        if !has_keytab {
            let detail = format!("keytabs has no entry for the host {host:?}; all hosts need one.");
            return Some(invalid_attribute("keytabs", detail));
        }
    }
    None
}

/// A definition that can be validated before the apply: the hosts' unknown attributes are treated as not set.
/// Returns `None` if a whole host, or an attribute of the whole fleet, is unknown.
fn checkable_definition(config: &FleetModel) -> Option<FleetDefinition> {
    let mut config = config.clone();
    if let Field::Known(hosts) = &mut config.hosts {
        for host in hosts.values_mut() {
            let HostModel { address, advertised, zone, host_key, machine_id } = host.known()?.clone();
            *host = Field::Known(HostModel {
                address: address.known_or_null(),
                advertised: advertised.known_or_null(),
                zone: zone.known_or_null(),
                host_key: host_key.known_or_null(),
                machine_id: machine_id.known_or_null(),
            });
        }
    }
    let no_pinned_keys = BTreeMap::new();
    known_definition(&config, &no_pinned_keys)
}

#[cfg(test)]
mod tests {
    use super::super::model::BackupModel;
    use super::*;

    #[test]
    fn backup_in_the_own_bucket_is_an_error() {
        let has_error = |url: &str| {
            let backup = BackupModel { url: url.into(), ..BackupModel::default() };
            let config = FleetModel {
                cluster: "s3://events/prod".into(),
                backup: Field::Known(backup),
                backup_environment: Field::Unknown,
                ..FleetModel::default()
            };
            backup_error(&config).is_some()
        };
        assert!(has_error("s3://events/backup") && !has_error("s3://backup/prod"));
    }

    #[test]
    fn keytabs_are_needed_for_all_hosts_or_none() {
        let hosts = ["b1", "b2"].map(|name| (name.to_owned(), Field::Known(HostModel::default())));
        let has_errors = |names: &[&str]| {
            let keytabs = Field::Known(names.iter().map(|name| ((*name).to_owned(), Field::Unknown)).collect());
            attribute_errors(&FleetModel {
                hosts: Field::Known(hosts.clone().into()),
                keytabs,
                ..FleetModel::default()
            })
            .has_errors()
        };
        assert!(!has_errors(&[]) && !has_errors(&["b1", "b2", "b3"]));
        assert!(has_errors(&["b1", "b3"]));
    }
}
