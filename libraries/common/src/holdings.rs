//! Limits that all principals share, and how much of them each one holds.
//!
//! A *holder* is a principal that uses a part of a limit. On top of each limit there is a *reserve*, which is only for
//! *small holders*: those that hold at most [`SharedLimit::little`]. So a principal that exhausts a limit does not lock
//! out the others. With a limit of 1,000, for example, the reserve is 100, and a small holder holds at most 10.
//!
//! [`Holdings`] counts the use of one limit, with an *account* for each holder. Each object that uses the limit owns a
//! [`Holding`], which adds to the total and to its holder's account until it is dropped.
//!
//! Normally, a small holder is admitted while the total fits into the limit plus the reserve ([`SharedLimit::admits`]).
//! A failover can push some totals beyond even that. For those, a second rule admits small holders while their own sum
//! fits into the reserve ([`SharedLimit::admits_after_failover`]).

use std::collections::HashMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, LazyLock, Mutex, MutexGuard, PoisonError};

/// The reserve is a tenth of the limit.
const RESERVE_DIVISOR: u64 = 10;
/// A principal may use the reserve while it holds at most a hundredth of the limit.
const SMALL_HOLDER_DIVISOR: u64 = 100;
/// The minimum of [`SharedLimit::little`]. It is above 1 because a single client has several connections or sessions.
const MIN_SMALL_HOLDER_AMOUNT: u64 = 4;
/// Unused accounts are removed when the number of accounts has doubled and grown by this many, so that scans are rare.
const PRUNE_SLACK: usize = 64;
/// A report names at most this many holders for each limit.
pub const NAMED_HOLDERS: usize = 10;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SharedLimit(pub u64);

impl SharedLimit {
    /// A limit without a setting. In a development build, end-to-end tests lower it with `LOCKGATE_TEST_LIMIT_DIVISOR`.
    pub fn fixed(limit: usize) -> Self {
        static DIVISOR: LazyLock<u64> = LazyLock::new(|| {
            if cfg!(debug_assertions)
                && let Ok(text) = std::env::var("LOCKGATE_TEST_LIMIT_DIVISOR")
            {
                text.parse().expect("LOCKGATE_TEST_LIMIT_DIVISOR must be a number")
            } else {
                1
            }
        });
        Self(limit as u64 / *DIVISOR)
    }

    pub const fn reserve(self) -> u64 {
        self.0 / RESERVE_DIVISOR
    }

    /// The most that a principal may hold to get a part of the reserve.
    pub fn little(self) -> u64 {
        (self.0 / SMALL_HOLDER_DIVISOR).max(MIN_SMALL_HOLDER_AMOUNT)
    }

    fn is_small(self, amount: u64) -> bool {
        amount <= self.little()
    }

    /// Whether `increase` may be added to `total`, the amount that all principals hold together.
    ///
    /// `held_amount` returns the amount of the requesting principal, or `None` if there is no principal. It is called
    /// only if the reserve is needed.
    pub fn admits(self, total: u64, increase: u64, held_amount: impl FnOnce() -> Option<u64>) -> bool {
        let Self(limit) = self;
        let new_total = total.saturating_add(increase);
        if increase == 0 || new_total <= limit {
            return true;
        }
        if new_total - limit > self.reserve() {
            return false;
        }

        held_amount().is_some_and(|amount| self.is_small(amount.saturating_add(increase)))
    }

    /// Whether a principal with `held_amount` may add `increase`, whatever the total is. `amounts` yields the amount of each
    /// principal.
    ///
    /// A broker that takes over the groups of a failed one may end up far beyond a limit, say at 1,800 of 1,000. A principal
    /// is then still admitted if it stays at 10 or less, and all such small holders together stay at 100 or less.
    pub fn admits_after_failover(self, amounts: impl Iterator<Item = u64>, held_amount: u64, increase: u64) -> bool {
        if !self.is_small(held_amount + increase) {
            return false;
        }

        let used_reserve: u64 = amounts.filter(|amount| self.is_small(*amount)).sum();
        used_reserve + increase <= self.reserve()
    }
}

