//! Checks for a healthy cluster.

use std::collections::BTreeSet;

use super::cluster::SimulatedCluster;

impl SimulatedCluster {
    /// What is wrong with the cluster, although no fault is left; `None` if it is healthy.
    pub(super) fn health_problem(&mut self) -> Option<String> {
        let controller_epoch: Vec<(usize, u64)> =
            self.hosts.iter().filter_map(|host| Some((host.index, host.node.as_ref()?.controller_epoch()?))).collect();
        let newest = self.bucket.controllers.keys().next_back().copied();
        let [(controller, epoch)] = controller_epoch[..] else {
            return Some(format!("controllers: {controller_epoch:?}"));
        };
        if Some(epoch) != newest {
            return Some(format!("host {controller} is controller in epoch {epoch}, the newest object is {newest:?}"));
        }
        self.registration_problem(controller).or_else(|| self.ownership_problem(controller))
    }

    fn registration_problem(&self, controller: usize) -> Option<String> {
        let view = self.hosts[controller].node.as_ref()?.view().clone();
        let mut ids = BTreeSet::new();
        for host in &self.hosts {
            let Some(node) = &host.node else { continue };
            let now = host.now(self.time);
            let Some(id) = node.id().filter(|_| node.has_lease(now)) else {
                return Some(format!("host {} is not registered, or has no lease", host.index));
            };
            if !ids.insert(id) || view.brokers.get(&id).is_none_or(|broker| broker.address != host.address) {
                return Some(format!("id {id} of host {} is not its own: {view:?}", host.index));
            }
            if node.view() != &view {
                return Some(format!("host {} has a different view", host.index));
            }
        }
        (ids.len() != view.brokers.len()).then(|| "stopped brokers are still registered".to_owned())
    }

    fn ownership_problem(&mut self, controller: usize) -> Option<String> {
        let view = self.hosts[controller].node.as_ref()?.view().clone();
        for shard in 0..=self.data_shards {
            let time = self.time;
            let stored = self.bucket.shard(shard).epoch;
            let owners: Vec<(usize, u64)> = self
                .hosts
                .iter_mut()
                .filter_map(|host| {
                    let now = host.now(time);
                    host.node.as_ref().filter(|node| node.may_read(shard, now))?;
                    let index = host.index;
                    host.served(shard).map(|handle| (index, handle.epoch))
                })
                .collect();
            let [(owner, epoch)] = owners[..] else { return Some(format!("shard {shard} is served by {owners:?}")) };
            let shown = view.shards.get(&shard).is_some_and(|shown| {
                shown.epoch == epoch
                    && view.brokers.get(&shown.owner).is_some_and(|broker| broker.address == self.hosts[owner].address)
            });
            if epoch != stored || (shard != 0 && !shown) {
                return Some(format!(
                    "shard {shard}: host {owner} in {epoch}, stored {stored}, shown {:?}",
                    view.shards.get(&shard)
                ));
            }
        }
        None
    }
}
