//! Lockgate's extensions of the Kafka protocol: tagged fields of Kafka's requests, and what they contain.
//!
//! Other brokers and clients ignore tagged fields that they do not know. `docs/protocol-extensions.md` describes each.

mod backlog;
mod backup;
mod balancing;
mod clients;
mod command;
mod damage;
mod dead_letters;
mod deleted_topics;
mod logs;
mod mirror;
mod namespace;
mod passwords;
pub mod registry;
mod rotation;
mod status;
mod usage;

pub use backlog::{Backlog, BacklogQuery, ReadPosition, SKIPPED_OFFSETS, lag_without_gaps};
pub use backup::{
    BackupRequest, CopiedObjects, CopyOptions, CopyReport, RestoreOptions, RestorePointStatus, RestoreReport,
    RestoredTopic, TransferProgress,
};
pub use balancing::{BalancerStatus, BrokerTraffic, MoveStatus, PlannedMove, RebalancePlan, RebalanceRequest};
pub use clients::{CLIENT_COUNTS, ClientEvent, ClientName, ClientStatus, ClientsRequest, ClientsResponse};
pub use command::{Command, Guard};
pub use damage::{
    DamageProgress, DamageReport, DamageRequest, DamageTask, DamagedObject, DamagedShard, NoticedDamage,
    UnreadableRecords,
};
pub use dead_letters::{ConfigValues, DeadLetterCheck, WaitingLetters, WaitingLettersQuery};
pub use deleted_topics::{DeletedTopicStatus, DeletedTopicsRequest};
pub use logs::{LogEntry, LogLevel, LogPage, LogPosition, LogQuery, LogStream, LogValue};
pub use mirror::{
    Credentials, CredentialsQuery, DivergedTopic, MirrorPartitionStatus, MirrorProblem, MirrorRequest, MirrorSasl,
    MirrorSecrets, MirrorSource, MirrorSpec, MirrorState, MirrorStatus, MirrorTls, MirrorTopicStatus, OffsetRange,
    matches_pattern,
};
pub use namespace::{
    ConfigRule, Identity, IdentityQuery, Namespace, NamespaceLimits, NamespaceRequest, NamespaceStatus, TopicRules,
};
pub use passwords::{
    ComparedPassword, CredentialDetails, CredentialName, PasswordAge, PasswordChange, PasswordCheck, PasswordOptions,
    RemovePreviousPasswordsRequest, UsedPassword,
};
pub use rotation::{AuthorityProgress, AuthorityStage, AuthorityStep, Rotation};
pub use status::{
    AcceptGapsRequest, AcceptedGap, BrokerProblem, BrokerStatus, ClusterStatus, DismissLossRequest, FinalizeRequest,
    JournalCopies, JournalLoss, JournalMemberStatus, RememberedDefault, SettingValue, ShardStatus,
};
pub use usage::{FreeRequest, Freed, LimitUsage, NamespaceUsage, PrincipalUsage, Usage, UsageQuery};

