//! Requests about mirrors, and their responses.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serde_json::Value;

use lockgate_common::{Secret, serialize_exposed};

/// A request in [`MIRROR_TAG`](super::MIRROR_TAG). The response is a list of [`MirrorStatus`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case", deny_unknown_fields)]
pub enum MirrorRequest {
    /// All mirrors with their topics, without partitions.
    List,
    /// One mirror with its partitions.
    Status {
        name: String,
    },
    /// The source and the final offsets of copied topics, including those of deleted mirrors. The response has no spec.
    Origins,
    /// Checks the source and the topics, then creates the mirror. A dry run only reports what would be mirrored.
    Create {
        name: String,
        spec: Box<MirrorSpec>,
        secrets: MirrorSecrets,
        dry_run: bool,
        /// The given login is not stored if the source is a Lockgate cluster. It only creates one for the mirror there.
        #[serde(default, skip_serializing_if = "is_false")]
        own_login: bool,
        /// The spec has no groups on purpose, so a promotion may leave all groups behind.
        #[serde(default, skip_serializing_if = "is_false")]
        no_groups: bool,
    },
    /// Replaces the spec. Without secrets the stored ones stay, unless the source changes. The flags are those of `Create`.
    Update {
        name: String,
        spec: Box<MirrorSpec>,
        secrets: MirrorSecrets,
        #[serde(default, skip_serializing_if = "is_false")]
        own_login: bool,
        #[serde(default, skip_serializing_if = "is_false")]
        no_groups: bool,
    },
    Pause {
        name: String,
    },
    Resume {
        name: String,
    },
    /// Begins to promote these topics, or the whole mirror if `topics` is empty. The status shows the progress.
    /// Without `force`, the request is refused while the topics have problems. A dry run only reports the problems.
    Promote {
        name: String,
        topics: Vec<String>,
        #[serde(default, skip_serializing_if = "is_false")]
        dry_run: bool,
        #[serde(default, skip_serializing_if = "is_false")]
        force: bool,
    },
    /// Promotes topics like `Promote`, but does not wait for the source.
    Failover {
        name: String,
        topics: Vec<String>,
    },
    /// Stops mirroring a topic that the source still has, so that the caller can delete the local copy. The mirror then
    /// copies the topic again.
    Recopy {
        name: String,
        topic: String,
    },
    /// The response is empty, unless the mirror's own login is left at the source. A warning then names it.
    Delete {
        name: String,
    },
    /// Sent to a source by a mirror that ends: deletes the caller's user and ACLs, if they are a mirror's own login.
    DeleteOwnLogin,
}

/// Omits a flag that is not set. A broker that does not know a flag then refuses only the requests that use it.
fn is_false(value: &bool) -> bool {
    !value
}

/// Asks a mirror's source for its users in [`CREDENTIALS_TAG`](super::CREDENTIALS_TAG).
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct CredentialsQuery {
    /// The fingerprint of an earlier response.
    pub known: Option<u64>,
}

/// The response to a [`CredentialsQuery`]. It does not implement `Debug`, because it contains secrets.
#[derive(Serialize, Deserialize)]
pub struct Credentials {
    pub fingerprint: u64,
    /// SCRAM credentials by name and mechanism; `None` if the query had the current fingerprint.
    pub users: Option<Value>,
}

