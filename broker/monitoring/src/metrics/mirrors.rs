//! Metrics of the mirrored partitions that this broker leads. They exist only while the cluster has a mirror.

use super::Metrics;
use super::scrape::Scrape;

#[derive(Clone, Debug, Default)]
pub struct ObservedMirror {
    pub name: String,
    pub topics: Vec<ObservedMirrorTopic>,
    /// The number of partitions in each state.
    pub partitions: Vec<(&'static str, u64)>,
    /// The number of problems for each reason. Only the controller reports them.
    pub problems: Vec<(&'static str, u64)>,
    pub fetched_bytes: u64,
    pub errors: u64,
    pub lost_offsets: u64,
}

#[derive(Clone, Debug, Default)]
pub struct ObservedMirrorTopic {
    pub name: String,
    /// `None` until the source of one of the partitions was seen.
    pub lag_records: Option<i64>,
    pub lag_seconds: u64,
}

pub(super) type MirrorsSource = Box<dyn Fn() -> Vec<ObservedMirror> + Send + Sync>;

impl Metrics {
    /// Asks `source` at each scrape from now on.
    pub fn observe_mirrors(&self, source: impl Fn() -> Vec<ObservedMirror> + Send + Sync + 'static) {
        self.mirrors.get_or_init(|| Box::new(source));
    }

    pub(super) fn write_mirrors(&self, scrape: &mut Scrape) {
        let mirrors = self.mirrors.get().map_or_else(Vec::new, |source| source());
        write_lags(scrape, &mirrors);
        write_counts(scrape, &mirrors);
        write_totals(scrape, &mirrors);
    }
}

fn write_lags(scrape: &mut Scrape, mirrors: &[ObservedMirror]) {
    scrape.family(
        "lockgate_mirror_lag_records",
        "Offsets that the source has and the mirrored topic lacks, as the sum of this broker's partitions",
    );
    write_topic_samples(scrape, mirrors, |topic| topic.lag_records);

    scrape.family(
        "lockgate_mirror_lag_seconds",
        "Time since a mirrored topic had all that the source had, as the maximum of this broker's partitions",
    );
    write_topic_samples(scrape, mirrors, |topic| Some(topic.lag_seconds as i64));
}

/// Adds a sample to the current family for each mirrored topic that has a value.
fn write_topic_samples(
    scrape: &mut Scrape,
    mirrors: &[ObservedMirror],
    value_of: fn(&ObservedMirrorTopic) -> Option<i64>,
) {
    for mirror in mirrors {
        for topic in &mirror.topics {
            if let Some(value) = value_of(topic) {
                scrape.sample(&[("mirror", &mirror.name), ("topic", &topic.name)], value);
            }
        }
    }
}

fn write_counts(scrape: &mut Scrape, mirrors: &[ObservedMirror]) {
    scrape.family("lockgate_mirror_partitions", "Mirrored partitions that this broker leads, by state");
    for mirror in mirrors {
        for (state, count) in &mirror.partitions {
            scrape.sample(&[("mirror", &mirror.name), ("state", state)], *count);
        }
    }

    scrape.family(
        "lockgate_mirror_problems",
        "Problems for which a promotion would be refused, by reason; only on the controller",
    );
    for mirror in mirrors {
        for (reason, count) in &mirror.problems {
            scrape.sample(&[("mirror", &mirror.name), ("reason", reason)], *count);
        }
    }
}

fn write_totals(scrape: &mut Scrape, mirrors: &[ObservedMirror]) {
    scrape.by_label(
        "lockgate_mirror_fetched_bytes_total",
        "Bytes of record batches fetched from a mirror's source",
        "mirror",
        mirrors.iter().map(|mirror| (&mirror.name, mirror.fetched_bytes)),
    );
    scrape.by_label(
        "lockgate_mirror_errors_total",
        "Failed attempts to mirror a partition, also because its leader has changed",
        "mirror",
        mirrors.iter().map(|mirror| (&mirror.name, mirror.errors)),
    );
    scrape.by_label(
        "lockgate_mirror_lost_offsets_total",
        "Offsets that the source deleted before they were mirrored",
        "mirror",
        mirrors.iter().map(|mirror| (&mirror.name, mirror.lost_offsets)),
    );
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::metrics::ObservedState;

    #[test]
    fn metrics_of_mirrors_exist_only_with_a_mirror() {
        let metrics = Metrics::new(0);
        metrics.observe_mirrors(Vec::new);
        assert!(!metrics.text(&ObservedState::default()).contains("lockgate_mirror"));
        let topic = |name: &str, lag_records| ObservedMirrorTopic { name: name.into(), lag_records, lag_seconds: 7 };
        let mirror = ObservedMirror {
            name: "old".into(),
            topics: vec![topic("orders", Some(5)), topic("unseen", None)],
            partitions: vec![("mirroring", 4)],
            problems: vec![("skipped-topic", 1)],
            fetched_bytes: 1,
            errors: 2,
            lost_offsets: 3,
        };
        let metrics = Metrics::new(0);
        metrics.observe_mirrors(move || vec![mirror.clone()]);
        let text = metrics.text(&ObservedState::default());
        let lines: Vec<_> = text.lines().filter(|line| line.starts_with("lockgate_mirror")).collect();
        let expected = [
            "lockgate_mirror_lag_records{mirror=\"old\",topic=\"orders\"} 5",
            "lockgate_mirror_lag_seconds{mirror=\"old\",topic=\"orders\"} 7",
            "lockgate_mirror_lag_seconds{mirror=\"old\",topic=\"unseen\"} 7",
            "lockgate_mirror_partitions{mirror=\"old\",state=\"mirroring\"} 4",
            "lockgate_mirror_problems{mirror=\"old\",reason=\"skipped-topic\"} 1",
            "lockgate_mirror_fetched_bytes_total{mirror=\"old\"} 1",
            "lockgate_mirror_errors_total{mirror=\"old\"} 2",
            "lockgate_mirror_lost_offsets_total{mirror=\"old\"} 3",
        ];
        assert_eq!(lines, expected);
    }
}
