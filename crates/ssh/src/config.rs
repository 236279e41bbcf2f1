//! What `~/.ssh/config` says about a host: `ssh -G` tells, because only OpenSSH knows all of the format.

use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use tokio::process::Command;

use crate::address::SshAddress;
use crate::config_file;
use crate::error::SshError;
use crate::settings::SshSettings;

/// Time for `ssh -G`, which may run commands of the config (`Match exec`).
const OPENSSH_TIMEOUT: Duration = Duration::from_secs(20);

/// Keys that OpenSSH tries if the config names none.
const DEFAULT_IDENTITY_FILES: [&str; 3] = ["~/.ssh/id_rsa", "~/.ssh/id_ecdsa", "~/.ssh/id_ed25519"];

/// The config of one host.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct HostConfig {
    pub(crate) host_name: String,
    pub(crate) port: u16,
    pub(crate) user: String,
    pub(crate) address_family: AddressFamily,
    pub(crate) identity_files: Vec<PathBuf>,
    pub(crate) certificate_files: Vec<PathBuf>,
    /// The agent may only use keys that `identity_files` names.
    pub(crate) identities_only: bool,
    pub(crate) agent_socket: Option<PathBuf>,
    pub(crate) jump_hosts: Vec<SshAddress>,
    /// The user's own first: new keys are added there.
    pub(crate) known_hosts_files: Vec<PathBuf>,
    pub(crate) host_key_alias: Option<String>,
    pub(crate) new_host_keys: NewHostKeys,
    pub(crate) hash_known_hosts: bool,
    pub(crate) connect_timeout: Option<Duration>,
    pub(crate) keep_alive: Option<Duration>,
    pub(crate) keep_alive_count: Option<usize>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum AddressFamily {
    Any,
    V4,
    V6,
}

/// `StrictHostKeyChecking`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum NewHostKeys {
    Refuse,
    /// `accept-new`
    Add,
    /// `no`: changed keys as well, so it is not followed.
    AcceptAll,
}

impl HostConfig {
    /// Of an address that was checked.
    pub(crate) async fn read(address: &SshAddress, settings: &SshSettings) -> Result<Self, SshError> {
        let file = settings.config_file.as_deref();
        let set = Self::set(address, settings);
        let lines = match openssh(address, &set, file).await? {
            Some(lines) => lines,
            None => set + &config_file::lines_for(&address.host, file)?,
        };
        Lines { text: &lines, address }.config()
    }

    /// Lines that win over those of the config.
    fn set(address: &SshAddress, settings: &SshSettings) -> String {
        let mut lines = String::new();
        if let Some(user) = &address.user {
            lines += &format!("user {user}\n");
        }
        if let Some(port) = address.port {
            lines += &format!("port {port}\n");
        }
        if settings.jump_hosts.is_some() {
            // For OpenSSH, each of them also excludes the other.
            lines += "proxyjump none\nproxycommand none\n";
        }
        lines
    }
}

/// What `ssh -G` prints. `None` if there is no such program.
async fn openssh(address: &SshAddress, set: &str, file: Option<&Path>) -> Result<Option<String>, SshError> {
    let mut command = Command::new("ssh");
    command.arg("-G").stdin(Stdio::null()).kill_on_drop(true);
    if let Some(file) = file {
        command.arg("-F").arg(file);
    }
    for line in set.lines() {
        // A backslash in a user's name would be an escape in a line.
        match line.strip_prefix("user ") {
            Some(user) => command.args(["-l", user]),
            None => command.args(["-o", line]),
        };
    }
    let problem = |reason: String| SshError::Settings(format!("the SSH config for {address} cannot be read: {reason}"));
    let output = match tokio::time::timeout(OPENSSH_TIMEOUT, command.arg("--").arg(&address.host).output()).await {
        Ok(Ok(output)) => output,
        Ok(Err(error)) if error.kind() == ErrorKind::NotFound => return Ok(None),
        Ok(Err(error)) => return Err(problem(format!("`ssh -G`: {error}"))),
        Err(_) => return Err(problem(format!("`ssh -G` timed out after {} s", OPENSSH_TIMEOUT.as_secs()))),
    };
    if !output.status.success() {
        return Err(problem(String::from_utf8_lossy(&output.stderr).trim().to_owned()));
    }
    Ok(Some(String::from_utf8_lossy(&output.stdout).into_owned()))
}

/// Lines of keyword and value. The first one with a keyword counts.
struct Lines<'a> {
    text: &'a str,
    address: &'a SshAddress,
}

