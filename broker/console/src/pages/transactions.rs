//! The open transactions, the oldest first.

use askama::Template;
use lockgate_client::admin::{Transaction, TransactionFilter};

use super::Page;
use crate::context::PageContext;
use crate::render::duration;
use crate::view::{Paging, Search, View};

#[derive(Template)]
#[template(path = "transactions.html")]
struct Transactions<'a> {
    search: Search,
    /// Each transaction comes with its age as text.
    transactions: &'a [(Transaction, String)],
    paging: Paging,
}

pub(super) async fn list(context: &PageContext) -> Page {
    let mut listed = context.admin.list_transactions(&TransactionFilter::default()).await?;
    listed.retain(|listing| context.matches(&listing.transactional_id));

    let mut open = Vec::new();
    for transaction in context.admin.describe_open_transactions(&listed).await?.into_values() {
        let transaction = transaction?;
        if let Some(seconds) = transaction.open_seconds(context.services.clock.now_ms()) {
            open.push((transaction, duration(seconds)));
        }
    }
    open.sort_by_key(|(transaction, _)| transaction.started_ms);

    let (transactions, paging) = context.page_of(&open)?;
    Ok(View::new("Open transactions", &Transactions { search: context.search(), transactions, paging }).live().into())
}
