//! Lets a command that names no cluster use the broker of this machine, with the credentials of its service.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::io::{self, ErrorKind};
use std::path::Path;

use lockgate_common::text;

const SETTINGS_FOLDER: &str = "/etc/lockgate";
const CLUSTER: &str = "LOCKGATE_CLUSTER";
/// With one of these variables, the user has chosen a cluster or a login. Even an empty one counts: it may be a mistake
/// in a script that was meant for another cluster.
const CONNECTION_PREFIXES: [&str; 4] =
    ["LOCKGATE_BOOTSTRAP_SERVERS", "LOCKGATE_SASL_", "LOCKGATE_TLS_", "LOCKGATE_SSH"];

/// Copies the environment variables of the broker's service into this process, and sets `LOCKGATE_CLUSTER` to the
/// broker's cluster. Does nothing if a variable already names a cluster or a login, or if the machine has no broker.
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

/// The variables in the service's environment file, and `LOCKGATE_CLUSTER`.
/// Fails if the folder has no settings of a broker that has run, or if this user may not use them.
fn service_variables(folder: &Path) -> io::Result<BTreeMap<OsString, OsString>> {
    let environment = match text::read(&folder.join("environment")) {
        Err(error) if error.kind() == ErrorKind::NotFound => String::new(),
        result => result?,
    };
    let mut variables = BTreeMap::new();
    for (name, value) in lockgate_fleet::parse_environment(&environment).map_err(|_| ErrorKind::InvalidData)? {
        variables.insert(OsString::from(name), OsString::from(value.expose()));
    }

    // The variables of this process count too, because in a container they are the ones that configure the broker.
    let all_variables = std::env::vars_os().chain(variables.clone());
    let config = lockgate_config::load(Some(&folder.join("lockgate.toml")), all_variables).map_err(io::Error::other)?;
    let url = match config.cluster.url {
        Some(url) => url,
        None => {
            ensure_single_broker_has_run(&config.data)?;
            format!("file://{}", config.data.display())
        }
    };

    variables.insert(CLUSTER.into(), url.into());
    Ok(variables)
}

/// Fails unless this user can read the folder `admin`, which a single broker creates. The settings alone prove nothing,
/// because the package is also installed on machines that only need the command line.
fn ensure_single_broker_has_run(data_folder: &Path) -> io::Result<()> {
    std::fs::read_dir(data_folder.join("admin"))?;
    Ok(())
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
