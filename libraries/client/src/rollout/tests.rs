use std::sync::Mutex;

use super::*;
use crate::admin::{BalancerStatus, BrokerStatus, JournalMemberStatus, ShardStatus};

const AWS: &str = "s3://acme/events?region=eu-west-1";
const MINUTE: Duration = Duration::from_secs(60);

/// A balanced cluster whose brokers have these revisions; `-` is none.
fn cluster(revisions: &str) -> ClusterStatus {
    let broker = |(id, revision): (i32, &str)| BrokerStatus {
        id,
        zone: String::new(),
        release: "0.2.0".to_owned(),
        revision: (revision != "-").then(|| revision.to_owned()),
        address: None,
        incarnation: Some(format!("run-{id}")),
        up_seconds: 0,
        draining: false,
        catalog_version: 1,
        clock_ahead_ms: 0,
        problems: Vec::new(),
    };
    let shard = serde_json::json!({"shard": 3, "owner": 0, "partitions": 1, "oldest_write_ms": 0});
    let shard: ShardStatus = serde_json::from_value(shard).expect("a shard");
    ClusterStatus {
        cluster_id: "id".to_owned(),
        controller: Some(0),
        balanced: true,
        catalog_version: 1,
        brokers: (0..).zip(revisions.split(' ')).map(broker).collect(),
        shards: vec![shard],
        ..ClusterStatus::default()
    }
}

fn target() -> Target {
    Target { revision: Some("new".to_owned()), brokers: 3, ..Target::default() }
}

fn failure(revision: &str, minute: u64) -> StartFailure {
    StartFailure {
        time_ms: i64::try_from(minute * 60_000).expect("a small number"),
        host: "machine-4".to_owned(),
        version: "0.2.0".to_owned(),
        revision: Some(revision.to_owned()),
        is_bad_setting: false,
        is_repeated: false,
        reason: "the port is in use".to_owned(),
    }
}

/// A cluster whose status and failures are functions of the minute.
struct Scripted<S, F> {
    began: Instant,
    status: S,
    failures: F,
    reports: Mutex<Vec<String>>,
}

impl<S, F> Observed for Scripted<S, F>
where
    S: Fn(u64) -> Result<ClusterStatus> + Send + Sync,
    F: Fn(u64) -> Vec<StartFailure> + Send + Sync,
{
    async fn status(&mut self) -> Result<ClusterStatus> {
        (self.status)(self.began.elapsed().as_secs() / 60)
    }

    async fn start_failures(&self) -> Vec<StartFailure> {
        (self.failures)(self.began.elapsed().as_secs() / 60)
    }

    fn cluster_name(&self) -> &str {
        AWS
    }

    fn report(&self, _: Duration, reason: &str) {
        self.reports.lock().expect("not poisoned").push(reason.to_owned());
    }
}

struct Outcome {
    error: Option<String>,
    minutes: u64,
    reports: Vec<String>,
}

impl Outcome {
    #[track_caller]
    fn assert_failed(&self, minutes: u64, parts: &[&str]) -> &str {
        let error = self.error.as_deref().expect("the rollout succeeded");
        assert!(parts.iter().all(|part| error.contains(part)), "{error}");
        assert_eq!(self.minutes, minutes, "{error}");
        error
    }
}

/// Waits for [`target`], for ten minutes without progress.
async fn run(
    status: impl Fn(u64) -> Result<ClusterStatus> + Send + Sync,
    failures: impl Fn(u64) -> Vec<StartFailure> + Send + Sync,
) -> Outcome {
    let mut scripted = Scripted { began: Instant::now(), status, failures, reports: Mutex::default() };
    let result = wait(&mut scripted, &target(), Timeout::WithoutProgress(10 * MINUTE)).await;
    Outcome {
        error: result.err().map(|error| error.to_string()),
        minutes: scripted.began.elapsed().as_secs() / 60,
        reports: scripted.reports.into_inner().expect("not poisoned"),
    }
}

fn replaced_at(end: u64) -> impl Fn(u64) -> Result<ClusterStatus> {
    move |minute: u64| Ok(cluster(if minute < end { "old old old" } else { "new new new" }))
}

