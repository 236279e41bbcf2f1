//! The replies of pages, and the frame around their content. Templates are compiled and checked with their structs, and
//! escape every value.

use askama::Template;
use askama::filters::HtmlSafe;
use base64::Engine;
use base64::prelude::BASE64_STANDARD;

use super::pages::Right;
use super::{PageError, PageResponse, pages};

pub(crate) enum Reply {
    View(View),
    /// A response without the frame.
    Bare(PageResponse),
}

impl Reply {
    pub(crate) fn redirect(link: String) -> Self {
        Self::Bare(PageResponse::Redirect(link))
    }

    /// A part of a page, which a script asks for.
    pub(crate) fn fragment(content: &impl Template) -> Self {
        Self::Bare(PageResponse::Html { status: 200, body: html(content) })
    }

    /// A download, which the browser never displays.
    pub(crate) fn file(name: impl Into<String>, content: impl AsRef<[u8]>) -> Self {
        Self::Bare(PageResponse::File { name: name.into(), base64: BASE64_STANDARD.encode(content) })
    }
}

impl From<View> for Reply {
    fn from(view: View) -> Self {
        Self::View(view)
    }
}

fn html(template: &impl Template) -> String {
    template.render().expect("writing to a string does not fail")
}

/// A button beside the title of a page.
pub(crate) struct Action {
    label: &'static str,
    link: String,
    is_destructive: bool,
}

impl Action {
    pub(crate) fn new(label: &'static str, link: String) -> Self {
        Self { label, link, is_destructive: false }
    }

    pub(crate) fn destructive(label: &'static str, link: String) -> Self {
        Self { label, link, is_destructive: true }
    }
}

/// A page without its frame.
pub(crate) struct View {
    title: String,
    content_html: String,
    actions: Vec<Action>,
    notes: Vec<String>,
    problem: Option<String>,
    is_live: bool,
}

impl View {
    pub(crate) fn new(title: impl Into<String>, content: &impl Template) -> Self {
        let title = title.into();
        let content_html = html(content);
        Self { title, content_html, actions: Vec::new(), notes: Vec::new(), problem: None, is_live: false }
    }

    /// Makes the script keep the page up to date.
    pub(crate) fn live(self) -> Self {
        Self { is_live: true, ..self }
    }

    pub(crate) fn notes(self, notes: Vec<String>) -> Self {
        Self { notes, ..self }
    }

    pub(crate) fn problem(self, problem: Option<String>) -> Self {
        Self { problem, ..self }
    }

    pub(crate) fn action(mut self, action: Action) -> Self {
        self.actions.push(action);
        self
    }

    pub(crate) fn action_if(self, is_allowed: bool, action: Action) -> Self {
        if is_allowed { self.action(action) } else { self }
    }
}

/// The header and sidebar that all pages show around their content.
#[derive(Clone, Copy, Default)]
pub(crate) struct Frame<'a> {
    pub(crate) cluster: &'a str,
    /// The user's name, which is empty before the login.
    pub(crate) user: &'a str,
    /// The user's rights, which select the links of the sidebar.
    pub(crate) rights: &'a [Right],
    pub(crate) highlighted_label: &'a str,
    /// Whether a successful change has redirected to this page.
    pub(crate) follows_change: bool,
}

pub(crate) struct NavigationGroup {
    pub(crate) heading: &'static str,
    pub(crate) links: Vec<NavigationLink>,
}

pub(crate) struct NavigationLink {
    pub(crate) label: &'static str,
    pub(crate) path: &'static str,
    pub(crate) is_current: bool,
}

#[derive(Template)]
#[template(path = "base.html")]
struct Layout<'a> {
    frame: &'a Frame<'a>,
    view: &'a View,
    navigation: Vec<NavigationGroup>,
    needs_login: bool,
}

#[derive(Template)]
#[template(path = "error.html")]
struct ErrorPage;

