//! Objects of the cluster that several resources of one configuration need, such as an ACL that two `lockgate_acl` list. When
//! one resource gives up an object, it must stay as long as another one needs it.
//!
//! A *holder* of an object is a resource whose state or plan lists the object. A resource *gives up*, or *releases*, an
//! object when it is destroyed or stops listing the object.
//!
//! Terraform calls the provider for one resource at a time, in any order, and does not say how resources relate. It plans in
//! one process and applies in another one, which is called only for the resources that change.
//!
//! For example, the resources A and B list the same ACL, and A is destroyed. The plan sees them in one of two orders:
//!
//! - B first: `register_holder` counts two holders. A's `plan_change` leaves one, so A notes in Terraform's private state
//!   that the apply must keep the ACL.
//! - A first: A seems to be the only holder, so `plan_change` plans the removal. B learns of that from `register_holder`, and
//!   leaves the ACL out of its state. Terraform then plans to create it again.
//!
//! After the second plan, both resources are applied, again in either order:
//!
//! - B first: `register_needed` marks the ACL as needed, so `release` tells A to keep it.
//! - A first: A deletes the ACL after `release`, and B creates it again.
//!
//! A topic or a subject would lose its contents that way. For those, `plan_need` and `plan_removal` report a conflict instead.
//!
//! `terraform test` may use one process for all its plans and applies, and does not say where one ends. This is called a
//! *reused* process here. It has applied every resource itself, so it ignores plans and counts holders during the applies.

use std::collections::{BTreeSet, HashMap, HashSet};
use std::sync::{Arc, Mutex, MutexGuard};

use lockgate_client::Secret;
use lockgate_tfplugin::PrivateState;
use tokio::sync::OwnedMutexGuard;

/// By this list in the private state, a plan tells the deletion of a resource what it
/// must leave in the cluster.
const KEPT_OBJECTS_KEY: &str = "kept";

/// Names of objects, unique in the cluster.
pub(crate) type ObjectNames = BTreeSet<String>;

/// A resource's plan to create a user's credentials.
#[derive(Clone)]
pub(crate) struct PlannedCreation {
    /// `None` if the password is known only after apply.
    pub(crate) password: Option<Secret>,
}

/// Another resource has planned to remove the object.
pub(crate) struct RemovedElsewhere;

/// The plan of another resource needs the object.
pub(crate) struct NeededElsewhere;

/// A run is a plan and its apply. Only a reused process has more than one.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum RefreshedIn {
    SameRun,
    NewRun,
}

/// Which resources need which objects. Shared by all resources of one provider configuration.
#[derive(Clone, Default)]
pub(crate) struct Ownership {
    state: Arc<Mutex<OwnershipState>>,
    /// See [`Self::lock_object`].
    locks: Arc<Mutex<HashMap<String, Arc<tokio::sync::Mutex<()>>>>>,
}

#[derive(Default)]
struct OwnershipState {
    // Filled while planning.
    /// According to the stored states and the plans made so far.
    holder_counts: HashMap<String, usize>,
    /// The objects that planned changes remove.
    planned_removals: HashSet<String>,
    planned_creations_by_credential: HashMap<String, PlannedCreation>,

    // Filled while applying.
    /// The objects that applied resources need.
    needed: HashSet<String>,
    /// How many resources added each object to their state in this process. Only a reused process reads this, to find out
    /// when the last holder releases the object.
    applied_holder_counts: HashMap<String, usize>,
    /// The objects that applied resources gave up, whether they were deleted or not.
    released: HashSet<String>,

    // The signs of what Terraform is using this process for.
    /// A resource was refreshed, which happens only in a plan.
    has_refreshed: bool,
    has_applied: bool,
    /// The process serves several plans and applies.
    is_reused: bool,
}

impl OwnershipState {
    fn add_holder(&mut self, object: &str) {
        *self.holder_counts.entry(object.to_owned()).or_default() += 1;
    }

    /// Returns the number of holders that are left.
    fn remove_holder(&mut self, object: &str) -> usize {
        let holder_count = self.holder_counts.entry(object.to_owned()).or_default();
        *holder_count = holder_count.saturating_sub(1);
        *holder_count
    }

    fn add_applied_holder(&mut self, object: &str) {
        *self.applied_holder_counts.entry(object.to_owned()).or_default() += 1;
    }

    /// After its last applied holder, an object is no longer needed.
    fn remove_applied_holder(&mut self, object: &str) {
        match self.applied_holder_counts.get_mut(object) {
            Some(holder_count) if *holder_count > 1 => *holder_count -= 1,
            _ => {
                self.applied_holder_counts.remove(object);
                self.needed.remove(object);
            }
        }
    }
}

