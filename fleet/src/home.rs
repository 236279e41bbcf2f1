//! A broker's *home*: the place where it keeps its records. This module refuses changes that would abandon them.

use toml::{Table, Value};

use crate::cluster_url::is_same_cluster;
use crate::definition::DEFAULT_DATA;
use crate::files;

/// The cluster, or the data folder of a single broker, to which a configuration belongs.
pub struct BrokerHome {
    pub(crate) url: String,
    is_cluster: bool,
}

/// The state of the broker's systemd service.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ServiceUse {
    pub is_active: bool,
    pub is_enabled: bool,
}

impl BrokerHome {
    pub fn of(config: &Table) -> Self {
        if let Some(url) = files::setting(config, "cluster", "url") {
            return Self { url: url.to_owned(), is_cluster: true };
        }
        let data = config.get("data").and_then(Value::as_str).unwrap_or(DEFAULT_DATA);
        Self { url: format!("file://{data}"), is_cluster: false }
    }

    pub fn is_same(&self, other: &Self) -> bool {
        is_same_cluster(&self.url, &other.url)
    }

    /// Fails if moving to the `wanted` home would leave the broker's records behind.
    ///
    /// A stopped broker may move, so that a mistyped URL can be corrected. To leave its cluster and become a single
    /// broker, it also has to be disabled.
    pub fn check_move(&self, wanted: &Self, service: ServiceUse) -> Result<(), String> {
        let present = &self.url;
        let advice = "stop it first: systemctl disable --now lockgate";
        let leaves_cluster = self.is_cluster && !wanted.is_cluster;
        if leaves_cluster && (service.is_active || service.is_enabled) {
            return Err(format!(
                "the broker belongs to the cluster {present}, and its records would stay there: the new settings have no \
                 cluster URL. Check that all variables are loaded. To make it an empty single broker, {advice}"
            ));
        }

        if service.is_active && !self.is_same(wanted) {
            return Err(format!(
                "the broker runs with {present}, and its records would stay there. To start it empty with {}, {advice}",
                wanted.url
            ));
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn check_move_depends_on_the_use_of_the_service() {
        let running = ServiceUse { is_active: true, is_enabled: true };
        let crashed = ServiceUse { is_active: false, is_enabled: true };
        let disabled = ServiceUse { is_active: false, is_enabled: false };
        let cluster = "cluster.url = 's3://a/b'";
        let cases = [
            (cluster, "[cluster]\nurl = 's3://a/b/?region=x'", vec![running, crashed, disabled]),
            (cluster, "cluster.url = 's3://a/c'", vec![crashed, disabled]),
            (cluster, "", vec![disabled]),
            ("", cluster, vec![crashed, disabled]),
            ("", "data = '/var/lib/lockgate/'", vec![running, crashed, disabled]),
            ("data = '/srv/kafka'", "", vec![crashed, disabled]),
        ];
        for (present, wanted, allowed_uses) in cases {
            let [from, to] = [present, wanted].map(|text| BrokerHome::of(&text.parse().expect("TOML")));
            for service in [running, crashed, disabled] {
                let is_allowed = from.check_move(&to, service).is_ok();
                assert_eq!(is_allowed, allowed_uses.contains(&service), "from {present:?} to {wanted:?}: {service:?}");
            }
        }
    }
}
