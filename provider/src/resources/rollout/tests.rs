use std::time::Duration;

use lockgate_client::ErrorCode;
use lockgate_client::admin::BrokerStatus;
use lockgate_client::rollout::StartFailure;
use lockgate_common::clock::{Clock, SystemClock};
use lockgate_tfplugin::{Severity, plan_model};
use tokio::time::sleep;

use super::*;
use crate::fake::FakeCluster;

/// The resource on a cluster in memory, with the state that Terraform would keep.
struct Fixture {
    cluster: FakeCluster,
    state: Option<RolloutModel>,
    private: PrivateState,
}

fn config(revision: &str) -> RolloutModel {
    RolloutModel {
        revision: revision.to_owned().into(),
        brokers: Number::Int(2).into(),
        protection: PROTECTION_OFF.into(),
        ..RolloutModel::default()
    }
}

/// Sets the cluster's brokers. Each is written as `incarnation=revision`, or only the incarnation of one that reports no revision.
fn run_brokers(cluster: &FakeCluster, brokers: &str) {
    let broker = |(id, broker): (i32, &str)| BrokerStatus {
        id,
        zone: String::new(),
        release: "1.2.3".to_owned(),
        revision: broker.split('=').nth(1).map(str::to_owned),
        address: None,
        incarnation: broker.split('=').next().map(str::to_owned),
        up_seconds: 0,
        draining: false,
        catalog_version: 1,
        clock_ahead_ms: 0,
        problems: Vec::new(),
    };
    cluster.contents().brokers = (0..).zip(brokers.split(' ')).map(broker).collect();
}

fn invalid_setting(revision: &str) -> StartFailure {
    StartFailure {
        time_ms: SystemClock.now_ms(),
        host: "machine-3".to_owned(),
        version: "1.2.3".to_owned(),
        revision: Some(revision.to_owned()),
        is_bad_setting: true,
        is_repeated: false,
        reason: "`cluster.shards` must be at least 1".to_owned(),
    }
}

#[track_caller]
fn assert_only(diagnostics: &Diagnostics, severity: Severity, parts: &[&str]) {
    let [only] = diagnostics.iter().collect::<Vec<_>>()[..] else { panic!("not one message: {diagnostics:?}") };
    let text = format!("{}: {}", only.summary, only.detail);
    assert!(only.severity == severity && parts.iter().all(|part| text.contains(part)), "{only:?}");
}

impl Fixture {
    fn new(brokers: &str) -> Self {
        let cluster = FakeCluster::default();
        run_brokers(&cluster, brokers);
        Self { cluster, state: None, private: PrivateState::default() }
    }

    /// A fixture after a successful apply of the revision `old`.
    async fn applied(brokers: &str) -> Self {
        let mut fixture = Self::new(brokers);
        assert!(!fixture.apply(&config("old")).await.has_errors());
        fixture
    }

    /// Each command of Terraform starts a provider.
    async fn resource(&self) -> RolloutResource {
        RolloutResource::new(self.cluster.session().await)
    }

    fn keep(&mut self, outcome: ResourceOutcome<RolloutModel>) -> Diagnostics {
        self.state = outcome.state;
        self.private = outcome.private;
        outcome.diagnostics
    }

    async fn refresh(&mut self) -> Diagnostics {
        let Some(state) = self.state.clone() else { return Diagnostics::new() };
        let outcome = self.resource().await.read(state, self.private.clone()).await;
        self.keep(outcome)
    }

    async fn plan(&mut self, config: &RolloutModel) -> ResourcePlan<RolloutModel> {
        assert!(!self.refresh().await.has_errors());
        let resource = self.resource().await;
        let mut plan = plan_model(&resource.schema(), self.state.as_ref(), config);
        assert!(!resource.plan(&mut plan, &mut self.private).await.has_errors());
        plan
    }

    async fn apply(&mut self, config: &RolloutModel) -> Diagnostics {
        let plan = self.plan(config).await;
        self.apply_plan(plan).await
    }