/// The [`NAMED_HOLDERS`] holders with the largest amounts, in descending order, for a report.
pub fn largest(amounts: impl IntoIterator<Item = (impl ToString, u64)>) -> Vec<(String, u64)> {
    let mut amounts: Vec<_> = amounts.into_iter().filter(|(_, amount)| *amount > 0).collect();
    amounts.sort_by_key(|(_, amount)| std::cmp::Reverse(*amount));
    amounts.into_iter().take(NAMED_HOLDERS).map(|(holder, amount)| (holder.to_string(), amount)).collect()
}

/// The use of one limit, in total and by principal.
#[derive(Debug, Default)]
pub struct Holdings {
    total: AtomicU64,
    accounts: Mutex<Accounts>,
}

#[derive(Debug, Default)]
struct Accounts {
    by_holder: HashMap<Arc<str>, Arc<Account>>,
    /// Number of accounts at which unused ones are removed.
    prune_at_count: usize,
}

impl Accounts {
    /// Removes the accounts to which no [`Holding`] refers, so that the map has their only `Arc`.
    fn remove_unused(&mut self) {
        self.by_holder.retain(|_, account| Arc::strong_count(account) > 1);
        self.prune_at_count = self.by_holder.len() * 2 + PRUNE_SLACK;
    }
}

/// The sum of all holdings of one holder.
#[derive(Debug)]
struct Account {
    holder: Arc<str>,
    amount: AtomicU64,
}

impl Account {
    fn amount(&self) -> u64 {
        self.amount.load(Ordering::Relaxed)
    }
}

impl Holdings {
    /// Adds an amount for a holder. It counts until the returned value is dropped.
    pub fn take(self: &Arc<Self>, holder: Option<&str>, amount: u64) -> Holding {
        let account = holder.map(|name| self.account(name));
        // The holding starts empty, so that `set` adds the whole amount to the counters.
        let mut holding = Holding { holdings: self.clone(), account, amount: 0 };
        holding.set(amount);
        holding
    }

    pub fn total(&self) -> u64 {
        self.total.load(Ordering::Relaxed)
    }

    pub fn held_by(&self, holder: &str) -> u64 {
        self.accounts().by_holder.get(holder).map_or(0, |account| account.amount())
    }

    /// Whether the holder may add `increase`. This only checks, so concurrent requests can together exceed the limit.
    pub fn admits(&self, limit: SharedLimit, holder: Option<&str>, increase: u64) -> bool {
        limit.admits(self.total(), increase, || holder.map(|holder| self.held_by(holder)))
    }

    /// Like [`Self::admits`], for a `total` that the caller counts, and that a failover can push beyond the limit.
    pub fn admits_at(&self, limit: SharedLimit, total: u64, holder: Option<&str>, increase: u64) -> bool {
        let held_amount = || holder.map(|holder| self.held_by(holder));
        if limit.admits(total, increase, held_amount) {
            return true;
        }
        holder.is_some_and(|holder| self.admits_after_failover(limit, holder, increase))
    }

    /// Applies [`SharedLimit::admits_after_failover`] to the accounts.
    fn admits_after_failover(&self, limit: SharedLimit, holder: &str, increase: u64) -> bool {
        // `held_by` locks the accounts too, so it has to come first.
        let held_amount = self.held_by(holder);
        let accounts = self.accounts();
        let amounts = accounts.by_holder.values().map(|account| account.amount());
        limit.admits_after_failover(amounts, held_amount, increase)
    }

    pub fn largest(&self) -> Vec<(String, u64)> {
        let accounts = self.accounts();
        largest(accounts.by_holder.values().map(|account| (&account.holder, account.amount())))
    }

