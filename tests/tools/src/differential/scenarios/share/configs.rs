//! Defaults and bounds of the group configs.

use anyhow::Result;
use lockgate_harness::arguments::ApiVersion;

use crate::differential::Peer;
use crate::differential::scenarios::configs::{DELETE, GROUP, SET, change, describe};

const VALUES: [(&str, &[&str]); 11] = [
    ("share.session.timeout.ms", &["44999", "45000", "60000", "60001"]),
    ("share.heartbeat.interval.ms", &["4999", "5000", "15000", "15001"]),
    ("share.record.lock.duration.ms", &["14999", "15000", "60000", "60001"]),
    ("share.delivery.count.limit", &["1", "2", "10", "11", "many"]),
    ("share.partition.max.record.locks", &["99", "100", "4000", "4001"]),
    ("share.assignment.interval.ms", &["-1", "0", "15000", "15001"]),
    ("share.auto.offset.reset", &["earliest", "none", "by_duration:PT1H", "by_duration:-PT1H", "by_duration:soon"]),
    ("share.isolation.level", &["read_committed", "serializable"]),
    ("share.renew.acknowledge.enable", &["false", "perhaps"]),
    ("errors.deadletterqueue.topic.name", &["dlq.missing", "no-prefix", "__consumer_offsets", "_schemas", ""]),
    ("errors.deadletterqueue.copy.record.enable", &["true", "perhaps"]),
];

pub(in crate::differential) fn bounds(peer: &mut Peer) -> Result<()> {
    let group = peer.own("g");
    let names = VALUES.map(|(name, _)| name);
    peer.ask_once("defaults", &describe(GROUP, &group, Some(&names)).with_include_synonyms(true), ApiVersion(4))?;
    for (name, values) in VALUES {
        for value in values {
            peer.ask_once(
                &format!("{name}={value}"),
                &change(GROUP, &group, &[(name, SET, Some(*value))]),
                ApiVersion(1),
            )?;
        }
    }
    peer.ask_once("set", &describe(GROUP, &group, Some(&names)), ApiVersion(4))?;
    peer.ask_once("deleted", &change(GROUP, &group, &names.map(|name| (name, DELETE, None))), ApiVersion(1))
}
