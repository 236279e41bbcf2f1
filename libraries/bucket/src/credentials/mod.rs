//! Finds credentials for an object store.
//!
//! object_store supports static keys, workload identity and the identity of an instance. This module adds profiles,
//! single sign-on and assumed roles. It reads simple profiles from their files. For the rest it runs the cloud's own
//! command (`aws`, `az` or `gcloud`), and so gets the same credentials as that command.
//!
//! The instance's metadata service comes last: on other machines it takes a timeout to find that there is none.

pub(super) mod aws;
pub(super) mod azure;
mod command;
pub(super) mod files;
pub(super) mod google;
pub(super) mod identity;
mod metadata;
pub(super) mod profile;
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
            if let Ok(name) = name.into_string()
                && let Ok(value) = value.into_string()
            {
                variables.insert(name, value);
            }
        }
        Self(Arc::new(variables))
    }

    /// The value of a variable, or `None` if it is unset or empty. The value is trimmed, because some environment files
    /// leave a line break in it, which is not allowed in an HTTP header.
    pub(super) fn get(&self, name: &str) -> Option<&str> {
        self.0.get(name).map(|value| value.trim()).filter(|value| !value.is_empty())
    }

    fn has(&self, name: &str) -> bool {
        self.get(name).is_some()
    }

    /// The name and the value of the first of these variables that is set.
    fn first(&self, names: &[&'static str]) -> Option<(&'static str, &str)> {
        names.iter().find_map(|&name| Some((name, self.get(name)?)))
    }

    fn with(&self, name: &str, value: &str) -> Self {
        let mut variables = (*self.0).clone();
        variables.insert(name.to_owned(), value.to_owned());
        Self(Arc::new(variables))
    }

    /// The variables for a URL with `env_prefix`: each `<prefix>AWS_…` is renamed to `AWS_…`. The original `AWS_…`
    /// variables are left out, except for [`SHARED_AWS_VARIABLES`], because they belong to another store.
    pub(super) fn with_aws_prefix(&self, prefix: &str) -> Result<Self, SetupError> {
        let mut variables = BTreeMap::new();
        for (name, value) in self.0.iter() {
            if let Some(unprefixed_name) = name.strip_prefix(prefix)
                && unprefixed_name.starts_with("AWS_")
                && self.has(name)
            {
                variables.insert(unprefixed_name.to_owned(), value.clone());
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

    /// The variables that begin with `prefix` and are settings of object_store, as config keys `K` with their values.
    pub(super) fn options<K: FromStr>(&self, prefix: &str) -> impl Iterator<Item = (K, &str)> {
        let names = self.0.keys().filter(move |name| name.starts_with(prefix));
        names.filter_map(|name| {
            let config_key = name.to_ascii_lowercase().parse().ok()?;
            Some((config_key, self.get(name)?))
        })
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

/// The places that were searched for credentials without success, each with its reason. Error messages list them.
#[derive(Default)]
struct CredentialSearch(Vec<String>);

impl CredentialSearch {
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
