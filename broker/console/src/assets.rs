//! The style sheet, the script and the icon, compiled into the program.

const STYLE: &str = concat!(
    include_str!("assets/console.css"),
    // One file for each group of pages.
    include_str!("assets/charts.css"),
    include_str!("assets/records.css"),
    include_str!("assets/schemas.css"),
    include_str!("assets/topics.css"),
);
const SCRIPT: &str = concat!(
    include_str!("assets/console.js"),
    include_str!("assets/charts.js"),
    include_str!("assets/records.js"),
    // Last, because browsers may refuse access to localStorage.
    include_str!("assets/session.js"),
);

/// The media type and the content.
pub(super) fn find(path: &str) -> Option<(&'static str, &'static str)> {
    match path {
        "console.css" => Some(("text/css; charset=utf-8", STYLE)),
        "console.js" => Some(("text/javascript; charset=utf-8", SCRIPT)),
        "icon.svg" => Some(("image/svg+xml", include_str!("assets/icon.svg"))),
        _ => None,
    }
}
