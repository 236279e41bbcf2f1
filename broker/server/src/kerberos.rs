use std::sync::Arc;

use lockgate_auth::kerberos::{KerberosVerifier, read_keytab};
use lockgate_common::clock::Clock;
use lockgate_config::{Config, keytab_warnings};

/// Returns `None` without a keytab.
pub(super) fn open(config: &Config, clock: &Arc<dyn Clock>) -> anyhow::Result<Option<KerberosVerifier>> {
    let settings = &config.kerberos;
    let Some(path) = &settings.keytab else { return Ok(None) };

    let keytab = read_keytab(path, &settings.service_name)?;
    tracing::info!(names = %keytab.names(), versions = ?keytab.versions(), "keytab loaded");
    for problem in keytab_warnings(config, &keytab) {
        tracing::warn!(%problem, "keytab lacks an advertised name");
    }

    Ok(Some(KerberosVerifier::new(path, keytab, settings, &config.super_users, clock.clone())?))
}
