//! `lockgate whoami`.

use super::connection::ConnectionArgs;
use super::failure::CliResult;
use super::output::{Output, Table, dash_if_empty, format_time, join_list, or_dash};

pub(super) async fn run(connection: &ConnectionArgs, output: Output) -> CliResult {
    let mut identity = connection.admin().await?.identity().await?;
    // The output is only about the caller.
    identity.super_users.clear();

    let mut table = Table::new(&["PROPERTY", "VALUE"]);
    for (name, value) in [
        ("principal", identity.principal.clone()),
        ("super user", if identity.is_super_user { "yes" } else { "no" }.to_owned()),
        ("namespaces", dash_if_empty(&join_list(&identity.namespaces))),
        ("expires", or_dash(identity.expires_ms.map(format_time))),
        ("address", identity.host.clone()),
        ("listener", identity.listener.clone()),
    ] {
        table.add_row(vec![name.to_owned(), value]);
    }
    for group in &identity.groups {
        table.add_row(vec!["group".to_owned(), group.clone()]);
    }

    output.print(&identity, || table)
}
