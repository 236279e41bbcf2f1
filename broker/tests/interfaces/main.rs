//! Compares the code with what has been released, and with the manual.

mod audit;
mod cli;
mod config;
mod manual;
mod metrics;

use std::cell::RefCell;

use lockgate_client::Settings;
use lockgate_interfaces::check;
use lockgate_protocol::api::APIS;

#[test]
fn the_command_line_keeps_its_commands_and_flags() {
    check("cli", cli::entries());
}

#[test]
fn the_config_file_keeps_its_keys() {
    check("config", config::entries());
}

#[test]
fn connections_keep_their_variables() {
    let asked = RefCell::new(Vec::new());
    let ask = |name: &str| {
        asked.borrow_mut().push(name.to_owned());
        None
    };
    Settings::from_env(ask).expect("nothing is set");
    check("connection-variables", asked.into_inner());
}

#[test]
fn metrics_keep_their_names_and_labels() {
    check("metrics", metrics::entries());
}

#[test]
fn audit_entries_keep_their_fields() {
    check("audit", audit::entries());
}

#[test]
fn the_protocol_keeps_its_versions() {
    let versions = |api: &lockgate_protocol::api::Api| {
        let key = api.key;
        (api.min..=api.max).map(move |version| format!("{key:?} version {version}"))
    };
    check("protocol", APIS.iter().flat_map(versions));
}
