//! Lets a command that names no cluster use the broker of this machine, with the credentials of its service.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::io::{self, ErrorKind};
use std::path::Path;

use lockgate_common::text;

const SETTINGS_FOLDER: &str = "/etc/lockgate";
const CLUSTER: &str = "LOCKGATE_CLUSTER";
/// With one of these variables, the user has chosen a cluster or a login. An empty one may be a script's mistake.
const CONNECTION_PREFIXES: [&str; 4] =
    ["LOCKGATE_BOOTSTRAP_SERVERS", "LOCKGATE_SASL_", "LOCKGATE_TLS_", "LOCKGATE_SSH"];

/// Sets the variables of the broker's service, and its cluster's URL. Does nothing on other machines.
///
/// # Safety
///
/// No other thread may run, since it could read the environment meanwhile.
pub(super) unsafe fn use_if_no_cluster_is_named() {
    if std::env::vars_os().any(|(name, _)| is_connection_variable(&name.to_string_lossy())) {
        return;
    }

    let variables = match service_variables(Path::new(SETTINGS_FOLDER)) {
        Ok(variables) => variables,
        Err(error) if error.kind() == ErrorKind::PermissionDenied => {
            eprintln!("Note: with sudo, this command uses the broker of this machine.");
            return;
        }
        Err(_) => return,
    };

    // SAFETY: the caller has started no thread.
    unsafe {
        // The token of the user's own session does not belong to the service's key.
        if variables.contains_key(&OsString::from("AWS_ACCESS_KEY_ID")) {
            std::env::remove_var("AWS_SESSION_TOKEN");
        }
        for (name, value) in variables {
            std::env::set_var(name, value);
        }
    }
}

fn is_connection_variable(name: &str) -> bool {
    name == CLUSTER || CONNECTION_PREFIXES.iter().any(|prefix| name.starts_with(prefix))
}

/// Fails if the folder has no settings of a broker that has run, or if this user may not use them.
fn service_variables(folder: &Path) -> io::Result<BTreeMap<OsString, OsString>> {
    let environment = match text::read(&folder.join("environment")) {
        Err(error) if error.kind() == ErrorKind::NotFound => String::new(),
        read => read?,
    };
    let mut variables = BTreeMap::new();
    for (name, value) in lockgate_fleet::parse_environment(&environment).map_err(|_| ErrorKind::InvalidData)? {
        variables.insert(OsString::from(name), OsString::from(value.expose()));
    }

    // In a container, the broker's variables are those of every process.
    let all_variables = std::env::vars_os().chain(variables.clone());
    let config = lockgate_config::load(Some(&folder.join("lockgate.toml")), all_variables).map_err(io::Error::other)?;
    let url = match config.cluster.url {
        Some(url) => url,
        None => {
            // The package is also installed on machines that only need the command line.
            std::fs::read_dir(config.data.join("admin"))?;
            format!("file://{}", config.data.display())
        }
    };

    variables.insert(CLUSTER.into(), url.into());
    Ok(variables)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn service_variables_name_the_folder_of_a_broker_that_has_run_or_its_cluster() {
        let folder = tempfile::tempdir().expect("a folder");
        let folder = folder.path();
        let variable = |name: &str| service_variables(folder).ok()?.remove(&OsString::from(name));
        assert_eq!(variable(CLUSTER), None);

        std::fs::write(folder.join("lockgate.toml"), format!("data = {folder:?}")).expect("written");
        assert_eq!(variable(CLUSTER), None);
        std::fs::create_dir(folder.join("admin")).expect("a folder");
        assert_eq!(variable(CLUSTER), Some(format!("file://{}", folder.display()).into()));

        std::fs::write(folder.join("lockgate.toml"), "cluster.advertised = '127.0.0.1:9094'").expect("written");
        std::fs::write(folder.join("environment"), "KEY=\"a\nb\"\nLOCKGATE_CLUSTER__URL=s3://acme/kafka\n")
            .expect("written");
        assert_eq!(variable(CLUSTER), Some("s3://acme/kafka".into()));
        assert_eq!(variable("KEY"), Some("a\nb".into()));
    }
}
