use lockgate_tfplugin::{StringSet, plan_model};

use super::*;
use crate::fake::FakeCluster;

fn alice() -> UserModel {
    UserModel { username: "alice".into(), ..UserModel::default() }
}

fn with_password(password: &str, version: i64) -> UserModel {
    UserModel { password_wo: password.into(), password_wo_version: version.into(), ..alice() }
}

fn mechanisms(names: &[&str]) -> Field<StringSet> {
    names.iter().copied().collect()
}

async fn user_resource(cluster: &FakeCluster) -> UserResource {
    UserResource::new(cluster.session().await)
}

async fn plan_user(
    users: &UserResource,
    prior: Option<&UserModel>,
    config: &UserModel,
) -> (ResourcePlan<UserModel>, Diagnostics) {
    let mut plan = plan_model(&users.schema(), prior, config);
    let diagnostics = users.plan(&mut plan, &mut PrivateState::default()).await;
    (plan, diagnostics)
}

async fn create_user(users: &UserResource, config: &UserModel) -> (UserModel, PrivateState) {
    let (plan, diagnostics) = plan_user(users, None, config).await;
    assert!(diagnostics.is_empty(), "{diagnostics:?}");
    let created = users.create(plan.state, config.clone()).await;
    assert!(created.diagnostics.is_empty(), "{:?}", created.diagnostics);
    (created.state.expect("it exists"), created.private)
}

fn stored_credentials(cluster: &FakeCluster) -> Vec<(ScramMechanism, i32, String)> {
    let contents = cluster.contents();
    let alice = contents.users.get("alice").into_iter().flatten();
    alice.map(|(mechanism, (iterations, password))| (*mechanism, *iterations, password.clone())).collect()
}

fn stored_password(cluster: &FakeCluster) -> String {
    let (_mechanism, _iterations, password) = stored_credentials(cluster).remove(0);
    password
}

#[tokio::test]
async fn a_new_user_has_the_defaults_and_no_password_in_the_state() {
    let cluster = FakeCluster::default();
    let users = user_resource(&cluster).await;
    let (state, private) = create_user(&users, &with_password("one", 1)).await;
    assert_eq!(stored_credentials(&cluster), [(ScramMechanism::Sha512, 8192, "one".to_owned())]);
    assert!(!format!("{state:?}").contains("\"one\""));
    let read = users.read(state.clone(), private).await;
    assert_eq!(read.state, Some(state.clone()));
    let (plan, _) = plan_user(&users, Some(&state), &with_password("another, in the same version", 1)).await;
    assert!(!plan.has_changes());
}

#[tokio::test]
async fn an_import_without_a_connection_needs_no_password() {
    let users = user_resource(&FakeCluster::default()).await;
    let imported = users.import("alice").await.expect("a name");
    let config = UserModel { mechanisms: mechanisms(&["SCRAM-SHA-512"]), iterations: 8192.into(), ..alice() };
    let (_, diagnostics) = plan_user(&users, Some(&imported), &config).await;
    assert!(diagnostics.is_empty(), "{diagnostics:?}");
}

#[tokio::test]
async fn a_new_password_version_sets_the_password() {
    let cluster = FakeCluster::default();
    let users = user_resource(&cluster).await;
    let (state, private) = create_user(&users, &with_password("one", 1)).await;
    let second = with_password("two", 2);
    let (plan, diagnostics) = plan_user(&users, Some(&state), &second).await;
    assert!(plan.has_changes() && diagnostics.is_empty());
    let updated = users.update(state, plan.state, second, private).await;
    assert!(updated.diagnostics.is_empty());
    assert_eq!(stored_credentials(&cluster), [(ScramMechanism::Sha512, 8192, "two".to_owned())]);
}

#[tokio::test]
async fn a_changed_password_attribute_sets_the_password() {
    let cluster = FakeCluster::default();
    let users = user_resource(&cluster).await;
    let (state, private) = create_user(&users, &UserModel { password: "one".into(), ..alice() }).await;
    let second = UserModel { password: "two".into(), ..alice() };
    let (plan, _) = plan_user(&users, Some(&state), &second).await;
    users.update(state, plan.state, second, private).await;
    assert_eq!(stored_password(&cluster), "two");
}