impl Ownership {
    fn lock_state(&self) -> MutexGuard<'_, OwnershipState> {
        self.state.lock().expect("the lock is not poisoned")
    }

    /// Forgets everything: another plan or apply begins.
    pub(crate) fn reset(&self) {
        *self.lock_state() = OwnershipState::default();
    }

    pub(crate) fn set_reused(&self) {
        self.lock_state().is_reused = true;
    }

    /// In a reused process, the first refresh after an apply shows that a new run has started. This then forgets which objects
    /// the previous apply released.
    pub(crate) fn register_refresh(&self) -> RefreshedIn {
        let mut state = self.lock_state();
        state.has_refreshed = true;

        let starts_new_run = state.is_reused && state.has_applied;
        if !starts_new_run {
            return RefreshedIn::SameRun;
        }

        state.has_applied = false;
        state.released.clear();
        RefreshedIn::NewRun
    }

    /// Whether this process is known to make a plan, because it has refreshed a resource. A plan with `-refresh=false`
    /// refreshes nothing, so `false` does not prove that the process applies.
    pub(crate) fn is_planning(&self) -> bool {
        self.lock_state().has_refreshed
    }

    /// Registers a resource as a holder of the objects in its stored state. Returns the objects that another resource
    /// already plans to delete. If this resource stays, it has to create those again.
    pub(crate) fn register_holder(&self, objects: &ObjectNames) -> ObjectNames {
        let mut state = self.lock_state();
        let mut objects_to_recreate = ObjectNames::new();
        for object in objects {
            if state.planned_removals.contains(object) {
                objects_to_recreate.insert(object.clone());
            } else {
                state.add_holder(object);
            }
        }
        objects_to_recreate
    }

    /// Registers a planned change of a resource's objects. Returns the objects that the resource gives up, but that still
    /// have another holder.
    pub(crate) fn plan_change(&self, before: &ObjectNames, after: &ObjectNames) -> ObjectNames {
        let mut state = self.lock_state();
        if state.is_reused {
            return ObjectNames::new();
        }

        for object in after.difference(before) {
            state.add_holder(object);
        }

        let mut objects_still_held = ObjectNames::new();
        for object in before.difference(after) {
            let remaining_holders = state.remove_holder(object);
            if remaining_holders > 0 {
                objects_still_held.insert(object.clone());
            } else {
                state.planned_removals.insert(object.clone());
            }
        }
        objects_still_held
    }

    /// Like [`Self::plan_change`], for a resource that is destroyed.
    pub(crate) fn plan_destruction(&self, objects: &ObjectNames) -> ObjectNames {
        self.plan_change(objects, &ObjectNames::new())
    }

    /// Registers the password with which credentials are planned to be created.
    pub(crate) fn plan_password(&self, credentials: &ObjectNames, password: Option<&Secret>) {
        let mut state = self.lock_state();
        for name in credentials {
            state.planned_creations_by_credential.insert(name.clone(), PlannedCreation { password: password.cloned() });
        }
    }

    /// The planned creation of one of these credentials, with its password. Returns `None` if no resource has planned one.
    /// Plans no longer count once the apply has begun, nor in a reused process, so the result is then `None` too.
    pub(crate) fn planned_password(&self, credentials: &ObjectNames) -> Option<PlannedCreation> {
        let state = self.lock_state();
        if state.has_applied || state.is_reused {
            return None;
        }
        credentials.iter().find_map(|name| state.planned_creations_by_credential.get(name)).cloned()
    }

    pub(crate) fn is_removal_planned(&self, objects: &ObjectNames) -> bool {
        let state = self.lock_state();
        objects.iter().any(|object| state.planned_removals.contains(object))
    }

    /// Registers that a resource's plan needs an object which cannot be created again once it is deleted.
    pub(crate) fn plan_need(&self, object: &str) -> Result<(), RemovedElsewhere> {
        let mut state = self.lock_state();
        // `plan_removal` only asks whether there is a holder, so the holders need not be counted.
        state.holder_counts.insert(object.to_owned(), 1);
        if state.planned_removals.contains(object) { Err(RemovedElsewhere) } else { Ok(()) }
    }

    /// Registers that a resource's plan removes an object which cannot be created again.
    pub(crate) fn plan_removal(&self, object: &str) -> Result<(), NeededElsewhere> {
        let mut state = self.lock_state();
        if state.is_reused {
            return Ok(());
        }

        state.planned_removals.insert(object.to_owned());

        // With `create_before_destroy`, Terraform plans the removal again during the apply. The holder is then the
        // resource's own replacement, and it is too late to report a conflict.
        if state.has_applied {
            return Ok(());
        }
        if state.holder_counts.contains_key(object) { Err(NeededElsewhere) } else { Ok(()) }
    }

    /// Waits until no other resource changes the object, and keeps the others out until the guard is dropped.
    pub(crate) async fn lock_object(&self, name: String) -> OwnedMutexGuard<()> {
        let lock = {
            let mut locks = self.locks.lock().expect("the lock is not poisoned");
            Arc::clone(locks.entry(name).or_default())
        };
        lock.lock_owned().await
    }

    /// Registers that a resource which is being applied needs the objects in `after`, even if creating them fails later.
    /// `before` has the objects of its prior state.
    ///
    /// Returns the needed objects that other resources have given up in this apply, and may have deleted.
    pub(crate) fn register_needed(&self, before: &ObjectNames, after: &ObjectNames) -> ObjectNames {
        let mut state = self.lock_state();
        state.has_applied = true;
        state.needed.extend(after.iter().cloned());
        for new_object in after.difference(before) {
            state.add_applied_holder(new_object);
        }

        after.iter().filter(|object| state.released.contains(*object)).cloned().collect()
    }

    /// Like [`Self::register_needed`], for a resource that is created.
    pub(crate) fn register_created(&self, objects: &ObjectNames) -> ObjectNames {
        self.register_needed(&ObjectNames::new(), objects)
    }

    /// Registers the objects that an applied resource gives up. Returns those that must not be deleted, because they are in
    /// `kept_by_plan` or because another applied resource needs them.
    pub(crate) fn release(&self, objects: &ObjectNames, kept_by_plan: &ObjectNames) -> ObjectNames {
        let mut state = self.lock_state();
        state.has_applied = true;
        state.released.extend(objects.iter().cloned());

        // A reused process has counted this resource as a holder during an earlier apply.
        if state.is_reused {
            for object in objects {
                state.remove_applied_holder(object);
            }
        }

        objects
            .iter()
            .filter(|object| kept_by_plan.contains(*object) || state.needed.contains(*object))
            .cloned()
            .collect()
    }
}

