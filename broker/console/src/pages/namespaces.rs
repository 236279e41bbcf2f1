//! Namespaces with their owners and usage. The page also lists the limits that all namespaces share, each with its
//! largest holders.

use askama::Template;
use lockgate_extensions::{LimitUsage, NamespaceUsage, PrincipalUsage};

use super::Page;
use crate::context::PageContext;
use crate::render::bytes;
use crate::view::{Paging, Search, View};

const SHOWN_PRINCIPALS: usize = 20;
const SHOWN_HOLDERS: usize = 3;

#[derive(Template)]
#[template(path = "namespaces.html")]
struct Namespaces<'a> {
    search: Search,
    namespaces: Vec<NamespaceRow<'a>>,
    paging: Paging,
    principals: Vec<PrincipalRow<'a>>,
    limits: Vec<LimitRow<'a>>,
}

struct PrincipalRow<'a> {
    principal: &'a str,
    produced: String,
    fetched: String,
}

struct LimitRow<'a> {
    limit: &'a LimitUsage,
    holders: String,
}

struct NamespaceRow<'a> {
    prefix: &'a str,
    owners: String,
    /// The stored, produced and fetched bytes, followed by the use of each limit.
    cells: Vec<String>,
}

pub(super) async fn list(context: &PageContext) -> Page {
    let mut usage = context.admin.usage().await?;
    usage.namespaces.retain(|namespace| context.matches(&namespace.prefix));
    usage.principals.sort_by_key(|principal| std::cmp::Reverse(principal.produced_bytes + principal.fetched_bytes));
    let (namespaces, paging) = context.page_of(&usage.namespaces)?;

    let used_limits = usage.limits.iter().filter(|limit| limit.used > 0);
    let page = Namespaces {
        search: context.search(),
        namespaces: namespaces.iter().map(|namespace| namespace_row(context, namespace)).collect(),
        paging,
        principals: usage.principals.iter().take(SHOWN_PRINCIPALS).map(principal_row).collect(),
        limits: used_limits.map(|limit| LimitRow { limit, holders: largest_holders(limit) }).collect(),
    };

    let missing = usage.missing_brokers.join("; ");
    let problem = if missing.is_empty() { None } else { Some(format!("The numbers are incomplete: {missing}")) };
    Ok(View::new("Namespaces", &page).problem(problem).into())
}

fn namespace_row<'a>(context: &PageContext, usage: &'a NamespaceUsage) -> NamespaceRow<'a> {
    let mut owners = String::new();
    if let Some(namespace) = context.access.image().namespaces.get(&usage.prefix) {
        owners = Vec::from_iter(namespace.spec.owners.iter().map(String::as_str)).join(", ");
        if namespace.owners_may_purge {
            owners += " (may purge deleted topics)";
        }
    }

    let sizes = [usage.stored_bytes, usage.produced_bytes, usage.fetched_bytes].map(|count| bytes(count as f64));
    let cells = sizes.into_iter().chain(usage.limits.iter().map(LimitUsage::text)).collect();
    NamespaceRow { prefix: &usage.prefix, owners, cells }
}

fn principal_row(usage: &PrincipalUsage) -> PrincipalRow<'_> {
    PrincipalRow {
        principal: &usage.principal,
        produced: bytes(usage.produced_bytes as f64),
        fetched: bytes(usage.fetched_bytes as f64),
    }
}

fn largest_holders(limit: &LimitUsage) -> String {
    let holders = limit.holders.iter().take(SHOWN_HOLDERS).map(|(holder, amount)| format!("{holder}: {amount}"));
    Vec::from_iter(holders).join(", ")
}