#[tokio::test]
async fn only_changes_that_hash_the_password_need_it() {
    let cluster = FakeCluster::default();
    let users = user_resource(&cluster).await;
    let (_, diagnostics) = plan_user(&users, None, &alice()).await;
    assert!(diagnostics.has_errors(), "create");
    let (state, private) = create_user(&users, &with_password("one", 1)).await;
    for config in [
        UserModel { mechanisms: mechanisms(&["SCRAM-SHA-256", "SCRAM-SHA-512"]), ..alice() },
        UserModel { iterations: 4096.into(), ..alice() },
    ] {
        let (_, diagnostics) = plan_user(&users, Some(&state), &config).await;
        assert!(diagnostics.has_errors(), "{config:?}");
    }
    // Without a password in the configuration the user keeps the one it has.
    let (plan, diagnostics) = plan_user(&users, Some(&state), &alice()).await;
    assert!(diagnostics.is_empty());
    let updated = users.update(state, plan.state, alice(), private).await;
    assert!(updated.diagnostics.is_empty());
    assert_eq!(stored_password(&cluster), "one");
}

#[tokio::test]
async fn a_mechanism_can_be_removed_together_with_the_password() {
    let cluster = FakeCluster::default();
    let users = user_resource(&cluster).await;
    let both = UserModel { mechanisms: mechanisms(&["SCRAM-SHA-256", "SCRAM-SHA-512"]), ..with_password("one", 1) };
    let (state, private) = create_user(&users, &both).await;
    let one = UserModel { mechanisms: mechanisms(&["SCRAM-SHA-256"]), ..alice() };
    let (plan, _) = plan_user(&users, Some(&state), &one).await;
    users.session.ownership().reset();
    let updated = users.update(state, plan.state, one, private).await;
    assert!(updated.diagnostics.is_empty(), "{:?}", updated.diagnostics);
    assert_eq!(stored_credentials(&cluster), [(ScramMechanism::Sha256, 8192, "one".to_owned())]);
}

#[tokio::test]
async fn one_request_adds_and_removes_mechanisms() {
    let cluster = FakeCluster::default();
    let users = user_resource(&cluster).await;
    let (state, private) = create_user(&users, &with_password("one", 1)).await;
    let other = UserModel { mechanisms: mechanisms(&["SCRAM-SHA-256"]), ..with_password("one", 1) };
    let (plan, _) = plan_user(&users, Some(&state), &other).await;
    users.session.ownership().reset();
    users.update(state, plan.state, other, private).await;
    assert_eq!(stored_credentials(&cluster), [(ScramMechanism::Sha256, 8192, "one".to_owned())]);
    assert_eq!(cluster.contents().log.len(), 2);
}

#[tokio::test]
async fn a_create_does_not_replace_the_password_of_an_existing_user() {
    let cluster = FakeCluster::default();
    let users = user_resource(&cluster).await;
    create_user(&users, &with_password("one", 1)).await;
    let again = with_password("two", 1);
    let (plan, _) = plan_user(&users, None, &again).await;
    let refused = users.create(plan.state, again).await;
    assert!(refused.state.is_none());
    assert!(refused.diagnostics.iter().next().expect("an error").detail.contains("terraform import"));
    assert_eq!(stored_password(&cluster), "one");
}

#[tokio::test]
async fn of_two_concurrent_creates_only_those_with_the_stored_password_succeed() {
    for (password, is_created) in [("two", false), ("one", true)] {
        let cluster = FakeCluster::default();
        let create = async |password| {
            let users = user_resource(&cluster).await;
            let config = with_password(password, 1);
            let (plan, _) = plan_user(&users, None, &config).await;
            users.create(plan.state, config).await
        };
        let (first, second) = tokio::join!(biased; create("one"), create(password));
        assert!(first.state.is_some() && first.diagnostics.is_empty());
        assert_eq!(second.state.is_some(), is_created);
        assert_eq!(second.diagnostics.iter().any(|error| error.summary == "The user already exists"), !is_created);
        assert_eq!(stored_password(&cluster), "one");
    }
}

