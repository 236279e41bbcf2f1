//! Requests about mirrors, and their responses.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::secret::{Secret, serialize_exposed};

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
    /// Where topics were copied from and where those copies ended, also of deleted mirrors. The statuses have no spec.
    Origins,
    /// Checks the source and the topics, then creates the mirror. A dry run only reports what would be mirrored.
    Create {
        name: String,
        spec: Box<MirrorSpec>,
        secrets: MirrorSecrets,
        dry_run: bool,
    },
    /// Replaces the spec. Without secrets the stored ones stay, unless the source changes.
    Update {
        name: String,
        spec: Box<MirrorSpec>,
        secrets: MirrorSecrets,
    },
    Pause {
        name: String,
    },
    Resume {
        name: String,
    },
    /// Begins to promote these topics, or the whole mirror if there are none. The status shows the progress.
    /// It is refused while they have problems, unless it is forced. A dry run only reports them.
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
    /// Stops a topic if the source has it, so that the caller can delete it. The mirror then copies it again.
    Recopy {
        name: String,
        topic: String,
    },
    Delete {
        name: String,
    },
}

/// Fields that earlier releases refuse are left out unless they are used.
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

/// It has secrets, and so no `Debug`.
#[derive(Serialize, Deserialize)]
pub struct Credentials {
    pub fingerprint: u64,
    /// SCRAM credentials by name and mechanism; `None` if the query had the current fingerprint.
    pub users: Option<serde_json::Value>,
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
    /// Ends of single partitions, by `TOPIC:PARTITION` at the source. Without `stop_at_ms`, the mirror stops at its creation.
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

    pub fn follows_access(&self) -> bool {
        self.acls || self.cluster_acls || self.quotas || self.users
    }
}

/// Whether a pattern of a spec, in which `*` stands for any text, describes the whole name.
pub fn matches_pattern(pattern: &str, name: &str) -> bool {
    let Some((first, rest)) = pattern.split_once('*') else { return pattern == name };
    let (middle, last) = rest.rsplit_once('*').unwrap_or(("", rest));
    let Some(mut between) = name.strip_prefix(first).and_then(|name| name.strip_suffix(last)) else { return false };

    for part in middle.split('*') {
        let Some((_, after)) = between.split_once(part) else { return false };
        between = after;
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
    /// Waits for the source's end. Pausing the mirror cancels that.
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
    pub const MISSED_TOMBSTONES: &str = "missed-tombstones";
    pub const GROUP_OFFSETS: &str = "group-offsets";
    pub const ACCESS: &str = "access";
    pub const REASONS: [&str; 9] = [
        Self::SKIPPED_TOPIC,
        Self::STOPPED_TOPIC,
        Self::DIVERGED_TOPIC,
        Self::MISSING_TOPIC,
        Self::MISSING_PARTITIONS,
        Self::LOST_RECORDS,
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
    /// Sum over the partitions; `None` if that of one is unknown.
    pub lag_records: Option<i64>,
    /// Maximum over the partitions.
    pub lag_seconds: Option<u64>,
    pub partitions: Vec<MirrorPartitionStatus>,
    /// Set if the topic of the source's name could not be continued in place.
    pub diverged: Option<DivergedTopic>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct MirrorPartitionStatus {
    pub partition: i32,
    /// Offsets below this are mirrored. After a promotion or failover, the recorded end. `None` without a leader.
    pub end: Option<i64>,
    /// The source's high watermark when it was last seen.
    pub source_end: Option<i64>,
    /// Time since this partition last had all that the source had.
    pub lag_seconds: Option<u64>,
    pub error: Option<String>,
}

/// A local topic with records that its promoted copy never got.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct DivergedTopic {
    pub name: String,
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
    use serde_json::Value;

    fn retain_known(value: &mut Value, known: &Value) {
        let (Value::Object(fields), Value::Object(known)) = (value, known) else { return };
        // An empty object in `known` is a map, whose keys are all kept.
        if known.is_empty() {
            return;
        }

        fields.retain(|name, _| known.contains_key(name));
        for (name, field) in fields {
            retain_known(field, &known[name]);
        }
    }

    // In this spec every optional part is set, so that its JSON names all fields of this release.
    let source =
        MirrorSource { tls: Some(MirrorTls::default()), sasl: Some(MirrorSasl::default()), ..MirrorSource::default() };
    let all = MirrorSpec { source, acls: true, cluster_acls: true, quotas: true, users: true, ..MirrorSpec::default() };
    let mut known = serde_json::to_value(all).map_err(D::Error::custom)?;
    // An empty `stop_at_offsets` is not serialized, so its name is added here.
    known["stop_at_offsets"] = Value::Null;

    let mut spec = Value::deserialize(deserializer)?;
    retain_known(&mut spec, &known);
    serde_json::from_value(spec).map_err(D::Error::custom)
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
