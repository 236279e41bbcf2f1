//! Random faults and their ends.

use rand::Rng as _;

use super::cluster::{NetworkConditions, ScenarioAction, SimulatedCluster};

const YEAR_MS: i64 = 365 * 86_400_000;

impl SimulatedCluster {
    pub(super) fn perform(&mut self, action: ScenarioAction) {
        if !matches!(action, ScenarioAction::Work) {
            self.trace_event(|| format!("==== {action:?}"));
        }
        match action {
            ScenarioAction::Work => {
                self.work();
                let after = self.conditions.work_ms;
                self.schedule(after, ScenarioAction::Work);
            }
            ScenarioAction::Kill(host) => self.kill(host),
            ScenarioAction::Vanish(host) => self.hosts[host].kill(),
            ScenarioAction::Suspect { by, of } => {
                if self.hosts[by].is_running() {
                    self.event(by, super::super::Event::PeerSuspected { address: self.hosts[of].address.clone() });
                }
            }
            ScenarioAction::Start(host) => self.start(host),
            ScenarioAction::Pause(host) => self.hosts[host].paused = self.hosts[host].node.is_some(),
            ScenarioAction::Suspend(host) => {
                if self.hosts[host].node.is_some() && !self.hosts[host].paused {
                    self.hosts[host].paused = true;
                    let time = self.time;
                    self.hosts[host].freeze_clock(time);
                }
            }
            ScenarioAction::Resume(host) => self.resume(host),
            ScenarioAction::Disconnect { from, to } => self.disconnected[from][to] = from != to,
            ScenarioAction::Reconnect { from, to } => self.disconnected[from][to] = false,
            // The clock of a suspended machine cannot be set.
            ScenarioAction::ShiftWallClock(host, _) | ScenarioAction::CorrectWallClock(host)
                if self.hosts[host].suspended_at.is_some() =>
            {
                self.schedule(500, action)
            }
            ScenarioAction::ShiftWallClock(host, ms) => self.hosts[host].wall_offset_ms += ms,
            ScenarioAction::CorrectWallClock(host) => self.hosts[host].wall_offset_ms = 0,
            ScenarioAction::ShiftMonotonicClock(host, ms) => self.hosts[host].monotonic_offset_ms += ms as i64,
            ScenarioAction::SlowBucket(factor) => {
                self.conditions.bucket_ms = NetworkConditions::default().bucket_ms * factor
            }
            ScenarioAction::BucketTimeouts(per_mille) => self.conditions.timeouts = per_mille,
            ScenarioAction::StallCatalog(host, catalog_stalled) => self.hosts[host].catalog_stalled = catalog_stalled,
            ScenarioAction::Drain(host) => {
                self.hosts[host].draining = self.hosts[host].node.is_some();
                if self.hosts[host].node.is_some() {
                    self.event(host, super::super::Event::Drain);
                }
            }
            ScenarioAction::Stop(host) => {
                if self.hosts[host].node.is_some() {
                    self.event(host, super::super::Event::Stop);
                }
                self.kill(host);
            }
            ScenarioAction::Heal => self.heal(),
        }
    }

    fn heal(&mut self) {
        self.conditions = NetworkConditions::default();
        for cut in self.disconnected.iter_mut().flatten() {
            *cut = false;
        }
        for host in 0..self.hosts.len() {
            self.hosts[host].catalog_stalled = false;
            self.schedule(300, ScenarioAction::CorrectWallClock(host));
            if self.hosts[host].draining {
                self.perform(ScenarioAction::Stop(host));
            }
            if self.hosts[host].paused {
                self.resume(host);
            }
            self.schedule(600, ScenarioAction::Start(host));
        }
    }

    pub(super) fn plan_faults(&mut self, from: u64, until: u64) {
        let mut at = from;
        while at < until {
            self.plan_fault(at);
            at += self.random.random_range(100..4_000);
        }
    }

    /// Plans suspicions of any broker, by one other or by all.
    pub(super) fn plan_suspicions(&mut self, until: u64) {
        let mut at = 0;
        let hosts = self.hosts.len();
        while at < until {
            let one = self.random.random_range(0..2 * hosts);
            let of = self.random.random_range(0..hosts);
            for by in (0..hosts).filter(|by| one >= hosts || *by == one) {
                self.schedule(at, ScenarioAction::Suspect { by, of });
            }
            at += self.random.random_range(10..3_000);
        }
    }

