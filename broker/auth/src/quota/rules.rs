//! Finds the quota that applies to a client.
//!
//! Kafka sets quotas on *entities*: a user, a client id or both, each either by name or as the default for all names. That gives
//! eight *levels*. For each key, such as the producer byte rate, the most specific level that sets it applies. Connection rates
//! are set on addresses instead.

use std::collections::{BTreeMap, HashMap};
use std::net::IpAddr;

use lockgate_catalog::quota::{EntityType, QuotaEntity, QuotaKey, QuotaValues};
use ring::digest::{Context, SHA256};

use super::divider::QuotaId;

/// Clients with the same owner share one bucket: a quota of a user holds for all of the user's client ids together.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum QuotaOwner<'a> {
    UserClient(&'a str, &'a str),
    User(&'a str),
    Client(&'a str),
    Address(IpAddr),
}

impl QuotaOwner<'_> {
    /// The quota's id, which is the same on every broker. SHA-256 keeps clients from choosing a name with another client's id.
    pub(super) fn quota_id(&self, key: QuotaKey) -> QuotaId {
        match self {
            Self::UserClient(user, client) => {
                digest_owner(key, OwnerKind::UserClient, user.as_bytes(), client.as_bytes())
            }
            Self::User(user) => digest_owner(key, OwnerKind::User, user.as_bytes(), b""),
            Self::Client(client) => digest_owner(key, OwnerKind::Client, client.as_bytes(), b""),
            Self::Address(IpAddr::V4(address)) => digest_owner(key, OwnerKind::Ipv4, &address.octets(), b""),
            Self::Address(IpAddr::V6(address)) => digest_owner(key, OwnerKind::Ipv6, &address.octets(), b""),
        }
    }
}

/// Keeps a user and a client id of the same name from having the same digest. All brokers have to use the same numbers.
enum OwnerKind {
    UserClient = 0,
    User = 1,
    Client = 2,
    Ipv4 = 3,
    Ipv6 = 4,
}

/// The first eight bytes of a digest of the arguments. `second_name` is empty for an owner with only one name.
fn digest_owner(key: QuotaKey, owner_kind: OwnerKind, first_name: &[u8], second_name: &[u8]) -> QuotaId {
    let mut digest = Context::new(&SHA256);
    digest.update(&[key as u8, owner_kind as u8]);
    // The length marks where the first name ends, so that "ab" with "c" differs from "a" with "bc".
    digest.update(&(first_name.len() as u64).to_be_bytes());
    digest.update(first_name);
    digest.update(second_name);
    digest.finish().as_ref().first_chunk().map_or(0, |prefix| QuotaId::from_be_bytes(*prefix))
}

/// Values by the name of a user or client id, or under [`DEFAULT_ENTITY`].
type ValuesByName<T> = HashMap<Option<String>, T>;

/// Stands in for the name in a quota that is the default for all users, or for all client ids.
const DEFAULT_ENTITY: &Option<String> = &None;

/// The catalog's quotas, indexed for look-ups. They never change.
#[derive(Debug, Default)]
pub(super) struct QuotaRules {
    by_user_and_client: ValuesByName<ValuesByName<QuotaValues>>,
    user: ValuesByName<QuotaValues>,
    client: ValuesByName<QuotaValues>,
    connection_rates: HashMap<IpAddr, f64>,
    default_connection_rate: Option<f64>,
    set_key_bits: u8,
}

impl QuotaRules {
    pub(super) fn new(quotas: &BTreeMap<QuotaEntity, QuotaValues>) -> Self {
        let mut rules = Self::default();
        for (QuotaEntity(entity), values) in quotas {
            for key in values.keys() {
                rules.set_key_bits |= key_bit(*key);
            }

            let user = entity.get(&EntityType::User);
            let client = entity.get(&EntityType::ClientId);
            match (user, client) {
                (Some(user), Some(client)) => {
                    rules.by_user_and_client.entry(user.clone()).or_default().insert(client.clone(), values.clone());
                }
                (Some(user), None) => {
                    rules.user.insert(user.clone(), values.clone());
                }
                (None, Some(client)) => {
                    rules.client.insert(client.clone(), values.clone());
                }
                (None, None) => {
                    let address = entity.get(&EntityType::Ip).and_then(Option::as_deref);
                    rules.add_connection_rate(address, values);
                }
            }
        }
        rules
    }

    /// Without an address, the rate is the default for all addresses.
    fn add_connection_rate(&mut self, address: Option<&str>, values: &QuotaValues) {
        let rate = values.get(&QuotaKey::ConnectionCreationRate).map(|rate| rate.0);
        let Some(address) = address else {
            self.default_connection_rate = rate;
            return;
        };

        if let Ok(address) = address.parse::<IpAddr>()
            && let Some(rate) = rate
        {
            self.connection_rates.insert(address.to_canonical(), rate);
        }
    }

    pub(super) fn set_key_bits(&self) -> u8 {
        self.set_key_bits
    }

