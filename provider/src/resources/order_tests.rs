//! Terraform plans and applies resources in any order, and after every order the cluster must have what the configuration
//! names. These tests try every order, and call the provider as Terraform does: one process plans and another one applies, and
//! only a removal takes private data from the plan to the apply.

use std::sync::Arc;

use lockgate_client::admin::{AclOperation, ScramMechanism};
use lockgate_tfplugin::{Diagnostics, DynResource, PrivateState, ResourcePlan, TypedValue, Value, plan_by_schema};

use super::acl::AclModel;
use super::quota::QuotaModel;
use super::topic::model::TopicModel;
use super::user::model::UserModel;
use super::{AclResource, QuotaResource, TopicResource, UserResource};
use crate::fake::FakeCluster;
use crate::session::Session;

type ResourceFactory = fn(Session) -> Arc<dyn DynResource>;

/// The configurations of one address before and after the change.
type AddressConfigs = (Option<Value>, Option<Value>);

/// What Terraform stores for one address.
type StoredState = Option<(Value, PrivateState)>;

enum PlannedAction {
    None,
    Write,
    Replace(PrivateState),
    Destroy(PrivateState),
}

/// All orders of the numbers below `count`, with each number `times` times.
fn orders(count: usize, times: usize) -> Vec<Vec<usize>> {
    fn extend(left: &mut [usize], order: &mut Vec<usize>, all: &mut Vec<Vec<usize>>) {
        if left.iter().all(|left| *left == 0) {
            return all.push(order.clone());
        }
        for next in 0..left.len() {
            if left[next] > 0 {
                left[next] -= 1;
                order.push(next);
                extend(left, order, all);
                order.pop();
                left[next] += 1;
            }
        }
    }
    let mut all = Vec::new();
    extend(&mut vec![times; count], &mut Vec::new(), &mut all);
    all
}

fn plan_write(resource: &dyn DynResource, prior: Option<&Value>, config: &Value) -> ResourcePlan<Value> {
    plan_by_schema(&resource.schema(), prior.cloned(), config, config.clone())
}

async fn plan(
    resource: &dyn DynResource,
    stored: &mut StoredState,
    config: Option<&Value>,
) -> Result<PlannedAction, Diagnostics> {
    let Some(config) = config else {
        let Some((state, private)) = stored else { return Ok(PlannedAction::None) };
        let mut private = private.clone();
        let diagnostics = resource.plan_destroy(state.clone(), &mut private).await;
        return if diagnostics.has_errors() { Err(diagnostics) } else { Ok(PlannedAction::Destroy(private)) };
    };
    if let Some((state, private)) = stored.take() {
        let read = resource.read(state, private).await;
        *stored = read.state.map(|state| (state, read.private));
    }
    let (prior, mut private) = stored.clone().unzip();
    let private = private.get_or_insert_default();
    let mut plan = plan_write(resource, prior.as_ref(), config);
    let mut diagnostics = resource.plan(&mut plan, private).await;
    let is_replaced = !plan.requires_replace.is_empty();
    if is_replaced {
        let mut creation = plan_write(resource, None, config);
        diagnostics.extend(resource.plan(&mut creation, private).await);
    }
    if diagnostics.has_errors() {
        Err(diagnostics)
    } else if is_replaced {
        Ok(PlannedAction::Replace(private.clone()))
    } else if plan.has_changes() {
        Ok(PlannedAction::Write)
    } else {
        Ok(PlannedAction::None)
    }
}

async fn apply(
    resource: &dyn DynResource,
    stored: StoredState,
    config: Option<&Value>,
    action: &PlannedAction,
) -> StoredState {
    let stored = stored.map(|(state, private)| (resource.upgrade(state), private));
    let (prior, private) = stored.clone().unzip();
    let prior = match action {
        PlannedAction::None => return stored,
        PlannedAction::Write => prior,
        PlannedAction::Replace(private) | PlannedAction::Destroy(private) => {
            let deleted = resource.delete(prior?, private.clone()).await;
            assert!(deleted.state.is_none() && !deleted.diagnostics.has_errors(), "{:?}", deleted.diagnostics);
            None
        }
    };
    let config = config?;
    let mut private = private.unwrap_or_default();
    let mut plan = plan_write(resource, prior.as_ref(), config);
    let diagnostics = resource.plan(&mut plan, &mut private).await;
    assert!(!diagnostics.has_errors() && plan.requires_replace.is_empty(), "{diagnostics:?}");
    let applied = match prior {
        None => resource.create(plan.state, config.clone()).await,
        Some(prior) => resource.update(prior, plan.state, config.clone(), private).await,
    };
    assert!(!applied.diagnostics.has_errors(), "{:?}", applied.diagnostics);
    applied.state.map(|state| (state, applied.private))
}