    async fn apply_plan(&mut self, plan: ResourcePlan<RolloutModel>) -> Diagnostics {
        let resource = self.resource().await;
        let outcome = match plan.prior {
            None => resource.create(plan.state, plan.config).await,
            Some(prior) => resource.update(prior, plan.state, plan.config, self.private.clone()).await,
        };
        self.keep(outcome)
    }
}

#[tokio::test(start_paused = true)]
async fn apply_waits_through_a_lost_connection_until_all_brokers_are_replaced() {
    let mut fixture = Fixture::applied("a=old b=old").await;
    let cluster = fixture.cluster.clone();
    let new = config("new");
    let cloud = async {
        sleep(Duration::from_secs(900)).await;
        run_brokers(&cluster, "c=new b=old");
        sleep(Duration::from_secs(60)).await;
        cluster.contents().is_unreachable = true;
        sleep(Duration::from_secs(840)).await;
        run_brokers(&cluster, "c=new d=new");
        cluster.contents().is_unreachable = false;
    };
    let began = tokio::time::Instant::now();
    let apply = async { (fixture.apply(&new).await, began.elapsed()) };
    let ((diagnostics, waited), ()) = tokio::join!(apply, cloud);
    assert!(diagnostics.is_empty() && waited >= Duration::from_secs(1800), "{waited:?} {diagnostics:?}");
    assert!(!fixture.plan(&new).await.has_changes());
}

#[tokio::test(start_paused = true)]
async fn failure_has_the_reason_and_leaves_a_plan_for_retry_and_rollback() {
    let mut fixture = Fixture::applied("a=old b=old").await;
    fixture.cluster.contents().start_failures = vec![invalid_setting("new")];
    let parts = ["The rollout has failed", "`cluster.shards` must be at least 1", "roll back"];
    assert_only(&fixture.apply(&config("new")).await, Severity::Error, &parts);
    assert!(fixture.plan(&config("new")).await.has_changes());
    assert!(fixture.plan(&config("old")).await.has_changes());
    run_brokers(&fixture.cluster, "a=old c=new");
    assert_only(&fixture.apply(&config("old")).await, Severity::Error, &["20m without progress", "broker 1"]);
    run_brokers(&fixture.cluster, "a=old d=old");
    assert!(fixture.apply(&config("old")).await.is_empty());
    assert!(!fixture.plan(&config("old")).await.has_changes());
}

#[tokio::test(start_paused = true)]
async fn failed_creation_leaves_no_state() {
    let mut fixture = Fixture::new("a=old");
    assert_only(&fixture.apply(&config("old")).await, Severity::Error, &["1 brokers accept shards, but 2"]);
    assert_eq!(fixture.state, None);
}

#[tokio::test(start_paused = true)]
async fn first_cluster_that_never_comes_names_reason_and_quota() {
    let mut fixture = Fixture::new("a=old");
    fixture.cluster.contents().url = Some("az://account/container/events");
    fixture.cluster.contents().is_unreachable = true;
    fixture.cluster.contents().start_failures = vec![StartFailure { time_ms: 0, ..invalid_setting("old") }];
    let diagnostics = fixture.apply(&config("old")).await;
    assert_only(&diagnostics, Severity::Error, &["timeouts.ready", "Total Regional vCPUs", "az vm list-usage"]);
    assert!(diagnostics.iter().all(|error| !error.detail.contains("cluster.shards")), "the failure is too old");
    fixture.cluster.contents().start_failures = vec![invalid_setting("old")];
    assert_only(&fixture.apply(&config("old")).await, Severity::Error, &["`cluster.shards` must be at least 1"]);
}

#[tokio::test(start_paused = true)]
async fn refresh_notices_other_revisions_but_not_autoscaling() {
    let mut fixture = Fixture::applied("a=old b=old").await;
    for (brokers, has_changes) in [("a=old b=old c=old", false), ("c=old", false), ("c=old d=other", true)] {
        run_brokers(&fixture.cluster, brokers);
        assert_eq!(fixture.plan(&config("old")).await.has_changes(), has_changes, "{brokers}");
    }
}

