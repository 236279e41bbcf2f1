//! Line charts.

use askama::Template;
use askama::filters::HtmlSafe;

use super::render;

/// The template has the same numbers.
const VIEW_BOX_WIDTH: f64 = 1_000.0;
const VIEW_BOX_HEIGHT: f64 = 100.0;
const PEAK_SHARE_OF_HEIGHT: f64 = 0.9;

#[derive(Template)]
#[template(path = "charts.html")]
pub(crate) struct Charts {
    pub(crate) charts: Vec<Chart>,
}

impl HtmlSafe for Charts {}

pub(crate) struct Chart {
    title: &'static str,
    newest_value: String,
    /// An optional breakdown of the values, such as the kinds of errors.
    pub(crate) causes: String,
    line: Option<Line>,
}

struct Line {
    /// The coordinates of the SVG line.
    points: String,
    /// Time and value of each point, separated by `|`. The script shows those under the pointer.
    readings: String,
    peak: String,
    from: String,
    to: String,
}

/// Draws a chart. `points` are times (ms since 1970) in order, with their values.
pub(super) fn chart(title: &'static str, points: &[(i64, f64)], format: impl Fn(f64) -> String) -> Chart {
    let Some(&(last_ms, last_value)) = points.last() else {
        return Chart { title, newest_value: "–".to_owned(), causes: String::new(), line: None };
    };
    let (first_ms, _) = points[0];
    let peak = points.iter().map(|(_, value)| *value).fold(0.0, f64::max);

    // Both ranges are kept above zero, because they are divisors. In SVG, y grows downwards.
    let time_range = (last_ms - first_ms).max(1) as f64;
    let value_range = peak.max(f64::MIN_POSITIVE);
    let x = |at: i64| VIEW_BOX_WIDTH * (at - first_ms) as f64 / time_range;
    let y = |value: f64| VIEW_BOX_HEIGHT * (1.0 - PEAK_SHARE_OF_HEIGHT * value / value_range);

    let mut coordinates = Vec::new();
    let mut readings = Vec::new();
    for &(at, value) in points {
        coordinates.push(format!("{:.1},{:.1}", x(at), y(value)));
        readings.push(format!("{} {}", time_of_day(at), format(value)));
    }
    // The line always ends at the right edge, so that a single value is a level line.
    coordinates.push(format!("{VIEW_BOX_WIDTH},{:.1}", y(last_value)));

    let line = Line {
        points: coordinates.join(" "),
        readings: readings.join("|"),
        peak: format(peak),
        from: time_of_day(first_ms),
        to: time_of_day(last_ms),
    };
    Chart { title, newest_value: format(last_value), causes: String::new(), line: Some(line) }
}

/// Cuts `HH:MM:SS` out of the date and time.
fn time_of_day(at: i64) -> String {
    render::time(at).get(11..19).unwrap_or_default().to_owned()
}
