//! The clients of all brokers, and the page of one client. Brokers report named *counts* for each client, such as
//! `requests`. The pages show their totals, and their rates since a [`Baseline`].

use std::cmp::Reverse;

use askama::Template;
use lockgate_extensions::{ClientName, ClientStatus, ClientsResponse};

use super::Page;
use crate::PageError;
use crate::client_rates::Baseline;
use crate::context::PageContext;
use crate::render::{ago, bytes, count, duration, link};
use crate::view::{Paging, View};

struct Column {
    sort_value: &'static str,
    label: &'static str,
}

const COLUMNS: [Column; 8] = [
    Column { sort_value: "client_id", label: "Client" },
    Column { sort_value: "requests", label: "Requests" },
    Column { sort_value: "received", label: "Received" },
    Column { sort_value: "sent", label: "Sent" },
    Column { sort_value: "connects", label: "Connects" },
    Column { sort_value: "connections", label: "Connections" },
    Column { sort_value: "errors", label: "Errors" },
    Column { sort_value: "latest_error", label: "Latest error" },
];
/// Errors are too rare for a rate.
const COUNTS_SHOWN_AS_RATES: [&str; 4] = ["requests", "received", "sent", "connects"];
/// The counts on a client's page, with their labels.
const ACTIVITY: [(&str, &str); 6] = [
    ("requests", "Requests"),
    ("received", "Received"),
    ("sent", "Sent"),
    ("connects", "Connects"),
    ("throttled_ms", "Throttled"),
    ("errors", "Errors"),
];

#[derive(Template)]
#[template(path = "connections.html")]
struct Connections<'a> {
    context: &'a PageContext,
    headings: Vec<Heading>,
    clients: Vec<ClientRow<'a>>,
    paging: Paging,
    rate_interval: String,
}

struct Heading {
    label: &'static str,
    link: String,
    is_sorted: bool,
}

struct ClientRow<'a> {
    name: &'a ClientName,
    title: &'a str,
    link: String,
    is_throttled: bool,
    /// The cells of the [`COLUMNS`] after the first.
    figures: Vec<String>,
}

pub(super) async fn list(context: &PageContext) -> Page {
    let (mut response, baseline) = context.console.client_rates.list(&context.admin).await?;
    response
        .clients
        .retain(|client| ClientStatus::columns().iter().any(|column| context.matches(&client.cell(column))));

    // Clients with equal rates stay in the order of their totals.
    let sort = context.request.fields.get("sort").map_or("requests", String::as_str);
    ClientStatus::sort(&mut response.clients, sort);
    if COUNTS_SHOWN_AS_RATES.contains(&sort) {
        let rate = |client: &ClientStatus| baseline.rate(client, sort).unwrap_or(0.0);
        response.clients.sort_by(|one, other| rate(other).total_cmp(&rate(one)));
    }

    let mut headings = Vec::new();
    for Column { sort_value, label } in COLUMNS {
        headings.push(Heading { label, link: context.link_with("sort", sort_value), is_sorted: sort_value == sort });
    }

    let (clients, paging) = context.page_of(&response.clients)?;
    let clients = clients.iter().map(|client| client_row(client, &baseline)).collect();
    let content = Connections { context, headings, clients, paging, rate_interval: duration(baseline.age.as_secs()) };
    Ok(View::new("Clients", &content).live().notes(notes(&response)).into())
}

fn client_row<'a>(client: &'a ClientStatus, baseline: &Baseline) -> ClientRow<'a> {
    let mut figures = Vec::from(COUNTS_SHOWN_AS_RATES.map(|name| rate_text(client, name, baseline)));
    figures.push(count(client.connections as i64));
    figures.push(total_text(client, "errors"));
    figures.push(client.latest_error.as_ref().map_or_else(|| "–".to_owned(), ago));

    ClientRow {
        name: &client.name,
        title: title(&client.name),
        link: link("client", fields(&client.name)),
        is_throttled: baseline.rate(client, "throttled_ms").is_some_and(|rate| rate > 0.0),
        figures,
    }
}

#[derive(Template)]
#[template(path = "client.html")]
struct ClientDetails<'a> {
    client: &'a ClientStatus,
    activity: Vec<ActivityRow>,
    requests: Vec<ApiRow<'a>>,
    rate_interval: String,
}

struct ApiRow<'a> {
    api: &'a str,
    total: String,
}

struct ActivityRow {
    label: &'static str,
    rate: String,
    total: String,
}

pub(super) async fn details(context: &PageContext) -> Page {
    let (response, baseline) = context.console.client_rates.list(&context.admin).await?;
    let Some(client) = response.clients.iter().find(|client| is_requested(context, &client.name)) else {
        if !response.missing_brokers.is_empty() {
            return Err(PageError::unavailable(notes(&response).join(" ")));
        }
        return Err(PageError::new(404, "There is no such client. Brokers forget a client an hour after it has left."));
    };

    let mut activity = Vec::new();
    for (name, label) in ACTIVITY {
        activity.push(ActivityRow { label, rate: rate_text(client, name, &baseline), total: total_text(client, name) });
    }

    // A client also has a count for each API. Only the names of those begin with a capital letter, as `Produce` does.
    let mut apis = Vec::from_iter(client.counts.keys().filter(|name| name.starts_with(char::is_uppercase)));
    apis.sort_by_key(|api| Reverse(client.count(api)));
    let requests = apis.into_iter().map(|api| ApiRow { api, total: total_text(client, api) }).collect();

    let content = ClientDetails { client, activity, requests, rate_interval: duration(baseline.age.as_secs()) };
    Ok(View::new(title(&client.name), &content).live().notes(notes(&response)).into())
}

fn is_requested(context: &PageContext, name: &ClientName) -> bool {
    fields(name).into_iter().all(|(field, value)| context.request.field(field) == value)
}

/// The fields that name a client in the link to its page.
fn fields(name: &ClientName) -> [(&str, &str); 4] {
    [
        ("client_id", &name.client_id),
        ("principal", &name.principal),
        ("address", &name.address),
        ("software", &name.software),
    ]
}

fn title(name: &ClientName) -> &str {
    if name.client_id.trim().is_empty() { "(no client id)" } else { &name.client_id }
}

fn notes(response: &ClientsResponse) -> Vec<String> {
    response.missing_brokers.iter().map(|broker| format!("The list is incomplete: {broker}.")).collect()
}

fn rate_text(client: &ClientStatus, name: &str, baseline: &Baseline) -> String {
    let Some(rate) = baseline.rate(client, name) else { return "–".to_owned() };
    match name {
        "received" | "sent" => format!("{}/s", bytes(rate)),
        "throttled_ms" => format!("{rate:.0} ms/s"),
        // A low rate gets a decimal, so that it is not rounded to zero.
        _ if rate > 0.0 && rate < 10.0 => format!("{rate:.1}/s"),
        _ => format!("{}/s", count(rate.round() as i64)),
    }
}

fn total_text(client: &ClientStatus, name: &str) -> String {
    let total = client.count(name);
    match name {
        "received" | "sent" => bytes(total as f64),
        "throttled_ms" => duration(total.div_ceil(1_000)),
        _ => count(total as i64),
    }
}
