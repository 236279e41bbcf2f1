//! `--size`: the brokers' machines, the limits that fit them, and what they cost.

use clap::ValueEnum;
use serde::Serialize;

use super::Cloud;

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum, Serialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum Size {
    /// Machines with 1 GiB or more, burstable in most clouds
    Small,
    /// Machines with 4 GiB, burstable in most clouds
    Medium,
    /// Two cores and 8 GiB, and topics that leave the journal while the bucket is cheaper
    Large,
}

/// What the templates need to know of a size. Costs are list prices for a month in the cloud's cheapest US region ($).
#[derive(Serialize)]
pub(super) struct SizeChoice {
    name: Size,
    machine_type: &'static str,
    /// Lines for the module's `settings`.
    settings: Vec<String>,
    costs: Vec<(&'static str, u32)>,
    total: u32,
}

struct Machine {
    machine_type: &'static str,
    monthly_price: u32,
}

/// The machine of one size in one cloud, for each architecture.
struct Machines {
    x86: Machine,
    arm: Machine,
}

fn machine(machine_type: &'static str, monthly_price: u32) -> Machine {
    Machine { machine_type, monthly_price }
}

impl Size {
    pub(super) fn choice(self, cloud: Cloud, is_arm: bool) -> SizeChoice {
        let Machines { x86, arm } = self.machines(cloud);
        let Machine { machine_type, monthly_price } = if is_arm { arm } else { x86 };

        let others: &[_] = match cloud {
            Cloud::Aws => {
                &[("disks and public addresses", 15), ("load balancer", 16), ("jump host", 12), ("key and alarms", 1)]
            }
            Cloud::Azure => &[("disks", 6), ("load balancer", 18), ("jump host", 50), ("private endpoint", 8)],
            Cloud::Gcp => &[("disks", 5), ("load balancer", 18), ("jump host", 11)],
        };
        let mut costs = vec![("three brokers", 3 * monthly_price)];
        costs.extend_from_slice(others);
        costs.push(("bucket, with its restore points", 11));
        let total = costs.iter().map(|(_, cost)| cost).sum();

        SizeChoice { name: self, machine_type, settings: self.setting_lines(), costs, total }
    }

    /// The settings as lines of HCL, with quoted names and aligned equals signs.
    fn setting_lines(self) -> Vec<String> {
        let quoted: Vec<_> = self.settings().iter().map(|(name, value)| (format!("{name:?}"), value)).collect();
        let width = quoted.iter().map(|(name, _)| name.len()).max().unwrap_or(0);
        quoted.iter().map(|(name, value)| format!("{name:width$} = {value}")).collect()
    }

    fn machines(self, cloud: Cloud) -> Machines {
        match (cloud, self) {
            (Cloud::Aws, Self::Small) => Machines { x86: machine("t3.micro", 7), arm: machine("t4g.micro", 6) },
            (Cloud::Aws, Self::Medium) => Machines { x86: machine("t3.medium", 30), arm: machine("t4g.medium", 24) },
            (Cloud::Aws, Self::Large) => Machines { x86: machine("m6a.large", 62), arm: machine("m6g.large", 55) },
            // New subscriptions often have no quota for the burstable family Basv2. The prices of the F sizes are estimates.
            (Cloud::Azure, Self::Small) => {
                Machines { x86: machine("Standard_F1als_v7", 44), arm: machine("Standard_B2pts_v2", 6) }
            }
            (Cloud::Azure, Self::Medium) => {
                Machines { x86: machine("Standard_F1as_v7", 49), arm: machine("Standard_B2pls_v2", 24) }
            }
            (Cloud::Azure, Self::Large) => {
                Machines { x86: machine("Standard_D2as_v5", 62), arm: machine("Standard_D2ps_v5", 55) }
            }
            // Google has no burstable ARM machines.
            (Cloud::Gcp, Self::Small) => Machines { x86: machine("e2-micro", 6), arm: machine("c4a-standard-1", 32) },
            (Cloud::Gcp, Self::Medium) => {
                Machines { x86: machine("e2-medium", 24), arm: machine("c4a-standard-1", 32) }
            }
            (Cloud::Gcp, Self::Large) => {
                Machines { x86: machine("n2d-standard-2", 61), arm: machine("c4a-standard-2", 65) }
            }
        }
    }

    fn settings(self) -> &'static [(&'static str, u64)] {
        match self {
            Self::Small => &[
                ("worker_threads", 1),
                ("cluster.cache_bytes", 32 << 20),
                ("cluster.buffer_bytes", 96 << 20),
                ("cluster.journal_bytes", 48 << 20),
                ("limits.request_bytes", 16 << 20),
                ("limits.in_flight_bytes", 64 << 20),
            ],
            // The baseline of burstable machines is less than one core.
            Self::Medium => &[("worker_threads", 1)],
            // In this interval, a partition with 0.5 MiB/s gets enough for a data object, which is never merged.
            Self::Large => &[("cluster.cache_bytes", 1 << 30), ("cluster.flush_interval_ms", 250)],
        }
    }
}
