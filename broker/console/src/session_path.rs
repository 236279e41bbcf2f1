//! The random path below which a session's pages are, such as `/console/~4hFq0zLw8sKd2mXe`.
//!
//! A browser sends a cookie to all ports of a host, but only for the cookie's path. Programs on other ports do not know
//! the random path, so they never get the session's cookie.

use base64::Engine;
use base64::prelude::BASE64_URL_SAFE_NO_PAD;
use sha2::{Digest, Sha256};

use super::{PageResponse, ROOT};

const SESSION_PREFIX: char = '~';
const RANDOM_BYTES: usize = 12;

/// The path that replaces [`ROOT`] in the links of a page. It has no slash at its end, so a host's root is empty.
pub(super) struct SessionPath(String);

impl SessionPath {
    /// The path outside of any session.
    pub(super) fn root(root: &str) -> Self {
        Self(root.to_owned())
    }

    /// The path of the session with this secret, which the path does not reveal. Without a secret it is the root.
    pub(super) fn of(root: &str, secret: &str) -> Self {
        if secret.is_empty() {
            return Self::root(root);
        }
        let hash = Sha256::digest(secret);
        Self(format!("{root}/{SESSION_PREFIX}{}", BASE64_URL_SAFE_NO_PAD.encode(&hash[..RANDOM_BYTES])))
    }

    pub(super) fn as_str(&self) -> &str {
        if self.0.is_empty() { "/" } else { &self.0 }
    }

    /// Moves the links of a page below this path. It replaces text in the rendered HTML, since the broker that renders a
    /// page need not know the path. Users' text is never mistaken for a link, because its quotes are escaped.
    pub(super) fn apply(&self, page: PageResponse) -> PageResponse {
        match page {
            PageResponse::Html { status, body } => PageResponse::Html { status, body: self.move_links(body) },
            PageResponse::Redirect(location) if location == ROOT => PageResponse::Redirect(self.as_str().to_owned()),
            PageResponse::Redirect(location) => PageResponse::Redirect(location.replacen(ROOT, &self.0, 1)),
            file @ PageResponse::File { .. } => file,
        }
    }

    fn move_links(&self, mut body: String) -> String {
        // A link to the root of a host needs a slash, because an empty link would mean the current page.
        if self.0.is_empty() {
            body = body.replace(&format!("\"{ROOT}\""), &format!("\"{ROOT}/\""));
        }

        for attribute in ["href", "action", "formaction", "src"] {
            body = body.replace(&format!(" {attribute}=\"{ROOT}"), &format!(" {attribute}=\"{}", self.0));
        }
        body
    }
}

/// The page that a URL's path names, with or without a session's path before it.
/// A proxy may keep its `root`, replace it with [`ROOT`], or remove it.
pub(super) fn page_of<'a>(root: &str, path: &'a str) -> &'a str {
    // If both roots match, the longer one counts, which leaves the shorter rest.
    let below_root = [root, ROOT]
        .into_iter()
        .filter_map(|root| path.strip_prefix(root))
        .filter(|rest| rest.is_empty() || rest.starts_with('/'))
        .min_by_key(|rest| rest.len());
    let path = below_root.unwrap_or(path).trim_matches('/');
    if !path.starts_with(SESSION_PREFIX) {
        return path;
    }

    match path.split_once('/') {
        Some((_session, page)) => page,
        None => "",
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::PageError;
    use crate::pages::Right;
    use crate::view::Frame;

    #[test]
    fn pages_are_found_with_and_without_the_path() {
        assert_ne!(SessionPath::of(ROOT, "secret").as_str(), SessionPath::of(ROOT, "other").as_str());
        for (root, passed) in [(ROOT, ROOT), ("/a/b", "/a/b"), ("/a/b", ROOT), ("/a/b", ""), ("", ROOT), ("", "")] {
            for before in [passed, SessionPath::of(passed, "secret").as_str()] {
                let pages = ["", "/", "/topics", "/topics/", "/console.css"]
                    .map(|rest| page_of(root, &format!("{before}{rest}")).to_owned());
                assert_eq!(pages, ["", "", "topics", "topics", "console.css"]);
            }
        }
    }

    #[test]
    fn links_of_the_login_follow_the_public_path() {
        for (root, home) in [("", "/"), ("/kafka", "/kafka")] {
            let page = SessionPath::root(root).apply(Frame::default().error(&PageError::new(401, "")));
            let PageResponse::Html { body, .. } = page else { panic!("not a page") };
            assert!(
                body.contains(&format!("href=\"{home}\"")) && body.contains(&format!("src=\"{root}/console.js\"")),
                "{body}"
            );
        }
    }

    #[test]
    fn links_move_and_text_stays() {
        let own = SessionPath::of(ROOT, "secret");
        let frame = Frame { user: "alice", rights: &[Right::Login], ..Frame::default() };
        let page = frame.error(&PageError::new(404, r#"a href="/console/text""#));
        let PageResponse::Html { body, .. } = own.apply(page) else { panic!("not a page") };
        for link in ["href=\"{}/topics\"", "href=\"{}\"", "action=\"{}/logout\""] {
            assert!(body.contains(&link.replace("{}", own.as_str())), "{link}: {body}");
        }
        assert!(body.contains("a href=&#34;/console/text&#34;"), "{body}");
    }
}
