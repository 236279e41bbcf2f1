//! Reads the common keywords of `~/.ssh/config` on machines without OpenSSH's client. An unknown keyword that applies to
//! the host is an error, because without it the connection could go elsewhere.

use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use crate::error::SshError;
use crate::known_hosts::matches;
use crate::text_file;
use crate::tokens::words;

/// Keywords that [`HostConfig`](crate::config::HostConfig) reads.
const SUPPORTED: [&str; 23] = [
    "addressfamily",
    "bindaddress",
    "certificatefile",
    "connecttimeout",
    "globalknownhostsfile",
    "hashknownhosts",
    "hostkeyalias",
    "hostname",
    "identitiesonly",
    "identityagent",
    "identityfile",
    "knownhostscommand",
    "nohostauthenticationforlocalhost",
    "port",
    "proxycommand",
    "proxyjump",
    "proxyusefdpass",
    "revokedhostkeys",
    "serveralivecountmax",
    "serveraliveinterval",
    "stricthostkeychecking",
    "user",
    "userknownhostsfile",
];

/// Keywords that are about terminals, forwarding and other things that do not happen here.
const IGNORED_KEYWORDS: [&str; 24] = [
    "addkeystoagent",
    "batchmode",
    "checkhostip",
    "compression",
    "controlmaster",
    "controlpath",
    "controlpersist",
    "escapechar",
    "exitonforwardfailure",
    "forwardagent",
    "forwardx11",
    "forwardx11trusted",
    "gssapiauthentication",
    "gssapidelegatecredentials",
    "ipqos",
    "loglevel",
    "passwordauthentication",
    "requesttty",
    "sendenv",
    "setenv",
    "tcpkeepalive",
    "updatehostkeys",
    "usekeychain",
    "visualhostkey",
];

/// The lines that apply to a host, in the form that `ssh -G` prints.
pub(crate) fn lines_for(host: &str, file: Option<&Path>) -> Result<String, SshError> {
    let files = match file {
        // As in OpenSSH, `none` means that no file is read.
        Some(file) if file == Path::new("none") => Vec::new(),
        Some(file) => vec![file.to_owned()],
        None => default_files(),
    };

    let mut lines = String::new();
    for path in files {
        match text_file::read(&path) {
            Ok(text) => lines += &lines_of_file_for(&text, &path, host)?,
            Err(error) if error.kind() == ErrorKind::NotFound && file.is_none() => {}
            Err(error) => {
                return Err(SshError::Settings(format!("the SSH config {} cannot be read: {error}", path.display())));
            }
        }
    }
    Ok(lines)
}

/// The user's config, and then the machine's.
fn default_files() -> Vec<PathBuf> {
    let mut files = Vec::new();
    if let Some(home) = std::env::home_dir() {
        files.push(home.join(".ssh/config"));
    }
    files.push(PathBuf::from("/etc/ssh/ssh_config"));
    files
}

/// Splits `Keyword value` or `Keyword=value`. Returns `None` for a comment, and for a line without a value.
fn split_line(line: &str) -> Option<(&str, &str)> {
    let line = line.trim();
    if line.starts_with('#') {
        return None;
    }

    let (keyword, rest) = line.split_at(line.find(|c: char| c.is_whitespace() || c == '=')?);
    let rest = rest.trim_start();
    Some((keyword, rest.strip_prefix('=').unwrap_or(rest).trim()))
}

/// The lines of one file that apply to a host.
fn lines_of_file_for(text: &str, file: &Path, host: &str) -> Result<String, SshError> {
    let mut lines = String::new();
    // Lines before the first `Host` line apply to every host.
    let mut section_applies = true;

    for (line_number, line) in (1..).zip(text.lines()) {
        let Some((written_keyword, value)) = split_line(line) else { continue };
        let line = ConfigLine { file, number: line_number, keyword: written_keyword, value };

        match written_keyword.to_lowercase().as_str() {
            "host" => section_applies = names_host(&line.arguments()?, host),
            // `Match` starts a new section, and only OpenSSH can tell whether that applies.
            "match" => return Err(line.needs_openssh()),
            _ if !section_applies => {}
            keyword if SUPPORTED.contains(&keyword) => {
                let value = match keyword {
                    // A command keeps its quotes.
                    "proxycommand" | "knownhostscommand" => value.to_owned(),
                    "hostname" => line.arguments()?.join(" ").replace("%h", host),
                    _ => line.arguments()?.join(" "),
                };
                lines += &format!("{keyword} {value}\n");
            }
            keyword if IGNORED_KEYWORDS.contains(&keyword) => {}
            _ => return Err(line.needs_openssh()),
        }
    }
    Ok(lines)
}

