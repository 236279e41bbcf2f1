//! Gauges about the cluster and this broker's shards. A single broker is a cluster of one broker without shards.

use std::collections::BTreeSet;

use lockgate_extensions::{JournalCopies, NoticedDamage};

use super::moves::ObservedMoves;
use super::scrape::Scrape;

#[derive(Clone, Debug)]
pub struct ObservedCluster {
    /// Registered brokers.
    pub brokers: usize,
    pub is_controller: bool,
    /// Shards without an owner. Only the controller knows them; 0 on other brokers.
    pub unserved_shards: usize,
    /// How far the cluster's time is ahead of this broker's clock.
    pub skew_seconds: i64,
    /// Whether this broker's catalog is current enough to use.
    pub catalog_trusted: bool,
    /// Memory of the writes that this broker keeps as a journal member (bytes).
    pub journal_bytes: u64,
    /// Journals that an operator has given up, and whose loss has not been dismissed.
    pub journals_lost: u64,
    /// The shards that wait for journal members. Only the controller knows them.
    pub waiting_shards: BTreeSet<u32>,
    /// Failed writes to this broker's journal folder, and files in it that could not be read.
    pub journal_folder_failures: u64,
    pub shards: Vec<ObservedShard>,
    pub moves: ObservedMoves,
    pub damage: Vec<NoticedDamage>,
    pub restore_points: ObservedRestorePoints,
    /// The cluster-wide settings that differ between brokers.
    pub differing_settings: BTreeSet<String>,
    /// Formats that wait for `lockgate cluster finalize`.
    pub held_features: usize,
}

/// The state of restore points. All values are 0 unless this broker is the controller.
#[derive(Clone, Copy, Debug, Default)]
pub struct ObservedRestorePoints {
    pub count: usize,
    pub age_seconds: u64,
    /// The time between two scheduled restore points, or 0 without a schedule.
    pub interval_seconds: u64,
    /// The age of the point that was last copied to a backup, or 0 if that age has no limit.
    pub copy_age_seconds: u64,
    /// The limit of that age, or 0 without a limit.
    pub copy_max_age_seconds: u64,
}

impl ObservedCluster {
    pub fn count_damage(&self, kind: &str) -> usize {
        self.damage.iter().filter(|damage| damage.kind == kind).map(|damage| damage.count).sum()
    }
}

struct DamageGauge {
    kind: &'static str,
    name: &'static str,
    help: &'static str,
}

const DAMAGE_GAUGES: [DamageGauge; 4] = [
    DamageGauge {
        kind: NoticedDamage::OFFLINE,
        name: "lockgate_shards_damaged",
        help: "Shards that this broker could not open because they are damaged",
    },
    DamageGauge {
        kind: NoticedDamage::MISSING_OBJECTS,
        name: "lockgate_bucket_missing_objects",
        help: "Objects that this broker's shards need and the bucket lacks",
    },
    DamageGauge {
        kind: NoticedDamage::UNREADABLE,
        name: "lockgate_partitions_unreadable",
        help: "Partitions in which a read has met missing or corrupt records",
    },
    DamageGauge {
        kind: NoticedDamage::FAILING_MERGES,
        name: "lockgate_merges_failing",
        help: "Merges of files that keep failing in this broker's shards",
    },
];

/// A shard that this broker owns.
#[derive(Clone, Copy, Debug)]
pub struct ObservedShard {
    pub shard: u32,
    pub epoch: i64,
    /// Remaining time of the lease for reads (ms).
    pub lease_ms: u64,
    /// Age of the oldest write that is not durable (ms).
    pub undurable_ms: u64,
    pub journal_copies: Option<JournalCopies>,
}

impl Default for ObservedCluster {
    fn default() -> Self {
        Self {
            brokers: 1,
            is_controller: true,
            unserved_shards: 0,
            skew_seconds: 0,
            catalog_trusted: true,
            journal_bytes: 0,
            journals_lost: 0,
            waiting_shards: BTreeSet::new(),
            journal_folder_failures: 0,
            shards: Vec::new(),
            moves: ObservedMoves::default(),
            damage: Vec::new(),
            restore_points: ObservedRestorePoints::default(),
            differing_settings: BTreeSet::new(),
            held_features: 0,
        }
    }
}

