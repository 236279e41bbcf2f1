//! Reads a host's options from `~/.ssh/config`.
//!
//! Only OpenSSH knows all of the format, so `ssh -G` is run to print the options as `keyword value` lines. On a machine
//! without `ssh`, [`config_file`] produces such lines. [`Lines`] then turns them into a [`HostConfig`], and expands the
//! tokens in their values, such as `%h`.

use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use tokio::process::Command;

use crate::address::SshAddress;
use crate::config_file;
use crate::error::SshError;
use crate::host_key::KnownHostsCommand;
use crate::proxy_command::ProxyCommand;
use crate::settings::SshSettings;
use crate::tokens::{Tokens, words};

/// The time limit for `ssh -G`, which may run commands of the config (`Match exec`).
const OPENSSH_TIMEOUT: Duration = Duration::from_secs(20);

/// Keys that OpenSSH tries if the config names none.
const DEFAULT_IDENTITY_FILES: [&str; 3] = ["~/.ssh/id_rsa", "~/.ssh/id_ecdsa", "~/.ssh/id_ed25519"];

/// An option that makes `ssh -G` reveal the values of three tokens. OpenSSH expands the tokens in `ControlPath` before
/// printing it, and we have no other use for that keyword.
///
/// The answer looks like `controlpath 3f2a…:alice:/home/alice`.
const TOKEN_QUERY: &str = "controlpath %C:%u:%d";

/// OpenSSH's answer to [`TOKEN_QUERY`]. All values are missing if there is none.
#[derive(Default)]
struct QueriedTokens<'a> {
    connection_hash: Option<&'a str>,
    local_user: Option<&'a str>,
    home_folder: Option<&'a str>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct HostConfig {
    pub(crate) host_name: String,
    pub(crate) port: u16,
    pub(crate) user: String,
    pub(crate) address_family: AddressFamily,
    pub(crate) bind_address: Option<String>,
    pub(crate) identity_files: Vec<PathBuf>,
    pub(crate) certificate_files: Vec<PathBuf>,
    /// The agent may only use keys that `identity_files` names.
    pub(crate) identities_only: bool,
    pub(crate) agent_socket: Option<PathBuf>,
    /// `PKCS11Provider`, whose keys can only be used through the agent.
    pub(crate) smart_card_library: Option<String>,
    pub(crate) jump_hosts: Vec<SshAddress>,
    pub(crate) proxy_command: Option<ProxyCommand>,
    /// The user's own file is the first one, to which new keys are added.
    pub(crate) known_hosts_files: Vec<PathBuf>,
    pub(crate) known_hosts_command: Option<KnownHostsCommand>,
    pub(crate) revoked_keys_file: Option<PathBuf>,
    /// The value of `NoHostAuthenticationForLocalhost`.
    pub(crate) trusts_loopback: bool,
    pub(crate) host_key_alias: Option<String>,
    pub(crate) new_host_keys: NewHostKeys,
    pub(crate) hash_known_hosts: bool,
    pub(crate) connect_timeout: Option<Duration>,
    pub(crate) keep_alive_interval: Option<Duration>,
    pub(crate) max_unanswered_keep_alives: Option<usize>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum AddressFamily {
    Any,
    V4,
    V6,
}

/// How `StrictHostKeyChecking` treats an unknown key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum NewHostKeys {
    Refuse,
    /// `accept-new`: the key is added to `known_hosts`.
    Add,
    /// `no`: this would accept changed keys as well, so it is not supported, and unknown keys are refused.
    AcceptAll,
}

impl HostConfig {
    /// Reads the config that applies to an address. The address must have passed [`SshAddress::check`].
    pub(crate) async fn read(address: &SshAddress, settings: &SshSettings) -> Result<Self, SshError> {
        let file = settings.config_file.as_deref();
        let overrides = Self::override_lines(address, settings);
        let lines = match openssh(address, &overrides, file).await? {
            Some(lines) => lines,
            // The overrides go in front, because the first line of a keyword applies.
            None => overrides + &config_file::lines_for(&address.host, file)?,
        };
        Lines { text: &lines, address }.config()
    }

