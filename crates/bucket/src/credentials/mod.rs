//! Finds credentials for an object store. object_store knows static keys, workload identity and the identity of an instance; users
//! also have profiles, single sign-on and assumed roles. Simple profiles are read from the files of the cloud's own command; for the
//! rest that command is run, so that Lockgate logs in as it does.
//!
//! The instance's metadata service comes last: on other machines it takes a timeout to find that there is none.

pub(super) mod aws;
pub(super) mod azure;
mod command;
pub(super) mod files;
pub(super) mod google;
pub(super) mod identity;
mod metadata;
mod profile;
mod renewing;
pub(super) mod rights;
pub(super) mod terraform;
mod token_service;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::str::FromStr;
use std::sync::Arc;

use self::rights::StoreUser;
use crate::SetupError;

/// Variables that describe the machine and not a store, and so also apply to a URL with `env_prefix`.
const SHARED_AWS_VARIABLES: [&str; 6] = [
    "AWS_CA_BUNDLE",
    "AWS_CONFIG_FILE",
    "AWS_SHARED_CREDENTIALS_FILE",
    "AWS_EC2_METADATA_DISABLED",
    "AWS_EC2_METADATA_SERVICE_ENDPOINT",
    "AWS_METADATA_ENDPOINT",
];

/// Where credentials are looked for.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum CredentialChain {
    /// The places where the clouds' own commands and libraries look.
    Standard(StoreUser),
    /// The settings that [`terraform`] reads.
    Terraform,
}

/// Environment variables, as a parameter, so that tests need not change those of their process.
#[derive(Clone)]
pub struct Variables(Arc<BTreeMap<String, String>>);

/// Prints no values, because many of them are secrets.
impl std::fmt::Debug for Variables {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Variables")
    }
}

impl Variables {
    /// The environment variables of this process, except those that are not valid UTF-8.
    pub fn of_process() -> Self {
        let mut variables = BTreeMap::new();
        for (name, value) in std::env::vars_os() {
            if let (Ok(name), Ok(value)) = (name.into_string(), value.into_string()) {
                variables.insert(name, value);
            }
        }
        Self(Arc::new(variables))
    }

    /// Empty variables count as not set. Some files of variables leave an end of line in them, which no header may have.
    pub(super) fn get(&self, name: &str) -> Option<&str> {
        self.0.get(name).map(|value| value.trim()).filter(|value| !value.is_empty())
    }

    fn has(&self, name: &str) -> bool {
        self.get(name).is_some()
    }

    /// The first of these that is set, and its value.
    fn first(&self, names: &[&'static str]) -> Option<(&'static str, &str)> {
        names.iter().find_map(|&name| Some((name, self.get(name)?)))
    }

    fn with(&self, name: &str, value: &str) -> Self {
        let mut variables = (*self.0).clone();
        variables.insert(name.to_owned(), value.to_owned());
        Self(Arc::new(variables))
    }

    /// The variables for a URL with `env_prefix`, where `<prefix>AWS_…` stand for `AWS_…`. The plain ones are left out, or one
    /// store would get the session token or the endpoint of the other.
    pub(super) fn with_aws_prefix(&self, prefix: &str) -> Result<Self, SetupError> {
        let mut variables = BTreeMap::new();
        for (name, value) in self.0.iter() {
            if let Some(plain) = name.strip_prefix(prefix)
                && plain.starts_with("AWS_")
                && self.has(name)
            {
                variables.insert(plain.to_owned(), value.clone());
            }
        }
        if variables.is_empty() {
            return Err(SetupError::Invalid(format!(
                "no environment variable begins with {prefix}AWS_; set {prefix}AWS_ACCESS_KEY_ID and \
                 {prefix}AWS_SECRET_ACCESS_KEY, or {prefix}AWS_PROFILE"
            )));
        }

        for (name, value) in self.0.iter() {
            if !name.starts_with("AWS_") || SHARED_AWS_VARIABLES.contains(&name.as_str()) {
                variables.entry(name.clone()).or_insert_with(|| value.clone());
            }
        }
        Ok(Self(Arc::new(variables)))
    }

    /// What object_store takes from variables that begin with `prefix`.
    pub(super) fn options<K: FromStr>(&self, prefix: &str) -> impl Iterator<Item = (K, &str)> {
        let named = self.0.keys().filter(move |name| name.starts_with(prefix));
        named.filter_map(|name| Some((name.to_ascii_lowercase().parse().ok()?, self.get(name)?)))
    }

    /// A path below the home folder, if `HOME` is set.
    fn at_home(&self, path: &str) -> Option<PathBuf> {
        Some(Path::new(self.get("HOME")?).join(path))
    }
}

impl<'a> FromIterator<(&'a str, &'a str)> for Variables {
    fn from_iter<I: IntoIterator<Item = (&'a str, &'a str)>>(pairs: I) -> Self {
        Self(Arc::new(pairs.into_iter().map(|(name, value)| (name.to_owned(), value.to_owned())).collect()))
    }
}

#[cfg(test)]
impl<const N: usize> From<[(&str, &str); N]> for Variables {
    fn from(pairs: [(&str, &str); N]) -> Self {
        pairs.into_iter().collect()
    }
}

/// Where credentials were looked for, for the message that there are none.
#[derive(Default)]
struct CredentialSearch(Vec<String>);

impl CredentialSearch {
    /// Notes a place without credentials.
    fn skip(&mut self, place: &str, why: &str) {
        self.0.push(format!("{place} ({why})"));
    }

    /// The error for a place that has credentials which do not work.
    fn failed_at(&self, place: &str, error: SetupError) -> SetupError {
        let error = error.context(format!("the credentials of {place} cannot be obtained"));
        if self.0.is_empty() { error } else { error.advise(format!("tried before: {}", self.0.join(", "))) }
    }

    /// The error when there are no more places.
    fn exhausted(&self, advice: &str) -> SetupError {
        SetupError::NoCredentials { tried: self.0.clone(), advice: advice.to_owned() }
    }
}