impl ObservedCluster {
    pub(super) fn write(&self, scrape: &mut Scrape) {
        scrape.single("lockgate_cluster_brokers", "Registered brokers, as seen by this broker", self.brokers);
        scrape.single(
            "lockgate_cluster_controller",
            "1 when this broker is the controller",
            u8::from(self.is_controller),
        );
        scrape.single(
            "lockgate_cluster_clock_skew_seconds",
            "How far the cluster's time is ahead of this broker's clock",
            self.skew_seconds,
        );
        scrape.single(
            "lockgate_catalog_trusted",
            "1 while this broker's catalog lease from the controller is valid",
            u8::from(self.catalog_trusted),
        );
        scrape.single(
            "lockgate_cluster_shards_unserved",
            "Shards that no broker serves, as seen by the controller; 0 on other brokers",
            self.unserved_shards,
        );

        scrape.by_label(
            "lockgate_setting_differs",
            "1 for each cluster-wide setting that differs between brokers",
            "setting",
            self.differing_settings.iter().map(|setting| (setting, 1)),
        );
        scrape.single("lockgate_features_held", "Formats that wait for lockgate cluster finalize", self.held_features);

        for gauge in DAMAGE_GAUGES {
            scrape.single(gauge.name, gauge.help, self.count_damage(gauge.kind));
        }

        self.write_journal(scrape);
        self.write_restore_points(scrape);
        self.write_shards(scrape);
        self.moves.write(scrape);
    }

    fn write_journal(&self, scrape: &mut Scrape) {
        scrape.single(
            "lockgate_journal_bytes",
            "Memory of the writes that this broker keeps as a journal member",
            self.journal_bytes,
        );
        scrape.single(
            "lockgate_journals_lost",
            "Journals that were given up, until lockgate cluster dismiss-loss",
            self.journals_lost,
        );
        scrape.by_label(
            "lockgate_shard_waits_for_journal",
            "1 for each shard that is offline until journal members return, as seen by the controller",
            "shard",
            self.waiting_shards.iter().map(|shard| (shard, 1)),
        );
        scrape.single(
            "lockgate_journal_folder_failures",
            "Failed writes to the journal folder since the start, and logs in it that could not be read",
            self.journal_folder_failures,
        );
    }

    fn write_restore_points(&self, scrape: &mut Scrape) {
        scrape.single(
            "lockgate_restore_points",
            "Usable restore points, as seen by the controller; 0 on other brokers",
            self.restore_points.count,
        );
        scrape.single(
            "lockgate_restore_point_age_seconds",
            "Age of the newest usable restore point, or else time since the controller has looked for one",
            self.restore_points.age_seconds,
        );
        scrape.single(
            "lockgate_restore_point_interval_seconds",
            "The controller's cluster.backup_interval_ms",
            self.restore_points.interval_seconds,
        );
        scrape.single(
            "lockgate_backup_copy_age_seconds",
            "Age of the restore point that was last copied, or else time since the controller has looked for one",
            self.restore_points.copy_age_seconds,
        );
        scrape.single(
            "lockgate_backup_copy_max_age_seconds",
            "The controller's cluster.backup_copy_max_age_ms",
            self.restore_points.copy_max_age_seconds,
        );
    }

    fn write_shards(&self, scrape: &mut Scrape) {
        scrape.single("lockgate_shards", "Shards that this broker serves", self.shards.len());

        let epochs = self.shards.iter().map(|it| (it.shard, it.epoch));
        scrape.by_label(
            "lockgate_shard_leader_epoch",
            "Leader epoch of a shard that this broker serves",
            "shard",
            epochs,
        );

        let leases = self.shards.iter().map(|it| (it.shard, seconds(it.lease_ms)));
        scrape.by_label(
            "lockgate_shard_lease_seconds",
            "Remaining time of this broker's read lease on a shard",
            "shard",
            leases,
        );

        let ages = self.shards.iter().map(|it| (it.shard, seconds(it.undurable_ms)));
        scrape.by_label(
            "lockgate_shard_undurable_seconds",
            "Age of the oldest write of a shard that is not durable yet",
            "shard",
            ages,
        );

        let kept_copies = self.shards.iter().filter_map(|it| Some((it.shard, it.journal_copies?.kept)));
        scrape.by_label(
            "lockgate_shard_journal_copies",
            "Brokers that have a write of a shard before it is acknowledged; with 1, the bucket acknowledges",
            "shard",
            kept_copies,
        );

        let wanted_copies = self.shards.iter().filter_map(|it| Some((it.shard, it.journal_copies?.wanted)));
        scrape.by_label(
            "lockgate_shard_journal_copies_wanted",
            "Journal copies of a shard that the cluster's brokers allow",
            "shard",
            wanted_copies,
        );
    }
}

fn seconds(ms: u64) -> f64 {
    ms as f64 / 1_000.0
}