/// A `Keyword value` line as it is written, with its location for error messages.
struct ConfigLine<'a> {
    file: &'a Path,
    number: usize,
    keyword: &'a str,
    value: &'a str,
}

impl ConfigLine<'_> {
    fn arguments(&self) -> Result<Vec<String>, SshError> {
        words(self.value).ok_or_else(|| self.error("a quote is not closed"))
    }

    fn needs_openssh(&self) -> SshError {
        self.error(&format!("{} needs the program `ssh`, which is missing: install OpenSSH's client", self.keyword))
    }

    fn error(&self, reason: &str) -> SshError {
        SshError::Settings(format!("{} line {}: {reason}", self.file.display(), self.number))
    }
}

/// Whether the patterns of a `Host` line include a host. A matching `!pattern` overrides all other patterns.
fn names_host(patterns: &[String], host: &str) -> bool {
    let is_excluded =
        patterns.iter().filter_map(|pattern| pattern.strip_prefix('!')).any(|pattern| matches(pattern, host));
    !is_excluded && patterns.iter().any(|pattern| matches(pattern, host))
}

/// The default for logins.
pub(crate) fn local_user() -> Option<String> {
    ["USER", "LOGNAME"].into_iter().find_map(|name| std::env::var(name).ok().filter(|user| !user.is_empty()))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn lines(text: &str, host: &str) -> Result<String, String> {
        lines_of_file_for(text, Path::new("config"), host).map_err(|error| error.to_string())
    }

    #[test]
    fn lines_of_matching_hosts_apply() {
        let text = "User all\n# comment\nHost db* !db9 \"web\"\n\tHostName=%h.example.com\n  identityfile \"~/a b\"\nForwardAgent yes\n\
                    Host other\nProxyUseFdpass yes\nHost *\nPort = 2222\n";
        let expected = "user all\nhostname db1.example.com\nidentityfile ~/a b\nport 2222\n";
        assert_eq!(lines(text, "db1").as_deref(), Ok(expected));
        assert_eq!(lines(text, "db9").as_deref(), Ok("user all\nport 2222\n"));
    }

    #[test]
    fn file_is_read_as_editors_save_it() {
        let text = "\u{feff}Host db # not web\r\n Port 2222 # forwarded\r\n ProxyCommand sh -c \"nc %h %p\"";
        let folder = tempfile::tempdir().expect("a folder");
        let file = folder.path().join("config");
        for bytes in [text.as_bytes().to_vec(), text.encode_utf16().flat_map(u16::to_le_bytes).collect()] {
            std::fs::write(&file, bytes).expect("written");
            assert_eq!(lines_for("db", Some(&file)).as_deref(), Ok("port 2222\nproxycommand sh -c \"nc %h %p\"\n"));
            assert_eq!(lines_for("web", Some(&file)).as_deref(), Ok(""));
        }
    }

    #[test]
    fn keyword_that_only_openssh_understands_is_reported_with_its_line() {
        let text = "Host db\nCanonicalizeHostname yes\n";
        assert_eq!(lines(text, "web").as_deref(), Ok(""));
        let error = lines(text, "db").expect_err("unsupported");
        assert!(error.contains("config line 2: CanonicalizeHostname needs the program `ssh`"), "{error}");
        for anywhere in ["Host db\nMatch exec true\n", "Include other\n"] {
            assert!(lines(anywhere, "web").is_err(), "{anywhere}");
        }
    }
}