/// Changes the first configurations to the second ones, with one order of planning and one of applying.
async fn change(
    factory: ResourceFactory,
    cluster: &FakeCluster,
    addresses: &[AddressConfigs],
    planning: &[usize],
    applying: &[usize],
) -> Result<Vec<StoredState>, Diagnostics> {
    let first = factory(cluster.session().await);
    let mut stored = Vec::new();
    for (before, _) in addresses {
        stored.push(apply(&*first, None, before.as_ref(), &PlannedAction::Write).await);
    }
    let process = factory(cluster.session().await);
    let mut is_upgraded = vec![false; addresses.len()];
    let mut actions: Vec<_> = addresses.iter().map(|_| PlannedAction::None).collect();
    for address in planning {
        if std::mem::replace(&mut is_upgraded[*address], true) {
            actions[*address] = plan(&*process, &mut stored[*address], addresses[*address].1.as_ref()).await?;
        } else {
            stored[*address] = stored[*address].take().map(|(state, private)| (process.upgrade(state), private));
        }
    }
    let process = factory(cluster.session().await);
    for address in applying {
        let after = addresses[*address].1.as_ref();
        stored[*address] = apply(&*process, stored[*address].take(), after, &actions[*address]).await;
    }
    Ok(stored)
}

/// Tries all orders. After each one, `contents` of the cluster must be as expected, and another plan must have no changes.
async fn assert_result<T: PartialEq + std::fmt::Debug>(
    factory: ResourceFactory,
    addresses: &[AddressConfigs],
    contents: impl Fn(&FakeCluster) -> T,
    expected: T,
) {
    for planning in orders(addresses.len(), 2) {
        for applying in orders(addresses.len(), 1) {
            let cluster = FakeCluster::default();
            let stored = change(factory, &cluster, addresses, &planning, &applying).await.expect("a valid plan");
            let order = format!("planned {planning:?}, applied {applying:?}");
            assert_eq!(contents(&cluster), expected, "{order}");
            let next = factory(cluster.session().await);
            for (mut stored, (_, config)) in stored.into_iter().zip(addresses) {
                let action = plan(&*next, &mut stored, config.as_ref()).await.expect("a valid plan");
                assert!(matches!(action, PlannedAction::None), "{order}");
            }
        }
    }
}

/// Tries all orders of planning. Each must end with an error that has this sentence.
async fn assert_conflict(factory: ResourceFactory, addresses: &[AddressConfigs], sentence: &str) {
    for planning in orders(addresses.len(), 2) {
        let cluster = FakeCluster::default();
        let conflict = change(factory, &cluster, addresses, &planning, &[]).await.expect_err("a conflict");
        let error = conflict.iter().next().expect("an error");
        assert!(error.detail.contains(sentence), "planned {planning:?}: {}", error.detail);
    }
}

fn acl(operations: &[&str]) -> Value {
    let acl = AclModel {
        principal: "User:billing".into(),
        resource_type: "Topic".into(),
        resource_name: "orders".into(),
        operations: operations.iter().copied().collect(),
        ..AclModel::default()
    };
    acl.into_value()
}

fn stored_operations(cluster: &FakeCluster) -> Vec<AclOperation> {
    cluster.contents().acls.iter().map(|(_, operation)| *operation).collect()
}

const ACL: ResourceFactory = |session| Arc::new(AclResource::new(session));
const QUOTA: ResourceFactory = |session| Arc::new(QuotaResource::new(session));
const USER: ResourceFactory = |session| Arc::new(UserResource::new(session));
const TOPIC: ResourceFactory = |session| Arc::new(TopicResource::new(session));

#[tokio::test]
async fn acls_stay_when_their_resource_is_renamed() {
    let both = acl(&["Read", "Describe"]);
    let addresses = [(Some(both.clone()), None), (None, Some(both))];
    assert_result(ACL, &addresses, stored_operations, vec![AclOperation::Read, AclOperation::Describe]).await;
}

#[tokio::test]
async fn an_acl_is_deleted_with_the_last_resource_that_lists_it() {
    let both = acl(&["Read", "Describe"]);
    let unchanged = (Some(both.clone()), Some(both.clone()));
    let removed = (Some(both.clone()), None);
    let all = vec![AclOperation::Read, AclOperation::Describe];
    assert_result(ACL, &[removed.clone(), unchanged.clone()], stored_operations, all.clone()).await;
    assert_result(ACL, &[removed.clone(), unchanged, removed.clone()], stored_operations, all).await;
    assert_result(ACL, &[removed.clone(), removed], stored_operations, Vec::new()).await;
}