    /// Whether the connection is made from this machine to the host itself.
    pub(crate) fn is_direct(&self, settings: &SshSettings) -> bool {
        self.proxy_command.is_none() && settings.jump_hosts.as_ref().unwrap_or(&self.jump_hosts).is_empty()
    }

    /// Returns the user, port and proxy choice of the address and the settings as lines that override the config file.
    fn override_lines(address: &SshAddress, settings: &SshSettings) -> String {
        let mut lines = String::new();
        if let Some(user) = &address.user {
            lines += &format!("user {user}\n");
        }
        if let Some(port) = address.port {
            lines += &format!("port {port}\n");
        }
        if settings.jump_hosts.is_some() {
            // The jump hosts of the settings replace both kinds of proxy in the config.
            lines += "proxyjump none\nproxycommand none\n";
        }
        lines
    }
}

/// Runs `ssh -G` and returns its output, or `None` if there is no such program.
async fn openssh(address: &SshAddress, overrides: &str, file: Option<&Path>) -> Result<Option<String>, SshError> {
    let mut command = Command::new("ssh");
    command.args(["-G", "-T", "-o", TOKEN_QUERY]).stdin(Stdio::null()).kill_on_drop(true);
    if let Some(file) = file {
        command.arg("-F").arg(file);
    }
    for line in overrides.lines() {
        // With `-o`, OpenSSH would read a backslash in the user's name as an escape.
        match line.strip_prefix("user ") {
            Some(user) => command.args(["-l", user]),
            None => command.args(["-o", line]),
        };
    }

    let problem = |reason: String| SshError::Settings(format!("the SSH config for {address} cannot be read: {reason}"));
    command.arg("--").arg(&address.host);
    let output = match tokio::time::timeout(OPENSSH_TIMEOUT, command.output()).await {
        Ok(Ok(output)) => output,
        Ok(Err(error)) if error.kind() == ErrorKind::NotFound => return Ok(None),
        Ok(Err(error)) => return Err(problem(format!("`ssh -G`: {error}"))),
        Err(_) => return Err(problem(format!("`ssh -G` timed out after {} s", OPENSSH_TIMEOUT.as_secs()))),
    };

    if !output.status.success() {
        let reason = String::from_utf8_lossy(&output.stderr).trim().replace("\r\n", "\n").replace('\n', "; ");
        // OpenSSH shows a byte order mark as octal numbers.
        let has_mark = [r"\357\273\277", r"\377\376", r"\376\377"].iter().any(|mark| reason.contains(mark));
        let advice = if has_mark { "; save the file as UTF-8 without a byte order mark (BOM)" } else { "" };
        return Err(problem(reason + advice));
    }
    Ok(Some(String::from_utf8_lossy(&output.stdout).into_owned()))
}

/// Config lines of the form `keyword value`. If a keyword that takes one value is repeated, its first line applies.
struct Lines<'a> {
    text: &'a str,
    address: &'a SshAddress,
}

