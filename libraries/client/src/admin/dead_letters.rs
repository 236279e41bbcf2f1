//! Asks why dead letters cannot be stored, or whether a change would have that effect.
//!
//! A dead letter *waits* while it cannot be written to its group's dead-letter topic. Apache Kafka reports nothing.

use lockgate_extensions::{Command, DeadLetterCheck, WaitingLetters, WaitingLettersQuery};

use super::client::{Admin, Api};
use super::configs::{Alteration, ConfigChange, ConfigResource};
use crate::error::{Error, Result};

const QUERY: Api = Api::repeatable("about dead letters", 0..=1);

impl Admin {
    pub async fn waiting_dead_letters(&self, group: &str) -> Result<Vec<WaitingLetters>> {
        self.ask_if_supported(&WaitingLettersQuery { group: group.to_owned() }).await
    }

    /// Warns if this alteration makes dead letters wait. It can be called before or after the alteration is applied.
    pub async fn alteration_warnings(&self, alteration: &Alteration) -> Vec<String> {
        let affects_dead_letters = alteration
            .changes
            .iter()
            .any(|(name, _)| name.starts_with("errors.deadletterqueue.") || name.ends_with("cleanup.policy"));
        if !affects_dead_letters {
            return Vec::new();
        }

        let values = alteration.changes.iter().map(|(name, change)| match change {
            ConfigChange::Set(value) => (name.clone(), Some(value.trim().to_owned())),
            ConfigChange::Delete => (name.clone(), None),
        });
        let configs = values.collect();
        let check = match alteration.resource.clone() {
            ConfigResource::Group(name) => DeadLetterCheck::Group { name, configs },
            ConfigResource::Topic(name) => DeadLetterCheck::Topic { name, configs },
            ConfigResource::Broker(_) => DeadLetterCheck::Brokers { configs },
        };
        self.warnings(&check).await
    }

    /// Warnings about dead letters that would wait after the deletion of these topics.
    pub async fn deletion_warnings(&self, topics: &[String]) -> Vec<String> {
        self.warnings(&DeadLetterCheck::DeletedTopics(topics.to_vec())).await
    }

    async fn warnings(&self, check: &DeadLetterCheck) -> Vec<String> {
        let warnings = self.ask_if_supported(check).await;
        warnings.unwrap_or_else(|error| vec![format!("The effect on dead letters was not checked: {error}")])
    }

    /// Sends a command. Returns an empty response if the cluster does not know the command.
    async fn ask_if_supported<C: Command<Response: Default>>(&self, command: &C) -> Result<C::Response> {
        if !self.is_lockgate().await? {
            return Ok(Default::default());
        }
        match self.command(QUERY, command).await {
            Err(Error::Unsupported { .. }) => Ok(Default::default()),
            response => response,
        }
    }
}
