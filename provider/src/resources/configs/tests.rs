use super::*;
use crate::fake::FakeCluster;

fn group(entries: &[(&str, &str)]) -> GroupConfigModel {
    let config = entries.iter().map(|(key, value)| ((*key).to_owned(), (*value).into()));
    GroupConfigModel { group: "billing".into(), config: Field::Known(config.collect()) }
}

fn target() -> ConfigResource {
    ConfigResource::Group("billing".to_owned())
}

fn stored(cluster: &FakeCluster) -> Vec<String> {
    cluster.contents().configs[&target()].iter().map(|(key, value)| format!("{key}={value}")).collect()
}

#[tokio::test]
async fn a_key_of_two_resources_is_reset_with_the_last_one() {
    let cluster = FakeCluster::default();
    let first = group(&[("own", "1"), ("shared", "2")]);
    let second = group(&[("shared", "2")]);
    let configs = GroupConfigResource::new(cluster.session().await);
    let created = configs.create(first.clone(), first.clone()).await;
    for (removed, holders, left) in
        [(&first, vec![&first, &second], vec!["shared=2"]), (&second, vec![&second], vec![])]
    {
        let mut private = created.private.clone();
        configs.session.ownership().reset();
        for holder in holders {
            configs.upgrade(holder.clone());
        }
        assert!(configs.plan_destroy(removed, &mut private).await.is_empty());
        configs.session.ownership().reset();
        assert!(configs.delete(removed.clone(), private).await.state.is_none());
        assert_eq!(stored(&cluster), left);
    }
}

#[tokio::test]
async fn a_create_that_replaces_another_value_warns() {
    let cluster = FakeCluster::default();
    for (value, warns) in [("1", false), ("1", false), ("2", true)] {
        let state = group(&[("key", value)]);
        let created = GroupConfigResource::new(cluster.session().await).create(state.clone(), state).await;
        let details: Vec<_> = created.diagnostics.iter().map(|diagnostic| &diagnostic.detail).collect();
        assert_eq!(details.iter().any(|detail| detail.contains("key was \"1\"")), warns, "{details:?}");
    }
}

#[tokio::test]
async fn failed_requests_keep_the_state() {
    let cluster = FakeCluster::default();
    let configs = GroupConfigResource::new(cluster.session().await);
    let state = group(&[("key", "1")]);
    let private = configs.create(state.clone(), state.clone()).await.private;
    for method in ["describe_configs_of", "alter_configs_of"] {
        cluster.contents().errors.insert(method, ErrorCode::GroupAuthorizationFailed);
    }
    let read = configs.read(state.clone(), private.clone()).await;
    let updated = configs.update(state.clone(), group(&[("key", "2")]), state.clone(), private).await;
    for outcome in [read, updated] {
        assert!(outcome.diagnostics.has_errors() && outcome.state.as_ref() == Some(&state));
    }
}

#[tokio::test]
async fn invalid_names_and_imports_without_configs_are_refused() {
    let session = FakeCluster::default().session().await;
    let configs = GroupConfigResource::new(session.clone());
    assert!(configs.validate(&GroupConfigModel { group: "".into(), ..group(&[]) }).has_errors());
    assert!(configs.import("").await.is_err() && ClusterConfigResource::new(session).import("1").await.is_err());
    let imported = configs.import("billing").await.expect("a valid id");
    assert!(configs.read(imported, PrivateState::default()).await.state.is_none());
}