impl<'a> Lines<'a> {
    /// In the order of their lines.
    fn all(&self, keyword: &'a str) -> impl Iterator<Item = &'a str> {
        let pairs = self.text.lines().filter_map(|line| line.split_once(' '));
        pairs.filter(move |(found, _)| *found == keyword).map(|(_, value)| value.trim())
    }

    /// The first value of a keyword. An empty value and `none` count as not set.
    fn first(&self, keyword: &'a str) -> Option<&'a str> {
        self.all(keyword).next().filter(|value| !value.is_empty() && *value != "none")
    }

    fn is_enabled(&self, keyword: &'a str) -> bool {
        matches!(self.choice(keyword).as_str(), "yes" | "true")
    }

    /// The first value of a keyword in lower case, for comparing with fixed choices. Empty if it is not set.
    fn choice(&self, keyword: &'a str) -> String {
        self.first(keyword).unwrap_or_default().to_lowercase()
    }

    /// A duration in seconds. Zero counts as not set.
    fn seconds(&self, keyword: &'a str) -> Option<Duration> {
        let seconds = self.first(keyword).and_then(|value| value.parse().ok());
        seconds.filter(|seconds| *seconds > 0).map(Duration::from_secs)
    }

    fn problem(&self, reason: &str) -> SshError {
        SshError::Settings(format!("the SSH config for {} cannot be used: {reason}", self.address))
    }

    fn config(&self) -> Result<HostConfig, SshError> {
        let user = self.first("user").map(str::to_owned).or_else(config_file::local_user);
        let user = user.ok_or_else(|| self.problem("no user is set there or in the address"))?;
        let port = match self.first("port") {
            Some(port) => port.parse().map_err(|_| self.problem("the port is not a number"))?,
            None => 22,
        };
        let host_name = self.first("hostname").unwrap_or(&self.address.host);

        let tokens = &self.tokens(host_name, port, &user);
        let mut identity_files = self.key_files(self.all("identityfile"), tokens);
        if identity_files.is_empty() {
            identity_files = self.key_files(DEFAULT_IDENTITY_FILES.into_iter(), tokens);
        }

        Ok(HostConfig {
            host_name: host_name.to_owned(),
            port,
            user,
            address_family: match self.choice("addressfamily").as_str() {
                "inet" => AddressFamily::V4,
                "inet6" => AddressFamily::V6,
                _ => AddressFamily::Any,
            },
            bind_address: self.first("bindaddress").map(str::to_owned),
            identity_files,
            certificate_files: self.key_files(self.all("certificatefile"), tokens),
            identities_only: self.is_enabled("identitiesonly"),
            agent_socket: self.agent_socket(tokens),
            smart_card_library: self.first("pkcs11provider").map(str::to_owned),
            jump_hosts: self.jump_hosts(tokens)?,
            proxy_command: self.proxy_command(tokens)?,
            known_hosts_files: self.known_hosts_files(tokens),
            known_hosts_command: self.known_hosts_command(tokens)?,
            revoked_keys_file: self.first("revokedhostkeys").map(|file| path(file, tokens)),
            trusts_loopback: self.is_enabled("nohostauthenticationforlocalhost"),
            host_key_alias: self.first("hostkeyalias").map(str::to_owned),
            new_host_keys: match self.choice("stricthostkeychecking").as_str() {
                "accept-new" => NewHostKeys::Add,
                "no" | "off" | "false" => NewHostKeys::AcceptAll,
                _ => NewHostKeys::Refuse,
            },
            hash_known_hosts: self.is_enabled("hashknownhosts"),
            connect_timeout: self.seconds("connecttimeout"),
            keep_alive_interval: self.seconds("serveraliveinterval"),
            max_unanswered_keep_alives: self.first("serveralivecountmax").and_then(|count| count.parse().ok()),
        })
    }

    fn queried(&self) -> QueriedTokens<'a> {
        let Some(answer) = self.first("controlpath") else { return QueriedTokens::default() };
        // Old releases of OpenSSH print the tokens without expanding them.
        if answer.starts_with('%') {
            return QueriedTokens::default();
        }

        let mut values = answer.splitn(3, ':');
        QueriedTokens { connection_hash: values.next(), local_user: values.next(), home_folder: values.next() }
    }

    /// The values of `%h`, `%p` and the other tokens that `man ssh_config` lists under TOKENS.
    fn tokens(&self, host_name: &str, port: u16, user: &str) -> Tokens {
        let machine = rustix::system::uname().nodename().to_string_lossy().into_owned();
        let queried = self.queried();
        let local_user = queried.local_user.map(str::to_owned).or_else(config_file::local_user);

        let tokens = Tokens::default()
            .with('d', std::env::home_dir().unwrap_or_default().display().to_string())
            .with('h', host_name)
            .with('i', rustix::process::getuid().as_raw().to_string())
            .with('j', self.first("proxyjump").unwrap_or_default())
            .with('k', self.first("hostkeyalias").unwrap_or(&self.address.host))
            .with('L', machine.split('.').next().unwrap_or_default())
            .with('l', &machine)
            .with('n', &self.address.host)
            .with('p', port.to_string())
            .with('r', user)
            .with('u', local_user.unwrap_or_default());
        match queried.connection_hash {
            Some(hash) => tokens.with('C', hash),
            None => tokens,
        }
    }

    /// Expands the names of key files, both with `HOME` and with the account's home folder. OpenSSH uses the latter, and
    /// the two often differ in containers and under `sudo`.
    fn key_files<'b>(&self, names: impl Iterator<Item = &'b str>, tokens: &Tokens) -> Vec<PathBuf> {
        let account_tokens = self.queried().home_folder.map(|home| tokens.clone().with('d', home));
        let mut files = Vec::new();
        for name in names {
            files.push(path(name, tokens));
            if let Some(account_tokens) = &account_tokens {
                files.push(path(name, account_tokens));
            }
        }
        files.dedup();
        files
    }

