//! Selects the text format of metrics by the `Accept` header: OpenMetrics, or Prometheus's older format for scrapers
//! that support nothing else.
//!
//! Each format gets the quality of the most exact media range that includes it, and the higher quality wins. For example, with
//! `Accept: text/plain;q=0.5, */*;q=0.8`, Prometheus's format gets 0.5 from the first range. OpenMetrics gets 0.8 from the second.

/// The quality `q=1`, which is also the default. Qualities have three decimals, and are kept in thousandths.
const FULL_QUALITY: u16 = 1_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MetricsFormat {
    /// OpenMetrics 1.0.0.
    OpenMetrics,
    /// Prometheus's text format 0.0.4.
    Prometheus,
}

/// How exactly a media range names a format, from the least to the most exact.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Exactness {
    /// `*/*`
    AnyType,
    /// Such as `text/*`.
    AnySubtype,
    Exact,
}

/// How well a format matches an `Accept` header.
struct MatchQuality {
    quality_thousandths: u16,
    exactness: Exactness,
}

impl MatchQuality {
    /// The match of a format that no range includes. It is the same as for `*/*;q=0`.
    const NONE: Self = Self { quality_thousandths: 0, exactness: Exactness::AnyType };

    /// Compares two formats: the higher quality wins, and of equal qualities the more exact range.
    fn is_preferred_to(&self, other: &Self) -> bool {
        if self.quality_thousandths == other.quality_thousandths {
            self.exactness > other.exactness
        } else {
            self.quality_thousandths > other.quality_thousandths
        }
    }

    /// Compares two ranges for one format: the more exact one counts, and of equally exact ones the higher quality.
    fn overrides(&self, other: &Self) -> bool {
        if self.exactness == other.exactness {
            self.quality_thousandths > other.quality_thousandths
        } else {
            self.exactness > other.exactness
        }
    }
}

impl MetricsFormat {
    /// The format that the `Accept` headers of a request prefer. OpenMetrics if they accept both equally, or neither.
    pub fn from_accept<'a>(accept: impl Iterator<Item = &'a str>) -> Self {
        let ranges: Vec<_> = accept.flat_map(|header| header.split(',')).filter_map(MediaRange::parse).collect();
        let prometheus = Self::Prometheus.match_quality(&ranges);
        let open_metrics = Self::OpenMetrics.match_quality(&ranges);
        if prometheus.is_preferred_to(&open_metrics) { Self::Prometheus } else { Self::OpenMetrics }
    }

    pub fn content_type(self) -> &'static str {
        match self {
            Self::OpenMetrics => "application/openmetrics-text; version=1.0.0; charset=utf-8",
            Self::Prometheus => "text/plain; version=0.0.4; charset=utf-8",
        }
    }

    /// Converts metrics from OpenMetrics to this format.
    pub fn convert(self, open_metrics: String) -> String {
        match self {
            Self::OpenMetrics => open_metrics,
            Self::Prometheus => prometheus_text(&open_metrics),
        }
    }

    /// How well this format matches. If several ranges include it, the most exact one counts, as RFC 9110 requires.
    fn match_quality(self, ranges: &[MediaRange<'_>]) -> MatchQuality {
        let mut deciding_match = MatchQuality::NONE;
        for range in ranges {
            let Some(exactness) = range.exactness(self) else { continue };
            let candidate = MatchQuality { quality_thousandths: range.quality_thousandths, exactness };
            if candidate.overrides(&deciding_match) {
                deciding_match = candidate;
            }
        }
        deciding_match
    }
}

struct MediaRange<'a> {
    media: &'a str,
    version: Option<&'a str>,
    quality_thousandths: u16,
}

