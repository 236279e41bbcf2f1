//! Checks whether clients can accept the certificates of the listeners.
//!
//! The broker renews its own certificate, but two things can expire: a certificate file that the operator has configured, and
//! the cluster's certificate authority.

use std::path::Path;
use std::time::Duration;

use lockgate_common::ticks::{SLOW_TICK, sleep_about};
use lockgate_config::ListenerSettings;
use lockgate_extensions::BrokerProblem;
use lockgate_trust::EARLIEST_CLOCK_SECONDS;
use time::OffsetDateTime;
use tokio::time::Instant;

use super::observer::ServerObserver;

const CHECK_INTERVAL: Duration = SLOW_TICK;
const LOG_INTERVAL_PER_LISTENER: Duration = Duration::from_secs(3_600);
/// It leaves an operator time to replace a certificate file.
const WARNING_BEFORE_EXPIRY_MS: i64 = 7 * 86_400_000;

impl ServerObserver {
    /// Returns a problem for each listener whose certificate file expires soon, or has expired.
    pub(super) fn expiring_certificate_files(&self) -> Vec<BrokerProblem> {
        let mut problems = Vec::new();
        let registry = self.services.config.schema_registry.listener();
        for listener in self.services.config.listeners.iter().chain(&registry) {
            if let Some(path) = &listener.certificate_file
                && let Some(expires_at_ms) = self.certificate_expiry_ms(listener)
                && expires_at_ms < self.services.clock.now_ms() + WARNING_BEFORE_EXPIRY_MS
            {
                let end = date(expires_at_ms / 1_000);
                let message =
                    format!("the certificate in {} is valid only until {end}; replace the file", path.display());
                problems.push(BrokerProblem::new("certificate", message));
            }
        }
        problems
    }

    /// Returns a problem for each certificate, file of client CAs or revocation list that could not be reloaded.
    pub(super) fn failed_tls_reloads(&self) -> Vec<BrokerProblem> {
        let mut problems = Vec::new();
        for (listener, tls) in &self.tls_by_listener {
            for failure in tls.reload_failures() {
                let message = format!("reload of listener `{listener}` failed: {failure}");
                problems.push(BrokerProblem::new("certificate", message));
            }
        }
        problems
    }

    fn certificate_expiry_ms(&self, listener: &ListenerSettings) -> Option<i64> {
        let (_, tls) = self.tls_by_listener.iter().find(|(name, _)| **name == *listener.name)?;
        Some(tls.expires_at_ms())
    }

    /// If clients refuse the certificates of all listeners, returns the reason for the first one. Returns `None` as long as
    /// any listener is usable.
    pub(super) fn certificate_problem(&self) -> Option<String> {
        let mut first_reason = None;
        for listener in &self.services.config.listeners {
            let reason = self.refusal(listener)?;
            if first_reason.is_none() {
                first_reason = Some(reason);
            }
        }
        first_reason
    }

    /// Why clients refuse the certificate of a listener, if they do.
    fn refusal(&self, listener: &ListenerSettings) -> Option<String> {
        if !listener.protocol.tls() {
            return None;
        }

        let now_seconds = self.services.clock.now_ms() / 1_000;
        match &listener.certificate_file {
            Some(path) => self.expired_file_reason(listener, path, now_seconds),
            None => self.invalid_authority_reason(now_seconds),
        }
    }

    fn expired_file_reason(&self, listener: &ListenerSettings, path: &Path, now_seconds: i64) -> Option<String> {
        let expires_at_seconds = self.certificate_expiry_ms(listener)? / 1_000;
        if now_seconds < expires_at_seconds {
            return None;
        }

        let path = path.display();
        let end = date(expires_at_seconds);
        Some(format!("the certificate in {path} expired on {end}, so clients refuse it; replace the file"))
    }