impl Frame<'_> {
    pub(crate) fn page(&self, status: u16, view: &View) -> PageResponse {
        let navigation = pages::navigation(self.highlighted_label, self.rights);
        let body = html(&Layout { frame: self, view, navigation, needs_login: status == 401 });
        PageResponse::Html { status, body }
    }

    pub(crate) fn error(&self, error: &PageError) -> PageResponse {
        let title = match error.status {
            401 | 403 | 421 => "Not allowed",
            404 => "Not found",
            500.. => "Not available",
            _ => "Refused",
        };
        self.page(error.status, &View::new(title, &ErrorPage).problem(Some(error.message.clone())))
    }
}

/// The links below a table.
#[derive(Template)]
#[template(path = "paging.html")]
#[cfg_attr(test, derive(Default))]
pub(crate) struct Paging {
    pub(crate) page: usize,
    pub(crate) pages: usize,
    pub(crate) total: usize,
    pub(crate) previous: Option<String>,
    pub(crate) next: Option<String>,
    pub(crate) is_search: bool,
}

impl HtmlSafe for Paging {}

impl Paging {
    fn rows(&self) -> String {
        super::render::count(self.total as i64)
    }
}

/// The search field above a table.
#[derive(Template)]
#[template(path = "search.html")]
#[cfg_attr(test, derive(Default))]
pub(crate) struct Search {
    pub(crate) path: String,
    pub(crate) text: String,
}

impl HtmlSafe for Search {}

/// A name that can wrap after its dots and underscores. By themselves, browsers wrap only after hyphens, or mid-word.
#[derive(Template)]
#[template(
    source = "{{ quote }}{% for part in parts %}{% if !loop.first %}<wbr>{% endif %}{{ part }}{% endfor %}{{ quote }}",
    ext = "html"
)]
pub(crate) struct WrappingName<'a> {
    parts: Vec<&'a str>,
    /// A name with a space at an end is quoted, or it would look like the one without.
    quote: &'static str,
}

impl HtmlSafe for WrappingName<'_> {}

pub(crate) fn wrapping(name: &str) -> WrappingName<'_> {
    /// A name of this length fits a column on a phone (bytes).
    const MAX_UNWRAPPED_BYTES: usize = 16;

    let parts = if name.len() <= MAX_UNWRAPPED_BYTES { vec![name] } else { name.split_inclusive(['.', '_']).collect() };
    WrappingName { parts, quote: if name == name.trim() { "" } else { "\"" } }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    #[test]
    fn frame_names_the_cluster_and_highlights_the_section() {
        let rights = &[Right::Login, Right::DescribeClusterOrOwnNamespace];
        let frame = Frame {
            cluster: "<b>production",
            user: "alice",
            rights,
            highlighted_label: "Topics",
            follows_change: false,
        };
        let PageResponse::Html { body, .. } = frame.error(&PageError::new(404, "<b>missing")) else {
            panic!("not a page");
        };
        assert!(body.contains(r#"<a href="/console">Overview</a>"#), "{body}");
        assert!(body.contains(r#"<a href="/console/topics" aria-current="true">Topics</a>"#), "{body}");
        assert!(body.contains(r#"<a href="/console/acls">ACLs</a>"#), "{body}");
        assert!(!body.contains("Users"), "{body}");
        assert!(body.matches("production").count() == 2 && !body.contains("<b>"), "{body}");
    }

    #[test]
    fn long_name_wraps_between_its_parts_and_stays_text() {
        assert_eq!(html(&wrapping("shop.orders_<b>.changelog")), "shop.<wbr>orders_<wbr>&#60;b&#62;.<wbr>changelog");
    }

    #[test]
    fn name_with_a_space_at_an_end_is_quoted() {
        assert_eq!(["app ", "my app"].map(|name| html(&wrapping(name))), ["&#34;app &#34;", "my app"]);
    }

    #[test]
    fn only_the_frame_turns_escaping_off() {
        for entry in fs::read_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/templates")).expect("the folder") {
            let path = entry.expect("an entry").path();
            let source = fs::read_to_string(&path).expect("a template").replace(' ', "");
            assert_eq!(source.matches("|safe").count(), usize::from(path.ends_with("base.html")), "{path:?}");
            // The extension selects the escaping.
            assert!(path.extension().is_some_and(|extension| extension == "html"), "{path:?}");
        }
    }
}
