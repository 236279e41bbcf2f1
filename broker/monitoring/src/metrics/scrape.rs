//! Encodes the metrics that are read from other parts of the broker at each scrape, with `prometheus-client`.

use std::fmt::{self, Display};

use prometheus_client::encoding::text::encode_registry;
use prometheus_client::encoding::{EncodeMetric, MetricEncoder};
use prometheus_client::metrics::MetricType;
use prometheus_client::metrics::counter::ConstCounter;
use prometheus_client::metrics::gauge::ConstGauge;
use prometheus_client::registry::{Registry, Unit};

/// One scrape. A family is encoded when the next one begins, so that only its own samples take memory.
#[derive(Default)]
pub(super) struct Scrape {
    text: String,
    current: ObservedFamily,
}

impl Scrape {
    /// Begins a family. It is a counter if the name ends with `_total`, and otherwise a gauge.
    pub(super) fn family(&mut self, name: &'static str, help: &'static str) {
        self.encode_current();
        self.current = ObservedFamily { name, help, samples: Vec::new() };
    }

    pub(super) fn sample(&mut self, labels: &[(&'static str, &dyn Display)], value: impl Into<Value>) {
        let labels = labels.iter().map(|(label, text)| (*label, text.to_string())).collect();
        self.current.samples.push(Sample { labels, value: value.into() });
    }

    /// Writes a family without labels.
    pub(super) fn single(&mut self, name: &'static str, help: &'static str, value: impl Into<Value>) {
        self.family(name, help);
        self.sample(&[], value);
    }

    /// Writes a family with one label.
    pub(super) fn by_label(
        &mut self,
        name: &'static str,
        help: &'static str,
        label: &'static str,
        samples: impl IntoIterator<Item = (impl Display, impl Into<Value>)>,
    ) {
        self.family(name, help);
        for (text, value) in samples {
            self.sample(&[(label, &text)], value);
        }
    }

    /// Returns all families as OpenMetrics text, without the end marker.
    pub(super) fn into_text(mut self) -> String {
        self.encode_current();
        self.text
    }

    /// Appends the current family to the text, and clears it. A family without samples is left out.
    fn encode_current(&mut self) {
        let family = std::mem::take(&mut self.current);
        if family.samples.is_empty() {
            return;
        }

        // The library adds the suffixes of counters and units itself.
        let name = family.name.strip_suffix("_total").unwrap_or(family.name);
        let mut registry = Registry::default();
        match name.rsplit_once('_') {
            Some((stem, "bytes")) => registry.register_with_unit(stem, family.help, Unit::Bytes, family),
            Some((stem, "seconds")) => registry.register_with_unit(stem, family.help, Unit::Seconds, family),
            _ => registry.register(name, family.help, family),
        }

        encode_registry(&mut self.text, &registry).expect("writing to a string cannot fail");
    }
}

#[derive(Debug, Default)]
struct ObservedFamily {
    /// The name of its samples, with all suffixes.
    name: &'static str,
    help: &'static str,
    samples: Vec<Sample>,
}

#[derive(Debug)]
struct Sample {
    labels: Vec<(&'static str, String)>,
    value: Value,
}

impl EncodeMetric for ObservedFamily {
    fn encode(&self, mut encoder: MetricEncoder) -> fmt::Result {
        // A sample without labels would otherwise get empty braces.
        if let [sample] = &self.samples[..]
            && sample.labels.is_empty()
        {
            return sample.value.encode(self.metric_type(), encoder);
        }

        for sample in &self.samples {
            sample.value.encode(self.metric_type(), encoder.encode_family(&sample.labels)?)?;
        }
        Ok(())
    }

    fn metric_type(&self) -> MetricType {
        if self.name.ends_with("_total") { MetricType::Counter } else { MetricType::Gauge }
    }
}

/// The number of a sample. Integers stay integers, so that they are written without a decimal point.
#[derive(Clone, Copy, Debug)]
pub(super) enum Value {
    Signed(i64),
    Unsigned(u64),
    Float(f64),
}

impl Value {
    fn encode(self, kind: MetricType, encoder: MetricEncoder) -> fmt::Result {
        match (kind, self) {
            (MetricType::Counter, Self::Signed(value)) => ConstCounter::new(value.max(0) as u64).encode(encoder),
            (MetricType::Counter, Self::Unsigned(value)) => ConstCounter::new(value).encode(encoder),
            (MetricType::Counter, Self::Float(value)) => ConstCounter::new(value).encode(encoder),
            (_, Self::Signed(value)) => ConstGauge::new(value).encode(encoder),
            (_, Self::Unsigned(value)) => ConstGauge::new(value).encode(encoder),
            (_, Self::Float(value)) => ConstGauge::new(value).encode(encoder),
        }
    }
}

impl From<i32> for Value {
    fn from(value: i32) -> Self {
        Self::Signed(value.into())
    }
}

impl From<i64> for Value {
    fn from(value: i64) -> Self {
        Self::Signed(value)
    }
}

impl From<u8> for Value {
    fn from(value: u8) -> Self {
        Self::Unsigned(value.into())
    }
}

impl From<u32> for Value {
    fn from(value: u32) -> Self {
        Self::Unsigned(value.into())
    }
}

impl From<u64> for Value {
    fn from(value: u64) -> Self {
        Self::Unsigned(value)
    }
}

impl From<usize> for Value {
    fn from(value: usize) -> Self {
        Self::Unsigned(value as u64)
    }
}

impl From<f64> for Value {
    fn from(value: f64) -> Self {
        Self::Float(value)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn labels_are_escaped_and_empty_families_are_left_out() {
        let mut scrape = Scrape::default();
        scrape.family("empty", "Nothing");
        scrape.by_label("wait_seconds_total", "Waits", "group", [("a\"\\\n", 2.0)]);
        let header = "# HELP wait_seconds Waits.\n# TYPE wait_seconds counter\n# UNIT wait_seconds seconds\n";
        assert_eq!(scrape.into_text(), format!("{header}{}\n", r#"wait_seconds_total{group="a\"\\\n"} 2.0"#));
    }
}
