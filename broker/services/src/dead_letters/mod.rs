//! Which topics may take dead letters, and who may send a share group's dead letters there.
//!
//! *Copies* are dead
//! letters that contain the original record. Their *author* is the user who switched them on in the group's configs.
//!
//! The broker writes dead letters with its own rights, so it checks the rights of the user who sets the configs instead. The
//! author is stored in a hidden config, so that the author's rights can also be checked on topics that the group subscribes to later.

mod sources;
mod status;

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;

use kafka_protocol::ResponseError;
use lockgate_auth::{Access, Authorizer, Principal, Session};
use lockgate_catalog::acl::{Operation, ResourceType};
use lockgate_catalog::share_config::{ACCEPTS_DEAD_LETTERS, DEAD_LETTER_COPIES, DEAD_LETTER_TOPIC, DeadLetterConfig};
use lockgate_catalog::{CatalogImage, Topic, TopicName};
use lockgate_config::Config;
use lockgate_coordinator::group::GroupCoordinator;
use serde::{Deserialize, Serialize};
use thiserror::Error;

use crate::cluster::ClusterServices;
use crate::configs::{ConfigAlteration, ConfigEdit, ConfigsError, UnnamedConfigs};
use crate::schemas::SCHEMAS_TOPIC;

/// The group config that has the [`CopyAuthor`] as JSON. No request shows or changes it.
const AUTHOR_CONFIG: &str = "lockgate.dead.letter.author";

/// The session that has switched on copies of records.
#[derive(Serialize, Deserialize)]
struct CopyAuthor {
    user: String,
    /// The groups that the user's token had at that time.
    groups: Vec<String>,
    host: IpAddr,
    listener: String,
    /// Whether the user had a password at that time. Copies stop while such a user is deleted, although its ACLs remain.
    #[serde(default)]
    has_password: bool,
}

impl CopyAuthor {
    fn of(session: &Session, image: &CatalogImage) -> Self {
        Self {
            user: session.principal.name().to_owned(),
            groups: session.principal.groups().iter().map(|group| group.to_string()).collect(),
            host: session.host,
            listener: session.listener.to_string(),
            has_password: image.users.contains_key(session.principal.name()),
        }
    }

    fn into_session(self) -> Session {
        let principal = Principal::user(&self.user).with_groups(self.groups);
        Session { principal, host: self.host, listener: self.listener.into() }
    }
}

/// Why a topic takes no dead letters.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum DeadLetterTopicError {
    /// The name is acceptable, but the topic has to be created first.
    #[error("the dead letter topic does not exist; create it with {ACCEPTS_DEAD_LETTERS}=true")]
    Missing,
    #[error("{0}")]
    Refused(String),
}

/// Checks the dead letter topics of share groups, and reports the letters that wait.
#[derive(Clone, Copy)]
pub struct DeadLetters<'a> {
    pub(crate) config: &'a Config,
    pub(crate) cluster: &'a ClusterServices,
    pub(crate) groups: &'a GroupCoordinator,
    pub(crate) authorizer: &'a Authorizer,
}

impl DeadLetters<'_> {
    /// The topic with this name, if it takes dead letters.
    pub fn topic(&self, image: &CatalogImage, name: &str) -> Result<Arc<Topic>, DeadLetterTopicError> {
        check_writable(image, name).map_err(DeadLetterTopicError::Refused)?;
        let prefix = self.config.share_groups.dead_letter_prefix(image);
        if !name.starts_with(prefix) {
            return Err(DeadLetterTopicError::Refused(format!(
                "the name of dead letter topic '{name}' does not begin with '{prefix}'; choose another topic, or change \
                 the broker config errors.deadletterqueue.topic.name.prefix"
            )));
        }

        let topic = image.topic(name).ok_or(DeadLetterTopicError::Missing)?;
        let default = self.config.topic_defaults.get(ACCEPTS_DEAD_LETTERS);
        let config_value = topic.configs.get(ACCEPTS_DEAD_LETTERS).or(default);
        let accepts_dead_letters = config_value.is_some_and(|value| value.trim().eq_ignore_ascii_case("true"));
        if !accepts_dead_letters {
            return Err(DeadLetterTopicError::Refused(format!(
                "topic '{name}' does not accept dead letters; set its config {ACCEPTS_DEAD_LETTERS}=true"
            )));
        }
        Ok(topic.clone())
    }

    /// Whether the user who has switched on the group's copies still exists and may read this topic, by the current ACLs.
    pub fn may_copy(&self, group: &str, source_topic: &str) -> bool {
        let image = self.cluster.catalog.image();
        let author_json = image.group_configs.get(group).and_then(|configs| configs.get(AUTHOR_CONFIG));
        let Some(author) = author_json.and_then(|json| serde_json::from_str::<CopyAuthor>(json).ok()) else {
            return false;
        };
        if author.has_password && !image.users.contains_key(author.user.as_str()) {
            return false;
        }

        // The stored groups of the author's token may be out of date. So ignore the namespaces that the author owns only through them.
        let access = self.access(author.into_session()).without_ownership_through_groups();
        access.allows(Operation::Read, ResourceType::Topic, source_topic)
    }

    fn access(&self, session: Session) -> Access {
        self.authorizer.access(Arc::new(session), self.cluster.catalog.image())
    }
}

/// The configs of a dead letter topic that the broker creates.
pub(crate) fn new_topic_configs() -> BTreeMap<String, String> {
    BTreeMap::from([
        (ACCEPTS_DEAD_LETTERS.to_owned(), "true".to_owned()),
        ("message.timestamp.type".to_owned(), "CreateTime".to_owned()),
    ])
}

