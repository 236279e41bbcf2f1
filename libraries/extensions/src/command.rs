//! The envelope of Lockgate's own commands: JSON in a tagged field of DescribeCluster, and JSON in the response.
//!
//! A broker checks the caller's permission twice: [`Command::GUARD`] before it parses the command, and
//! [`Command::further_guard`] afterwards. Permissions on single topics, groups or namespaces are left to the handler.

use serde::Serialize;
use serde::de::DeserializeOwned;

use super::*;

/// The permission that a caller needs to send a command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Guard {
    Authenticated,
    DescribeCluster,
    AlterCluster,
    SuperUser,
}

pub trait Command: Serialize + DeserializeOwned + Send + Sync {
    /// The number of the tagged field that carries the command.
    const TAG: i32;
    /// The subject of the command in error messages, such as "mirrors".
    const SUBJECT: &str;
    /// The permission that is checked before the command is parsed.
    const GUARD: Guard;
    type Response: Serialize + DeserializeOwned;

    /// An additional permission that depends on the command's content. The default, `Authenticated`, adds nothing.
    fn further_guard(&self) -> Guard {
        Guard::Authenticated
    }
}

/// Reading logs needs more than Describe, because they reveal all users, addresses and topics.
impl Command for LogQuery {
    const TAG: i32 = LOGS_TAG;
    const SUBJECT: &str = "logs";
    const GUARD: Guard = Guard::AlterCluster;
    type Response = LogPage;
}

/// The handler requires that the caller owns a namespace, or has Alter on the cluster. Describe is enough for the list.
impl Command for DeletedTopicsRequest {
    const TAG: i32 = DELETED_TOPICS_TAG;
    const SUBJECT: &str = "deleted topics";
    const GUARD: Guard = Guard::Authenticated;
    type Response = Vec<DeletedTopicStatus>;
}

impl Command for DamageRequest {
    const TAG: i32 = DAMAGE_TAG;
    const SUBJECT: &str = "damage";
    const GUARD: Guard = Guard::AlterCluster;
    type Response = DamageProgress;

    fn further_guard(&self) -> Guard {
        if self.start.is_some_and(|task| task.repair) { Guard::SuperUser } else { Guard::Authenticated }
    }
}

impl Command for BackupRequest {
    const TAG: i32 = BACKUP_TAG;
    const SUBJECT: &str = "restore points";
    const GUARD: Guard = Guard::Authenticated;
    type Response = Vec<RestorePointStatus>;

    fn further_guard(&self) -> Guard {
        match self {
            Self::List => Guard::DescribeCluster,
            Self::Create { .. } => Guard::AlterCluster,
            Self::Delete { .. } => Guard::SuperUser,
        }
    }
}

impl Command for MirrorRequest {
    const TAG: i32 = MIRROR_TAG;
    const SUBJECT: &str = "mirrors";
    const GUARD: Guard = Guard::Authenticated;
    type Response = Vec<MirrorStatus>;

    fn further_guard(&self) -> Guard {
        match self {
            // The response has only topics that the caller may describe, and nothing of a mirror's spec.
            Self::Origins => Guard::Authenticated,
            // The handler requires that the caller is a mirror's own login.
            Self::DeleteOwnLogin => Guard::Authenticated,
            Self::List | Self::Status { .. } => Guard::DescribeCluster,
            _ => Guard::AlterCluster,
        }
    }
}

/// Its handler requires TLS, and a super user or the own login of a mirror that copies users.
impl Command for CredentialsQuery {
    const TAG: i32 = CREDENTIALS_TAG;
    const SUBJECT: &str = "credentials";
    const GUARD: Guard = Guard::Authenticated;
    type Response = Credentials;
}

/// The warnings are only about topics that the caller may describe.
impl Command for DeadLetterCheck {
    const TAG: i32 = DEAD_LETTER_CHECK_TAG;
    const SUBJECT: &str = "dead letters";
    const GUARD: Guard = Guard::Authenticated;
    type Response = Vec<String>;
}