impl<'a> MediaRange<'a> {
    /// Parses a range such as `text/plain; version=0.0.4; q=0.5`. Returns `None` if its type or quality is invalid.
    fn parse(text: &'a str) -> Option<Self> {
        let mut parts = text.split(';').map(str::trim);
        let media = parts.next().filter(|media| media.contains('/'))?;
        let mut range = Self { media, version: None, quality_thousandths: FULL_QUALITY };

        for (name, value) in parts.filter_map(|part| part.split_once('=')) {
            let name = name.trim();
            let value = value.trim();
            if name.eq_ignore_ascii_case("version") {
                range.version = Some(value.trim_matches('"'));
            } else if name.eq_ignore_ascii_case("q") {
                let quality = value.parse::<f32>().ok().filter(|quality| (0.0..=1.0).contains(quality))?;
                range.quality_thousandths = (quality * f32::from(FULL_QUALITY)).round() as u16;
            }
        }
        Some(range)
    }

    /// How exactly this range names the format. `None` if it does not include the format.
    fn exactness(&self, format: MetricsFormat) -> Option<Exactness> {
        let (media, wildcard) = match format {
            MetricsFormat::OpenMetrics => ("application/openmetrics-text", "application/*"),
            MetricsFormat::Prometheus => ("text/plain", "text/*"),
        };
        let accepts_version = match format {
            // 0.0.1 is the draft. Scrapers that support it also support 1.0.0.
            MetricsFormat::OpenMetrics => self.version.is_none_or(|version| ["0.0.1", "1.0.0"].contains(&version)),
            // Later versions are supersets of 0.0.4, so a scraper that asks for one of them can read 0.0.4.
            MetricsFormat::Prometheus => true,
        };

        if accepts_version && self.media.eq_ignore_ascii_case(media) {
            Some(Exactness::Exact)
        } else if self.media.eq_ignore_ascii_case(wildcard) {
            Some(Exactness::AnySubtype)
        } else if self.media == "*/*" {
            Some(Exactness::AnyType)
        } else {
            None
        }
    }
}

/// Converts OpenMetrics to Prometheus's text format, in which a family has the name of its samples, `info` is a gauge,
/// and there are no units and no end marker.
fn prometheus_text(open_metrics: &str) -> String {
    let mut text = String::with_capacity(open_metrics.len());
    // A HELP line needs the name's suffix, which depends on the TYPE line after it. So its text is held back here.
    let mut pending_help = None;
    for line in open_metrics.lines() {
        if let Some(name_and_help) = line.strip_prefix("# HELP ") {
            pending_help = name_and_help.split_once(' ').map(|(_name, help)| help);
        } else if let Some(name_and_kind) = line.strip_prefix("# TYPE ")
            && let Some((name, kind)) = name_and_kind.split_once(' ')
        {
            let (suffix, kind) = match kind {
                "counter" => ("_total", kind),
                "info" => ("_info", "gauge"),
                "unknown" => ("", "untyped"),
                _ => ("", kind),
            };

            if let Some(help) = pending_help.take() {
                text.extend(["# HELP ", name, suffix, " ", help, "\n"]);
            }
            text.extend(["# TYPE ", name, suffix, " ", kind, "\n"]);
        } else if !line.starts_with("# ") {
            text.extend([line, "\n"]);
        }
    }
    text
}

#[cfg(test)]
mod tests {
    use rand::RngExt as _;

    use super::*;

    fn accepted(accept: &str) -> MetricsFormat {
        MetricsFormat::from_accept(std::iter::once(accept))
    }

