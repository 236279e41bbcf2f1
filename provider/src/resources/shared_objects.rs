//! Plans the objects that a resource may share with others.

use lockgate_tfplugin::{AttributePath, PrivateState, ResourcePlan};

use crate::ownership::{ObjectNames, store_kept_objects};
use crate::session::Session;

/// Registers which objects, such as ACLs, a planned create or update needs and gives up; see [`crate::ownership`].
///
/// This may turn an update into a replacement. For example, a resource goes from the ACLs Read and Write to Read alone,
/// and another resource also lists Write. The apply must keep Write, but Terraform passes the plan's private state only to
/// a deletion. So the resource is replaced, and its deletion is told to keep both ACLs.
pub(super) fn plan_objects<M: PartialEq>(
    session: &Session,
    plan: &mut ResourcePlan<M>,
    private: &mut PrivateState,
    object_names: fn(&M) -> ObjectNames,
    changed_attributes: &[&str],
) {
    let prior_objects = plan.prior.as_ref().map(object_names).unwrap_or_default();
    let planned_objects = object_names(&plan.state);
    let ownership = session.ownership();
    let released_but_held_elsewhere = ownership.plan_change(&prior_objects, &planned_objects);
    if plan.is_create() {
        // A creation gives up no objects. Terraform plans a replacement first as an update and then as a creation, so in
        // that case the first call has already stored the objects to keep.
        return;
    }

    // `is_planning` is false when Terraform repeats the plan during the apply, and with `-refresh=false`.
    if !released_but_held_elsewhere.is_empty() && ownership.is_planning() {
        require_replacement(plan, changed_attributes);
    }

    // A replacement must also keep the objects that the resource has both before and after it.
    let mut objects_to_keep = released_but_held_elsewhere;
    objects_to_keep.extend(prior_objects.intersection(&planned_objects).cloned());
    store_kept_objects(private, &objects_to_keep);
}

/// Turns an update in place into a replacement, by naming its changed attributes as the reason.
fn require_replacement<M>(plan: &mut ResourcePlan<M>, changed_attributes: &[&str]) {
    let is_replacement_already = !plan.requires_replace.is_empty();
    if is_replacement_already {
        return;
    }

    for attribute in changed_attributes {
        plan.requires_replace.push(AttributePath::root(attribute));
    }
}
