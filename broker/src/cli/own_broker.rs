//! Lets a command that names no cluster use the broker of this machine, with the credentials of its service.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::io::{self, ErrorKind};
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};
use std::path::Path;

use lockgate_common::text;
use lockgate_config::{AUTO, ListenerSettings};

const SETTINGS_FOLDER: &str = "/etc/lockgate";
const CLUSTER_VARIABLE: &str = "LOCKGATE_CLUSTER";
/// With one of these variables, the user has chosen a cluster or a login. Even an empty one counts: it may be a mistake
/// in a script that was meant for another cluster.
const CONNECTION_VARIABLE_PREFIXES: [&str; 4] =
    ["LOCKGATE_BOOTSTRAP_SERVERS", "LOCKGATE_SASL_", "LOCKGATE_TLS_", "LOCKGATE_SSH"];

/// The broker of this machine.
struct OwnBroker {
    /// The variables in the service's environment file, and `LOCKGATE_CLUSTER`.
    variables: BTreeMap<OsString, OsString>,
    /// `host:port` of its listeners, by their names.
    local_addresses: BTreeMap<String, String>,
}

/// Copies the environment variables of the broker's service into this process, and sets `LOCKGATE_CLUSTER` to the
/// broker's cluster. Does nothing if a variable already names a cluster or a login, or if the machine has no broker.
///
/// Returns the addresses of the broker's listeners by name. A machine behind a load balancer often cannot reach that itself.
///
/// # Safety
///
/// No other thread may run, since it could read the environment meanwhile.
pub(super) unsafe fn use_if_no_cluster_is_named() -> BTreeMap<String, String> {
    if std::env::vars_os().any(|(name, _)| is_connection_variable(&name.to_string_lossy())) {
        return BTreeMap::new();
    }

    let OwnBroker { variables, local_addresses } = match read_broker(Path::new(SETTINGS_FOLDER)) {
        Ok(broker) => broker,
        Err(error) if error.kind() == ErrorKind::PermissionDenied => {
            eprintln!("Note: with sudo, this command uses the broker of this machine.");
            return BTreeMap::new();
        }
        Err(_) => return BTreeMap::new(),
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
    local_addresses
}

fn is_connection_variable(name: &str) -> bool {
    name == CLUSTER_VARIABLE || CONNECTION_VARIABLE_PREFIXES.iter().any(|prefix| name.starts_with(prefix))
}

/// Fails if the folder has no settings of a broker that has run, or if this user may not use them.
fn read_broker(folder: &Path) -> io::Result<OwnBroker> {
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

    variables.insert(CLUSTER_VARIABLE.into(), url.into());

    let mut local_addresses = BTreeMap::new();
    for listener in &config.listeners {
        if let Some(address) = local_address(listener) {
            local_addresses.insert(listener.name.clone(), address);
        }
    }
    Ok(OwnBroker { variables, local_addresses })
}

/// An address of the listener that leads to this machine, and that its certificate has. `None` if the config does not tell one.
fn local_address(listener: &ListenerSettings) -> Option<String> {
    let bind = listener.bind;
    if bind.port() == 0 || listener.domain().is_some() {
        return None;
    }

    // The broker's own certificate always has the loopback addresses.
    if bind.ip().is_unspecified() && listener.certificate_file.is_none() {
        let loopback = if bind.is_ipv4() { Ipv4Addr::LOCALHOST.into() } else { Ipv6Addr::LOCALHOST.into() };
        return Some(SocketAddr::new(loopback, bind.port()).to_string());
    }

    let mut advertised = Some(listener.advertised.clone().unwrap_or_else(|| AUTO.to_owned()));
    crate::instance::resolve_address(&mut advertised, bind).ok()?;
    advertised.filter(|address| lockgate_config::host_and_port(address).is_ok())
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
    fn local_address_is_one_that_the_certificate_has() {
        for (bind, advertised, certificate_file, expected) in [
            ("0.0.0.0:9093", Some("auto"), None, Some("127.0.0.1:9093")),
            ("[::]:9093", Some("nat.example.com:443"), None, Some("[::1]:9093")),
            ("0.0.0.0:9093", Some("b1.example.com:9093"), Some("own.pem"), Some("b1.example.com:9093")),
            ("10.0.0.7:9093", None, None, Some("10.0.0.7:9093")),
            ("0.0.0.0:9096", Some("*.example.com:9096"), None, None),
            ("127.0.0.1:0", None, None, None),
        ] {
            let listener = ListenerSettings {
                bind: bind.parse().expect("an address"),
                advertised: advertised.map(str::to_owned),
                certificate_file: certificate_file.map(Into::into),
                ..ListenerSettings::default()
            };
            assert_eq!(local_address(&listener).as_deref(), expected, "{bind}");
        }
    }

    #[test]
    fn variables_name_the_folder_of_a_broker_that_has_run_or_its_cluster() {
        let folder = tempfile::tempdir().expect("a folder");
        let folder = folder.path();
        let variable = |name: &str| read_broker(folder).ok()?.variables.remove(&OsString::from(name));
        assert_eq!(variable(CLUSTER_VARIABLE), None);

        std::fs::write(folder.join("lockgate.toml"), format!("data = {folder:?}")).expect("written");
        assert_eq!(variable(CLUSTER_VARIABLE), None);
        std::fs::create_dir(folder.join("admin")).expect("a folder");
        assert_eq!(variable(CLUSTER_VARIABLE), Some(format!("file://{}", folder.display()).into()));

        std::fs::write(folder.join("lockgate.toml"), "cluster.advertised = '127.0.0.1:9094'").expect("written");
        std::fs::write(folder.join("environment"), "KEY=\"a\nb\"\nLOCKGATE_CLUSTER__URL=s3://acme/kafka\n")
            .expect("written");
        assert_eq!(variable(CLUSTER_VARIABLE), Some("s3://acme/kafka".into()));
        assert_eq!(variable("KEY"), Some("a\nb".into()));
    }
}
