//! The model of `lockgate_mirror`, and its conversion from and to the brokers' types.

use std::collections::BTreeMap;

use lockgate_client::admin::{
    MirrorSasl, MirrorSecrets, MirrorSource, MirrorSpec, MirrorState, MirrorStatus, MirrorTls,
};
use lockgate_client::{SaslMechanism, Secret};
use lockgate_tfplugin::{Field, Number, StringSet, TypedValue, Value, model};
use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;

pub(super) const OAUTH_MECHANISM: &str = "OAUTHBEARER";
/// For a mirror that was deleted outside Terraform, and whose topics remain.
pub(super) const DELETED_STATE: &str = "deleted";

/// The offset that is sent for an entry of `stop_at_offsets` that is not a number, so that the brokers refuse it.
const INVALID_OFFSET: i64 = -1;

const NANOS_PER_MILLI: i128 = 1_000_000;

type StringMap = BTreeMap<String, Field<String>>;

model! {
    pub(crate) struct MirrorModel {
        name: Field<String>,
        source: Field<SourceModel>,
        topics: Field<StringSet>,
        exclude_topics: Field<StringSet>,
        groups: Field<StringSet>,
        schemas: Field<bool>,
        rename: Field<StringMap>,
        topic_prefix: Field<String>,
        follow_retention: Field<bool>,
        topic_configs: Field<StringMap>,
        acls: Field<bool>,
        cluster_acls: Field<bool>,
        quotas: Field<bool>,
        users: Field<bool>,
        stop_at: Field<String>,
        stop_at_offsets: Field<StringMap>,
        max_bytes_per_second: Field<Number>,
        paused: Field<bool>,
        deletion_protection: Field<bool>,
        state: Field<String>,
        source_cluster_id: Field<String>,
        problems: Field<Vec<Field<String>>>,
    }
}

model! {
    pub(crate) struct SourceModel {
        bootstrap_servers: Field<Vec<Field<String>>>,
        tls: Field<TlsModel>,
        sasl: Field<SaslModel>,
        credential: Field<String>,
    }
}

model! {
    pub(crate) struct TlsModel {
        ca_pem: Field<String>,
        client_cert_pem: Field<String>,
        client_key_wo: Field<String>,
        client_key_wo_version: Field<Number>,
    }
}

model! {
    pub(crate) struct SaslModel {
        mechanism: Field<String>,
        username: Field<String>,
        password_wo: Field<String>,
        password_wo_version: Field<Number>,
        token_endpoint: Field<String>,
        token_endpoint_ca_pem: Field<String>,
        scope: Field<String>,
        extensions: Field<StringMap>,
    }
}

impl MirrorModel {
    pub(super) fn tls(&self) -> Option<&TlsModel> {
        self.source.known()?.tls.known()
    }

    pub(super) fn sasl(&self) -> Option<&SaslModel> {
        self.source.known()?.sasl.known()
    }

    /// Whether `groups` is set to the empty set.
    pub(super) fn has_no_groups(&self) -> bool {
        self.groups.known().is_some() && self.groups.known_elements().next().is_none()
    }

    pub(super) fn is_deleted(&self) -> bool {
        self.state.as_str() == Some(DELETED_STATE)
    }

    /// Whether the mirror never reads its source again.
    pub(super) fn has_ended(&self) -> bool {
        let ended_states = [MirrorState::FailingOver, MirrorState::FailedOver, MirrorState::Promoted];
        self.is_deleted() || ended_states.iter().any(|state| state.name() == self.state.text())
    }

    pub(super) fn spec(&self) -> MirrorSpec {
        let mut stop_at_offsets = BTreeMap::new();
        for (partition, offset) in self.stop_at_offsets.entries() {
            stop_at_offsets.insert(partition, offset.parse().unwrap_or(INVALID_OFFSET));
        }

        let list = |set: &Field<StringSet>| set.known_elements().map(Into::into).collect();
        MirrorSpec {
            source: self.source.known().map(SourceModel::source).unwrap_or_default(),
            topics: list(&self.topics),
            exclude_topics: list(&self.exclude_topics),
            groups: list(&self.groups),
            schemas: self.schemas.is_true(),
            rename: self.rename.entries(),
            topic_prefix: self.topic_prefix.text().to_owned(),
            follow_retention: self.follow_retention.is_true(),
            topic_configs: self.topic_configs.entries(),
            stop_at_ms: self.stop_at.as_str().and_then(parse_time),
            max_bytes_per_second: self.max_bytes_per_second.as_i64().and_then(|limit| limit.try_into().ok()),
            deletion_protection: self.deletion_protection.is_true(),
            stop_at_offsets,
            acls: self.acls.is_true(),
            cluster_acls: self.cluster_acls.is_true(),
            quotas: self.quotas.is_true(),
            users: self.users.is_true(),
        }
    }