    /// The message for the operator if the cluster's authority is not valid now. The broker cannot replace the authority by
    /// itself, because clients would not trust a new one.
    fn invalid_authority_reason(&self, now_seconds: i64) -> Option<String> {
        let (from, until) = self.trust.authority_validity();
        if (from..until).contains(&now_seconds) {
            return None;
        }

        Some(format!(
            "clients refuse the broker's certificate: its CA is valid from {} to {}, and this machine's clock \
             shows {}; correct the clock, or if it is right, rotate the CA: lockgate cluster rotate-ca begin (run \
             request first if another PKI signs the CA), then switch and finish",
            date(from),
            date(until),
            date(now_seconds)
        ))
    }

    pub(super) async fn watch_certificates(&self) {
        let now_seconds = self.services.clock.now_ms() / 1_000;
        if now_seconds < EARLIEST_CLOCK_SECONDS {
            let clock = date(now_seconds);
            tracing::warn!(clock, "system clock wrong: clients with a correct clock refuse the broker's certificate");
        }

        let mut logged_at: Option<Instant> = None;
        loop {
            match self.first_refused_listener() {
                Some((listener, reason)) => {
                    if logged_at.is_none_or(|logged_at| logged_at.elapsed() >= LOG_INTERVAL_PER_LISTENER) {
                        tracing::error!(listener = listener.name, reason, "listener certificate invalid");
                        logged_at = Some(Instant::now());
                    }
                }
                None => logged_at = None,
            }
            sleep_about(CHECK_INTERVAL).await;
        }
    }

    fn first_refused_listener(&self) -> Option<(&ListenerSettings, String)> {
        for listener in &self.services.config.listeners {
            if let Some(reason) = self.refusal(listener) {
                return Some((listener, reason));
            }
        }
        None
    }
}

fn date(seconds: i64) -> String {
    match OffsetDateTime::from_unix_timestamp(seconds) {
        Ok(at) => at.date().to_string(),
        Err(_) => "a date out of range".to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use std::net::{Ipv4Addr, SocketAddr};
    use std::sync::Arc;

    use lockgate_common::clock::ManualClock;
    use lockgate_config::{Config, HttpSettings, ListenerSettings};
    use lockgate_extensions::AuthorityStep;
    use lockgate_store_disk::fs::RealFs;

    use crate::{Components, Server};

    const DAY_MS: i64 = 86_400_000;

    #[tokio::test(flavor = "multi_thread")]
    async fn broker_with_expired_authority_is_not_ready_until_replaced() {
        let folder = tempfile::tempdir().expect("a folder");
        let clock = Arc::new(ManualClock::at(1_800_000_000_000));
        let config = Config {
            data: folder.path().to_owned(),
            reserve_bytes: 0,
            listeners: vec![ListenerSettings {
                bind: SocketAddr::from((Ipv4Addr::LOCALHOST, 0)),
                ..ListenerSettings::default()
            }],
            http: HttpSettings { enabled: false, ..HttpSettings::default() },
            ..Config::default()
        };
        let components = Components {
            clock: clock.clone(),
            file_system: Arc::new(RealFs),
            bucket: None,
            obstacle: Default::default(),
        };
        let server = Server::start(config, components).await.unwrap_or_else(|error| panic!("{error:#}"));
        server.ready().await;
        clock.advance(11 * 365 * DAY_MS);
        let reason = server.observer.not_ready().expect("the CA has expired");
        assert!(reason.contains("to 2037-01-12") && reason.contains("shows 2038-01-12"), "{reason}");
        for step in [AuthorityStep::Begin, AuthorityStep::Switch] {
            clock.advance(DAY_MS);
            server.trust().rotate_authority(step).await.expect("done");
        }
        assert_eq!(server.observer.not_ready(), None);
        clock.advance(-20 * 365 * DAY_MS);
        let reason = server.observer.not_ready().expect("the CA is not valid yet");
        assert!(reason.contains("valid from 2026-09-01"), "{reason}");
        server.stop().await.unwrap_or_else(|error| panic!("{error:#}"));
    }
}
