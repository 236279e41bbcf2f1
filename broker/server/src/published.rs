//! Describes this broker's listeners, and keeps the description up to date when their certificates change.
//!
//! A single broker publishes the description itself. In a cluster, the controller publishes those of all brokers.

use std::sync::Arc;
use std::time::Duration;

use lockgate_common::listeners::{ListenerTrust, PublishedListener, merge_listeners};
use lockgate_config::Config;
use lockgate_trust::listeners::add_load_balancers;
use lockgate_trust::{ClusterTrust, TrustError};
use tokio::sync::watch;

use super::{ListenerKind, SecuredListener};

const RETRY_PAUSE: Duration = Duration::from_secs(10);

pub(super) fn describe(listeners: &[SecuredListener], config: &Config) -> Vec<PublishedListener> {
    let mut descriptions = Vec::new();
    for listener in listeners.iter().filter(|listener| listener.kind == ListenerKind::Kafka) {
        let trust = match &listener.tls {
            Some(tls) => tls.watch_trust().borrow().clone(),
            None => ListenerTrust::default(),
        };
        descriptions.push(listener.bound.describe(trust));
    }
    add_load_balancers(&mut descriptions, config);
    descriptions
}

/// Copies each change of a listener's CAs to its description.
pub(super) async fn follow_trust(
    name: Arc<str>,
    mut changes: watch::Receiver<ListenerTrust>,
    trust: Arc<ClusterTrust>,
) {
    while changes.changed().await.is_ok() {
        let current = changes.borrow_and_update().clone();
        tracing::info!(listener = %name, "listener CA changed");
        trust.own_listeners().send_modify(|listeners| {
            if let Some(listener) = listeners.iter_mut().find(|listener| *listener.name == *name) {
                listener.trust = current;
            }
        });
    }
}

pub(super) async fn publish(trust: &ClusterTrust) -> Result<(), TrustError> {
    let listeners = merge_listeners(trust.own_listeners().borrow().iter());
    trust.publish_listeners(&listeners).await
}

/// Publishes the listeners of a single broker again after each of their `changes`.
pub(super) async fn publish_changes(mut changes: watch::Receiver<Vec<PublishedListener>>, trust: Arc<ClusterTrust>) {
    while changes.changed().await.is_ok() {
        while let Err(error) = publish(&trust).await {
            tracing::warn!(%error, "listeners not published, retrying");
            tokio::time::sleep(RETRY_PAUSE).await;
        }
    }
}
