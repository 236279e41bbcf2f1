//! Requests about many partitions, groups or transactional ids, each of which only one broker answers for.
//!
//! A *key* is one such partition or name. Its *route* is its leader or coordinator, or `None` for the bootstrap server.
//!
//! 1. Each key is sent along its cached route. A key without one goes to the bootstrap server, which is all that a single
//!    broker needs.
//! 2. The keys that went to the wrong broker are looked up together, and sent again.
//!
//! In each step a broker gets all of its keys at once, and the requests to all brokers are in flight together. So the number of
//! round trips depends neither on the number of keys nor on that of brokers.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard};
use std::time::{Duration, Instant};

use futures_util::future::join_all;
use kafka_protocol::messages::{FindCoordinatorRequest, FindCoordinatorResponse};
use kafka_protocol::protocol::Request;

use super::client::{Admin, Api, BrokerAddress};
use super::names::str_bytes;
use super::offsets::TopicPartition;
use crate::ErrorCode;
use crate::error::{BrokerError, Error, Result, check_code};

/// The pause between two requests to a coordinator that is not ready.
pub(super) const COORDINATOR_PAUSE: Duration = Duration::from_millis(200);
/// The most groups or transactional ids in a request. A response with their members or offsets may have megabytes.
pub(super) const MAX_COORDINATOR_KEYS: usize = 500;
/// The most partitions in a request. Even if each is of another topic with the longest name, a broker can still relay it.
pub(super) const MAX_PARTITION_KEYS: usize = 10_000;

const FIND_ONE_COORDINATOR: Api = Api::repeatable("FindCoordinator", 1..=3);
const FIND_COORDINATORS: Api = Api::repeatable("FindCoordinator", 4..=6);

pub(super) type KeyResults<K, T> = BTreeMap<K, Result<T>>;
type KeyRoutes<K> = BTreeMap<K, Option<BrokerAddress>>;
/// Reads the results from the response to a request about these keys.
type Decode<K, Response, T> = fn(&[K], Response) -> Result<KeyResults<K, T>>;

/// How to ask about keys `K` with a request `R`, which gives a `T` for each.
pub(super) struct KeyedCall<'a, K, R: Request, T> {
    pub(super) api: Api,
    /// More keys than this are divided among several requests.
    pub(super) max_keys: usize,
    pub(super) request_for: &'a (dyn Fn(&[K]) -> R + Sync),
    pub(super) decode: Decode<K, R::Response, T>,
}

#[derive(Clone, Copy)]
pub(super) enum CoordinatorKind {
    Group,
    Transaction,
}

impl CoordinatorKind {
    fn lookup_request(self) -> FindCoordinatorRequest {
        let key_type = match self {
            Self::Group => 0,
            Self::Transaction => 1,
        };
        FindCoordinatorRequest::default().with_key_type(key_type)
    }
}

/// The routes that an [`Admin`] has learned. A stale one costs a request, and is then replaced.
#[derive(Default)]
pub(super) struct Routes {
    pub(super) leaders: RouteCache<TopicPartition>,
    groups: RouteCache<String>,
    transactions: RouteCache<String>,
}

impl Routes {
    fn coordinators(&self, kind: CoordinatorKind) -> &RouteCache<String> {
        match kind {
            CoordinatorKind::Group => &self.groups,
            CoordinatorKind::Transaction => &self.transactions,
        }
    }
}

pub(super) struct RouteCache<K>(Mutex<BTreeMap<K, BrokerAddress>>);

impl<K> Default for RouteCache<K> {
    fn default() -> Self {
        Self(Mutex::new(BTreeMap::new()))
    }
}

impl<K: Ord + Clone> RouteCache<K> {
    fn lock(&self) -> MutexGuard<'_, BTreeMap<K, BrokerAddress>> {
        self.0.lock().expect("the lock is not poisoned")
    }

    pub(super) fn insert(&self, key: K, broker: BrokerAddress) {
        self.lock().insert(key, broker);
    }

    fn routes_of(&self, keys: &[K]) -> KeyRoutes<K> {
        let brokers = self.lock();
        keys.iter().map(|key| (key.clone(), brokers.get(key).cloned())).collect()
    }

    /// Keeps the routes along which a broker has answered for a key, and forgets the others.
    fn learn<T>(&self, routes: &KeyRoutes<K>, results: &KeyResults<K, T>) {
        let mut brokers = self.lock();
        for (key, route) in routes {
            let was_answered = results[key].as_ref().err().is_none_or(Error::is_not_found);
            match route {
                Some(broker) if was_answered => brokers.insert(key.clone(), broker.clone()),
                _ => brokers.remove(key),
            };
        }
    }
}