    fn proxy_command(&self, tokens: &Tokens) -> Result<Option<ProxyCommand>, SshError> {
        let Some(command) = self.proxy("proxycommand") else { return Ok(None) };
        let text = tokens.shell_command(command).map_err(|reason| self.problem(&format!("ProxyCommand: {reason}")))?;
        Ok(Some(ProxyCommand { text, passes_socket: self.is_enabled("proxyusefdpass") }))
    }

    /// The value of `keyword`, which is `proxycommand` or `proxyjump`. If the config has both, only the earlier one
    /// applies, and the result for the later one is `None`.
    fn proxy(&self, keyword: &'a str) -> Option<&'a str> {
        let mut keywords = self.text.lines().filter_map(|line| line.split(' ').next());
        let earlier_keyword = keywords.find(|candidate| ["proxycommand", "proxyjump"].contains(candidate));
        if earlier_keyword == Some(keyword) { self.first(keyword) } else { None }
    }

    fn known_hosts_command(&self, tokens: &Tokens) -> Result<Option<KnownHostsCommand>, SshError> {
        let Some(command) = self.first("knownhostscommand") else { return Ok(None) };
        let words = words(command).ok_or_else(|| self.problem("KnownHostsCommand: a quote is not closed"))?;
        let Some((program, arguments)) = words.split_first() else { return Ok(None) };
        Ok(Some(KnownHostsCommand { program: program.clone(), arguments: arguments.to_vec(), tokens: tokens.clone() }))
    }

    fn jump_hosts(&self, tokens: &Tokens) -> Result<Vec<SshAddress>, SshError> {
        let Some(hosts) = self.proxy("proxyjump") else { return Ok(Vec::new()) };
        tokens
            .expand(hosts)
            .split(',')
            .map(|host| host.parse().map_err(|error: String| self.problem(&format!("ProxyJump: {error}"))))
            .collect()
    }

    fn known_hosts_files(&self, tokens: &Tokens) -> Vec<PathBuf> {
        let mut files = self.file_list("userknownhostsfile", "~/.ssh/known_hosts ~/.ssh/known_hosts2", tokens);
        files.extend(self.file_list(
            "globalknownhostsfile",
            "/etc/ssh/ssh_known_hosts /etc/ssh/ssh_known_hosts2",
            tokens,
        ));
        files
    }

    /// The files that a keyword lists, or those in `default` if the keyword is absent. The value `none` lists no file.
    fn file_list(&self, keyword: &'a str, default: &'a str, tokens: &Tokens) -> Vec<PathBuf> {
        let list = self.all(keyword).next().unwrap_or(default);
        file_names(list).iter().filter(|file| *file != "none").map(|file| path(file, tokens)).collect()
    }

    fn agent_socket(&self, tokens: &Tokens) -> Option<PathBuf> {
        let from_environment = |name: &str| std::env::var_os(name).filter(|path| !path.is_empty()).map(PathBuf::from);
        match self.all("identityagent").next() {
            None | Some("SSH_AUTH_SOCK") => from_environment("SSH_AUTH_SOCK"),
            Some("none") => None,
            Some(socket) => match socket.strip_prefix('$') {
                // `$NAME` names an environment variable with the whole path. `${NAME}` is expanded as in any file name.
                Some(name) if !name.starts_with('{') => from_environment(name),
                _ => Some(path(socket, tokens)),
            },
        }
    }
}

/// Replaces `~` and the tokens in a file name.
fn path(name: &str, tokens: &Tokens) -> PathBuf {
    match name.strip_prefix("~/") {
        // The token `%d` is the home folder.
        Some(relative_path) => tokens.expand(&format!("%d/{relative_path}")).into(),
        None => tokens.expand(name).into(),
    }
}

/// Splits a list of files at spaces. `ssh -G` prints the list without quotes, so a space may also be part of a name:
/// a word is appended to the absolute path before it, unless the word is itself an absolute path or an existing file.
///
/// For example, `/home/Jo Doe/hosts /etc/hosts` gives `/home/Jo Doe/hosts` and `/etc/hosts`.
fn file_names(list: &str) -> Vec<String> {
    let is_absolute = |name: &str| name.starts_with(['/', '~', '%', '$']);
    let mut names: Vec<String> = Vec::new();
    for word in list.split(' ') {
        match names.last_mut() {
            Some(name) if is_absolute(name) && !is_absolute(word) && !Path::new(word).is_file() => {
                *name += &format!(" {word}");
            }
            _ => names.push(word.to_owned()),
        }
    }
    names
}

#[cfg(test)]
mod tests {
    use super::*;

