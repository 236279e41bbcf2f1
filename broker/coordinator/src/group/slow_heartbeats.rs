//! Decides where a heartbeat runs that may compute an assignment.
//!
//! Its work is estimated in *items*, of about a microsecond each: the topics and partitions that the group will subscribe to.
//!
//! | The heartbeat | runs | waits for |
//! |---|---|---|
//! | has few items, and its group is small | on the async worker | its group |
//! | has about as many items as its group holds already | off the workers | its group |
//! | has many more | off the workers | its group, and other groups that grow |
//!
//! The last kind needs memory that no limit counts until its work is done, so only a few of them run at the same time.

use lockgate_catalog::CatalogImage;
use lockgate_common::tasks::{off_worker, off_worker_if};

use super::coordinator::{GroupCoordinator, GroupEntry};
use super::limits::{ASSIGNED_ITEM_BYTES, MAX_QUICK_ITEMS};
use super::lock::Turn;
use super::offsets::SubscribedTopics;
use super::state::{Group, GroupKind};
use crate::runtime::Requester;

/// The assignors look at each pair of a member and a subscribed topic, which is this much quicker than assigning a partition.
const SUBSCRIPTIONS_PER_ITEM: usize = 16;

impl GroupCoordinator {
    /// Calls `apply` for a heartbeat that subscribes to `topics`, besides those that its group subscribes to.
    pub(super) async fn run_heartbeat<T>(
        &self,
        requester: &Requester,
        entry: &GroupEntry,
        mut turn: Turn<'_>,
        topics: &[&str],
        apply: impl FnOnce() -> T,
    ) -> T {
        let is_large = entry.size().is_large() || topics.len() > MAX_QUICK_ITEMS;
        if is_large {
            turn.hold().await;
        }

        let image = self.catalog.image();
        let (items, held_items) = off_worker_if(is_large, || {
            let group = entry.lock();
            let items = subscribed_items(&group, topics.len(), &image) + topic_items(topics.iter().copied(), &image);
            (items, group.size().member_bytes / ASSIGNED_ITEM_BYTES)
        });
        if !is_large && items <= MAX_QUICK_ITEMS {
            return apply();
        }

        turn.hold().await;
        // A topic counts twice if both the heartbeat and its group subscribe to it, and half an item of memory holds its name.
        if items <= 3 * held_items + MAX_QUICK_ITEMS {
            return off_worker(apply);
        }
        self.growing_group_queue.run(&requester.principal, apply).await
    }
}

/// `added_topics` counts the topics of the heartbeat. If a regular expression has matched them, all members may get them.
fn subscribed_items(group: &Group, added_topics: usize, image: &CatalogImage) -> usize {
    let subscriptions = match &group.kind {
        GroupKind::Consumer(consumer) => consumer.subscription_count() + consumer.len() * added_topics,
        // Their memory counts each subscription.
        GroupKind::Classic(_) | GroupKind::Share(_) | GroupKind::Streams(_) => 0,
    };
    let items = match group.subscribed() {
        SubscribedTopics::Topics(topics) => topic_items(topics.iter().map(|name| &**name), image),
        // Such a group cannot move to a protocol in which the coordinator assigns.
        SubscribedTopics::Unknown => 0,
    };
    items + subscriptions / SUBSCRIPTIONS_PER_ITEM
}

fn topic_items<'a>(names: impl Iterator<Item = &'a str>, image: &CatalogImage) -> usize {
    names.map(|name| 1 + image.topic(name).map_or(0, |topic| topic.partitions as usize)).sum()
}