    /// The rate and its owner, from the most specific level that sets the key.
    pub(super) fn find<'a>(&self, key: QuotaKey, user: &'a str, client: &'a str) -> Option<(QuotaOwner<'a>, f64)> {
        let named_user = Some(user.to_owned());
        let named_client = Some(client.to_owned());

        // Levels 1 to 3 are this user with this client id, with the default client id, and alone.
        // Levels 4 to 6 are the same for the default user.
        for user_entity in [&named_user, DEFAULT_ENTITY] {
            if let Some(by_client) = self.by_user_and_client.get(user_entity)
                && let Some(rate) = own_or_default_rate(by_client, &named_client, key)
            {
                return Some((QuotaOwner::UserClient(user, client), rate));
            }
            if let Some(rate) = own_rate(&self.user, user_entity, key) {
                return Some((QuotaOwner::User(user), rate));
            }
        }

        // Levels 7 and 8 are this client id and the default client id, without a user.
        let rate = own_or_default_rate(&self.client, &named_client, key)?;
        Some((QuotaOwner::Client(client), rate))
    }

    pub(super) fn connection_rate(&self, address: IpAddr) -> Option<f64> {
        self.connection_rates.get(&address).copied().or(self.default_connection_rate)
    }
}

/// The rate that is set for exactly this entity.
fn own_rate(quotas: &ValuesByName<QuotaValues>, entity: &Option<String>, key: QuotaKey) -> Option<f64> {
    quotas.get(entity)?.get(&key).map(|rate| rate.0)
}

fn own_or_default_rate(quotas: &ValuesByName<QuotaValues>, entity: &Option<String>, key: QuotaKey) -> Option<f64> {
    own_rate(quotas, entity, key).or_else(|| own_rate(quotas, DEFAULT_ENTITY, key))
}

/// The key's bit in the set that [`QuotaRules::set_key_bits`] returns.
pub(super) fn key_bit(key: QuotaKey) -> u8 {
    1 << key as u8
}

#[cfg(test)]
mod tests {
    use lockgate_catalog::quota::QuotaValue;

    use super::*;

    const KEY: QuotaKey = QuotaKey::ProducerByteRate;

    /// The user or client id of an entity: absent, the default entity, or a name.
    type EntityPart = Option<Option<&'static str>>;

    /// Entities from the most to the least specific, as Kafka's documentation lists them.
    const LEVELS: [(EntityPart, EntityPart); 8] = [
        (Some(Some("alice")), Some(Some("app"))),
        (Some(Some("alice")), Some(None)),
        (Some(Some("alice")), None),
        (Some(None), Some(Some("app"))),
        (Some(None), Some(None)),
        (Some(None), None),
        (None, Some(Some("app"))),
        (None, Some(None)),
    ];

    fn entity(level: usize) -> QuotaEntity {
        let (user, client) = LEVELS[level];
        let named = |kind, name: EntityPart| name.map(|name| (kind, name.map(str::to_owned)));
        QuotaEntity(named(EntityType::User, user).into_iter().chain(named(EntityType::ClientId, client)).collect())
    }

    #[test]
    fn find_returns_most_specific_of_eight_levels() {
        for first in 0..8 {
            let quotas = (first..8).map(|at| (entity(at), [(KEY, QuotaValue(at as f64 + 1.0))].into())).collect();
            let (owner, rate) = QuotaRules::new(&quotas).find(KEY, "alice", "app").expect("some level fits");
            assert_eq!(rate, first as f64 + 1.0);
            let expected = match first {
                0 | 1 | 3 | 4 => QuotaOwner::UserClient("alice", "app"),
                2 | 5 => QuotaOwner::User("alice"),
                _ => QuotaOwner::Client("app"),
            };
            assert_eq!(owner, expected, "level {first}");
        }
    }

    #[test]
    fn find_checks_each_key_separately_and_ignores_other_clients() {
        let quotas: BTreeMap<_, QuotaValues> = [
            (entity(0), [(QuotaKey::ConsumerByteRate, QuotaValue(5.0))].into()),
            (entity(7), [(KEY, QuotaValue(7.0))].into()),
        ]
        .into();
        let rules = QuotaRules::new(&quotas);
        assert_eq!(rules.find(KEY, "alice", "app"), Some((QuotaOwner::Client("app"), 7.0)));
        assert_eq!(rules.find(QuotaKey::ConsumerByteRate, "alice", "app").map(|found| found.1), Some(5.0));
        assert_eq!(rules.find(QuotaKey::ConsumerByteRate, "bob", "app"), None);
        assert_eq!(rules.find(QuotaKey::ConsumerByteRate, "alice", "other"), None);
        assert_eq!(rules.set_key_bits(), key_bit(KEY) | key_bit(QuotaKey::ConsumerByteRate));
    }

    #[test]
    fn connection_rate_prefers_address_over_default() {
        let ip = |name: Option<&str>, rate| {
            let entity = QuotaEntity([(EntityType::Ip, name.map(str::to_owned))].into());
            (entity, [(QuotaKey::ConnectionCreationRate, QuotaValue(rate))].into())
        };
        let rules = QuotaRules::new(&[ip(Some("10.0.0.1"), 5.0), ip(None, 9.0)].into());
        assert_eq!(rules.connection_rate([10, 0, 0, 1].into()), Some(5.0));
        assert_eq!(rules.connection_rate([10, 0, 0, 2].into()), Some(9.0));
        assert_eq!(QuotaRules::new(&BTreeMap::new()).connection_rate([10, 0, 0, 1].into()), None);
    }
}