    /// The write-only values of a configuration.
    pub(super) fn secrets(&self) -> MirrorSecrets {
        MirrorSecrets {
            password: self.sasl().and_then(|sasl| sasl.password_wo.as_str()).map(Secret::from),
            client_key: self.tls().and_then(|tls| tls.client_key_wo.as_str()).map(Secret::from),
        }
    }

    /// Sets the computed attributes.
    pub(super) fn with_status(self, status: &MirrorStatus) -> Self {
        let problems = status.problems.iter().map(|problem| Field::Known(problem.message.clone())).collect();
        Self {
            problems,
            state: status.state.name().into(),
            source_cluster_id: status.source_cluster_id.clone().into(),
            ..self
        }
    }

    /// Updates the state with the settings that have changed in the cluster, and with the mirror's status.
    pub(super) fn refreshed(self, status: &MirrorStatus) -> Self {
        // Both sides of the comparison go through `from_spec`, so that equal settings are also spelled equally.
        let expected_settings = Self::from_spec(&self.spec()).into_value();
        let actual_settings = Self::from_spec(&status.spec).into_value();
        let merged_value = with_differences(&self.into_value(), &expected_settings, &actual_settings);
        let mut state = Self::from_value(merged_value);

        if status.no_groups && state.groups.is_null() {
            state.groups = Field::Known(StringSet::default());
        }

        // Terraform manages `paused` only if it is set, and only until a promotion or failover begins.
        let can_pause_or_resume = matches!(status.state, MirrorState::Mirroring | MirrorState::Paused);
        if !state.paused.is_null() && can_pause_or_resume {
            state.paused = (status.state == MirrorState::Paused).into();
        }
        state.with_status(status)
    }

    /// Converts the brokers' settings. Empty and default values become null, unless the schema has a default.
    pub(super) fn from_spec(spec: &MirrorSpec) -> Self {
        let stop_at_offsets =
            spec.stop_at_offsets.iter().map(|(partition, offset)| (partition.clone(), offset.to_string())).collect();

        Self {
            source: Field::Known(SourceModel::from_source(&spec.source)),
            topics: spec.topics.iter().map(String::as_str).collect(),
            exclude_topics: set_field(&spec.exclude_topics),
            groups: set_field(&spec.groups),
            schemas: spec.schemas.into(),
            rename: map_field(&spec.rename),
            topic_prefix: if spec.topic_prefix.is_empty() { Field::Null } else { spec.topic_prefix.as_str().into() },
            follow_retention: spec.follow_retention.into(),
            topic_configs: map_field(&spec.topic_configs),
            acls: true_or_null(spec.acls),
            cluster_acls: true_or_null(spec.cluster_acls),
            quotas: true_or_null(spec.quotas),
            users: true_or_null(spec.users),
            stop_at_offsets: map_field(&stop_at_offsets),
            stop_at: spec.stop_at_ms.map(format_time).into(),
            max_bytes_per_second: spec
                .max_bytes_per_second
                .map(|limit| i64::try_from(limit).unwrap_or(i64::MAX))
                .into(),
            deletion_protection: spec.deletion_protection.into(),
            ..Self::default()
        }
    }
}

impl SourceModel {
    fn source(&self) -> MirrorSource {
        let bootstrap_servers = match self.bootstrap_servers.known() {
            Some(servers) => {
                servers.iter().filter_map(Field::as_str).flat_map(lockgate_client::split_servers).collect()
            }
            None => Vec::new(),
        };

        MirrorSource {
            credential: self.credential.known().cloned(),
            bootstrap_servers,
            tls: self.tls.known().map(|tls| MirrorTls {
                ca_certificate: tls.ca_pem.known().cloned(),
                client_certificate: tls.client_cert_pem.known().cloned(),
            }),
            sasl: self.sasl.known().map(|sasl| MirrorSasl {
                mechanism: sasl.mechanism.as_str().unwrap_or(default_mechanism(sasl.token_endpoint.known())).to_owned(),
                username: sasl.username.text().to_owned(),
                token_endpoint: sasl.token_endpoint.known().cloned(),
                token_endpoint_ca_certificate: sasl.token_endpoint_ca_pem.known().cloned(),
                scope: sasl.scope.known().cloned(),
                extensions: sasl.extensions.entries(),
            }),
        }
    }

