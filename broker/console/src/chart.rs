//! Line charts, as the values of `templates/charts.html`.

use serde_json::{Value, json};

use super::render;

/// The `viewBox` of the template.
const WIDTH: f64 = 1_000.0;
const HEIGHT: f64 = 100.0;

/// `points` are times (ms since 1970) in order, with their values.
pub(super) fn chart(title: &str, points: &[(i64, f64)], format: impl Fn(f64) -> String) -> Value {
    let (Some(&(first, _)), Some(&(last, now))) = (points.first(), points.last()) else {
        return json!({"title": title, "now": "–", "line": ""});
    };
    let peak = points.iter().map(|(_, value)| *value).fold(0.0, f64::max);
    let y = |value: f64| HEIGHT * (1.0 - 0.9 * value / peak.max(f64::MIN_POSITIVE));
    let place = |(at, value): &(i64, f64)| {
        format!("{:.1},{:.1} ", WIDTH * (at - first) as f64 / (last - first).max(1) as f64, y(*value))
    };
    // A single value is a level line.
    let line = points.iter().map(place).collect::<String>() + &format!("{WIDTH},{:.1}", y(now));
    let [from, to] = [first, last].map(|at| render::time(at).get(11..19).unwrap_or_default().to_owned());
    json!({"title": title, "now": format(now), "peak": format(peak), "line": line, "from": from, "to": to})
}
