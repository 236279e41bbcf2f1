//! When a cluster of three brokers rises to the newest format.

use std::collections::BTreeMap;
use std::convert::Infallible;

use lockgate_catalog::CatalogRecord;
use lockgate_catalog::broker_settings::SettingsReport;
use lockgate_cluster_state::BrokerId;
use lockgate_common::format::Format;
use lockgate_extensions::JournalLoss;

use super::moves::set_view;
use super::test_broker::TestBroker;

#[derive(Clone, Copy, PartialEq)]
enum Features {
    Held,
    Released,
}

/// Stores the report of a broker of the view.
async fn report(broker: &TestBroker, id: BrokerId, format: Format, features: Features) {
    let cluster = &broker.services.cluster;
    let member = cluster.membership.view().expect("a cluster").brokers[&id].clone();
    let is_held = features == Features::Held;
    let report = SettingsReport {
        incarnation: member.incarnation.0,
        format: format.number(),
        features: 0,
        values: BTreeMap::from_iter(is_held.then(|| ("hold_features".to_owned(), "true".to_owned()))),
        written_out_defaults: BTreeMap::new(),
        listeners: Vec::new(),
    };
    let record = CatalogRecord::settings_of(&member.address, &report);
    cluster.catalog.change(|_| Ok::<_, Infallible>((vec![record.clone()], ()))).await.expect("stored");
}

/// Brokers 1 and 2 are upgraded, and broker 3 has not reported.
async fn upgrading(features: Features) -> TestBroker {
    let broker = TestBroker::new().await;
    broker.services.cluster.catalog.raise_format(Format::BASE).await.expect("raised");
    for id in [1, 2] {
        report(&broker, id, Format::NEWEST, features).await;
    }
    broker
}

async fn rises(broker: &TestBroker) -> bool {
    let cluster = &broker.services.cluster;
    cluster.raise_format_after_upgrade().await.expect("a working catalog");
    cluster.catalog.image().has_format(Format::NEWEST)
}

#[tokio::test]
async fn format_rises_when_the_last_broker_supports_it() {
    let broker = upgrading(Features::Released).await;
    assert!(!rises(&broker).await, "without its report");
    report(&broker, 3, Format::BASE, Features::Released).await;
    assert!(!rises(&broker).await, "before its upgrade");
    report(&broker, 3, Format::NEWEST, Features::Released).await;
    assert!(rises(&broker).await);
}

#[tokio::test]
async fn stopped_broker_keeps_the_format_until_a_journal_is_lost() {
    let broker = upgrading(Features::Released).await;
    let cluster = &broker.services.cluster;
    let loss = JournalLoss { shard: 1, epoch: 2, accepted_ms: 3, members: Vec::new(), had_copy: false };
    report(&broker, 3, Format::BASE, Features::Released).await;
    assert!(!cluster.store_journal_loss(&loss).await.expect("a working catalog"));

    set_view(&broker, |view| view.brokers.retain(|id, _| *id != 3));
    assert!(!rises(&broker).await);
    assert!(cluster.store_journal_loss(&loss).await.expect("a working catalog"));
    assert!(cluster.catalog.image().has_format(Format::JournalLosses));
}

#[tokio::test]
async fn held_format_waits_until_the_upgrade_is_finalized() {
    let broker = upgrading(Features::Held).await;
    let cluster = &broker.services.cluster;
    let refusal = cluster.finalize().await.expect_err("a broker has not reported").reason;
    assert!(refusal.contains("broker 3"), "{refusal}");

    report(&broker, 3, Format::NEWEST, Features::Released).await;
    assert!(!rises(&broker).await);
    assert_eq!(cluster.held_formats(), [Format::NEWEST.name()]);

    assert_eq!(cluster.finalize().await, Ok(vec![Format::NEWEST.name().to_owned()]));
    assert!(cluster.catalog.image().has_format(Format::NEWEST) && cluster.held_formats().is_empty());
    assert_eq!(cluster.finalize().await, Ok(Vec::new()));
}