    /// The headers are from the programs' sources.
    #[test]
    fn from_accept_selects_format_that_scraper_supports() {
        let protobuf =
            "application/vnd.google.protobuf;proto=io.prometheus.client.MetricFamily;encoding=delimited;q=0.7,";
        let open = "application/openmetrics-text;version=1.0.0,application/openmetrics-text;version=0.0.1;q=0.75,\
                    text/plain;version=0.0.4;q=0.5,*/*;q=0.1";
        let newer = "application/openmetrics-text;version=1.0.0;escaping=allow-utf-8;q=0.5,\
                     application/openmetrics-text;version=0.0.1;q=0.4,text/plain;version=1.0.0;escaping=allow-utf-8;q=0.3,\
                     text/plain;version=0.0.4;q=0.2,*/*;q=0.1";
        for (program, accept, expected) in [
            ("Prometheus 2 and Datadog", open.to_owned(), MetricsFormat::OpenMetrics),
            ("Prometheus 3", newer.to_owned(), MetricsFormat::OpenMetrics),
            ("Prometheus with native histograms", format!("{protobuf}{open}"), MetricsFormat::OpenMetrics),
            ("Telegraf", format!("{protobuf}text/plain;version=0.0.4;q=0.3"), MetricsFormat::Prometheus),
            (
                "older Telegraf",
                format!("{protobuf}text/plain;version=0.0.4;q=0.3,*/*;q=0.1"),
                MetricsFormat::Prometheus,
            ),
            ("VictoriaMetrics", "text/plain;version=0.0.4;q=1,*/*;q=0.1".to_owned(), MetricsFormat::Prometheus),
            ("Datadog with the former check", "text/plain".to_owned(), MetricsFormat::Prometheus),
            ("curl", "*/*".to_owned(), MetricsFormat::OpenMetrics),
        ] {
            assert_eq!(accepted(&accept), expected, "{program}");
        }
        assert_eq!(MetricsFormat::from_accept(std::iter::empty()), MetricsFormat::OpenMetrics);
    }

    #[test]
    fn from_accept_compares_quality_then_exactness() {
        for (accept, expected) in [
            ("text/*", MetricsFormat::Prometheus),
            ("text/plain, */*", MetricsFormat::Prometheus),
            ("text/plain;q=0.5, */*", MetricsFormat::OpenMetrics),
            ("text/plain;q=0, */*;q=0.1", MetricsFormat::OpenMetrics),
            ("application/openmetrics-text;q=0, */*", MetricsFormat::Prometheus),
            ("Application/OpenMetrics-Text; Version=\"1.0.0\"; Q=0.9, Text/Plain; q=0.8", MetricsFormat::OpenMetrics),
            ("application/openmetrics-text;version=2.0.0,text/plain;q=0.1", MetricsFormat::Prometheus),
            ("application/json", MetricsFormat::OpenMetrics),
            ("", MetricsFormat::OpenMetrics),
            ("text/plain;q=much", MetricsFormat::OpenMetrics),
        ] {
            assert_eq!(accepted(accept), expected, "{accept}");
        }
        assert_eq!(
            MetricsFormat::from_accept(["application/json", "text/plain"].into_iter()),
            MetricsFormat::Prometheus
        );
    }

    #[test]
    fn convert_names_families_like_their_samples() {
        let open = "# HELP a_seconds Time.\n# TYPE a_seconds counter\n# UNIT a_seconds seconds\n\
                    a_seconds_total{b=\"# EOF\"} 1.5\n# HELP c The version.\n# TYPE c info\nc_info{version=\"1\"} 1\n\
                    # HELP d Sizes.\n# TYPE d histogram\nd_sum 1.0\nd_count 1\nd_bucket{le=\"+Inf\"} 1\n# EOF\n";
        let text = "# HELP a_seconds_total Time.\n# TYPE a_seconds_total counter\na_seconds_total{b=\"# EOF\"} 1.5\n\
                    # HELP c_info The version.\n# TYPE c_info gauge\nc_info{version=\"1\"} 1\n\
                    # HELP d Sizes.\n# TYPE d histogram\nd_sum 1.0\nd_count 1\nd_bucket{le=\"+Inf\"} 1\n";
        assert_eq!(MetricsFormat::Prometheus.convert(open.to_owned()), text);
        assert_eq!(MetricsFormat::OpenMetrics.convert(open.to_owned()), open);
    }

    #[test]
    fn from_accept_never_panics() {
        let parts =
            ["text/plain", "application/openmetrics-text", "*/*", ";", ",", "=", "q", "version", "0.5", "\"", " ", "é"];
        let mut random = lockgate_seed::rng(17);
        for _ in 0..2_000 {
            let header: String =
                (0..random.random_range(0..12)).map(|_| parts[random.random_range(0..parts.len())]).collect();
            accepted(&header);
        }
    }
}