#[test]
fn missing_names_the_first_unmet_condition() {
    let missing = |revisions: &str, change: fn(&mut ClusterStatus)| {
        let mut status = cluster(revisions);
        change(&mut status);
        Target { version: Some("0.2.0".to_owned()), ..target() }.missing(&status)
    };
    assert_eq!(missing("new new new", |_| {}), None);
    assert_eq!(missing("new new new new new", |_| {}), None, "autoscaling adds brokers");
    let outdated = "2 of 3 brokers do not run version 0.2.0 with revision new: broker 0 (0.2.0, old), broker 2 (0.2.0, no revision).";
    assert_eq!(missing("old new -", |_| {}).as_deref(), Some(outdated));
    let says = |reason: Option<String>, part: &str| {
        assert!(reason.as_ref().is_some_and(|text| text.contains(part)), "{reason:?}")
    };
    says(missing("new new new", |status| status.brokers[1].release = "0.1.0".to_owned()), "broker 1 (0.1.0, new)");
    says(missing("old new new new", |status| status.brokers[0].draining = true), "broker 0");
    says(missing("new new", |_| {}), "2 brokers accept shards, but 3");
    says(missing("new new new", |status| status.brokers[0].draining = true), "2 brokers accept shards");
    says(missing("new new new", |status| (status.balanced, status.shards[0].owner) = (false, None)), "shard 3");
    says(missing("new new new", |status| status.balanced = false), "moves are pending");
    assert_eq!(missing("new new new", |status| status.brokers[2].clock_ahead_ms = 60_000), None);
    let behind = missing("new new new", |status| status.brokers[2].clock_ahead_ms = -61_000);
    says(behind, "2 brokers accept shards, but 3 are required. Broker 2 has a wrong clock (-61 s).");
    let slow = missing("new new new", |status| {
        status.balanced = false;
        status.balancer = Some(BalancerStatus { bucket_is_slow: true, ..BalancerStatus::default() });
    });
    says(slow, "the bucket is slow");
    for (state, advice) in [("running", JournalMemberStatus::WAY_OUT), ("silent", "instead of deleting it")] {
        let member = serde_json::json!({"address": "b:9094", "incarnation": "", "state": state, "waited_ms": 0});
        let member: JournalMemberStatus = serde_json::from_value(member).expect("a member");
        // The member comes before an outdated broker, and keeps a finished rollout from succeeding.
        for revisions in ["old new", "new new new"] {
            let mut status = cluster(revisions);
            status.shards[0].waits_for.push(member.clone());
            let waiting = target().missing(&status);
            says(waiting.clone(), "journal member at b:9094");
            says(waiting, advice);
        }
    }
}

#[tokio::test(start_paused = true)]
async fn timeout_begins_again_with_each_replaced_broker() {
    let steps = ["old old old", "old old old new", "old old new", "old old new new", "old new new", "new new new"];
    let outcome =
        run(|minute: u64| Ok(cluster(steps[usize::try_from(minute / 9).expect("small")])), |_| Vec::new()).await;
    assert_eq!((outcome.error, outcome.minutes), (None, 45));
    assert_eq!(outcome.reports.len(), 45, "one report a minute");
}

#[tokio::test(start_paused = true)]
async fn broker_that_comes_and_goes_is_no_progress() {
    let flapping = |minute: u64| Ok(cluster(if minute.is_multiple_of(2) { "old old old" } else { "old old old new" }));
    run(flapping, |_| Vec::new()).await.assert_failed(11, &["Timed out after 10m without progress"]);
}

#[tokio::test(start_paused = true)]
async fn total_timeout_ignores_progress() {
    let growing = |minute: u64| Ok(cluster(&format!("old{}", " new".repeat(usize::try_from(minute).expect("small")))));
    let mut scripted =
        Scripted { began: Instant::now(), status: growing, failures: |_: u64| Vec::new(), reports: Mutex::default() };
    let error = wait(&mut scripted, &target(), Timeout::Total(5 * MINUTE)).await.expect_err("an old broker stays");
    assert!(error.to_string().starts_with("Timed out after 5m: 1 of 6 brokers"), "{error}");
}