#[tokio::test]
async fn an_operation_that_one_resource_gives_up_stays_for_another_one() {
    let both = acl(&["Read", "Describe"]);
    let read = acl(&["Read"]);
    let describe = acl(&["Describe"]);
    let shrinks = (Some(both), Some(describe.clone()));
    let unchanged = (Some(read.clone()), Some(read.clone()));
    let all = vec![AclOperation::Read, AclOperation::Describe];
    let only_describe = vec![AclOperation::Describe];
    assert_result(ACL, &[shrinks.clone(), unchanged], stored_operations, all).await;
    let removed = (Some(read.clone()), None);
    assert_result(ACL, &[shrinks.clone(), removed], stored_operations, only_describe.clone()).await;
    assert_result(ACL, &[shrinks, (Some(read), Some(describe))], stored_operations, only_describe).await;
}

#[tokio::test]
async fn rates_stay_as_long_as_a_resource_sets_them() {
    let alice = || QuotaModel { user: "alice".into(), ..QuotaModel::default() };
    let both = QuotaModel { producer_byte_rate: 5.into(), consumer_byte_rate: 7.into(), ..alice() };
    let producer = QuotaModel { producer_byte_rate: 5.into(), ..alice() };
    let consumer = QuotaModel { consumer_byte_rate: 7.into(), ..alice() };
    let [both, producer, consumer] = [both, producer, consumer].map(|quota| Some(quota.into_value()));
    let count = |cluster: &FakeCluster| cluster.contents().quotas.values().map(|rates| rates.len()).sum::<usize>();
    assert_result(QUOTA, &[(both.clone(), None), (None, both.clone())], count, 2).await;
    assert_result(QUOTA, &[(both.clone(), None), (both.clone(), both.clone())], count, 2).await;
    assert_result(QUOTA, &[(both.clone(), producer), (consumer.clone(), consumer.clone())], count, 2).await;
    assert_result(QUOTA, &[(both, None), (consumer, None)], count, 0).await;
}

fn user(name: &str, password: &str) -> Option<Value> {
    let user = UserModel {
        username: name.into(),
        password_wo: password.into(),
        password_wo_version: 1.into(),
        ..UserModel::default()
    };
    Some(user.into_value())
}

fn stored_passwords(cluster: &FakeCluster) -> Vec<String> {
    let contents = cluster.contents();
    let user = |(name, credentials): (&String, &std::collections::BTreeMap<ScramMechanism, (i32, String)>)| {
        let passwords: Vec<_> = credentials.values().map(|(_, password)| password.as_str()).collect();
        format!("{name}: {}", passwords.join(", "))
    };
    contents.users.iter().map(user).collect()
}

#[tokio::test]
async fn users_stay_with_their_passwords_when_their_resources_are_renamed() {
    let renamed = [(user("alice", "a"), None), (None, user("alice", "a"))];
    assert_result(USER, &renamed, stored_passwords, vec!["alice: a".to_owned()]).await;
    // A name was added in front of a list that `count` uses.
    let shifted =
        [(user("alice", "a"), user("adam", "x")), (user("bob", "b"), user("alice", "a")), (None, user("bob", "b"))];
    let all = ["adam: x", "alice: a", "bob: b"].map(str::to_owned).to_vec();
    assert_result(USER, &shifted, stored_passwords, all).await;
    // A renaming was interrupted.
    let both = [(user("alice", "a"), None), (user("alice", "a"), user("alice", "a"))];
    assert_result(USER, &both, stored_passwords, vec!["alice: a".to_owned()]).await;
}

#[tokio::test]
async fn a_user_that_moves_to_another_address_with_another_password_is_a_conflict() {
    let renamed = [(user("alice", "a"), None), (None, user("alice", "b"))];
    assert_conflict(USER, &renamed, "moved block").await;
    let shifted = [(user("alice", "a"), user("adam", "x")), (user("bob", "b"), user("alice", "b"))];
    assert_conflict(USER, &shifted, "for_each").await;
}

#[tokio::test]
async fn a_topic_that_moves_to_another_address_is_a_conflict() {
    let topic = |name: &str| {
        let topic = TopicModel {
            name: name.into(),
            deletion_protection: false.into(),
            adopt_existing: true.into(),
            ..TopicModel::default()
        };
        Some(topic.into_value())
    };
    assert_conflict(TOPIC, &[(topic("orders"), None), (None, topic("orders"))], "moved").await;
    assert_conflict(TOPIC, &[(topic("orders"), None), (topic("orders"), topic("orders"))], "removed block").await;
    assert_conflict(TOPIC, &[(topic("a"), topic("b")), (topic("b"), topic("c"))], "for_each").await;
}
