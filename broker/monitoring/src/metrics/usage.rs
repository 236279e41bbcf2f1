//! Metrics of the limits that all principals share, the limits of namespaces, and traffic by namespace and principal.

use lockgate_extensions::{LimitUsage, Usage};

use super::scrape::Scrape;

/// A namespace is in the label `prefix`, because Prometheus on Kubernetes sets `namespace` itself.
pub(super) fn write(scrape: &mut Scrape, usage: &Usage) {
    let used = usage.limits.iter().map(|it| (&it.name, it.used));
    scrape.by_label("lockgate_limit_used", "Use of a limit that all principals share", "limit", used);
    let max = usage.limits.iter().filter_map(|it| Some((&it.name, it.max?)));
    scrape.by_label("lockgate_limit_max", "A limit that all principals share, without its reserve", "limit", max);

    scrape.family(
        "lockgate_namespace_used",
        "Partitions, groups, transactional ids and ACLs of a namespace in the whole cluster",
    );
    write_namespace_limits(scrape, usage, |limit| Some(limit.used));
    scrape.family("lockgate_namespace_max", "The limits of a namespace");
    write_namespace_limits(scrape, usage, |limit| limit.max);

    let stored = usage.namespaces.iter().map(|it| (&it.prefix, it.stored_bytes));
    scrape.by_label("lockgate_namespace_size_bytes", "Stored bytes, by namespace", "prefix", stored);
    let produced = usage.namespaces.iter().map(|it| (&it.prefix, it.produced_bytes));
    scrape.by_label(
        "lockgate_namespace_produced_bytes_total",
        "Bytes of record batches appended by clients, by namespace",
        "prefix",
        produced,
    );
    let fetched = usage.namespaces.iter().map(|it| (&it.prefix, it.fetched_bytes));
    scrape.by_label(
        "lockgate_namespace_fetched_bytes_total",
        "Bytes of record batches read by clients, by namespace",
        "prefix",
        fetched,
    );

    let produced = usage.principals.iter().map(|it| (&it.principal, it.produced_bytes));
    scrape.by_label(
        "lockgate_principal_produced_bytes_total",
        "Bytes of record batches appended by clients, by principal",
        "principal",
        produced,
    );
    let fetched = usage.principals.iter().map(|it| (&it.principal, it.fetched_bytes));
    scrape.by_label(
        "lockgate_principal_fetched_bytes_total",
        "Bytes of record batches read by clients, by principal",
        "principal",
        fetched,
    );
}

fn write_namespace_limits(scrape: &mut Scrape, usage: &Usage, value_of: fn(&LimitUsage) -> Option<u64>) {
    for namespace in &usage.namespaces {
        for limit in &namespace.limits {
            if let Some(value) = value_of(limit) {
                scrape.sample(&[("prefix", &namespace.prefix), ("limit", &limit.name)], value);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use lockgate_extensions::PrincipalUsage;

    use super::*;
    use crate::metrics::{Metrics, ObservedState};

    #[test]
    fn names_of_principals_are_escaped_and_unused_families_are_absent() {
        let principal = PrincipalUsage { principal: "User:a\"\\b".into(), produced_bytes: 3, fetched_bytes: 0 };
        let usage = Usage { principals: vec![principal], ..Usage::default() };
        let text = Metrics::new(0).text(&ObservedState { usage, ..ObservedState::default() });
        assert!(text.contains(r#"lockgate_principal_produced_bytes_total{principal="User:a\"\\b"} 3"#), "{text}");
        assert!(!text.contains("lockgate_namespace"));
    }
}
