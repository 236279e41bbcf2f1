//! The pages. Each function returns the values for the template with the name of its path.

mod access;
mod groups;
mod overview;
mod records;
mod topics;

use std::sync::Arc;
use std::time::Duration;

use lockgate_auth::Session;
use lockgate_service::Services;
use serde_json::Value;

use super::visit::Visit;
use super::{Console, PageError, PageRequest, PageResponse, changes, render};

/// Below the timeout of `lockgate console`.
const PAGE_TIMEOUT: Duration = Duration::from_secs(25);

pub(super) type Page = Result<Value, PageError>;

pub(super) async fn respond(
    console: &Arc<Console>,
    services: &Services,
    session: Arc<Session>,
    request: PageRequest,
) -> PageResponse {
    let user = session.principal.name().to_owned();
    let page = async {
        let _permit = console.pages.acquire().await;
        // The user may have been deleted at another broker.
        if !services.cluster.membership.has_current_catalog() {
            return Err(PageError::unavailable(
                "This broker does not reach the cluster's controller. See LockgateCatalogUntrusted in the alerts' runbooks.",
            ));
        }
        let visit = Visit::new(console.clone(), console.source()?.services(), session, request);
        match visit.request.is_post && visit.request.path == "change" {
            // Runs to its end, so that a change is audited even if the browser leaves.
            true => tokio::spawn(async move { changes::apply(&visit).await }).await.map_err(PageError::unavailable)?,
            false => show(&visit, &user).await,
        }
    };
    let page = tokio::time::timeout(PAGE_TIMEOUT, page)
        .await
        .unwrap_or_else(|_| Err(PageError::unavailable("The cluster did not answer in time.")));
    page.unwrap_or_else(|error| render::error(&error, &user))
}

async fn show(visit: &Visit, user: &str) -> Result<PageResponse, PageError> {
    let path = visit.request.path.as_str();
    let (section, mut values) = match path {
        "" => ("overview", overview::overview(visit).await?),
        "topics" => ("topics", topics::list(visit).await?),
        "topic" => ("topics", topics::details(visit).await?),
        "records" => ("topics", records::records(visit).await?),
        "topic-access" => ("topics", access::of_topic(visit)?),
        "groups" => ("groups", groups::list(visit).await?),
        "group" => ("groups", groups::details(visit).await?),
        "users" => ("users", access::users(visit).await?),
        "acls" => ("acls", access::acls(visit).await?),
        "quotas" => ("quotas", access::quotas(visit).await?),
        "change" => ("", changes::form(visit).await?),
        _ => return Err(PageError::new(404, "The console has no such page.")),
    };
    for (name, value) in [
        ("user", user),
        ("section", section),
        ("path", path),
        ("search", visit.request.field("search")),
        ("done", visit.request.field("done")),
    ] {
        values[name] = value.into();
    }
    Ok(render::page(&if path.is_empty() { section.to_owned() } else { path.replace('-', "_") }, 200, values))
}