macro_rules! tagged_fields {
    ($($(#[$doc:meta])* $name:ident = $tag:literal;)*) => {
        $($(#[$doc])* pub const $name: i32 = $tag;)*

        #[cfg(test)]
        const TAGS: &[i32] = &[$($name),*];
    };
}

// These tags start at 10,000 to stay clear of Kafka's own, which start at 0. A number is never reused.
tagged_fields! {
    /// The meaning of this tag depends on the message:
    ///
    /// - In DescribeCluster, it asks for the [`ClusterStatus`].
    /// - In ElectLeaders, it drains a broker.
    /// - In an upsertion of AlterUserScramCredentials, it allows only a creation, and no replacement.
    /// - In DescribeUserScramCredentials, it asks for the [`CredentialDetails`], which each credential then has in this tag.
    /// - In CreateTopics, CreatePartitions and IncrementalAlterConfigs with `validate_only`, it makes DescribeConfigs enough.
    /// - In a response, it carries the result of any extension.
    LOCKGATE_TAG = 10_000;
    /// In ElectLeaders: a [`Rotation`] as JSON.
    ROTATION_TAG = 10_001;
    /// In DescribeCluster: a request to relay to one broker. It has the broker's id (4 bytes), the API key and version
    /// (2 bytes each), and the body.
    RELAY_TAG = 10_002;
    /// In ElectLeaders: the address of a lost broker.
    FORGET_TAG = 10_003;
    /// In DescribeCluster: a request of the registry's REST API, with method, target and body separated by spaces.
    /// The response has the status (2 bytes) and the body.
    REGISTRY_TAG = 10_004;
    /// In the filters of DescribeAcls and DeleteAcls: makes "any resource type" include the registry's subjects, which
    /// Kafka's tools do not know.
    SUBJECT_ACLS_TAG = 10_005;
    /// In DescribeCluster: a request for a page of the console, as JSON.
    CONSOLE_TAG = 10_006;
    /// In ElectLeaders: a [`RebalanceRequest`] as JSON.
    REBALANCE_TAG = 10_007;
    /// In DescribeCluster: a [`LogQuery`] as JSON. The response has a [`LogPage`].
    LOGS_TAG = 10_008;
    /// In DescribeCluster: a [`MirrorRequest`] as JSON.
    MIRROR_TAG = 10_009;
    /// In DescribeCluster: a [`DeletedTopicsRequest`] as JSON.
    DELETED_TOPICS_TAG = 10_010;
    /// In DescribeCluster: a [`DamageRequest`] as JSON.
    DAMAGE_TAG = 10_011;
    /// In DescribeCluster: a [`DeadLetterCheck`] as JSON.
    DEAD_LETTER_CHECK_TAG = 10_012;
    /// In DescribeCluster: a [`WaitingLettersQuery`] as JSON.
    WAITING_LETTERS_TAG = 10_013;
    /// In DescribeCluster: a [`BackupRequest`] as JSON.
    BACKUP_TAG = 10_014;
    /// In DescribeCluster: a [`CredentialsQuery`] as JSON.
    CREDENTIALS_TAG = 10_015;
    /// In DescribeCluster: a [`NamespaceRequest`] as JSON.
    NAMESPACE_TAG = 10_016;
    /// In DescribeCluster: a [`UsageQuery`] as JSON.
    USAGE_TAG = 10_017;
    /// In DescribeCluster: a [`FreeRequest`] as JSON.
    FREE_TAG = 10_018;
    /// In DescribeCluster: an [`IdentityQuery`] as JSON.
    IDENTITY_TAG = 10_019;
    /// In DescribeCluster: a [`FinalizeRequest`] as JSON.
    FINALIZE_TAG = 10_020;
    /// In DescribeCluster: a [`BacklogQuery`] as JSON.
    BACKLOG_TAG = 10_021;
    /// In DescribeCluster: a [`ClientsRequest`] as JSON.
    CLIENTS_TAG = 10_030;
    /// In DescribeCluster: a [`DismissLossRequest`] as JSON.
    DISMISS_LOSS_TAG = 10_031;
    /// In DescribeCluster: an [`AcceptGapsRequest`] as JSON.
    ACCEPT_GAPS_TAG = 10_032;
    /// In an upsertion of AlterUserScramCredentials: [`PasswordOptions`] as JSON.
    PASSWORD_OPTIONS_TAG = 10_060;
    /// In DescribeCluster: a [`PasswordCheck`] as JSON.
    PASSWORD_CHECK_TAG = 10_061;
    /// In DescribeCluster: a [`RemovePreviousPasswordsRequest`] as JSON.
    REMOVE_PREVIOUS_PASSWORDS_TAG = 10_062;
}

#[cfg(test)]
mod tests {
    use super::TAGS;

    #[test]
    fn tags_are_unique_and_documented() {
        assert!(TAGS.is_sorted_by(|a, b| a < b), "tags must be unique and in ascending order");
        let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/protocol-extensions.md");
        let page = std::fs::read_to_string(path).expect("the page exists");
        for tag in TAGS {
            assert!(page.contains(&format!("\n| {tag} |")), "docs/protocol-extensions.md has no row for {tag}");
        }
    }
}