#[test]
fn a_password_with_the_line_end_of_its_file_gets_a_warning() {
    let users = UserResource::new(Session::default());
    for password in ["hunter2\n", "hunter2\r\n", "hunter2 ", "\u{feff}hunter2"] {
        let diagnostics = users.validate(&with_password(password, 1));
        let text = format!("{diagnostics:?}");
        assert!(!diagnostics.has_errors() && text.contains("trimspace(") && !text.contains("hunter2"), "{text}");
    }
    assert!(users.validate(&with_password("two\nlines", 1)).is_empty());
}

#[tokio::test]
async fn an_imported_user_plans_no_change_without_a_password_and_an_update_with_a_version() {
    let cluster = FakeCluster::default();
    let users = user_resource(&cluster).await;
    let both = UserModel {
        mechanisms: mechanisms(&["SCRAM-SHA-256", "SCRAM-SHA-512"]),
        iterations: 4096.into(),
        ..with_password("one", 1)
    };
    create_user(&users, &both).await;
    let imported = users.import("alice").await.expect("a valid id");
    let state = users.read(imported, PrivateState::default()).await.state.expect("found");
    let (plan, _) = plan_user(&users, Some(&state), &alice()).await;
    assert!(!plan.has_changes(), "{plan:?}");
    let (plan, diagnostics) = plan_user(&users, Some(&state), &with_password("two", 1)).await;
    assert!(plan.has_changes() && !diagnostics.has_errors());
    assert!(diagnostics.iter().any(|warning| warning.summary == "The password of user \"alice\" changes"));
    let (plan, diagnostics) = plan_user(&users, Some(&state), &with_password("one", 1)).await;
    assert!(plan.has_changes() && diagnostics.is_empty());

    let one = users.import("alice|SCRAM-SHA-256").await.expect("a valid id");
    let state = users.read(one, PrivateState::default()).await.state.expect("found");
    assert_eq!(state.mechanisms, mechanisms(&["SCRAM-SHA-256"]));
    let with_bar = users.import("DOMAIN|bob").await.expect("a user with a bar in its name");
    assert_eq!(with_bar.username.text(), "DOMAIN|bob");
}

#[tokio::test]
async fn a_delete_removes_the_listed_mechanisms_that_exist() {
    let cluster = FakeCluster::default();
    let users = user_resource(&cluster).await;
    let (state, private) = create_user(&users, &with_password("one", 1)).await;
    let unmanaged = (4096, "theirs".to_owned());
    cluster.contents().users.get_mut("alice").expect("created").insert(ScramMechanism::Sha256, unmanaged);
    users.session.ownership().reset();
    let deleted = users.delete(state.clone(), private.clone()).await;
    assert!(deleted.state.is_none() && deleted.diagnostics.is_empty());
    assert_eq!(stored_credentials(&cluster), [(ScramMechanism::Sha256, 4096, "theirs".to_owned())]);
    assert!(users.delete(state.clone(), private.clone()).await.diagnostics.is_empty());
    assert!(users.read(state, private).await.state.is_none());
}

#[test]
fn validation_errors_point_at_the_invalid_attributes() {
    let users = UserResource::new(Session::default());
    let invalid = UserModel {
        username: "".into(),
        iterations: 100.into(),
        password: "x".into(),
        password_wo: "y".into(),
        mechanisms: mechanisms(&["PLAIN"]),
        ..UserModel::default()
    };
    let diagnostics = users.validate(&invalid);
    let paths: Vec<_> = diagnostics.iter().map(|d| d.path.clone().expect("a path").to_string()).collect();
    assert_eq!(paths, ["username", "iterations", "password", "mechanisms"]);
    assert!(users.validate(&with_password("x", 1)).is_empty());
    let only_version = UserModel { password_wo_version: 1.into(), ..alice() };
    assert_eq!(users.validate(&only_version).iter().count(), 1);
}
