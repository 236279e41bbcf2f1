//! `lockgate client`.

use std::io::{IsTerminal, stdout};
use std::net::{AddrParseError, IpAddr};
use std::time::{Duration, Instant};

use clap::{Args, Subcommand};
use lockgate_client::Admin;
use lockgate_common::duration;
use lockgate_extensions::{ClientStatus, ClientsRequest};
use serde::Serialize;

use super::limit::require_all_brokers;
use super::output::{Layout, Table, dash_if_empty};
use super::{CliResult, Output};

const WATCH_INTERVAL: Duration = Duration::from_secs(2);
/// More rows would push the first ones out of a terminal.
const MAX_WATCHED_ROWS: usize = 20;
/// A group is unsettled if brokers have recorded this many rebalances of it within [`UNSETTLED_SECONDS`].
const UNSETTLED_REBALANCES: usize = 3;
const UNSETTLED_SECONDS: u64 = 900;
const CLEAR_SCREEN: &str = "\x1b[H\x1b[2J";
/// The columns that a terminal shows after the [`leading_columns`], the most useful one first.
const USEFUL_COLUMNS: [&str; 8] =
    ["principal", "requests", "errors", "received", "sent", "connections", "address", "top_request"];

#[derive(Debug, Subcommand)]
pub enum ClientCommand {
    /// Show the clients of all brokers, with their connections, requests, bytes, throttling and errors
    ///
    /// Includes clients that have left within the last hour. Needs Describe on the cluster.
    List(ListArgs),
    /// Close the connections of a principal at all brokers
    ///
    /// Its clients connect again, unless their login has been removed. Needs Alter on the cluster.
    Disconnect {
        /// Such as User:billing
        principal: String,
    },
}

#[derive(Debug, Args)]
pub struct ListArgs {
    /// The column to sort by
    #[arg(long, default_value = "requests", value_parser = ClientStatus::columns())]
    sort: String,
    /// Add up the clients that differ only in their client id
    #[arg(long)]
    merge_ids: bool,
    /// Show rates per second, rounded up, every 2 seconds. A terminal gets the first 20 rows
    #[arg(long)]
    watch: bool,
    #[command(flatten)]
    filter: ClientFilter,
}

#[derive(Debug, Args)]
struct ClientFilter {
    /// Only the clients of this principal, such as User:billing or billing
    #[arg(long)]
    principal: Option<String>,
    /// Only clients whose id contains this text, in any case
    #[arg(long, value_name = "TEXT")]
    client_id: Option<String>,
    /// Only clients at this IP address
    #[arg(long, value_parser = parse_address)]
    address: Option<IpAddr>,
    /// Only clients that have a connection
    #[arg(long)]
    connected: bool,
    /// Only clients with errors; with --watch, those with new ones
    #[arg(long)]
    with_errors: bool,
    /// Only clients that still use their user's previous password
    #[arg(long)]
    previous_password: bool,
}

/// Accepts a leading slash, so that a member's host can be copied from `group describe`, which prints one as Kafka does.
fn parse_address(text: &str) -> Result<IpAddr, AddrParseError> {
    text.trim_start_matches('/').parse()
}

impl ClientFilter {
    fn matches(&self, client: &ClientStatus) -> bool {
        let name = &client.name;
        let user = name.principal.strip_prefix("User:");

        if self.connected && client.connections == 0 {
            return false;
        }
        if self.with_errors && client.count("errors") == 0 {
            return false;
        }
        if self.previous_password && !client.uses_previous_password() {
            return false;
        }

        let principal_matches =
            self.principal.as_deref().is_none_or(|principal| name.principal == principal || user == Some(principal));
        let client_id_matches =
            self.client_id.as_deref().is_none_or(|text| name.client_id.to_lowercase().contains(&text.to_lowercase()));
        let address_matches = self.address.is_none_or(|address| name.address.parse() == Ok(address));
        principal_matches && client_id_matches && address_matches
    }
}

#[derive(Serialize)]
struct ClosedConnections {
    connections: usize,
}

pub(super) async fn run(command: ClientCommand, admin: &Admin, output: Output) -> CliResult {
    match command {
        ClientCommand::List(args) => list(admin, &args, output).await,
        ClientCommand::Disconnect { principal } => {
            let response = admin.clients(&ClientsRequest::Disconnect { principal }).await?;
            let connections = response.disconnected;
            output.print_line(&ClosedConnections { connections }, &format!("Connections closed: {connections}."))?;
            require_all_brokers(&response.missing_brokers)
        }
    }
}

/// Prints why groups have rebalanced, if they are unsettled. This goes to standard error, so that it does not disturb scripts.
pub(super) async fn note_rebalances(admin: &Admin, groups: &[String]) {
    let Some((first_group, more_groups)) = groups.split_first() else { return };
    let request =
        ClientsRequest::Rebalances { group: first_group.clone(), more_groups: more_groups.iter().cloned().collect() };
    // An error is ignored, because Apache Kafka keeps no causes.
    let mut response = admin.clients(&request).await.unwrap_or_default();
    response.more_rebalances.insert(first_group.clone(), response.rebalances);

    for (group, causes) in response.more_rebalances {
        // The list begins with the newest rebalance. So if the n-th one is recent, at least n are.
        let nth_newest = causes.get(UNSETTLED_REBALANCES - 1);
        let is_unsettled = nth_newest.is_some_and(|cause| cause.seconds_ago < UNSETTLED_SECONDS);
        if is_unsettled {
            for cause in causes {
                eprintln!("Group {group:?} rebalanced {}", cause.text());
            }
        }
    }
    for broker in response.missing_brokers {
        eprintln!("lockgate: warning: no causes of rebalances from {broker}");
    }
}