impl Admin {
    /// Asks the leaders of partitions. An unreachable leader fails only its own partitions.
    pub(super) async fn call_leaders<R: Request + Sync, T>(
        &self,
        call: &KeyedCall<'_, TopicPartition, R, T>,
        partitions: &[TopicPartition],
    ) -> Result<KeyResults<TopicPartition, T>> {
        let wrong_broker = ErrorCode::NotLeaderOrFollower;
        let cache = &self.shared.routes.leaders;
        let cached_routes = cache.routes_of(partitions);
        let mut results = self.call_along(call, &cached_routes, wrong_broker).await?;
        cache.learn(&cached_routes, &results);

        let misrouted_partitions = misrouted(&cached_routes, &results, wrong_broker);
        let mut routes = KeyRoutes::new();
        for (partition, leader) in self.look_up_leaders(&misrouted_partitions).await? {
            // Without a leader, or with the one that has just been unreachable, the first error stands.
            let route = leader.ok();
            let is_worth_trying = route != cached_routes[&partition] || has_code(&results[&partition], wrong_broker);
            if route.is_some() && is_worth_trying {
                routes.insert(partition, route);
            }
        }

        results.extend(self.call_along(call, &routes, wrong_broker).await?);
        cache.learn(&routes, &results);
        Ok(results)
    }

    /// Asks the coordinators of groups or transactional ids. Retries until the request timeout while a coordinator that had
    /// to be looked up is not ready, as when the first lookup makes a cluster create its internal topic.
    pub(super) async fn call_coordinators<R: Request + Sync, T>(
        &self,
        kind: CoordinatorKind,
        call: &KeyedCall<'_, String, R, T>,
        keys: &[String],
    ) -> Result<KeyResults<String, T>> {
        let wrong_broker = ErrorCode::NotCoordinator;
        let cache = self.shared.routes.coordinators(kind);
        // A change that fails along a stale route could not be repeated.
        let first_routes = if call.api.is_repeatable { cache.routes_of(keys) } else { bootstrap_routes(keys) };
        let mut results = self.call_along(call, &first_routes, wrong_broker).await?;
        cache.learn(&first_routes, &results);

        let deadline = Instant::now() + self.profile().request_timeout;
        let mut open_keys = misrouted(&first_routes, &results, wrong_broker);
        while !open_keys.is_empty() {
            let mut routes = KeyRoutes::new();
            for (key, coordinator) in self.look_up_coordinators(kind, &open_keys).await? {
                match coordinator {
                    Ok(broker) => {
                        routes.insert(key, Some(broker));
                    }
                    Err(error) => {
                        results.insert(key, Err(error));
                    }
                }
            }
            results.extend(self.call_along(call, &routes, wrong_broker).await?);
            cache.learn(&routes, &results);

            open_keys.retain(|key| is_coordinator_pending(&results[key]));
            if open_keys.is_empty() || Instant::now() >= deadline {
                break;
            }
            tokio::time::sleep(COORDINATOR_PAUSE).await;
        }
        Ok(results)
    }

    /// Sends a request about one group to its coordinator. `decode` has to fail with the group's error code.
    pub(super) async fn call_for_group<R: Request + Clone + Sync, T>(
        &self,
        group: &str,
        api: Api,
        request: &R,
        decode: Decode<String, R::Response, T>,
    ) -> Result<T> {
        let call = KeyedCall { api, max_keys: 1, request_for: &|_: &[String]| request.clone(), decode };
        let mut results = self.call_coordinators(CoordinatorKind::Group, &call, &[group.to_owned()]).await?;
        results.remove(group).expect("each key has a result")
    }

    async fn look_up_coordinators(
        &self,
        kind: CoordinatorKind,
        keys: &[String],
    ) -> Result<KeyResults<String, BrokerAddress>> {
        let batched_request = |keys: &[String]| {
            kind.lookup_request().with_coordinator_keys(keys.iter().map(|key| str_bytes(key)).collect())
        };
        let single_request = |keys: &[String]| kind.lookup_request().with_key(str_bytes(&keys[0]));

        let call = if self.supports(FindCoordinatorRequest::KEY, FIND_COORDINATORS).await? {
            KeyedCall {
                api: FIND_COORDINATORS,
                max_keys: MAX_COORDINATOR_KEYS,
                request_for: &batched_request,
                decode: decode_coordinators,
            }
        } else {
            KeyedCall {
                api: FIND_ONE_COORDINATOR,
                max_keys: 1,
                request_for: &single_request,
                decode: decode_coordinator,
            }
        };
        self.call_along(&call, &bootstrap_routes(keys), ErrorCode::CoordinatorNotAvailable).await
    }

