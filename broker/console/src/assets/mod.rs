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

pub(super) struct Asset {
    pub(super) media_type: &'static str,
    pub(super) content: &'static str,
}

pub(super) fn find(path: &str) -> Option<Asset> {
    match path {
        "console.css" => Some(Asset { media_type: "text/css; charset=utf-8", content: STYLE }),
        "console.js" => Some(Asset { media_type: "text/javascript; charset=utf-8", content: SCRIPT }),
        "icon.svg" => Some(Asset { media_type: "image/svg+xml", content: include_str!("icon.svg") }),
        _ => None,
    }
}
