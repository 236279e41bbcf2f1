//! Gives bound listeners their TLS, and lists the hosts for the broker's certificate.

use std::sync::Arc;

use lockgate_common::clock::Clock;
use lockgate_common::listeners::HTTP_LISTENER_NAME;
use lockgate_config::{Config, host_and_port};
use lockgate_trust::ClusterTrust;
use lockgate_trust::tls::ListenerTls;

use super::BoundListener;

pub(crate) struct SecuredListener {
    pub(crate) bound: BoundListener,
    pub(crate) kind: ListenerKind,
    /// `None` for a plaintext listener.
    pub(crate) tls: Option<Arc<ListenerTls>>,
}

#[derive(Clone, Copy, PartialEq)]
pub(crate) enum ListenerKind {
    Kafka,
    SchemaRegistry,
}

pub(crate) fn secure_listeners(
    listeners: Vec<BoundListener>,
    kind: ListenerKind,
    trust: &Arc<ClusterTrust>,
    config: &Config,
    clock: &Arc<dyn Clock>,
) -> anyhow::Result<Vec<SecuredListener>> {
    let mut descriptions: Vec<_> = listeners.iter().map(|listener| listener.describe(Default::default())).collect();
    if kind == ListenerKind::Kafka {
        lockgate_trust::listeners::add_load_balancers(&mut descriptions, config);
    }

    let mut secured_listeners = Vec::new();
    for (listener, description) in listeners.into_iter().zip(descriptions) {
        let tls = listener.tls(trust, &description.addresses, config.tls_min_version, clock.clone())?;
        secured_listeners.push(SecuredListener { bound: listener, kind, tls });
    }
    Ok(secured_listeners)
}

pub(crate) fn tls_by_listener_name(
    listeners: &[SecuredListener],
    http_tls: Option<Arc<ListenerTls>>,
) -> Vec<(Arc<str>, Arc<ListenerTls>)> {
    let mut tls = Vec::new();
    for listener in listeners {
        if let Some(listener_tls) = &listener.tls {
            tls.push((listener.bound.name.clone(), listener_tls.clone()));
        }
    }
    if let Some(http_tls) = http_tls {
        tls.push((HTTP_LISTENER_NAME.into(), http_tls));
    }
    tls
}

/// Hosts for the broker's certificate: those of its listeners and, in a cluster, of the internal listener and the load
/// balancer.
pub(crate) fn certificate_names(config: &Config, listeners: &[BoundListener]) -> Vec<String> {
    let mut names = Vec::new();
    for listener in listeners {
        names.push(listener.host().to_owned());
        names.push(listener.advertised.host.as_str().to_owned());
    }

    let cluster = &config.cluster;
    if cluster.url.is_some() {
        for address in cluster.advertised.iter().chain(&cluster.bootstrap_servers) {
            if let Ok((host, _)) = host_and_port(address) {
                names.push(host.to_owned());
            }
        }
    }

    names.extend(config.certificate_names.iter().cloned());
    names
}
