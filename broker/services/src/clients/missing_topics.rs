//! Logs topics that clients expect to be created automatically. Producers wait for such a topic without an error.

use std::fmt::Display;
use std::time::Instant;

use lockgate_auth::Session;
use lockgate_catalog::TopicName;
use lockgate_monitoring::metrics::LogLimiter;

use crate::limits::{MISSING_TOPIC_LOG_INTERVAL, MISSING_TOPICS_LOGGED};

pub struct MissingTopicLog(LogLimiter<TopicName>);

impl Default for MissingTopicLog {
    fn default() -> Self {
        Self(LogLimiter::new(MISSING_TOPIC_LOG_INTERVAL, MISSING_TOPICS_LOGGED))
    }
}

impl MissingTopicLog {
    /// Invalid names are not logged: clients report their error at once.
    pub fn log(&self, name: &str, session: &Session, reason: impl Display) {
        let Ok(topic) = TopicName::parse(name) else { return };
        let Some(suppressed) = self.0.admit(topic, Instant::now()) else { return };
        let principal = session.principal.as_str();
        let host = session.host;
        tracing::warn!(topic = name, principal, %host, %reason, suppressed, "missing topic not created automatically");
    }
}