    fn accounts(&self) -> MutexGuard<'_, Accounts> {
        self.accounts.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns the holder's account, and creates it if it is missing. A creation sometimes removes unused accounts.
    fn account(&self, holder: &str) -> Arc<Account> {
        let mut accounts = self.accounts();
        if let Some(account) = accounts.by_holder.get(holder) {
            return account.clone();
        }

        if accounts.by_holder.len() >= accounts.prune_at_count {
            accounts.remove_unused();
        }

        let account = Arc::new(Account { holder: holder.into(), amount: AtomicU64::new(0) });
        accounts.by_holder.insert(account.holder.clone(), account.clone());
        account
    }
}

/// The amount that one object, such as a connection, adds to [`Holdings`]. Dropping it gives the amount back.
#[derive(Debug)]
pub struct Holding {
    holdings: Arc<Holdings>,
    /// `None` without a holder. The amount then counts only in the total.
    account: Option<Arc<Account>>,
    amount: u64,
}

/// Changes one summand of a shared counter from `old` to `new`.
fn adjust(counter: &AtomicU64, old: u64, new: u64) {
    if new >= old {
        counter.fetch_add(new - old, Ordering::Relaxed);
    } else {
        counter.fetch_sub(old - new, Ordering::Relaxed);
    }
}

impl Holding {
    pub fn set(&mut self, amount: u64) {
        adjust(&self.holdings.total, self.amount, amount);
        if let Some(account) = &self.account {
            adjust(&account.amount, self.amount, amount);
        }
        self.amount = amount;
    }

    pub fn holder(&self) -> Option<&str> {
        self.account.as_ref().map(|account| &*account.holder)
    }

    /// The total of all holdings of the same holder, or `None` without a holder.
    pub fn held(&self) -> Option<u64> {
        self.account.as_ref().map(|account| account.amount())
    }

    /// Transfers the amount to another holder.
    pub fn assign(&mut self, holder: &str) {
        if self.holder() != Some(holder) {
            // The assignment drops the old holding, which takes the amount off the old holder's account.
            *self = self.holdings.take(Some(holder), self.amount);
        }
    }

    /// An empty holding of the same holder, which needs no lookup of its account.
    pub fn sibling(&self) -> Self {
        Self { holdings: self.holdings.clone(), account: self.account.clone(), amount: 0 }
    }
}

impl Drop for Holding {
    fn drop(&mut self) {
        self.set(0);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reserve_is_bounded_and_only_for_those_that_hold_little() {
        let all = Arc::new(Holdings::default());
        let limit = SharedLimit(1_000);
        assert!(all.admits(limit, None, 1_000) && !all.admits(limit, Some("greedy"), 1_001));
        let greedy = all.take(Some("greedy"), 1_000);
        assert!(!all.admits(limit, Some("greedy"), 1) && !all.admits(limit, None, 1) && all.admits(limit, None, 0));
        assert!(all.admits(limit, Some("other"), 10) && !all.admits(limit, Some("other"), 11));
        let others: Vec<_> = (0..10).map(|number| all.take(Some(&number.to_string()), 10)).collect();
        assert!(!all.admits(limit, Some("late"), 1));
        assert_eq!(all.largest()[0], ("greedy".to_owned(), 1_000));
        assert!(!all.admits_at(limit, 2_000, Some("late"), 1));
        drop(others);
        assert!(all.admits_at(limit, 2_000, Some("late"), 1) && !all.admits_at(limit, 2_000, Some("greedy"), 1));
        drop(greedy);
        assert_eq!((all.total(), all.largest()), (0, Vec::new()));
    }

    #[test]
    fn holding_moves_to_another_holder_and_unused_accounts_are_removed() {
        let all = Arc::new(Holdings::default());
        let mut holding = all.take(Some("a"), 5);
        holding.assign("b");
        holding.set(3);
        for number in 0..1_000 {
            all.take(Some(&number.to_string()), 1);
        }
        assert_eq!((all.total(), all.held_by("a"), all.held_by("b")), (3, 0, 3));
        assert!(all.accounts().by_holder.len() < 100);
    }
}