impl<'a> Lines<'a> {
    fn all(&self, keyword: &'a str) -> impl Iterator<Item = &'a str> {
        let pairs = self.text.lines().filter_map(|line| line.split_once(' '));
        pairs.filter(move |(found, _)| *found == keyword).map(|(_, value)| value.trim())
    }

    fn first(&self, keyword: &'a str) -> Option<&'a str> {
        self.all(keyword).next().filter(|value| !value.is_empty() && *value != "none")
    }

    fn yes(&self, keyword: &'a str) -> bool {
        matches!(self.first(keyword), Some("yes" | "true"))
    }

    fn seconds(&self, keyword: &'a str) -> Option<Duration> {
        let seconds = self.first(keyword).and_then(|value| value.parse().ok());
        seconds.filter(|seconds| *seconds > 0).map(Duration::from_secs)
    }

    fn problem(&self, reason: &str) -> SshError {
        SshError::Settings(format!("the SSH config for {} cannot be used: {reason}", self.address))
    }

    fn config(&self) -> Result<HostConfig, SshError> {
        if let Some(command) = self.first("proxycommand") {
            return Err(self.problem(&format!("ProxyCommand ({command}) is not supported; ProxyJump is")));
        }
        let user = self.first("user").map(str::to_owned).or_else(config_file::local_user);
        let port =
            self.first("port").map(str::parse).transpose().map_err(|_| self.problem("the port is not a number"))?;
        let mut config = HostConfig {
            host_name: self.first("hostname").unwrap_or(&self.address.host).to_owned(),
            port: port.unwrap_or(22),
            user: user.ok_or_else(|| self.problem("no user is set there or in the address"))?,
            address_family: match self.first("addressfamily") {
                Some("inet") => AddressFamily::V4,
                Some("inet6") => AddressFamily::V6,
                _ => AddressFamily::Any,
            },
            identity_files: Vec::new(),
            certificate_files: Vec::new(),
            identities_only: self.yes("identitiesonly"),
            agent_socket: None,
            jump_hosts: self.jump_hosts()?,
            known_hosts_files: Vec::new(),
            host_key_alias: self.first("hostkeyalias").map(str::to_owned),
            new_host_keys: match self.first("stricthostkeychecking") {
                Some("accept-new") => NewHostKeys::Add,
                Some("no" | "off" | "false") => NewHostKeys::AcceptAll,
                _ => NewHostKeys::Refuse,
            },
            hash_known_hosts: self.yes("hashknownhosts"),
            connect_timeout: self.seconds("connecttimeout"),
            keep_alive: self.seconds("serveraliveinterval"),
            keep_alive_count: self.first("serveralivecountmax").and_then(|count| count.parse().ok()),
        };
        config.certificate_files = self.all("certificatefile").map(|path| self.path(path, &config)).collect();
        config.identity_files = self.all("identityfile").map(|path| self.path(path, &config)).collect();
        if config.identity_files.is_empty() {
            config.identity_files = DEFAULT_IDENTITY_FILES.map(|path| self.path(path, &config)).into();
        }
        config.known_hosts_files = self.known_hosts_files(&config);
        config.agent_socket = self.agent_socket(&config);
        Ok(config)
    }

    fn jump_hosts(&self) -> Result<Vec<SshAddress>, SshError> {
        let Some(hosts) = self.first("proxyjump") else { return Ok(Vec::new()) };
        hosts
            .split(',')
            .map(|host| host.parse().map_err(|error: String| self.problem(&format!("ProxyJump: {error}"))))
            .collect()
    }

    fn known_hosts_files(&self, config: &HostConfig) -> Vec<PathBuf> {
        let files = |keyword, default: &'static str| {
            // `none` stands for no file, and no line for the default.
            let files = self.all(keyword).next().unwrap_or(default);
            files
                .split_whitespace()
                .filter(|file| *file != "none")
                .map(|file| self.path(file, config))
                .collect::<Vec<_>>()
        };
        let mut all = files("userknownhostsfile", "~/.ssh/known_hosts ~/.ssh/known_hosts2");
        all.extend(files("globalknownhostsfile", "/etc/ssh/ssh_known_hosts /etc/ssh/ssh_known_hosts2"));
        all
    }

    fn agent_socket(&self, config: &HostConfig) -> Option<PathBuf> {
        let from_environment = |name: &str| std::env::var_os(name).filter(|path| !path.is_empty()).map(PathBuf::from);
        match self.all("identityagent").next() {
            None | Some("SSH_AUTH_SOCK") => from_environment("SSH_AUTH_SOCK"),
            Some("none") => None,
            Some(path) => match path.strip_prefix('$') {
                Some(name) if !name.starts_with('{') => from_environment(name),
                _ => Some(self.path(path, config)),
            },
        }
    }

    /// Replaces `~` and the tokens that OpenSSH documents for file names, except for `%C`, which depends on its release.
    fn path(&self, path: &str, config: &HostConfig) -> PathBuf {
        let home = std::env::home_dir().unwrap_or_default().display().to_string();
        let mut expanded = String::new();
        let mut rest = path;
        if let Some(inside) = path.strip_prefix("~/") {
            expanded = format!("{home}/");
            rest = inside;
        }
        while let Some(at) = rest.find(['%', '$']) {
            expanded += &rest[..at];
            let (token, after) = token(&rest[at..]);
            match token {
                "%%" => expanded.push('%'),
                "%d" => expanded += &home,
                "%h" => expanded += &config.host_name,
                "%k" => expanded += config.host_key_alias.as_ref().unwrap_or(&self.address.host),
                "%n" => expanded += &self.address.host,
                "%p" => expanded += &config.port.to_string(),
                "%r" => expanded += &config.user,
                "%u" => expanded += &config_file::local_user().unwrap_or_default(),
                _ => match token.strip_prefix("${").and_then(|name| name.strip_suffix('}')) {
                    Some(name) => expanded += &std::env::var(name).unwrap_or_default(),
                    None => expanded += token,
                },
            }
            rest = after;
        }
        expanded += rest;
        PathBuf::from(expanded)
    }
}

/// Splits behind the `%x` or `${NAME}` at the start, or behind the first character if it is neither.
fn token(text: &str) -> (&str, &str) {
    let end = match text.strip_prefix("${").and_then(|name| name.find('}')) {
        Some(end) => end + 3,
        None if text.starts_with('%') => 1 + text[1..].chars().next().map_or(0, char::len_utf8),
        None => 1,
    };
    text.split_at(end)
}

#[cfg(test)]
mod tests {
    use super::*;

