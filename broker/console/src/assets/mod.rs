//! The style sheet, the script and the icon, compiled into the program.

const STYLE: &str = concat!(
    include_str!("console.css"),
    // There is one file for each group of pages.
    include_str!("charts.css"),
    include_str!("records.css"),
    include_str!("schemas.css"),
    include_str!("topics.css"),
);
const SCRIPT: &str = concat!(
    include_str!("console.js"),
    include_str!("charts.js"),
    include_str!("records.js"),
    // This script throws if the browser refuses access to localStorage. It comes last, so that the others still run.
    include_str!("session.js"),
);

/// The media type and the content of the asset at this path.
pub(super) fn find(path: &str) -> Option<(&'static str, &'static str)> {
    match path {
        "console.css" => Some(("text/css; charset=utf-8", STYLE)),
        "console.js" => Some(("text/javascript; charset=utf-8", SCRIPT)),
        "icon.svg" => Some(("image/svg+xml", include_str!("icon.svg"))),
        _ => None,
    }
}
