//! The pages. [`PAGES`] lists them; routing and the sidebar come from it.

mod access;
mod clients;
mod connections;
mod groups;
mod mirrors;
mod namespaces;
mod overview;
mod records;
mod schemas;
mod topic_head;
mod topics;
mod transactions;

use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use lockgate_auth::{Access, Session};
use lockgate_catalog::acl::Operation;
use lockgate_services::Services;

use super::context::PageContext;
use super::view::{Frame, NavigationGroup, NavigationLink, Reply};
use super::{Console, PageError, PageRequest, PageResponse, changes, cluster_name};

#[cfg(fuzzing)]
pub(super) use records::paging::fuzz_cursor;

/// The time limit of a page. It is below the timeout of `lockgate console`.
const PAGE_TIMEOUT: Duration = Duration::from_secs(25);

pub(super) type Page = Result<Reply, PageError>;

/// Checks the user's permissions, and builds the page.
type Handler = for<'a> fn(&'a PageContext) -> BoxFuture<'a, Page>;

struct Route {
    /// The path after `/console/`.
    path: &'static str,
    is_post: bool,
    navigation: Navigation,
    handler: Handler,
}

impl Route {
    const fn get(path: &'static str, navigation: Navigation, handler: Handler) -> Self {
        Self { path, is_post: false, navigation, handler }
    }

    /// A route for a POST.
    /// Only such routes may change something, because only a POST is known to come from the console's own forms.
    const fn post(path: &'static str, navigation: Navigation, handler: Handler) -> Self {
        Self { path, is_post: true, navigation, handler }
    }
}

/// How a page appears in the sidebar.
enum Navigation {
    Link {
        heading: &'static str,
        label: &'static str,
        right: Right,
    },
    /// It highlights the link of the page with this label.
    Under(&'static str),
    Hidden,
}

/// What a page of the sidebar needs. It only hides the link: the page's requests are checked like any client's.
#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Right {
    Login,
    DescribeCluster,
    DescribeClusterOrOwnNamespace,
    DescribeClusterConfigs,
}

impl Right {
    const ALL: [Self; 4] =
        [Self::Login, Self::DescribeCluster, Self::DescribeClusterOrOwnNamespace, Self::DescribeClusterConfigs];

    fn is_granted(self, access: &Access) -> bool {
        match self {
            Self::Login => true,
            Self::DescribeCluster => access.allows_on_cluster(Operation::Describe),
            Self::DescribeClusterOrOwnNamespace => {
                Self::DescribeCluster.is_granted(access) || access.own_namespaces().next().is_some()
            }
            Self::DescribeClusterConfigs => access.allows_on_cluster(Operation::DescribeConfigs),
        }
    }
}

