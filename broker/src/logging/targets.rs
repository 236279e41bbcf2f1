//! Keeps old values of `log.level` working when modules move.
//!
//! A filter is a list of *directives* such as `lockgate::group=debug`, whose *target* is a module's path. Targets of
//! earlier releases are rewritten, one release after another, to today's paths.

/// One list of `(old path, new path)` for each release that moved modules, oldest first. A module that was split has
/// several rows. If a part of it stayed in place, one of them maps its path to itself.
const MOVED: &[&[(&str, &str)]] = &[
    &[
        ("lockgate::auth", "lockgate_auth"),
        ("lockgate::catalog", "lockgate_catalog"),
        // Targets match by prefix, so this includes `lockgate_cluster_state`.
        ("lockgate::cluster", "lockgate_cluster"),
        ("lockgate::cluster::state", "lockgate_cluster_state"),
        ("lockgate::cluster::view", "lockgate_cluster_state::view"),
        ("lockgate::config", "lockgate_config"),
        ("lockgate::connection", "lockgate_connection"),
        ("lockgate::console", "lockgate_console"),
        ("lockgate::group", "lockgate_coordinator::group"),
        ("lockgate::http", "lockgate_http"),
        ("lockgate::log", "lockgate_storage::log"),
        ("lockgate::membership", "lockgate_cluster_state::view"),
        ("lockgate::metrics", "lockgate_metrics"),
        ("lockgate::peer", "lockgate_cluster::rpc"),
        ("lockgate::protocol", "lockgate_protocol"),
        ("lockgate::schema_registry", "lockgate_registry_service"),
        ("lockgate::server", "lockgate_server"),
        ("lockgate::server::cluster", "lockgate_cluster::runtime"),
        ("lockgate::service", "lockgate_service"),
        ("lockgate::state_topic", "lockgate_coordinator::runtime"),
        ("lockgate::store", "lockgate_storage::store"),
        ("lockgate::tls", "lockgate_tls"),
        ("lockgate::trust", "lockgate_trust"),
        ("lockgate::txn", "lockgate_coordinator::txn"),
    ],
    &[
        ("lockgate_balancer", "lockgate_cluster_state::balancer"),
        ("lockgate_http", "lockgate_monitoring::http"),
        ("lockgate_logs", "lockgate_monitoring::logs"),
        ("lockgate_metrics", "lockgate_monitoring::metrics"),
        ("lockgate_registry", "lockgate_schema_registry"),
        ("lockgate_registry_service", "lockgate_schema_registry"),
        ("lockgate_service", "lockgate_handlers"),
        ("lockgate_service", "lockgate_share_groups"),
        ("lockgate_service::share", "lockgate_share_groups::leader"),
        ("lockgate_storage", "lockgate_log"),
        ("lockgate_storage", "lockgate_store"),
        ("lockgate_storage::log", "lockgate_log"),
        ("lockgate_storage::store", "lockgate_store"),
        ("lockgate_storage::store::bucket", "lockgate_store_bucket"),
        ("lockgate_storage::store::local", "lockgate_store_disk"),
        ("lockgate_tls", "lockgate_trust::tls"),
    ],
    &[
        ("lockgate_handlers", "lockgate_handlers"),
        ("lockgate_handlers", "lockgate_services"),
        ("lockgate_handlers::advice", "lockgate_services::acknowledgement::advice"),
        ("lockgate_handlers::alter_client_quotas", "lockgate_handlers::security::alter_client_quotas"),
        ("lockgate_handlers::delete_records", "lockgate_handlers::records::delete_records"),
        ("lockgate_handlers::end_offsets", "lockgate_handlers::groups::end_offsets"),
        ("lockgate_handlers::features", "lockgate_services::cluster::features"),
        ("lockgate_handlers::missing_topics", "lockgate_services::clients::missing_topics"),
        ("lockgate_handlers::moves", "lockgate_services::cluster::moves"),
        ("lockgate_handlers::producer_ids", "lockgate_services::transactions::producer_ids"),
        ("lockgate_handlers::transaction_markers", "lockgate_services::transactions::markers"),
    ],
    &[
        ("lockgate_cluster::rpc::mesh", "lockgate_cluster::rpc::mesh"),
        ("lockgate_cluster::rpc::mesh", "lockgate_cluster::rpc::outage"),
    ],
];

/// The directives of a filter, such as `lockgate::group=debug`, with today's paths.
pub(super) fn directives(filter: &str) -> Vec<String> {
    let mut directives: Vec<_> = filter.split(',').map(str::to_owned).collect();
    for release_moves in MOVED {
        // Two directives may be rewritten to the same path, and then the last one counts. Sorting by depth puts the
        // more specific one last.
        directives.sort_by_key(|directive| directive.matches("::").count());
        directives = directives.iter().flat_map(|directive| rewrite(directive, release_moves)).collect();
    }
    directives
}

/// Finds the longest old path that the directive starts with, and returns one directive for each of its new paths.
/// A directive that starts with no old path is returned unchanged.
fn rewrite(directive: &str, moves: &[(&str, &str)]) -> Vec<String> {
    let old_paths = moves.iter().map(|(old_path, _)| *old_path);
    let matching_paths = old_paths.filter(|old_path| after_target(directive, old_path).is_some());
    let Some(longest_path) = matching_paths.max_by_key(|old_path| old_path.len()) else {
        return vec![directive.to_owned()];
    };

    moves
        .iter()
        .filter(|(old_path, _)| *old_path == longest_path)
        .map(|(old_path, new_path)| directive.trim_start().replacen(old_path, new_path, 1))
        .collect()
}

/// The rest of a directive that starts with the target. `lockgate::log` does not match `lockgate::logging`.
fn after_target<'a>(directive: &'a str, target: &str) -> Option<&'a str> {
    let rest = directive.trim_start().strip_prefix(target)?;
    let continues_name = rest.starts_with(|next: char| next.is_alphanumeric() || next == '_');
    if continues_name { None } else { Some(rest) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn targets_of_earlier_releases_get_todays_paths() {
        for (filter, expected) in [
            ("info,lockgate=debug", "info,lockgate=debug"),
            ("lockgate::audit=off", "lockgate::audit=off"),
            ("lockgate::logging=debug", "lockgate::logging=debug"),
            ("lockgate::cluster=debug", "lockgate_cluster=debug"),
            ("lockgate::server::cluster::driver=trace", "lockgate_cluster::runtime::driver=trace"),
            ("lockgate::peer[request]=trace", "lockgate_cluster::rpc[request]=trace"),
            (" lockgate::store::local", "lockgate_store_disk"),
            ("lockgate_storage::store::bucket::merges=debug", "lockgate_store_bucket::merges=debug"),
            ("lockgate::service=debug", "lockgate_handlers=debug,lockgate_services=debug,lockgate_share_groups=debug"),
            ("lockgate_handlers::moves=off", "lockgate_services::cluster::moves=off"),
            ("lockgate_handlers::topics=off", "lockgate_handlers::topics=off,lockgate_services::topics=off"),
            ("lockgate::log=off,lockgate_storage=debug", "lockgate_log=debug,lockgate_store=debug,lockgate_log=off"),
        ] {
            assert_eq!(directives(filter).join(","), expected);
        }
    }

    #[test]
    fn every_target_leads_to_a_crate() {
        let lock = include_str!("../../../Cargo.lock");
        for path in MOVED.iter().copied().flatten().flat_map(|(target, _)| directives(target)) {
            let name = path.split("::").next().unwrap().replace('_', "-");
            assert!(lock.contains(&format!("name = \"{name}")), "{path}");
        }
    }
}