/// Its handler requires Describe on the group.
impl Command for WaitingLettersQuery {
    const TAG: i32 = WAITING_LETTERS_TAG;
    const SUBJECT: &str = "dead letters";
    const GUARD: Guard = Guard::Authenticated;
    type Response = Vec<WaitingLetters>;
}

impl Command for NamespaceRequest {
    const TAG: i32 = NAMESPACE_TAG;
    const SUBJECT: &str = "namespaces";
    const GUARD: Guard = Guard::Authenticated;
    type Response = Vec<NamespaceStatus>;

    fn further_guard(&self) -> Guard {
        match self {
            // A caller without Describe on the cluster gets only the namespaces that it owns.
            Self::List { .. } => Guard::Authenticated,
            // For a dry run, the handler requires Alter on the cluster, or the rights to read what the response shows.
            Self::Create { dry_run, .. } | Self::Update { dry_run, .. } | Self::Delete { dry_run, .. } => {
                if *dry_run {
                    Guard::Authenticated
                } else {
                    Guard::AlterCluster
                }
            }
        }
    }
}

/// The handler requires that the caller has Describe on the cluster, or owns a namespace.
impl Command for UsageQuery {
    const TAG: i32 = USAGE_TAG;
    const SUBJECT: &str = "usage";
    const GUARD: Guard = Guard::Authenticated;
    type Response = Usage;
}

/// The handler deletes only the groups and transactional ids that the caller may delete.
impl Command for FreeRequest {
    const TAG: i32 = FREE_TAG;
    const SUBJECT: &str = "unused groups and transactional ids";
    const GUARD: Guard = Guard::Authenticated;
    type Response = Freed;
}

impl Command for ClientsRequest {
    const TAG: i32 = CLIENTS_TAG;
    const SUBJECT: &str = "clients";
    const GUARD: Guard = Guard::Authenticated;
    type Response = ClientsResponse;

    fn further_guard(&self) -> Guard {
        match self {
            Self::List => Guard::DescribeCluster,
            Self::Disconnect { .. } => Guard::AlterCluster,
            // The response is empty if the caller lacks Describe on the group.
            Self::Rebalances { .. } => Guard::Authenticated,
        }
    }
}

impl Command for IdentityQuery {
    const TAG: i32 = IDENTITY_TAG;
    const SUBJECT: &str = "the caller";
    const GUARD: Guard = Guard::Authenticated;
    type Response = Identity;
}

impl Command for FinalizeRequest {
    const TAG: i32 = FINALIZE_TAG;
    const SUBJECT: &str = "the upgrade";
    const GUARD: Guard = Guard::AlterCluster;
    type Response = Vec<String>;
}

impl Command for DismissLossRequest {
    const TAG: i32 = DISMISS_LOSS_TAG;
    const SUBJECT: &str = "lost journals";
    const GUARD: Guard = Guard::AlterCluster;
    type Response = Vec<JournalLoss>;
}

impl Command for AcceptGapsRequest {
    const TAG: i32 = ACCEPT_GAPS_TAG;
    const SUBJECT: &str = "missing segments";
    const GUARD: Guard = Guard::SuperUser;
    type Response = Vec<AcceptedGap>;
}

/// Plans send it, so it needs only Describe. Its handler makes a guess no cheaper than a login, which needs no right at all.
impl Command for PasswordCheck {
    const TAG: i32 = PASSWORD_CHECK_TAG;
    const SUBJECT: &str = "passwords";
    const GUARD: Guard = Guard::DescribeCluster;
    type Response = Vec<Option<PasswordAge>>;
}

impl Command for RemovePreviousPasswordsRequest {
    const TAG: i32 = REMOVE_PREVIOUS_PASSWORDS_TAG;
    const SUBJECT: &str = "previous passwords";
    const GUARD: Guard = Guard::AlterCluster;
    type Response = ();
}
