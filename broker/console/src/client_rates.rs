//! Rates of clients. Brokers report totals, so a page compares them with those that an earlier page has seen.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use lockgate_client::Admin;
use lockgate_extensions::{CLIENT_COUNTS, ClientName, ClientStatus, ClientsRequest, ClientsResponse};
use parking_lot::Mutex;

use crate::queries::{RATE_TIME, Readings};

/// The shortest time over which a rate is computed. The first page waits this long, and then asks again.
const MIN_RATE_INTERVAL: Duration = Duration::from_secs(1);

struct Reading {
    missing_brokers: Vec<String>,
    totals: BTreeMap<ClientName, [u64; CLIENT_COUNTS.len()]>,
}

/// Users share the readings, since the totals do not depend on who asks.
#[derive(Default)]
pub(crate) struct ClientRates(Mutex<Readings<Reading>>);

/// The reading with which the current totals are compared.
pub(crate) struct Baseline {
    reading: Arc<Reading>,
    pub(crate) age: Duration,
}

impl ClientRates {
    /// Lists the clients with the user's rights.
    pub(crate) async fn list(&self, admin: &Admin) -> lockgate_client::Result<(ClientsResponse, Baseline)> {
        let first = admin.clients(&ClientsRequest::List).await?;
        let baseline = self.baseline(&first, Instant::now());
        // If the baseline is too recent, wait and ask again, unless a missing broker might make that request hang too.
        let should_ask_again = baseline.age < MIN_RATE_INTERVAL && first.missing_brokers.is_empty();
        if !should_ask_again {
            return Ok((first, baseline));
        }

        tokio::time::sleep(MIN_RATE_INTERVAL - baseline.age).await;
        let second = admin.clients(&ClientsRequest::List).await?;
        let baseline = self.baseline(&second, Instant::now());
        Ok((second, baseline))
    }

    /// Stores the totals if that is due.
    fn baseline(&self, current: &ClientsResponse, now: Instant) -> Baseline {
        let mut readings = self.0.lock();
        // Discard the readings of other sets of brokers: a returning broker would look like a burst.
        readings.retain(|reading| reading.missing_brokers == current.missing_brokers);

        let (reading, age) = readings.baseline(now, || {
            let mut totals = BTreeMap::new();
            for client in &current.clients {
                totals.insert(client.name.clone(), CLIENT_COUNTS.map(|name| client.count(name)));
            }
            Reading { missing_brokers: current.missing_brokers.clone(), totals }
        });
        Baseline { reading, age }
    }
}

impl Baseline {
    /// The growth per second of one of the [`CLIENT_COUNTS`], if it is known.
    pub(crate) fn rate(&self, client: &ClientStatus, count: &str) -> Option<f64> {
        if self.age < MIN_RATE_INTERVAL {
            return None;
        }

        let index = CLIENT_COUNTS.iter().position(|name| *name == count)?;
        let earlier = self.reading.totals.get(&client.name).map_or(0, |totals| totals[index]);
        // A total falls when a broker restarts.
        let growth = client.count(count).checked_sub(earlier)?;

        // In a short time, a pause between two bursts cannot be told from a client that is idle.
        if growth == 0 && earlier > 0 && self.age < RATE_TIME {
            return None;
        }
        Some(growth as f64 / self.age.as_secs_f64())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rate_is_the_recent_growth_of_comparable_totals() {
        let rates = ClientRates::default();
        let start = Instant::now();
        let rate = |second: u64, requests: u64, missing: Option<&str>| {
            let counts = BTreeMap::from([("requests".to_owned(), requests)]);
            let client = ClientStatus {
                name: ClientName::default(),
                connections: 1,
                counts,
                latest_error: None,
                passwords: Vec::new(),
            };
            let missing_brokers = Vec::from_iter(missing.map(str::to_owned));
            let current = ClientsResponse { clients: vec![client], missing_brokers, ..ClientsResponse::default() };
            rates.baseline(&current, start + Duration::from_secs(second)).rate(&current.clients[0], "requests")
        };

        assert_eq!(rate(0, 1_000, None), None);
        assert_eq!(rate(2, 1_000, None), None, "the next burst may still come");
        assert_eq!(rate(10, 1_100, None), Some(10.0));
        assert_eq!(rate(20, 1_100, None), Some(5.0), "a pause between bursts");
        assert_eq!(rate(50, 1_100, None), Some(2.0));
        assert_eq!(rate(110, 1_100, None), Some(0.0), "the client is idle");
        assert_eq!(rate(120, 700, None), None, "a broker has restarted");
        assert_eq!(rate(130, 800, Some("broker 2")), None);
        assert_eq!(rate(140, 2_000, None), None, "the broker answers again");
        assert_eq!(rate(500, 3_000, None), None, "the last reading is too old");
    }
}