/// What a mirror copies, and from where. It has no secret, and names no file or command.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct MirrorSpec {
    pub source: MirrorSource,
    /// Names at the source, in which `*` stands for any text.
    pub topics: Vec<String>,
    pub exclude_topics: Vec<String>,
    /// Groups whose offsets are copied, with `*` as in `topics`.
    pub groups: Vec<String>,
    /// Whether `_schemas` is mirrored too.
    pub schemas: bool,
    /// Local names of single topics, by their name at the source.
    pub rename: BTreeMap<String, String>,
    /// Put before the local name of each topic that is not in `rename`.
    pub topic_prefix: String,
    /// Whether the source's retention and log start offsets apply here.
    pub follow_retention: bool,
    /// Configs of the local topics that replace those of the source.
    pub topic_configs: BTreeMap<String, String>,
    /// Each partition ends before its first record with a later timestamp (milliseconds since 1970).
    pub stop_at_ms: Option<i64>,
    /// Limit for the whole cluster.
    pub max_bytes_per_second: Option<u64>,
    pub deletion_protection: bool,
    /// The offsets at which single partitions stop, by `TOPIC:PARTITION` at the source. If `stop_at_ms` is not set, the
    /// time of the mirror's creation takes its place.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub stop_at_offsets: BTreeMap<String, i64>,
    /// Whether the source's ACLs are followed, except those on the cluster.
    #[serde(skip_serializing_if = "is_false")]
    pub acls: bool,
    #[serde(skip_serializing_if = "is_false")]
    pub cluster_acls: bool,
    #[serde(skip_serializing_if = "is_false")]
    pub quotas: bool,
    #[serde(skip_serializing_if = "is_false")]
    pub users: bool,
}

impl MirrorSpec {
    pub fn stop_offset(&self, source_name: &str, partition: i32) -> Option<i64> {
        self.stop_at_offsets.get(&format!("{source_name}:{partition}")).copied()
    }

    /// Whether the mirror copies any ACLs, quotas or users.
    pub fn follows_access(&self) -> bool {
        self.acls || self.cluster_acls || self.quotas || self.users
    }
}

/// Whether a pattern of a spec, in which `*` stands for any text, describes the whole name.
pub fn matches_pattern(pattern: &str, name: &str) -> bool {
    let Some((prefix, after_first_star)) = pattern.split_once('*') else { return pattern == name };
    let (between_stars, suffix) = after_first_star.rsplit_once('*').unwrap_or(("", after_first_star));
    let Some(mut rest) = name.strip_prefix(prefix).and_then(|name| name.strip_suffix(suffix)) else { return false };

    // The literals between the stars have to occur in the rest of the name, in their order.
    for literal in between_stars.split('*') {
        let Some((_, after_literal)) = rest.split_once(literal) else { return false };
        rest = after_literal;
    }
    true
}

/// The cluster that a mirror reads.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct MirrorSource {
    /// A credential in the brokers' config file, which has the addresses, TLS and login. Excludes the other fields.
    pub credential: Option<String>,
    pub bootstrap_servers: Vec<String>,
    /// The TLS settings. `None` means plaintext.
    pub tls: Option<MirrorTls>,
    pub sasl: Option<MirrorSasl>,
}

/// Certificates as PEM text.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct MirrorTls {
    /// The CA of the source. `None` means the system's authorities.
    pub ca_certificate: Option<String>,
    pub client_certificate: Option<String>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct MirrorSasl {
    /// Kafka's name: `PLAIN`, `SCRAM-SHA-256`, `SCRAM-SHA-512` or `OAUTHBEARER`.
    pub mechanism: String,
    /// The user name, or with `OAUTHBEARER` the client id.
    pub username: String,
    /// The URL at which `OAUTHBEARER` exchanges client credentials for a token.
    pub token_endpoint: Option<String>,
    /// The authority of `token_endpoint` as PEM text; `None`: the system's authorities.
    pub token_endpoint_ca_certificate: Option<String>,
    pub scope: Option<String>,
    /// SASL extensions (KIP-342), by which some services select the cluster.
    pub extensions: BTreeMap<String, String>,
}