/// Stores for the apply which objects a planned removal has to keep.
pub(crate) fn store_kept_objects(private: &mut PrivateState, objects: &ObjectNames) {
    if objects.is_empty() {
        private.remove(KEPT_OBJECTS_KEY);
    } else {
        private.set(KEPT_OBJECTS_KEY, serde_json::to_string(objects).expect("texts are always JSON"));
    }
}

/// Reads the objects that [`store_kept_objects`] stored during the plan.
///
/// Only the removal of a resource has such a list. An update cannot have one, because Terraform plans an update again in
/// the process that applies it, and that process does not know the other holders.
pub(crate) fn kept_objects(private: &PrivateState) -> ObjectNames {
    private.get(KEPT_OBJECTS_KEY).and_then(|text| serde_json::from_str(text).ok()).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn objects(names: &[&str]) -> ObjectNames {
        names.iter().map(|name| (*name).to_owned()).collect()
    }

    #[test]
    fn a_reused_process_deletes_an_object_with_its_last_holder() {
        let ownership = Ownership::default();
        let object = objects(&["read"]);
        let none = ObjectNames::new();
        ownership.register_needed(&none, &object);
        ownership.register_needed(&none, &object);

        ownership.set_reused();
        ownership.register_needed(&object, &object);
        assert_eq!(ownership.register_refresh(), RefreshedIn::NewRun);
        assert!(ownership.plan_need("read").is_ok());
        assert!(ownership.plan_removal("read").is_ok());
        assert_eq!(ownership.release(&object, &none), object);
        assert_eq!(ownership.release(&object, &none), none);
    }

    #[test]
    fn an_object_is_removed_by_its_last_holder() {
        let ownership = Ownership::default();
        let object = objects(&["read"]);
        let none = ObjectNames::new();
        assert!(ownership.register_holder(&object).is_empty() && ownership.register_holder(&object).is_empty());
        assert_eq!(ownership.plan_change(&object, &none), object);
        assert_eq!(ownership.plan_change(&object, &none), none);
    }

    #[test]
    fn a_holder_after_the_planned_removal_loses_the_object() {
        let ownership = Ownership::default();
        let object = objects(&["read"]);
        let none = ObjectNames::new();
        ownership.register_holder(&object);
        assert_eq!(ownership.plan_change(&object, &none), none);
        assert_eq!(ownership.register_holder(&objects(&["read", "write"])), object);
        ownership.reset();
        assert!(ownership.register_holder(&object).is_empty());
    }

    #[test]
    fn a_planned_resource_holds_its_future_objects() {
        let ownership = Ownership::default();
        let none = ObjectNames::new();
        let before = objects(&["a", "b"]);
        let after = objects(&["b", "c"]);
        ownership.register_holder(&before);
        assert_eq!(ownership.plan_change(&before, &after), none);
        ownership.register_holder(&objects(&["c"]));
        assert_eq!(ownership.plan_change(&objects(&["c"]), &none), objects(&["c"]));
    }

    #[test]
    fn need_and_removal_of_an_irreplaceable_object_conflict_in_both_orders() {
        for is_removal_first in [true, false] {
            let ownership = Ownership::default();
            let removal = || ownership.plan_removal("orders").is_err();
            let need = || ownership.plan_need("orders").is_err();
            let conflicts = if is_removal_first { [removal(), need()] } else { [need(), removal()] };
            assert_eq!(conflicts, [false, true]);
        }
    }

    #[test]
    fn an_apply_keeps_needed_objects_and_those_that_the_plan_kept() {
        let ownership = Ownership::default();
        let mut private = PrivateState::default();
        store_kept_objects(&mut private, &objects(&["a"]));
        ownership.register_needed(&ObjectNames::new(), &objects(&["b"]));
        assert_eq!(ownership.release(&objects(&["a", "b", "c"]), &kept_objects(&private)), objects(&["a", "b"]));
        assert_eq!(ownership.register_needed(&ObjectNames::new(), &objects(&["c", "d"])), objects(&["c"]));
    }
}