    /// Sends each key along its route, and returns a result for exactly these keys.
    /// Fails if a request to the bootstrap server fails as a whole.
    async fn call_along<K: Ord + Clone, R: Request + Sync, T>(
        &self,
        call: &KeyedCall<'_, K, R, T>,
        routes: &KeyRoutes<K>,
        error_if_omitted: ErrorCode,
    ) -> Result<KeyResults<K, T>> {
        let mut keys_by_route: BTreeMap<Option<BrokerAddress>, Vec<K>> = BTreeMap::new();
        for (key, route) in routes {
            keys_by_route.entry(route.clone()).or_default().push(key.clone());
        }

        let mut requests = Vec::new();
        for (route, keys) in &keys_by_route {
            for chunk in keys.chunks(call.max_keys) {
                requests.push(self.call_with_keys(call, route.as_ref(), chunk, error_if_omitted));
            }
        }

        let mut results = KeyResults::new();
        for chunk_results in join_all(requests).await {
            results.extend(chunk_results?);
        }
        Ok(results)
    }

    /// One request of [`Self::call_along`].
    async fn call_with_keys<K: Ord + Clone, R: Request + Sync, T>(
        &self,
        call: &KeyedCall<'_, K, R, T>,
        route: Option<&BrokerAddress>,
        keys: &[K],
        error_if_omitted: ErrorCode,
    ) -> Result<KeyResults<K, T>> {
        let request = (call.request_for)(keys);
        let response = self.call_one_of_all(route, call.api, &request).await;
        let mut decoded = match response.and_then(|response| (call.decode)(keys, response)) {
            Ok(decoded) => decoded,
            Err(error) if route.is_none() => return Err(error),
            Err(error) => keys.iter().map(|key| (key.clone(), Err(error.clone()))).collect(),
        };

        let mut results = KeyResults::new();
        for key in keys {
            let result =
                decoded.remove(key).unwrap_or(Err(BrokerError { code: error_if_omitted, message: None }.into()));
            results.insert(key.clone(), result);
        }
        Ok(results)
    }
}

/// The results of a request whose only key has this result.
pub(super) fn result_of_only<T>(keys: &[String], result: Result<T>) -> Result<KeyResults<String, T>> {
    Ok(KeyResults::from([(keys[0].clone(), result)]))
}

fn bootstrap_routes(keys: &[String]) -> KeyRoutes<String> {
    keys.iter().map(|key| (key.clone(), None)).collect()
}

/// The keys that a broker has refused as those of another one, and those whose cached broker may be gone.
fn misrouted<K: Ord + Clone, T>(routes: &KeyRoutes<K>, results: &KeyResults<K, T>, wrong_broker: ErrorCode) -> Vec<K> {
    let mut keys = Vec::new();
    for (key, route) in routes {
        let result = &results[key];
        let may_be_stale = route.is_some() && result.as_ref().is_err_and(Error::is_transient);
        if may_be_stale || has_code(result, wrong_broker) {
            keys.push(key.clone());
        }
    }
    keys
}

fn has_code<T>(result: &Result<T>, code: ErrorCode) -> bool {
    result.as_ref().is_err_and(|error| error.code() == Some(code))
}

/// Whether the coordinator is loading, is not chosen yet, or has moved.
pub(super) fn is_coordinator_pending<T>(result: &Result<T>) -> bool {
    use ErrorCode::{CoordinatorLoadInProgress, CoordinatorNotAvailable, NotCoordinator};
    [CoordinatorLoadInProgress, CoordinatorNotAvailable, NotCoordinator].into_iter().any(|code| has_code(result, code))
}

fn decode_coordinator(keys: &[String], response: FindCoordinatorResponse) -> Result<KeyResults<String, BrokerAddress>> {
    let address = BrokerAddress::new(response.node_id.0, &response.host, response.port);
    result_of_only(keys, check_code(response.error_code, response.error_message).map(|()| address))
}

fn decode_coordinators(_: &[String], response: FindCoordinatorResponse) -> Result<KeyResults<String, BrokerAddress>> {
    let mut coordinators = KeyResults::new();
    for found in response.coordinators {
        let address = BrokerAddress::new(found.node_id.0, &found.host, found.port);
        coordinators.insert(found.key.to_string(), check_code(found.error_code, found.error_message).map(|()| address));
    }
    Ok(coordinators)
}
