//! Connections to brokers through an SSH host (a jump host), which resolves the brokers' names and connects to them.

mod session;

use lockgate_ssh::{HostKeyPolicy, SshAddress, SshSettings};

use crate::error::{Error, Result};

pub(crate) use session::{SharedSshSession, TunnelError};

/// The SSH host through which all brokers are reached, and how to log in there.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SshTunnel {
    /// `None` means not set: the variables may name it.
    pub address: Option<SshAddress>,
    pub settings: SshSettings,
}

impl SshTunnel {
    /// Reads the `LOCKGATE_SSH…` variables. Returns `None` if none is set. `get` looks up a variable, and omits empty ones.
    pub(crate) fn from_env(get: impl Fn(&str) -> Option<String>) -> Result<Option<Self>> {
        let address = get("LOCKGATE_SSH").map(|text| text.parse()).transpose();
        let tunnel = Self {
            address: address.map_err(|reason| Error::Settings(format!("The variable LOCKGATE_SSH: {reason}.")))?,
            settings: SshSettings {
                private_key_file: get("LOCKGATE_SSH_PRIVATE_KEY_FILE").map(Into::into),
                private_key: get("LOCKGATE_SSH_PRIVATE_KEY").map(Into::into),
                passphrase: get("LOCKGATE_SSH_PASSPHRASE").map(Into::into),
                host_key: get("LOCKGATE_SSH_HOST_KEY").map_or_else(HostKeyPolicy::default, HostKeyPolicy::Exactly),
                known_hosts_file: get("LOCKGATE_SSH_KNOWN_HOSTS_FILE").map(Into::into),
                ..SshSettings::default()
            },
        };
        if tunnel == Self::default() { Ok(None) } else { Ok(Some(tunnel)) }
    }

    /// Merges the explicit settings `own` with those from the environment. Returns `None` if no tunnel is to be used.
    pub(crate) fn merge(own: Option<Self>, env: Option<Self>) -> Result<Option<Self>> {
        let tunnel = match (own, env) {
            (Some(own), env) => own.complete_from(env.unwrap_or_default()),
            (None, Some(env)) if env.address.is_some() => env,
            // Without an SSH host, the other variables have no effect.
            (None, _) => return Ok(None),
        };
        Ok(Some(tunnel.checked()?))
    }

    fn complete_from(self, env: Self) -> Self {
        let Self { address, settings } = self;

        // A key's text and its file exclude each other, so both come from the same source.
        let has_own_key = settings.private_key.is_some() || settings.private_key_file.is_some();
        let (private_key, private_key_file) = if has_own_key {
            (settings.private_key, settings.private_key_file)
        } else {
            (env.settings.private_key, env.settings.private_key_file)
        };

        // `KnownHosts` is the default, so it counts as not set. The environment's host key is not used for another host.
        let is_same_host = address.is_none() || env.address.is_none() || address == env.address;
        let host_key = match settings.host_key {
            HostKeyPolicy::KnownHosts if is_same_host => env.settings.host_key,
            own_policy => own_policy,
        };

        let settings = SshSettings {
            private_key,
            private_key_file,
            passphrase: settings.passphrase.or(env.settings.passphrase),
            host_key,
            known_hosts_file: settings.known_hosts_file.or(env.settings.known_hosts_file),
            ..settings
        };
        Self { address: address.or(env.address), settings }
    }

    /// Returns the tunnel unchanged. Fails if the private key is given twice, or if its text stands in place of its path.
    fn checked(self) -> Result<Self> {
        let file = self.settings.private_key_file.as_ref();
        let problem = if self.settings.private_key.is_some() && file.is_some() {
            "The SSH private key is given both as text and as a file; keep one."
        } else if file.is_some_and(|file| file.to_string_lossy().contains("-----BEGIN")) {
            // Refuse this now, because the error for a missing file would quote the path, and so the key.
            "The setting for the file of the SSH private key holds the key itself: put the file's path there, or use \
             the setting that takes the text."
        } else {
            return Ok(self);
        };
        Err(Error::Settings(problem.to_owned()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn address(host: &str) -> Option<SshAddress> {
        Some(SshAddress { user: None, host: host.to_owned(), port: None })
    }

    fn with_file(host: Option<SshAddress>, file: &str) -> SshTunnel {
        let settings = SshSettings { private_key_file: Some(file.into()), ..SshSettings::default() };
        SshTunnel { address: host, settings }
    }

    #[test]
    fn merge_takes_host_and_key_from_variables_each_if_not_set() {
        let env = || Some(with_file(address("env"), "/env"));
        let own = |tunnel: SshTunnel| SshTunnel::merge(Some(tunnel), env()).expect("valid").expect("a tunnel");
        assert_eq!(own(with_file(address("own"), "/own")), with_file(address("own"), "/own"));
        assert_eq!(own(with_file(None, "/own")), with_file(address("env"), "/own"));
        assert_eq!(
            own(SshTunnel { address: address("own"), ..SshTunnel::default() }),
            with_file(address("own"), "/env")
        );
        assert_eq!(SshTunnel::merge(None, env()).expect("valid"), env());
    }

    #[test]
    fn merge_with_key_as_text_ignores_file_in_variables() {
        let settings = SshSettings { private_key: Some("text".into()), ..SshSettings::default() };
        let own = SshTunnel { address: address("own"), settings };
        let mut env = with_file(None, "/env");
        env.settings.passphrase = Some("passphrase".into());
        let merged = SshTunnel::merge(Some(own), Some(env)).expect("valid").expect("a tunnel").settings;
        assert_eq!((merged.private_key_file, merged.passphrase), (None, Some("passphrase".into())));
    }

    #[test]
    fn merge_takes_host_key_for_the_same_host_only() {
        let key = || HostKeyPolicy::Exactly("ssh-ed25519 AAAA".to_owned());
        let tunnel = |host: Option<SshAddress>, host_key| SshTunnel {
            address: host,
            settings: SshSettings { host_key, ..SshSettings::default() },
        };
        for (own, env, expected) in [
            (address("a"), address("a"), key()),
            (address("a"), None, key()),
            (None, address("a"), key()),
            (address("a"), address("b"), HostKeyPolicy::KnownHosts),
        ] {
            let merged = SshTunnel::merge(Some(tunnel(own, HostKeyPolicy::KnownHosts)), Some(tunnel(env, key())));
            assert_eq!(merged.expect("valid").expect("a tunnel").settings.host_key, expected);
        }
    }

    #[test]
    fn merge_without_host_in_variables_ignores_their_key() {
        assert_eq!(SshTunnel::merge(None, Some(with_file(None, "/env"))).expect("valid"), None);
    }

    #[test]
    fn merge_refuses_key_in_two_forms_or_in_place_of_its_path() {
        let mut twice = with_file(address("own"), "/own");
        twice.settings.private_key = Some("hunter2".into());
        let pasted = with_file(address("own"), "-----BEGIN OPENSSH PRIVATE KEY-----\nhunter2");
        for (tunnel, reason) in [(twice, "keep one"), (pasted, "holds the key itself")] {
            let error = SshTunnel::merge(Some(tunnel), None).expect_err(reason).to_string();
            assert!(error.contains(reason) && !error.contains("hunter2"), "{error}");
        }
    }
}