/// All pages, in the order of the sidebar.
const PAGES: &[Route] = &[
    Route::get("", Navigation::Link { heading: "Cluster", label: "Overview", right: Right::Login }, |context| {
        overview::overview(context).boxed()
    }),
    Route::post("dismiss-broker", Navigation::Under("Overview"), |context| overview::dismiss_broker(context).boxed()),
    Route::get("topics", Navigation::Link { heading: "Data", label: "Topics", right: Right::Login }, |context| {
        topics::list(context).boxed()
    }),
    Route::get("topic", Navigation::Under("Topics"), |context| topics::details(context).boxed()),
    Route::get("records", Navigation::Under("Topics"), |context| records::records(context).boxed()),
    Route::get("record", Navigation::Under("Topics"), |context| records::detail::record(context).boxed()),
    Route::get("download", Navigation::Under("Topics"), |context| records::detail::download(context).boxed()),
    Route::get("records-download", Navigation::Under("Topics"), |context| records::export::download(context).boxed()),
    Route::get("produce", Navigation::Under("Topics"), |context| records::send::produce(context).boxed()),
    Route::post("produce", Navigation::Under("Topics"), |context| records::send::produce(context).boxed()),
    Route::get("resend", Navigation::Under("Topics"), |context| records::send::resend(context).boxed()),
    Route::post("resend", Navigation::Under("Topics"), |context| records::send::resend(context).boxed()),
    Route::get("delete-key", Navigation::Under("Topics"), |context| records::send::delete_key(context).boxed()),
    Route::post("delete-key", Navigation::Under("Topics"), |context| records::send::delete_key(context).boxed()),
    Route::get("topic-access", Navigation::Under("Topics"), |context| access::of_topic(context).boxed()),
    Route::get("consumers", Navigation::Under("Topics"), |context| groups::of_topic(context).boxed()),
    Route::get("schemas", Navigation::Link { heading: "Data", label: "Schemas", right: Right::Login }, |context| {
        schemas::list(context).boxed()
    }),
    Route::get("schema", Navigation::Under("Schemas"), |context| schemas::version(context).boxed()),
    Route::get("schema-diff", Navigation::Under("Schemas"), |context| schemas::differences(context).boxed()),
    Route::get("schema-check", Navigation::Under("Schemas"), |context| schemas::check::check(context).boxed()),
    Route::get("schema-download", Navigation::Under("Schemas"), |context| schemas::download(context).boxed()),
    Route::get(
        "mirrors",
        Navigation::Link { heading: "Data", label: "Mirrors", right: Right::DescribeCluster },
        |context| mirrors::list(context).boxed(),
    ),
    Route::get("mirror", Navigation::Under("Mirrors"), |context| mirrors::details(context).boxed()),
    Route::get(
        "groups",
        Navigation::Link { heading: "Applications", label: "Groups", right: Right::Login },
        |context| groups::list(context).boxed(),
    ),
    Route::get("group", Navigation::Under("Groups"), |context| groups::details(context).boxed()),
    Route::get(
        "transactions",
        Navigation::Link { heading: "Applications", label: "Transactions", right: Right::Login },
        |context| transactions::list(context).boxed(),
    ),
    Route::get(
        "connections",
        Navigation::Link { heading: "Applications", label: "Clients", right: Right::DescribeCluster },
        |context| connections::list(context).boxed(),
    ),
    Route::get("client", Navigation::Under("Clients"), |context| connections::details(context).boxed()),
    Route::get(
        "clients",
        Navigation::Link { heading: "Applications", label: "Client config", right: Right::Login },
        |context| clients::config(context).boxed(),
    ),
    Route::get("client-ca", Navigation::Under("Client config"), |context| clients::authorities(context).boxed()),
    Route::get(
        "namespaces",
        Navigation::Link { heading: "Access", label: "Namespaces", right: Right::DescribeClusterOrOwnNamespace },
        |context| namespaces::list(context).boxed(),
    ),
    Route::get(
        "users",
        Navigation::Link { heading: "Access", label: "Users", right: Right::DescribeCluster },
        |context| access::users(context).boxed(),
    ),
    Route::get(
        "acls",
        Navigation::Link { heading: "Access", label: "ACLs", right: Right::DescribeClusterOrOwnNamespace },
        |context| access::acls(context).boxed(),
    ),
    Route::get(
        "quotas",
        Navigation::Link { heading: "Access", label: "Quotas", right: Right::DescribeClusterConfigs },
        |context| access::quotas(context).boxed(),
    ),
    Route::get("change", Navigation::Hidden, |context| changes::form(context).boxed()),
    Route::post("change", Navigation::Hidden, |context| changes::apply(context).boxed()),
];

/// The sidebar of a user with these rights, with one link highlighted.
pub(super) fn navigation(highlighted_label: &str, rights: &[Right]) -> Vec<NavigationGroup> {
    let mut groups: Vec<NavigationGroup> = Vec::new();
    for route in PAGES {
        let Navigation::Link { heading, label, right } = route.navigation else { continue };
        if !rights.contains(&right) {
            continue;
        }

        let link = NavigationLink { label, path: route.path, is_current: label == highlighted_label };
        match groups.iter_mut().find(|group| group.heading == heading) {
            Some(group) => group.links.push(link),
            None => groups.push(NavigationGroup { heading, links: vec![link] }),
        }
    }
    groups
}