    impl HostConfig {
        /// The config of a host that no config file mentions. It names no files and no agent.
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
            bind_address: None,
            smart_card_library: None,
            proxy_command: None,
            known_hosts_command: None,
            revoked_keys_file: None,
            trusts_loopback: false,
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
            keep_alive_interval: Some(Duration::from_secs(7)),
            max_unanswered_keep_alives: None,
        };
        assert_eq!(found, expected);
    }

    #[test]
    fn proxy_command_and_jump_host_get_their_tokens_and_the_first_one_counts() {
        let command = "proxycommand tsh proxy ssh %r@%h:%p %n %%\n";
        let jump = "proxyjump %r@gateway-%n\n";
        let found = config(&format!("hostname i-0ab\n{command}{jump}")).expect("a config");
        let text = found.proxy_command.map(|command| command.text);
        assert_eq!((text.as_deref(), found.jump_hosts), (Some("tsh proxy ssh admin@i-0ab:22 db %"), vec![]));
        let found = config(&format!("{jump}{command}")).expect("a config");
        assert_eq!((found.proxy_command, found.jump_hosts), (None, vec!["admin@gateway-db".parse().expect("one")]));
    }

    #[test]
    fn proxy_command_with_a_host_name_that_is_not_plain_text_is_refused() {
        let error = config("hostname a;b\nproxycommand nc %h %p").expect_err("a command");
        assert!(error.to_string().contains("ProxyCommand: %h is \"a;b\""), "{error}");
    }

    #[test]
    fn file_names_may_have_spaces_and_the_tokens_of_the_account() {
        let text = "controlpath 0af:me:/account\nidentityfile ~/%C-%u\nidentityfile /%i\nglobalknownhostsfile none\n\
                    userknownhostsfile /Users/Jo Doe/known hosts /b";
        let found = config(text).expect("a config");
        let home = std::env::home_dir().expect("a home");
        let id = rustix::process::getuid().as_raw();
        assert_eq!(found.identity_files, [home.join("0af-me"), "/account/0af-me".into(), format!("/{id}").into()]);
        assert_eq!(found.known_hosts_files, ["/Users/Jo Doe/known hosts", "/b"].map(PathBuf::from));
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
