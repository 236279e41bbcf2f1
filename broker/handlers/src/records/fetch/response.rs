//! Ends a fetch: charges the quota, updates the session, and builds the response.
//!
//! A partition is *unfinished* unless the fetch has found it at its end. The next fetch reads the unfinished
//! partitions, and subscriptions tell it which of the others have changed.

use lockgate_protocol::fetch::{FetchResponse, FetchedPartition, FetchedTopic, NodeEndpoint};
use lockgate_services::clients::fetch_sessions::{FetchKey, SentOffsets, Subscriptions};
use lockgate_services::usage::Direction;

use super::{FetchReader, QUOTA_KEY, ReadResult, is_empty};

struct ResponseContent {
    topics: Vec<FetchedTopic>,
    /// The brokers that are named as new leaders.
    leader_ids: Vec<i32>,
    record_bytes: u64,
}

impl FetchReader<'_> {
    pub(super) fn into_response(mut self, result: ReadResult, subscriptions: Subscriptions) -> FetchResponse {
        let quotas = &self.services.clients.quotas;
        let mut throttle_time_ms = 0;
        if quotas.is_set(QUOTA_KEY) {
            // Other connections of the same client may have used up the quota during the wait. The records are then withheld.
            throttle_time_ms = quotas.debt_ms(QUOTA_KEY, self.context.client());
            if throttle_time_ms > 0 && result.bytes > 0 {
                let principal = &self.context.session.principal;
                // The client never gets the first response of a new session, so such a session is ended.
                let session_id = self.services.clients.fetch_sessions.end_if_new(&self.plan, principal);
                return FetchResponse { throttle_time_ms, session_id, ..FetchResponse::default() };
            }
            throttle_time_ms = quotas.charge(QUOTA_KEY, self.context.client(), result.bytes as f64);
        }

        let has_session = self.plan.session_id != 0;
        let ResponseContent { topics, leader_ids, record_bytes } = if has_session {
            self.build_content_and_update_session(result, subscriptions)
        } else {
            self.build_content(result.partitions)
        };

        if let Some(traffic) = self.services.metrics.zone_traffic()
            && let Some(client) = &self.client_zone
        {
            traffic.count_fetched(client, record_bytes);
        }

        FetchResponse {
            throttle_time_ms,
            session_id: self.plan.session_id,
            topics,
            leaders: self.leader_endpoints(leader_ids),
            ..FetchResponse::default()
        }
    }

    /// Like [`Self::build_content`], and stores the unfinished partitions and the subscriptions in the session, for its next fetch.
    fn build_content_and_update_session(
        &mut self,
        result: ReadResult,
        mut subscriptions: Subscriptions,
    ) -> ResponseContent {
        let unfinished_keys = self.unfinished_partitions(&result).collect();
        self.subscribe(&result, &mut subscriptions);

        let content = self.build_content(result.partitions);
        self.services.clients.fetch_sessions.record_response(&self.plan, unfinished_keys, subscriptions);
        content
    }

    /// Groups the partitions by topic. Also counts their bytes in the metrics, and notes in the plan which offsets the client is told.
    fn build_content(&mut self, partitions: Vec<FetchedPartition>) -> ResponseContent {
        let mut topics: Vec<FetchedTopic> = Vec::new();
        let mut leader_ids = Vec::new();
        let mut record_bytes = 0;
        for (at, fetched) in partitions.into_iter().enumerate() {
            let offsets = (fetched.error_code == 0)
                .then_some(SentOffsets { high_watermark: fetched.high_watermark, log_start: fetched.log_start });
            let position = &mut self.plan.partitions[at];
            let client_knows_offsets = position.last_sent == offsets;
            position.last_sent = offsets;

            // A session leaves out the partitions about which there is nothing new to say.
            if self.plan.incremental && is_empty(&fetched) && client_knows_offsets {
                continue;
            }

            if let Some(leader) = fetched.current_leader {
                leader_ids.push(leader.node_id);
            }
            if !fetched.records.is_empty() {
                self.count_sent(at, fetched.records.len());
                record_bytes += fetched.records.len() as u64;
            }

            let key = self.key(at);
            match topics.last_mut() {
                Some(topic) if topic.id == key.id && topic.name == key.name => topic.partitions.push(fetched),
                _ => topics.push(FetchedTopic { name: key.name.clone(), id: key.id, partitions: vec![fetched] }),
            }
        }
        ResponseContent { topics, leader_ids, record_bytes }
    }

    /// The partitions that the session's next fetch reads. The list starts after the last partition that has returned records, and
    /// wraps around, so that no partition starves.
    fn unfinished_partitions(&self, result: &ReadResult) -> impl Iterator<Item = FetchKey> {
        let count = result.partitions.len();
        let first = result.last_served_position.map_or(0, |at| at + 1);
        (first..count)
            .chain(0..first)
            .filter(|at| !self.is_at_end(*at, &result.partitions[*at]))
            .map(|at| self.key(at).clone())
    }

    fn count_sent(&self, at: usize, bytes: usize) {
        if let Ok(partition) = &self.partitions[at] {
            partition.count_sent(bytes);
        }
        if let Some(topic) = &self.topics[at] {
            self.services.metrics.count_fetched(topic.name.as_str(), bytes as u64);
            self.services.traffic_meter().count(&self.context.session, topic.id, Direction::Fetched, bytes as u64);
        }
    }

    fn leader_endpoints(&self, leaders: Vec<i32>) -> Vec<NodeEndpoint> {
        self.context
            .nodes(&self.services.cluster.membership, leaders)
            .into_iter()
            .map(|node| NodeEndpoint { node_id: node.id, host: node.host, port: node.port, rack: node.rack })
            .collect()
    }
}