    fn plan_fault(&mut self, at: u64) {
        let hosts = self.hosts.len();
        let host = self.random.random_range(0..hosts);
        let other = self.random.random_range(0..=hosts);
        let lasts = match self.random.random_range(0..3) {
            0 => self.random.random_range(200..2_000),
            1 => self.random.random_range(2_000..9_000),
            _ => self.random.random_range(9_000..30_000),
        };
        let (begin, end): (Vec<ScenarioAction>, Vec<ScenarioAction>) = match self.random.random_range(0..20) {
            0 => (vec![ScenarioAction::Kill(host)], vec![ScenarioAction::Start(host)]),
            1 | 2 => (vec![ScenarioAction::Pause(host)], vec![ScenarioAction::Resume(host)]),
            3 => (vec![ScenarioAction::Suspend(host)], vec![ScenarioAction::Resume(host)]),
            4 | 5 => (
                vec![ScenarioAction::Disconnect { from: host, to: other }],
                vec![ScenarioAction::Reconnect { from: host, to: other }],
            ),
            6 => (
                vec![ScenarioAction::Disconnect { from: other, to: host }],
                vec![ScenarioAction::Reconnect { from: other, to: host }],
            ),
            7 => self.both_ways(&[(host, other)]),
            8 => self.both_ways(&[(host, hosts)]),
            9 => {
                let others: Vec<_> = (0..hosts).map(|other| (host, other)).collect();
                self.both_ways(&others)
            }
            10 => {
                let split = self.random.random_range(1..hosts);
                let pairs: Vec<_> = (0..split).flat_map(|a| (split..hosts).map(move |b| (a, b))).collect();
                self.both_ways(&pairs)
            }
            11 => {
                let ms = [30_000, -30_000, YEAR_MS, -YEAR_MS, 2_000][self.random.random_range(0..5)];
                (vec![ScenarioAction::ShiftWallClock(host, ms)], vec![ScenarioAction::CorrectWallClock(host)])
            }
            12 => (vec![ScenarioAction::ShiftMonotonicClock(host, 30_000)], vec![]),
            13 => {
                (vec![ScenarioAction::SlowBucket(self.random.random_range(5..40))], vec![ScenarioAction::SlowBucket(1)])
            }
            14 => (
                vec![ScenarioAction::BucketTimeouts(self.random.random_range(10..300))],
                vec![ScenarioAction::BucketTimeouts(0)],
            ),
            15 => (vec![ScenarioAction::StallCatalog(host, true)], vec![ScenarioAction::StallCatalog(host, false)]),
            // A new process that can only send, or only receive.
            16 => {
                let sends = self.random.random_bool(0.5);
                let ways = (0..hosts).map(|other| if sends { (other, host) } else { (host, other) });
                let cuts = ways.clone().map(|(from, to)| ScenarioAction::Disconnect { from, to });
                let begin = cuts.chain([ScenarioAction::Kill(host), ScenarioAction::Start(host)]).collect();
                (begin, ways.map(|(from, to)| ScenarioAction::Reconnect { from, to }).collect())
            }
            17 => (vec![ScenarioAction::Vanish(host)], vec![ScenarioAction::Start(host)]),
            // A firewall that refuses connections, perhaps also those to the bucket.
            18 => {
                let others: Vec<_> = (0..hosts + other % 2).map(|other| (host, other)).collect();
                let (mut begin, end) = self.both_ways(&others);
                begin.extend((0..hosts).map(|by| ScenarioAction::Suspect { by, of: host }));
                (begin, end)
            }
            _ => match self.random.random_range(0..2) {
                0 => (vec![ScenarioAction::Drain(host)], vec![ScenarioAction::Stop(host), ScenarioAction::Start(host)]),
                _ => (vec![ScenarioAction::Stop(host)], vec![ScenarioAction::Start(host)]),
            },
        };
        for action in begin {
            self.schedule(at, action);
        }
        for (delay, action) in (0..).zip(end) {
            self.schedule(at + lasts + delay * 600, action);
        }
    }

    fn both_ways(&self, pairs: &[(usize, usize)]) -> (Vec<ScenarioAction>, Vec<ScenarioAction>) {
        let ways: Vec<_> = pairs.iter().flat_map(|&(a, b)| [(a, b), (b, a)]).collect();
        let cut = ways.iter().map(|&(from, to)| ScenarioAction::Disconnect { from, to }).collect();
        (cut, ways.iter().map(|&(from, to)| ScenarioAction::Reconnect { from, to }).collect())
    }
}
