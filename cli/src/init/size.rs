//! `--size`: the brokers' machines, the limits that fit them, and what they cost.
//!
//! The module `presets` applies a size. This file describes it for the project's README.

use clap::ValueEnum;
use serde::Serialize;

use super::Cloud;
use super::release::{AMD64, ARM64};

const MIB: u64 = 1 << 20;
/// The machine types and settings of each size.
const SIZES: &str = include_str!("../../../terraform/modules/presets/sizes.json");

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum, Serialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum Size {
    /// Machines with 1 GiB or more, burstable in most clouds
    Small,
    /// Machines with 4 GiB, burstable in most clouds
    Medium,
    /// Two cores and 8 GiB, and topics that leave the journal if they are too large for its disks or cheaper without it
    Large,
}

/// A size's values for the templates. Costs are monthly list prices in dollars, in the cloud's cheapest US region.
#[derive(Serialize)]
pub(super) struct SizeChoice {
    name: Size,
    machine_type: String,
    load_mib_per_second: u64,
    /// `None` in a cloud without a journal.
    journal_mib_per_second: Option<u64>,
    /// The rows of the README's table of costs: an item and its cost.
    costs: Vec<(&'static str, u32)>,
    total: u32,
}

impl Size {
    pub(super) fn choice(self, cloud: Cloud, is_arm: bool) -> SizeChoice {
        let machine_type = self.machine_type(cloud, is_arm);

        let other_costs: &[_] = match cloud {
            Cloud::Aws => {
                &[("disks and public addresses", 15), ("load balancer", 16), ("jump host", 12), ("key and alarms", 1)]
            }
            Cloud::Azure => &[("disks", 7), ("load balancer", 18), ("jump host", 50), ("private endpoint", 8)],
            Cloud::Gcp => &[("disks", 5), ("load balancer", 18), ("jump host", 11)],
        };
        let mut costs = vec![("three brokers", 3 * monthly_price(&machine_type))];
        costs.extend_from_slice(other_costs);
        costs.push(("bucket, with its restore points", 11));
        let total = costs.iter().map(|(_, cost)| cost).sum();

        SizeChoice {
            name: self,
            machine_type,
            load_mib_per_second: self.intended_load_mib_per_second(),
            journal_mib_per_second: self.journal_mib_per_second(cloud),
            costs,
            total,
        }
    }

    fn intended_load_mib_per_second(self) -> u64 {
        match self {
            Self::Small => 3,
            Self::Medium => 10,
            Self::Large => 50,
        }
    }

    /// The load that three brokers sustain in the journal, where each disk takes all of it. It is half of the disk's
    /// throughput, which leaves room for preallocation and for padding to whole blocks.
    fn journal_mib_per_second(self, cloud: Cloud) -> Option<u64> {
        let disk_bytes_per_second = match (cloud, self) {
            // These are the machines' baselines for EBS, which are lower than that of gp3.
            (Cloud::Aws, Self::Small) => 10_800_000,
            (Cloud::Aws, Self::Medium) => 43_300_000,
            (Cloud::Aws, Self::Large) => 78_700_000,
            // A Standard SSD is slower than all of these machines.
            (Cloud::Azure, _) => 60_000_000,
            // Google's groups of machines do not keep the disks.
            (Cloud::Gcp, _) => return None,
        };
        Some(disk_bytes_per_second / 2 / MIB)
    }

    fn machine_type(self, cloud: Cloud, is_arm: bool) -> String {
        let sizes: serde_json::Value = serde_json::from_str(SIZES).expect("the table of sizes is JSON");
        let size = self.to_possible_value().expect("each size has a name");
        let architecture = if is_arm { ARM64 } else { AMD64 };

        let machine_type = &sizes[size.get_name()]["machine_types"][cloud.folder()][architecture];
        machine_type.as_str().expect("each size has a type for each cloud and architecture").to_owned()
    }
}

/// The prices of Azure's F sizes are estimates.
fn monthly_price(machine_type: &str) -> u32 {
    match machine_type {
        "t4g.micro" | "Standard_B2pts_v2" | "e2-micro" => 6,
        "t3.micro" => 7,
        "t4g.medium" | "Standard_B2pls_v2" | "e2-medium" => 24,
        "t3.medium" => 30,
        "c4a-standard-1" => 32,
        "Standard_F1als_v7" => 44,
        "Standard_F1as_v7" => 49,
        "m6g.large" | "Standard_D2ps_v5" => 55,
        "n2d-standard-2" => 61,
        "m6a.large" | "Standard_D2as_v5" => 62,
        "c4a-standard-2" => 65,
        other => unreachable!("the table of sizes has {other}, which needs a price"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The module `presets` lets the topics of `large` leave the journal, and only those.
    #[test]
    fn each_size_has_a_price_and_only_large_outgrows_the_journal() {
        for &cloud in Cloud::value_variants() {
            for &size in Size::value_variants() {
                for choice in [size.choice(cloud, false), size.choice(cloud, true)] {
                    if let Some(limit) = choice.journal_mib_per_second {
                        assert_eq!(choice.load_mib_per_second > limit, size == Size::Large, "{cloud:?} {size:?}");
                    }
                }
            }
        }
    }
}
