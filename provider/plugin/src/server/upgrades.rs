//! Makes the result of an upgrade count where Terraform ignores it.
//!
//! `terraform test` keeps its state in memory. It asks for the upgrade of each resource, but then refreshes the old value. So the
//! refresh starts from the upgraded state instead. Terraform does not say which resource a call is for, so that state is found by the
//! old value. Another resource may have the same old value, and Terraform refreshes a removed resource after it has planned its
//! destruction. That one has to keep its state, and is known by a token in its private state.

use std::collections::{HashMap, HashSet};
use std::sync::{Mutex, MutexGuard};

use super::random_token;
use crate::{PrivateState, Value};

/// The key in a private state for a random name of the resource.
const RESOURCE_TOKEN_KEY: &str = "token";

/// A state as Terraform has stored it.
#[derive(PartialEq, Eq, Hash)]
pub(super) struct StoredState {
    pub(super) type_name: String,
    pub(super) encoded: Vec<u8>,
}

#[derive(Default)]
pub(super) struct Upgrades {
    state: Mutex<UpgradesState>,
}

#[derive(Default)]
struct UpgradesState {
    /// Only the upgrades that have changed something.
    results: HashMap<StoredState, Value>,
    destroyed_tokens: HashSet<String>,
}

/// Gives a new resource its token.
pub(super) fn set_resource_token(private: &mut PrivateState) {
    private.set(RESOURCE_TOKEN_KEY, random_token());
}

impl Upgrades {
    fn lock_state(&self) -> MutexGuard<'_, UpgradesState> {
        self.state.lock().expect("the lock is not poisoned")
    }

    pub(super) fn note_change(&self, stored: StoredState, upgraded: Value) {
        self.lock_state().results.insert(stored, upgraded);
    }

    pub(super) fn note_planned_destruction(&self, private: &PrivateState) {
        if let Some(token) = private.get(RESOURCE_TOKEN_KEY) {
            self.lock_state().destroyed_tokens.insert(token.to_owned());
        }
    }

    /// The state from which the refresh of this resource has to start, if Terraform has ignored its upgrade.
    pub(super) fn ignored_result(&self, stored: &StoredState, private: &PrivateState) -> Option<Value> {
        let token = private.get(RESOURCE_TOKEN_KEY)?;
        let state = self.lock_state();
        if state.destroyed_tokens.contains(token) { None } else { state.results.get(stored).cloned() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn stored(encoded: &[u8]) -> StoredState {
        StoredState { type_name: "acl".to_owned(), encoded: encoded.to_vec() }
    }

    fn new_resource() -> PrivateState {
        let mut private = PrivateState::default();
        set_resource_token(&mut private);
        private
    }

    #[test]
    fn destroyed_resource_does_not_get_the_upgrade_of_an_equal_one() {
        let upgrades = Upgrades::default();
        let destroyed = new_resource();
        let kept = new_resource();
        upgrades.note_planned_destruction(&destroyed);
        upgrades.note_change(stored(b"read"), Value::Null);

        assert_eq!(upgrades.ignored_result(&stored(b"read"), &kept), Some(Value::Null));
        assert_eq!(upgrades.ignored_result(&stored(b"write"), &kept), None);
        assert_eq!(upgrades.ignored_result(&stored(b"read"), &destroyed), None);
        // Without a token, it may be the destroyed one.
        assert_eq!(upgrades.ignored_result(&stored(b"read"), &PrivateState::default()), None);
    }
}