    impl HostConfig {
        /// Of a host that no config mentions, without any files.
        pub(crate) fn plain(host_name: &str) -> Self {
            let address = SshAddress { user: Some("admin".to_owned()), host: host_name.to_owned(), port: None };
            let text = "user admin\nuserknownhostsfile none\nglobalknownhostsfile none\nidentityagent none\n";
            Lines { text, address: &address }.config().expect("a config")
        }
    }

    fn config(text: &str) -> Result<HostConfig, SshError> {
        let address = "db".parse().expect("an address");
        Lines { text: &format!("user admin\n{text}"), address: &address }.config()
    }

    #[test]
    fn config_of_openssh_is_read() {
        let home = std::env::home_dir().expect("a home").display().to_string();
        let found = config(
            "host db\nhostname 10.0.0.9\nport 2222\nidentitiesonly yes\nstricthostkeychecking accept-new\nserveraliveinterval 7\n\
             hostkeyalias alias\nidentityagent ~/agent\nidentityfile ~/.ssh/with space %h-%r-%%\nidentityfile /b\n\
             certificatefile %d/%n.%k\nuserknownhostsfile /a /b\nglobalknownhostsfile /c\nconnecttimeout 9\n\
             proxyjump admin@jump:2200,[::1]:33\nproxycommand none",
        )
        .expect("a config");
        let path = |text: &str| PathBuf::from(text.replace('~', &home));
        let expected = HostConfig {
            host_name: "10.0.0.9".to_owned(),
            port: 2222,
            user: "admin".to_owned(),
            address_family: AddressFamily::Any,
            identity_files: vec![path("~/.ssh/with space 10.0.0.9-admin-%"), path("/b")],
            certificate_files: vec![path("~/db.alias")],
            identities_only: true,
            agent_socket: Some(path("~/agent")),
            jump_hosts: vec!["admin@jump:2200".parse().expect("one"), "[::1]:33".parse().expect("one")],
            known_hosts_files: ["/a", "/b", "/c"].map(PathBuf::from).into(),
            host_key_alias: Some("alias".to_owned()),
            new_host_keys: NewHostKeys::Add,
            hash_known_hosts: false,
            connect_timeout: Some(Duration::from_secs(9)),
            keep_alive: Some(Duration::from_secs(7)),
            keep_alive_count: None,
        };
        assert_eq!(found, expected);
    }

    #[test]
    fn config_with_a_proxy_command_is_refused() {
        let error = config("proxycommand nc %h %p").expect_err("unsupported");
        assert!(error.to_string().contains("ProxyCommand (nc %h %p) is not supported"), "{error}");
    }

    #[test]
    fn odd_tokens_in_paths_are_kept() {
        for (text, expected) in
            [("/%", "/%"), ("/a%é$", "/a%é$"), ("/${", "/${"), ("/$x%C", "/$x%C"), ("/${NOT_SET_X}", "/")]
        {
            let found = config(&format!("identityfile {text}")).expect("a config");
            assert_eq!(found.identity_files, [PathBuf::from(expected)], "{text}");
        }
    }
}
