//! `lockgate console`: a proxy on this machine that passes a browser's requests over the connection to a broker.
//!
//! So the console needs no open port of its own, and TLS, SSH and the login are those of all other commands.

use std::io::IsTerminal;
use std::net::SocketAddr;
use std::process::Stdio;
use std::sync::Arc;
use std::time::Duration;

use clap::Args;
use lockgate_cli::ConnectionArgs;
use lockgate_cli::Output;
use lockgate_cli::{CliError, CliResult};
use lockgate_client::Admin;
use lockgate_common::limits;
use lockgate_console::guard::{BrowserGuard, BrowserRequest, HttpResponse};
use lockgate_console::{PageError, PageRequest, PageResponse, ProxyRequest, ROOT, Site};
use lockgate_monitoring::http;
use serde::Serialize;
use tokio::net::TcpListener;
use tokio::sync::Semaphore;
use tokio_util::sync::CancellationToken;

#[derive(Debug, Args)]
pub(super) struct ConsoleArgs {
    /// Address of the proxy, which has no TLS; by default a free port on loopback
    #[arg(long, value_name = "ADDRESS", default_value = "127.0.0.1:0", hide_default_value = true)]
    bind: SocketAddr,
    /// Only print the link
    #[arg(long)]
    no_browser: bool,
    /// Print a link to the console on the broker's own operations listener, and exit
    #[arg(long, conflicts_with = "bind")]
    link: bool,
}

/// The command's result with `--json`.
#[derive(Serialize)]
struct ConsoleLink<'a> {
    link: &'a str,
}

/// The user of a browser that has opened the login link. It has no identity of its own, because all requests use the
/// command's login at the broker.
#[derive(Clone, PartialEq)]
struct LocalUser;

struct Proxy {
    admin: Admin,
    guard: BrowserGuard<LocalUser>,
}

impl Proxy {
    async fn ask(&self, request: &ProxyRequest) -> Result<PageResponse, PageError> {
        self.admin.query_console(request).await?
    }

    /// Gets a page from the broker. `user` is `None` if the browser has not logged in with the link.
    async fn page(&self, request: BrowserRequest, user: Option<LocalUser>) -> Result<HttpResponse, PageError> {
        if user.is_none() {
            return Err(PageError::new(401, "Run lockgate console again, and open the link that it prints."));
        }

        let page = self.ask(&ProxyRequest::Page(request.page.clone())).await?;
        Ok(request.response(page))
    }
}

pub(super) async fn run(args: ConsoleArgs, connection: &ConnectionArgs, output: Output) -> CliResult {
    let admin = connection.admin().await?;
    let cluster_id = admin.describe_cluster().await.map(|cluster| cluster.cluster_id).unwrap_or_default();
    let guard = BrowserGuard::new(Site::Own { tls: false, hosts: Vec::new() }, cluster_id);
    let proxy = Arc::new(Proxy { admin, guard });

    let first_request = if args.link {
        ProxyRequest::LoginLink
    } else {
        // The start page is only a test, so that a cluster without a console is reported here, and not in the browser.
        ProxyRequest::Page(PageRequest { is_post: false, path: String::new(), fields: Default::default() })
    };
    let first_response = proxy.ask(&first_request).await.map_err(|error| CliError::Text(error.message))?;

    // Whoever opens the link first is logged in.
    output.make_private()?;

    // The broker answers `LoginLink` with a redirect to its own console, so no proxy is needed.
    if let PageResponse::Redirect(link) = first_response {
        return output.print_line(&ConsoleLink { link: &link }, &link);
    }
    run_proxy(&args, proxy, output).await
}

/// Binds the proxy's address, shows the login link, and serves the browser.
async fn run_proxy(args: &ConsoleArgs, proxy: Arc<Proxy>, output: Output) -> CliResult {
    let listener = TcpListener::bind(args.bind)
        .await
        .map_err(|error| CliError::Text(format!("{} cannot be bound: {error}.", args.bind)))?;
    let address = listener.local_addr()?;
    if !address.ip().is_loopback() {
        eprintln!("lockgate: {address} is not loopback, and pages are sent without encryption");
    }

    let host =
        if address.ip().is_unspecified() { format!("localhost:{}", address.port()) } else { address.to_string() };
    let link = format!("http://{host}{ROOT}{}", proxy.guard.login_path(LocalUser));
    output.print_line(&ConsoleLink { link: &link }, &link)?;
    eprintln!("The link works once. Ctrl-C closes the console.");

    let _delete_page_on_return =
        if !args.no_browser && std::io::stdout().is_terminal() { open_browser(&link).ok() } else { None };
    serve(listener, proxy).await
}

/// Opens a private file that redirects to the link. The link is a secret, and as an argument of the browser's process
/// it would be visible to other users.
fn open_browser(link: &str) -> std::io::Result<tempfile::NamedTempFile> {
    let page = tempfile::Builder::new().prefix("lockgate-console-").suffix(".html").tempfile()?;
    std::fs::write(&page, format!("<meta http-equiv=\"refresh\" content=\"0; url={link}\">"))?;

    let mut opener = tokio::process::Command::new(if cfg!(target_os = "macos") { "open" } else { "xdg-open" });
    opener.arg(page.path()).stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null()).spawn()?;
    Ok(page)
}

async fn serve(listener: TcpListener, proxy: Arc<Proxy>) -> CliResult {
    let connections = Arc::new(Semaphore::new(limits::HTTP_CONNECTIONS));
    loop {
        let permit = connections.clone().acquire_owned().await;
        let (stream, _) = listener.accept().await?;
        let proxy = proxy.clone();
        tokio::spawn(async move {
            http::serve_requests(
                stream,
                |request| proxy.guard.serve(request, |request, user| proxy.page(request, user)),
                Duration::from_secs(limits::HTTP_HEADER_SECONDS),
                limits::HTTP_HEADER_BYTES,
                CancellationToken::new(),
            )
            .await;
            drop(permit);
        });
    }
}
