//! The random path below which a session's pages are, such as `/console/~4hFq0zLw8sKd2mXe`.
//!
//! A browser sends a cookie to all ports of a host, but only for the cookie's path. Programs on other ports do not know this
//! one, so they never get the session's cookie.

use base64::Engine;
use base64::prelude::BASE64_URL_SAFE_NO_PAD;
use sha2::{Digest, Sha256};

use super::{PageResponse, ROOT};

const MARK: char = '~';
const RANDOM_BYTES: usize = 12;

pub(super) struct SessionPath(String);

impl SessionPath {
    /// The path does not reveal the cookie's secret.
    pub(super) fn of(secret: &str) -> Self {
        let hash = Sha256::digest(secret);
        Self(format!("{ROOT}/{MARK}{}", BASE64_URL_SAFE_NO_PAD.encode(&hash[..RANDOM_BYTES])))
    }

    pub(super) fn as_str(&self) -> &str {
        &self.0
    }

    /// Moves the links of a page below this path. Done after rendering, since the page may come from a broker of an earlier
    /// release. Users' text cannot match, because its quotes are escaped.
    pub(super) fn apply(&self, page: PageResponse) -> PageResponse {
        match page {
            PageResponse::Html { status, body } => {
                let moved = |body: String, attribute: &str| {
                    body.replace(&format!(" {attribute}=\"{ROOT}"), &format!(" {attribute}=\"{}", self.0))
                };
                PageResponse::Html { status, body: ["href", "action", "formaction"].into_iter().fold(body, moved) }
            }
            PageResponse::Redirect(location) => PageResponse::Redirect(location.replacen(ROOT, &self.0, 1)),
            file @ PageResponse::File { .. } => file,
        }
    }
}

/// The page that a URL's path names, with or without a session's path before it.
pub(super) fn page_of(path: &str) -> &str {
    let path = path.strip_prefix(ROOT).unwrap_or_default().trim_matches('/');
    if path.starts_with(MARK) { path.split_once('/').map_or("", |(_, page)| page) } else { path }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::PageError;
    use crate::view::Frame;

    #[test]
    fn pages_are_found_with_and_without_the_path() {
        let own = SessionPath::of("secret");
        assert_ne!(own.as_str(), SessionPath::of("other").as_str());
        for root in [ROOT, own.as_str()] {
            let pages = ["", "/", "/topics", "/topics/"].map(|rest| page_of(&format!("{root}{rest}")).to_owned());
            assert_eq!(pages, ["", "", "topics", "topics"]);
        }
    }

    #[test]
    fn links_move_and_text_stays() {
        let own = SessionPath::of("secret");
        let page = Frame { user: "alice", ..Frame::default() }.error(&PageError::new(404, r#"a href="/console/text""#));
        let PageResponse::Html { body, .. } = own.apply(page) else { panic!("not a page") };
        for link in ["href=\"{}/topics\"", "href=\"{}\"", "action=\"{}/logout\""] {
            assert!(body.contains(&link.replace("{}", own.as_str())), "{link}: {body}");
        }
        assert!(body.contains("a href=&#34;/console/text&#34;"), "{body}");
    }
}
