//! The page to which a login leads. It is rebuilt from its parts, so it can only be a page of the console.

use url::form_urlencoded;

use super::limits::MAX_DESTINATION_BYTES;
use super::{PageRequest, pages};

/// A page's path and query, below the session's path. Empty for the overview.
#[derive(Debug, Default, PartialEq)]
pub(super) struct Destination(String);

impl Destination {
    /// The requested page. A POST leads to the overview instead, because its fields may contain a password.
    pub(super) fn of(request: &PageRequest) -> Self {
        if request.is_post || !pages::exists(&request.path) {
            return Self::default();
        }

        // The field `done` reports a finished change, and that report is not to be repeated.
        let fields = request.fields.iter().filter(|(name, _)| *name != "done");
        let query = form_urlencoded::Serializer::new(String::new()).extend_pairs(fields).finish();
        let text = if query.is_empty() { request.path.clone() } else { format!("{}?{query}", request.path) };
        if text.len() <= MAX_DESTINATION_BYTES { Self(text) } else { Self(request.path.clone()) }
    }

    pub(super) fn parse(text: &str) -> Self {
        let (path, query) = text.split_once('?').unwrap_or((text, ""));
        let fields = form_urlencoded::parse(query.as_bytes()).into_owned().collect();
        Self::of(&PageRequest { is_post: false, path: path.to_owned(), fields })
    }

    pub(super) fn as_str(&self) -> &str {
        &self.0
    }
}

#[cfg(test)]
mod tests {
    use rand::prelude::*;

    use super::*;

    #[test]
    fn destinations_are_pages_of_the_console() {
        assert_eq!(Destination::parse("topic?topic=a b&done=1").as_str(), "topic?topic=a+b");
        for text in ["//other.example", "https://other.example", "../metrics", "logout", "topics/../.."] {
            assert_eq!(Destination::parse(text), Destination::default(), "{text}");
        }
        let parts = ["topics", "?", "/", "\\", "..", "&", "=", "%", "0a", "\r\n", ";", "\"", "é", "#"];
        let mut random = lockgate_seed::rng(1);
        for _ in 0..5_000 {
            let text: String = (0..6).map(|_| parts[random.random_range(0..parts.len())]).collect();
            let found = Destination::parse(&text);
            assert!(found.0.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"?&=%+*-._".contains(&byte)), "{text}");
            assert_eq!(Destination::parse(found.as_str()), found);
        }
    }
}