/// The time that the clients' counts of requests, bytes and errors cover.
enum Counts {
    /// The running totals, as the brokers report them.
    Totals,
    /// The counts of an interval of this length. They are printed as rates.
    Interval(Duration),
}

async fn list(admin: &Admin, args: &ListArgs, output: Output) -> CliResult {
    if args.watch {
        return watch(admin, args, output).await;
    }

    let response = admin.clients(&ClientsRequest::List).await?;
    print(response.clients, args, Counts::Totals, output)?;
    require_all_brokers(&response.missing_brokers)
}

/// Prints rates again and again. Brokers report totals, so the rates come from the difference between two responses.
async fn watch(admin: &Admin, args: &ListArgs, output: Output) -> CliResult {
    let mut previous_response = admin.clients(&ClientsRequest::List).await?;
    loop {
        let interval_start = Instant::now();
        tokio::time::sleep(WATCH_INTERVAL).await;
        let response = admin.clients(&ClientsRequest::List).await?;
        let mut clients = response.clients.clone();
        subtract_counts(&mut clients, &previous_response.clients);

        // Print only if equally many brokers answered both times. The totals of a broker that has come back would look
        // like the traffic of one interval.
        if response.missing_brokers.len() == previous_response.missing_brokers.len() {
            print(clients, args, Counts::Interval(interval_start.elapsed()), output)?;
        }

        _ = super::report(require_all_brokers(&response.missing_brokers));
        previous_response = response;
    }
}

/// Turns the totals of `clients` into their counts since `earlier`, which is sorted by name.
fn subtract_counts(clients: &mut [ClientStatus], earlier: &[ClientStatus]) {
    for client in clients {
        let Ok(index) = earlier.binary_search_by(|other| other.name.cmp(&client.name)) else { continue };
        for (name, count) in &mut client.counts {
            *count = count.saturating_sub(earlier[index].count(name));
        }
    }
}

fn select_rows(mut clients: Vec<ClientStatus>, args: &ListArgs) -> Vec<ClientStatus> {
    clients.retain(|client| args.filter.matches(client));
    if args.merge_ids {
        // `merge` adds up clients with equal names, so all get the same id first.
        for client in &mut clients {
            client.name.client_id = "*".to_owned();
        }
        ClientStatus::merge(&mut clients);
    }
    ClientStatus::sort(&mut clients, &args.sort);
    clients
}

fn print(clients: Vec<ClientStatus>, args: &ListArgs, counts: Counts, output: Output) -> CliResult {
    let mut clients = select_rows(clients, args);

    let mut title = String::new();
    if let Counts::Interval(interval) = counts {
        convert_to_rates(&mut clients, interval);
        title = format!("Rates per second, {} clients\n", clients.len());
        let redraws_screen = stdout().is_terminal() && !output.is_json();
        if redraws_screen {
            title.insert_str(0, CLEAR_SCREEN);
            clients.truncate(MAX_WATCHED_ROWS);
        }
    }

    let layout = output.layout();
    let table = if layout == Layout::Plain { plain_table(&clients) } else { terminal_table(&clients, args) };
    output.print(&clients, || title + &table.text(layout))
}

fn convert_to_rates(clients: &mut [ClientStatus], interval: Duration) {
    for count in clients.iter_mut().flat_map(|client| client.counts.values_mut()) {
        *count = (*count as f64 / interval.as_secs_f64()).ceil() as u64;
    }
}

/// A table for scripts: all columns, always in the same order.
fn plain_table(clients: &[ClientStatus]) -> Table {
    let columns = ClientStatus::columns();
    let headings = Vec::from_iter(columns.iter().map(|column| column.to_uppercase()));

    let mut table = Table::new(&Vec::from_iter(headings.iter().map(String::as_str)));
    for client in clients {
        table.add_row(columns.iter().map(|column| client.cell(column)).collect());
    }
    table
}

/// The columns that name a client, and those that the flags ask about.
fn leading_columns(args: &ListArgs) -> Vec<&str> {
    let sort = args.sort.as_str();
    let mut columns = if args.merge_ids { vec!["principal", "address", "software"] } else { vec!["client_id"] };
    append_missing(&mut columns, &[sort]);
    if args.filter.with_errors || matches!(sort, "errors" | "latest_error") {
        append_missing(&mut columns, &["errors", "latest_error"]);
    }
    columns
}

fn append_missing<'a>(columns: &mut Vec<&'a str>, more: &[&'a str]) {
    for column in more {
        if !columns.contains(column) {
            columns.push(column);
        }
    }
}

/// A table with the most useful columns first. A narrow terminal may leave out all but the [`leading_columns`].
fn terminal_table(clients: &[ClientStatus], args: &ListArgs) -> Table {
    let mut columns = leading_columns(args);
    let leading_count = columns.len();
    if clients.iter().any(ClientStatus::uses_previous_password) {
        append_missing(&mut columns, &["principal", "password"]);
    }
    append_missing(&mut columns, &USEFUL_COLUMNS);
    append_missing(&mut columns, &ClientStatus::columns());

    let headings = Vec::from_iter(columns.iter().map(|column| column.to_uppercase()));
    let headings = Vec::from_iter(headings.iter().map(String::as_str));
    let mut table = Table::new(&headings).optional(&headings[leading_count..]).shortened(&["CLIENT_ID", "SOFTWARE"]);

    for client in clients {
        let cells = columns.iter().map(|column| match (*column, &client.latest_error) {
            ("latest_error", Some(error)) => {
                format!("{} ago: {}", duration::approximate(error.seconds_ago), error.reason)
            }
            _ => dash_if_empty(&client.cell(column)),
        });
        table.add_row(cells.collect());
    }
    table
}