#[tokio::test(start_paused = true)]
async fn timeout_names_the_quota_only_if_brokers_are_missing() {
    let command = "describe-scaling-activities --auto-scaling-group-name events --region eu-west-1";
    run(replaced_at(99), |_| Vec::new()).await.assert_failed(10, &["3 of 3 brokers", "L-1216C47A", command]);
    run(|_| Ok(cluster("new new")), |_| Vec::new()).await.assert_failed(10, &["L-1216C47A"]);
    let unbalanced = run(|_| Ok(ClusterStatus { balanced: false, ..cluster("new new new") }), |_| Vec::new()).await;
    assert!(unbalanced.assert_failed(10, &[]).ends_with("shard moves are pending."));
}

#[test]
fn quota_advice_is_for_the_cloud_of_the_url() {
    for (url, parts) in [
        ("s3://acme/events", ["Running On-Demand Standard", "one more broker", "--region REGION"]),
        ("az://account/container/events", ["Total Regional vCPUs", "one more broker", "scale set events"]),
        ("gs://acme/events/", ["CPUS_ALL_REGIONS", "three more brokers", "list-errors events"]),
    ] {
        let advice = quota_advice(url).expect(url);
        assert!(parts.iter().all(|part| advice.contains(part)), "{advice}");
    }
    for other in ["s3://acme/events?region=x&endpoint=http://127.0.0.1:8333", "file:///var/lib/lockgate", "b1:9093"] {
        assert_eq!(quota_advice(other), None);
    }
}

#[tokio::test(start_paused = true)]
async fn invalid_setting_of_the_revision_fails_at_once() {
    let invalid = StartFailure { is_bad_setting: true, ..failure("new", 0) };
    let parts = ["A new broker does not start", "the port is in use", "3 of 3 brokers"];
    run(replaced_at(99), |minute: u64| (minute >= 3).then(|| invalid.clone()).into_iter().collect())
        .await
        .assert_failed(3, &parts);
    // The cloud's provider may wait for the machine itself, so the failure can be older than the wait.
    run(replaced_at(99), |_| vec![invalid.clone()]).await.assert_failed(0, &parts);
}

#[tokio::test(start_paused = true)]
async fn crash_loop_fails_when_it_has_lasted() {
    let looping = |minute: u64| vec![StartFailure { is_repeated: minute > 0, ..failure("new", minute) }];
    let outcome = run(replaced_at(99), looping).await;
    outcome.assert_failed(2, &["A new broker does not start", "the port is in use"]);
    assert!(outcome.reports[0].contains("the port is in use"), "{:?}", outcome.reports);
}

#[tokio::test(start_paused = true)]
async fn other_and_past_failures_do_not_end_a_rollout() {
    let invalid = |revision| StartFailure { is_bad_setting: true, ..failure(revision, 0) };
    let past_loop = StartFailure { is_repeated: true, ..failure("new", 0) };
    assert_eq!(run(replaced_at(5), |_| vec![invalid("broken"), past_loop.clone()]).await.error, None);
    // The bucket fails in every other minute.
    let unreliable = |minute: u64| minute.is_multiple_of(2).then(|| past_loop.clone()).into_iter().collect();
    assert_eq!(run(replaced_at(5), unreliable).await.error, None);
    let scaled_out = |minute: u64| Ok(cluster(if minute < 5 { "new new" } else { "new new new" }));
    assert_eq!(run(scaled_out, |_| vec![invalid("new")]).await.error, None, "other brokers have these settings");
    let stuck = run(replaced_at(99), |_| vec![past_loop.clone()]).await;
    stuck.assert_failed(10, &["Last failed start of a broker", "the port is in use", "L-1216C47A"]);
}

#[tokio::test(start_paused = true)]
async fn permanent_error_ends_the_wait_only_before_the_first_status() {
    let permanent = || Err(Error::Settings("The certificate is unknown.".to_owned()));
    run(|_| permanent(), |_| Vec::new()).await.assert_failed(0, &["The certificate is unknown."]);
    let status = |minute: u64| match minute {
        0 => Err(Error::Unreachable { tried: Vec::new() }),
        2 => permanent(),
        _ => replaced_at(3)(minute),
    };
    assert_eq!(run(status, |_| Vec::new()).await.error, None);
}