/// Refuses invalid names, and topics that clients must not write to: internal ones, the schema registry's, and mirrored ones.
fn check_writable(image: &CatalogImage, name: &str) -> Result<(), String> {
    if name.starts_with("__") {
        return Err(format!("{DEAD_LETTER_TOPIC}: DLQ topic name must not start with '__'"));
    }
    TopicName::parse(name).map_err(|error| format!("{DEAD_LETTER_TOPIC}: {error}"))?;

    let reason = if name == SCHEMAS_TOPIC {
        "belongs to the schema registry"
    } else if image.topic(name).is_some_and(|topic| topic.active_mirror().is_some()) {
        "is written by a mirror"
    } else {
        return Ok(());
    };
    Err(format!("{DEAD_LETTER_TOPIC}: topic '{name}' {reason}; choose another topic"))
}

/// Whether the edits set the dead letter topic or switch on copies, even if they repeat the stored values.
/// `config` is the group's state after the edits.
fn is_chosen(edits: &[(String, ConfigEdit)], config: &DeadLetterConfig) -> bool {
    sets_config(edits, DEAD_LETTER_TOPIC) || (config.copies_records && sets_config(edits, DEAD_LETTER_COPIES))
}

fn sets_config(edits: &[(String, ConfigEdit)], config_name: &str) -> bool {
    edits.iter().any(|(name, edit)| name == config_name && matches!(edit, ConfigEdit::Set(_)))
}

/// Whether an alteration of a group switches on copies, or chooses their topic.
pub(crate) fn chooses_copies(image: &CatalogImage, alteration: &ConfigAlteration) -> bool {
    let Ok(edits) = &alteration.edits else { return false };

    let base_configs = match image.group_configs.get(alteration.resource_name.as_str()) {
        Some(stored_configs) if alteration.unnamed_configs == UnnamedConfigs::Keep => stored_configs.clone(),
        _ => BTreeMap::new(),
    };
    dead_letters_after(base_configs, edits).is_some_and(|config| config.copies_records && is_chosen(edits, &config))
}

/// A group's settings for dead letters after the edits. `None` if it then has no dead letter topic.
fn dead_letters_after(
    mut configs: BTreeMap<String, String>,
    edits: &[(String, ConfigEdit)],
) -> Option<DeadLetterConfig> {
    for (name, edit) in edits {
        match edit {
            ConfigEdit::Set(value) => configs.insert(name.clone(), value.trim().to_owned()),
            // Append and subtract are valid only for lists, which the dead letter configs are not, so their results do not matter.
            ConfigEdit::Delete | ConfigEdit::Append(_) | ConfigEdit::Subtract(_) => configs.remove(name),
        };
    }
    DeadLetterConfig::of(&configs)
}

/// Checks that the user may send dead letters to the topic that the edits choose. `configs` are the group's configs after the
/// edits; the author of copies is added to them, or removed if copies are off.
pub fn admit(
    image: &CatalogImage,
    access: &Access,
    edits: &[(String, ConfigEdit)],
    configs: &mut BTreeMap<String, String>,
) -> Result<(), ConfigsError> {
    let dead_letters = DeadLetterConfig::of(configs);
    let has_copies = dead_letters.as_ref().is_some_and(|dead_letters| dead_letters.copies_records);
    if !has_copies {
        configs.remove(AUTHOR_CONFIG);
    }

    // Edits of other configs need no right on the dead letter topic, and keep the author.
    let Some(dead_letters) = dead_letters else { return Ok(()) };
    if !is_chosen(edits, &dead_letters) {
        return Ok(());
    }

    check_choice(image, access, &dead_letters)?;
    if has_copies {
        let author = CopyAuthor::of(access.session(), image);
        configs.insert(AUTHOR_CONFIG.to_owned(), serde_json::json!(author).to_string());
    }
    Ok(())
}

/// Checks that the user may write to the dead letter topic. For copies, that right must not depend on a group that owns the namespace.
fn check_choice(image: &CatalogImage, access: &Access, dead_letters: &DeadLetterConfig) -> Result<(), ConfigsError> {
    let topic = &dead_letters.topic;
    // Whether the topic accepts dead letters is told only to those who may read its configs.
    let is_readable_plan =
        access.is_in_plan() && access.allows_unaudited(Operation::DescribeConfigs, ResourceType::Topic, topic);
    if !is_readable_plan && !access.allows(Operation::Write, ResourceType::Topic, topic) {
        let needed = if access.is_in_plan() { Operation::DescribeConfigs } else { Operation::Write };
        let message = format!(
            "setting {DEAD_LETTER_TOPIC} or {DEAD_LETTER_COPIES} needs Write on the dead letter topic. {}",
            access.session().missing_right(needed, ResourceType::Topic, topic)
        );
        return Err((ResponseError::TopicAuthorizationFailed, message));
    }
    check_writable(image, topic).map_err(|message| (ResponseError::InvalidConfig, message))?;

    if dead_letters.copies_records
        && !access.is_in_plan()
        && !access.without_ownership_through_groups().allows(Operation::Write, ResourceType::Topic, topic)
    {
        let message = format!(
            "{DEAD_LETTER_COPIES} would outlast your membership in the group that owns the namespace; set it as an \
             owner that is a user"
        );
        return Err((ResponseError::TopicAuthorizationFailed, message));
    }
    Ok(())
}