#[tokio::test(start_paused = true)]
async fn brokers_without_revision_fail_the_rollout() {
    let mut fixture = Fixture::new("a b");
    assert_only(&fixture.apply(&config("new")).await, Severity::Error, &["2 of 2 brokers", "no revision"]);

    let any_revision = RolloutModel { revision: Field::Null, ..config("new") };
    assert!(fixture.apply(&any_revision).await.is_empty());
}

#[tokio::test(start_paused = true)]
async fn unreachable_cluster_stops_neither_plan_nor_destroy() {
    let mut fixture = Fixture::applied("a=old b=old").await;
    fixture.cluster.contents().is_unreachable = true;
    assert_only(&fixture.refresh().await, Severity::Warning, &["not refreshed", "connection refused"]);
    assert!(!fixture.plan(&config("old")).await.has_changes());
    assert!(fixture.apply(&RolloutModel { timeout: "1h".to_owned().into(), ..config("old") }).await.is_empty());
    let state = fixture.state.clone().expect("it is kept");
    let outcome = fixture.resource().await.delete(state, fixture.private.clone()).await;
    assert!(outcome.state.is_none() && outcome.diagnostics.is_empty());
}

#[tokio::test(start_paused = true)]
async fn refused_status_fails_without_advice_to_roll_back() {
    let mut fixture = Fixture::new("a=old b=old");
    fixture.cluster.contents().errors.insert("cluster_status", ErrorCode::ClusterAuthorizationFailed);
    assert_only(&fixture.apply(&config("old")).await, Severity::Error, &["Could not read the cluster's status"]);
}

#[tokio::test(start_paused = true)]
async fn interruption_leaves_the_rollout_incomplete() {
    let mut fixture = Fixture::applied("a=old b=old").await;
    let plan = fixture.plan(&config("new")).await;
    let resource = fixture.resource().await;
    resource.session.stop();
    let outcome = resource.update(plan.prior.expect("a state"), plan.state, plan.config, fixture.private).await;
    assert_only(&outcome.diagnostics, Severity::Error, &["interrupted"]);
    assert_eq!(outcome.state.expect("it is kept").status.text(), STATUS_INCOMPLETE);
}

#[test]
fn validate_refuses_invalid_arguments() {
    let resource = RolloutResource::new(Session::default());
    assert!(resource.validate(&RolloutModel { brokers: Field::Unknown, ..config("old") }).is_empty());
    for (config, summary) in [
        (config(""), "Invalid revision"),
        (RolloutModel { brokers: Number::Int(0).into(), ..config("old") }, "Invalid brokers"),
        (RolloutModel { timeout: "soon".to_owned().into(), ..config("old") }, "Invalid timeout"),
    ] {
        assert_only(&resource.validate(&config), Severity::Error, &[summary]);
    }
}

#[tokio::test]
async fn protection_refuses_to_destroy_or_replace_the_cluster_until_it_is_off() {
    let protected = |protection| RolloutModel { protection, ..config("old") };
    let mut fixture = Fixture::applied("a=old b=old").await;
    assert!(!fixture.apply(&protected("one".to_owned().into())).await.has_errors());
    let resource = fixture.resource().await;
    let state = fixture.state.clone().expect("applied");
    assert_only(&resource.plan_destroy(&state, &mut fixture.private).await, Severity::Error, &["is protected"]);
    for other in [Field::Unknown, "two".to_owned().into()] {
        let mut plan = plan_model(&resource.schema(), Some(&state), &protected(other));
        assert_only(&resource.plan(&mut plan, &mut fixture.private).await, Severity::Error, &["`moved` block"]);
    }
    run_brokers(&fixture.cluster, "a=other");
    assert!(fixture.apply(&RolloutModel { timeout: "10ms".to_owned().into(), ..config("old") }).await.has_errors());
    let state = fixture.state.clone().expect("kept");
    assert!(
        !resource.plan_destroy(&state, &mut fixture.private).await.has_errors(),
        "a broken cluster has to be removable"
    );
}