/// Finds the route of a request. A page without a route for POST is also shown for a POST.
fn route_of(path: &str, is_post: bool) -> Option<&'static Route> {
    let routes = || PAGES.iter().filter(|route| route.path == path);
    if is_post && let Some(route) = routes().find(|route| route.is_post) {
        return Some(route);
    }
    routes().find(|route| !route.is_post)
}

/// Whether a GET of this path finds a page.
pub(super) fn exists(path: &str) -> bool {
    PAGES.iter().any(|route| route.path == path && !route.is_post)
}

pub(super) async fn respond(
    console: &Arc<Console>,
    services: &Services,
    session: Arc<Session>,
    request: PageRequest,
) -> PageResponse {
    let route = route_of(&request.path, request.is_post);
    let user = session.principal.name().to_owned();
    let highlighted_label = match route.map(|route| &route.navigation) {
        Some(Navigation::Link { label, .. } | Navigation::Under(label)) => *label,
        Some(Navigation::Hidden) | None => "",
    };
    let access = services.access(&session);
    let rights = Vec::from_iter(Right::ALL.into_iter().filter(|right| right.is_granted(&access)));
    let frame = Frame {
        cluster: cluster_name(services),
        user: &user,
        rights: &rights,
        highlighted_label,
        follows_change: false,
    };
    // A successful change redirects to a page with the field `done`.
    let follows_change = !request.field("done").is_empty();

    let page = run_route(console, services, session, request, route);
    let Ok(result) = tokio::time::timeout(PAGE_TIMEOUT, page).await else {
        return frame.error(&PageError::unavailable("The request to the cluster timed out."));
    };
    match result {
        Ok(Reply::View(view)) => Frame { follows_change, ..frame }.page(200, &view),
        Ok(Reply::Bare(response)) => response,
        Err(error) => frame.error(&error),
    }
}

/// Runs the handler of a page, once it is its turn. `route` is `None` for an unknown path.
async fn run_route(
    console: &Arc<Console>,
    services: &Services,
    session: Arc<Session>,
    request: PageRequest,
    route: Option<&'static Route>,
) -> Page {
    let route = route.ok_or_else(|| PageError::new(404, "The console has no such page."))?;
    let _permit = console.page_permits.acquire().await;
    confirm_catalog(services).await?;

    let context = PageContext::new(console.clone(), console.source()?.services(), session, request);
    if route.is_post {
        // The task runs to its end, so that a change is audited even if the browser leaves.
        tokio::spawn(async move { (route.handler)(&context).await }).await.map_err(PageError::unavailable)?
    } else {
        (route.handler)(&context).await
    }
}

/// Fails unless this broker's catalog is current. An old catalog could admit a user who has been deleted.
async fn confirm_catalog(services: &Services) -> Result<(), PageError> {
    if services.cluster.membership.confirm_catalog().await {
        return Ok(());
    }

    if let Some(problem) = services.admin.health.bucket_problem() {
        return Err(PageError::unavailable(format!("LockgateBucketUnavailable: {problem}.")));
    }
    Err(PageError::unavailable(
        "This broker cannot reach the cluster's controller. See LockgateCatalogUntrusted in the alerts' runbooks.",
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn paths_are_unique_and_highlighted_links_exist() {
        for route in PAGES {
            let same = PAGES.iter().filter(|other| (other.path, other.is_post) == (route.path, route.is_post));
            assert_eq!(same.count(), 1, "{}", route.path);
            if let Navigation::Under(label) = route.navigation {
                let exists =
                    navigation(label, &Right::ALL).iter().flat_map(|group| &group.links).any(|link| link.is_current);
                assert!(exists, "{}: no link is labelled {label}", route.path);
            }
        }
    }

    #[test]
    fn a_link_cannot_change_anything() {
        for route in PAGES.iter().filter(|route| route.is_post) {
            assert!(route_of(route.path, false).is_none_or(|found| !found.is_post), "{}", route.path);
            assert!(route_of(route.path, true).is_some_and(|found| found.is_post), "{}", route.path);
        }
    }
}