    fn from_source(source: &MirrorSource) -> Self {
        let servers = if source.sasl.is_some() && source.tls.is_none() {
            lockgate_client::with_sasl_plaintext(&source.bootstrap_servers)
        } else {
            source.bootstrap_servers.clone()
        };
        let servers: Vec<Field<String>> = servers.into_iter().map(Field::Known).collect();
        let tls = source.tls.clone().map(|tls| TlsModel {
            ca_pem: tls.ca_certificate.into(),
            client_cert_pem: tls.client_certificate.into(),
            ..TlsModel::default()
        });
        let sasl = source.sasl.clone().map(|sasl| SaslModel {
            mechanism: if sasl.mechanism == default_mechanism(sasl.token_endpoint.as_ref()) {
                Field::Null
            } else {
                sasl.mechanism.into()
            },
            username: sasl.username.into(),
            token_endpoint: sasl.token_endpoint.into(),
            token_endpoint_ca_pem: sasl.token_endpoint_ca_certificate.into(),
            scope: sasl.scope.into(),
            extensions: map_field(&sasl.extensions),
            ..SaslModel::default()
        });

        Self {
            bootstrap_servers: if servers.is_empty() { Field::Null } else { Field::Known(servers) },
            tls: tls.into(),
            sasl: sasl.into(),
            credential: source.credential.clone().into(),
        }
    }
}

fn default_mechanism(token_endpoint: Option<&String>) -> &'static str {
    if token_endpoint.is_some() { OAUTH_MECHANISM } else { SaslMechanism::ScramSha512.name() }
}

fn true_or_null(value: bool) -> Field<bool> {
    if value { Field::Known(true) } else { Field::Null }
}

fn set_field(list: &[String]) -> Field<StringSet> {
    if list.is_empty() { Field::Null } else { list.iter().map(String::as_str).collect() }
}

fn map_field(map: &BTreeMap<String, String>) -> Field<StringMap> {
    let entries = map.iter().map(|(key, value)| (key.clone(), Field::Known(value.clone())));
    if map.is_empty() { Field::Null } else { Field::Known(entries.collect()) }
}

/// Merges the cluster's changes into a value of the state. `expected` is that value converted to the brokers' form and back,
/// and `actual` is the brokers' value.
///
/// Only the parts in which `expected` and `actual` differ are replaced. So the state keeps the details that the cluster does
/// not store: the versions of secrets, and the user's spelling of a time, a default or an empty list.
fn with_differences(state: &Value, expected: &Value, actual: &Value) -> Value {
    if expected == actual {
        return state.clone();
    }

    // Objects and maps are merged entry by entry. Any other value is replaced as a whole.
    let Value::Map(actual_entries) = actual else { return actual.clone() };
    if !matches!(state, Value::Map(_)) {
        return actual.clone();
    }

    Value::object(actual_entries.iter().map(|(key, actual_value)| {
        let new_value = with_differences(state.attr(key), expected.attr(key), actual_value);
        (key.clone(), new_value)
    }))
}

/// Parses a time in the form of RFC 3339 to milliseconds since 1970.
pub(super) fn parse_time(text: &str) -> Option<i64> {
    let time = OffsetDateTime::parse(text, &Rfc3339).ok()?;
    i64::try_from(time.unix_timestamp_nanos() / NANOS_PER_MILLI).ok()
}

/// Formats milliseconds since 1970 as RFC 3339. A time that this form cannot express is written as the plain number.
fn format_time(time_ms: i64) -> String {
    let time = OffsetDateTime::from_unix_timestamp_nanos(i128::from(time_ms) * NANOS_PER_MILLI).ok();
    time.and_then(|time| time.format(&Rfc3339).ok()).unwrap_or_else(|| time_ms.to_string())
}