/// Sent to the brokers, and never part of a response.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct MirrorSecrets {
    /// The password, or with `OAUTHBEARER` the client secret.
    #[serde(serialize_with = "serialize_exposed")]
    pub password: Option<Secret>,
    /// The key of the client certificate, as PEM text.
    #[serde(serialize_with = "serialize_exposed")]
    pub client_key: Option<Secret>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum MirrorState {
    #[default]
    Mirroring,
    Paused,
    /// The copies are catching up with the source's end offsets. Pausing the mirror cancels the promotion.
    Promoting,
    FailingOver,
    /// Final: the topics are writable.
    Promoted,
    /// Final: the topics are writable.
    FailedOver,
    /// Only a topic has this state: it cannot be mirrored any further, and refuses producers until a failover.
    Stopped,
    /// Only a topic of the source has this state: it has no local topic, for example because its name is taken.
    Skipped,
}

impl MirrorState {
    pub fn name(self) -> &'static str {
        match self {
            Self::Mirroring => "mirroring",
            Self::Paused => "paused",
            Self::Promoting => "promoting",
            Self::FailingOver => "failing-over",
            Self::Promoted => "promoted",
            Self::FailedOver => "failed-over",
            Self::Stopped => "stopped",
            Self::Skipped => "skipped",
        }
    }

    pub fn is_final(self) -> bool {
        matches!(self, Self::Promoted | Self::FailedOver)
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct MirrorStatus {
    pub name: String,
    #[serde(deserialize_with = "known_fields")]
    pub spec: MirrorSpec,
    pub state: MirrorState,
    pub source_cluster_id: Option<String>,
    /// Why the source cannot be read at present.
    pub error: Option<String>,
    pub warnings: Vec<String>,
    /// Why the copies may differ from the source. They stay after a promotion or failover.
    pub problems: Vec<MirrorProblem>,
    /// Groups whose offsets are being copied.
    pub groups: u64,
    /// Whether the mirror was told to copy no groups.
    #[serde(skip_serializing_if = "is_false")]
    pub no_groups: bool,
    /// Whether the mirror has ended, and is still deleting its own login at the source.
    #[serde(skip_serializing_if = "is_false")]
    pub is_deleting_login: bool,
    pub topics: Vec<MirrorTopicStatus>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct MirrorProblem {
    /// One of [`Self::REASONS`], or one of a later release.
    pub reason: String,
    /// The local name of the topic that has the problem.
    pub topic: Option<String>,
    pub message: String,
}

impl MirrorProblem {
    pub const SKIPPED_TOPIC: &str = "skipped-topic";
    pub const STOPPED_TOPIC: &str = "stopped-topic";
    pub const DIVERGED_TOPIC: &str = "diverged-topic";
    pub const MISSING_TOPIC: &str = "missing-topic";
    pub const MISSING_PARTITIONS: &str = "missing-partitions";
    pub const LOST_RECORDS: &str = "lost-records";
    pub const EXPIRED_RECORDS: &str = "expired-records";
    pub const MISSED_TOMBSTONES: &str = "missed-tombstones";
    pub const GROUP_OFFSETS: &str = "group-offsets";
    pub const ACCESS: &str = "access";
    pub const REASONS: [&str; 10] = [
        Self::SKIPPED_TOPIC,
        Self::STOPPED_TOPIC,
        Self::DIVERGED_TOPIC,
        Self::MISSING_TOPIC,
        Self::MISSING_PARTITIONS,
        Self::LOST_RECORDS,
        Self::EXPIRED_RECORDS,
        Self::MISSED_TOMBSTONES,
        Self::GROUP_OFFSETS,
        Self::ACCESS,
    ];

    pub fn new(reason: &str, topic: Option<&str>, message: String) -> Self {
        Self { reason: reason.to_owned(), topic: topic.map(str::to_owned), message }
    }

    pub fn is_missing_partitions_of(&self, topic: &str) -> bool {
        self.reason == Self::MISSING_PARTITIONS && self.topic.as_deref() == Some(topic)
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct MirrorTopicStatus {
    pub name: String,
    pub source_name: String,
    /// `None` if the source has no topic ids.
    pub source_topic_id: Option<String>,
    pub state: MirrorState,
    /// Why it is stopped, skipped or incomplete, or what its promotion waits for.
    pub reason: Option<String>,
    pub partition_count: i32,
    /// The sum of the partitions' lags. `None` if the lag of any partition is unknown.
    pub lag_records: Option<i64>,
    /// Maximum over the partitions.
    pub lag_seconds: Option<u64>,
    pub partitions: Vec<MirrorPartitionStatus>,
    /// Set if a local topic already had the source topic's name, and the mirror could not append to that topic.
    pub diverged: Option<DivergedTopic>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct MirrorPartitionStatus {
    pub partition: i32,
    /// The end offset of the mirrored records. After a promotion or failover, it is the end offset at that time.
    /// `None` if the partition has no leader.
    pub end: Option<i64>,
    /// The source's high watermark when it was last seen.
    pub source_end: Option<i64>,
    /// The time since this partition was last caught up with the source.
    pub lag_seconds: Option<u64>,
    pub error: Option<String>,
}

/// A local topic that was once mirrored to the present source, and has diverged from the promoted copy there.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct DivergedTopic {
    pub name: String,
    /// The records that the copy never got.
    pub only_here: Vec<OffsetRange>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct OffsetRange {
    pub partition: i32,
    pub start: i64,
    /// One past the last offset.
    pub end: i64,
}

/// Reads a spec from a response. Brokers refuse unknown fields, but clients have to ignore those of later releases.
fn known_fields<'de, D: serde::Deserializer<'de>>(deserializer: D) -> Result<MirrorSpec, D::Error> {
    use serde::de::Error;

    let template = spec_with_all_fields().map_err(D::Error::custom)?;
    let mut spec = Value::deserialize(deserializer)?;
    retain_known(&mut spec, &template);
    serde_json::from_value(spec).map_err(D::Error::custom)
}

/// The JSON of a spec in which every optional part is set, so that it names all fields of this release.
fn spec_with_all_fields() -> serde_json::Result<Value> {
    let source =
        MirrorSource { tls: Some(MirrorTls::default()), sasl: Some(MirrorSasl::default()), ..MirrorSource::default() };
    let spec =
        MirrorSpec { source, acls: true, cluster_acls: true, quotas: true, users: true, ..MirrorSpec::default() };
    let mut json = serde_json::to_value(spec)?;
    // An empty `stop_at_offsets` is not serialized, so its name is added here.
    json["stop_at_offsets"] = Value::Null;
    Ok(json)
}

/// Removes the fields of `value` that `template` does not have, at every depth.
fn retain_known(value: &mut Value, template: &Value) {
    let Value::Object(fields) = value else { return };
    let Value::Object(template_fields) = template else { return };
    // An empty object in the template is a map such as `rename`. Its keys are data, and are all kept.
    if template_fields.is_empty() {
        return;
    }

    fields.retain(|name, _| template_fields.contains_key(name));
    for (name, field) in fields {
        retain_known(field, &template_fields[name]);
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn unknown_fields_of_a_spec_are_refused_in_requests_and_ignored_in_responses() {
        let spec = json!({"rename": {"a": "b"}, "source": {"tls": {"ca_file": "/etc/passwd"}}});
        let request = json!({"update": {"name": "m", "spec": spec, "secrets": {}}});
        let error = serde_json::from_value::<MirrorRequest>(request).expect_err("a file is named");
        assert!(error.to_string().contains("ca_file"), "{error}");
        let status: MirrorStatus = serde_json::from_value(json!({"spec": spec})).expect("a status");
        assert_eq!((status.spec.rename["a"].as_str(), status.spec.source.tls), ("b", Some(MirrorTls::default())));
    }

    #[test]
    fn secrets_are_sent_but_not_printed() {
        let secrets = MirrorSecrets { password: Some("hunter2".into()), client_key: None };
        let sent = serde_json::to_string(&secrets).expect("JSON");
        assert_eq!(serde_json::from_str::<MirrorSecrets>(&sent).expect("secrets"), secrets);
        assert!(!format!("{secrets:?}").contains("hunter2"));
    }
}
