use std::sync::atomic::AtomicUsize;

use lockgate_client::LoginRefusal;
use lockgate_ssh::SshError;
use lockgate_tfplugin::Severity;

use super::wait::{may_become_allowed, may_publish_key};
use super::*;
use crate::fake::FakeCluster;

const ONCE: usize = 1;
const ALWAYS: usize = usize::MAX;

/// Fails `failures` times, and then connects.
struct FlakyConnector {
    failures: usize,
    error: Error,
    attempts: Arc<AtomicUsize>,
}

#[async_trait]
impl ClusterConnector for FlakyConnector {
    async fn connect(&self) -> Result<ClusterConnection, Error> {
        if self.attempts.fetch_add(1, Ordering::SeqCst) < self.failures {
            return Err(self.error.clone());
        }
        Ok(FakeCluster::default().connection())
    }

    fn cluster_name(&self) -> String {
        "file:///c".to_owned()
    }
}

fn unreachable() -> Error {
    Error::unreachable("b1:9093", "connection refused")
}

async fn session_failing(failures: usize, error: Error) -> (Session, Arc<AtomicUsize>) {
    let session = Session::default();
    let attempts = Arc::new(AtomicUsize::new(0));
    let connector = FlakyConnector { failures, error, attempts: Arc::clone(&attempts) };
    let timeouts = ConnectionTimeouts { ready: Duration::from_millis(900), ..ConnectionTimeouts::default() };
    session.configure(Box::new(connector), timeouts).await;
    (session, attempts)
}

#[tokio::test]
async fn plans_share_one_attempt_and_report_its_failure_once() {
    let (session, attempts) = session_failing(ALWAYS, unreachable()).await;
    for is_reported in [true, false, false] {
        let PlanConnection::Failed(error) = session.plan_connection().await else { panic!("there is no cluster") };
        assert_eq!(session.connection_error_once(&error).is_some(), is_reported);
    }
    assert_eq!(attempts.load(Ordering::SeqCst), 1);
}

#[tokio::test]
async fn an_apply_waits_until_the_cluster_is_up() {
    let (session, attempts) = session_failing(ONCE, unreachable()).await;
    session.apply_connection(ChangeKind::CreateOrUpdate).await.expect("it comes up");
    session.apply_connection(ChangeKind::CreateOrUpdate).await.expect("it stays");
    assert_eq!(attempts.load(Ordering::SeqCst), 2);
}

#[tokio::test]
async fn an_apply_waits_for_new_permissions() {
    let what = "cluster CA";
    let place = "s3://b/c/public/ca.pem".to_owned();
    let reason = "AccessDenied".to_owned();
    let (session, attempts) = session_failing(ONCE, Error::Denied { what, place, reason, who: "ask" }).await;
    session.apply_connection(ChangeKind::CreateOrUpdate).await.expect("they count now");
    assert_eq!(attempts.load(Ordering::SeqCst), 2);
}

#[test]
fn unknown_host_key_may_be_published_for_clusters_on_buckets() {
    let error = Error::Ssh(SshError::HostKey("unknown".to_owned()));
    assert!(may_publish_key(&error, "s3://acme/events"));
    assert!(!may_publish_key(&error, "file:///var/lib/lockgate"));
    assert!(!may_publish_key(&unreachable(), "s3://acme/events"));
}

#[test]
fn denied_access_may_become_allowed_for_minutes_at_google_and_azure() {
    let denied = |place: &str| Error::Denied {
        what: "cluster CA",
        place: place.to_owned(),
        reason: "AccessDenied".to_owned(),
        who: "ask",
    };
    let minutes = Duration::from_secs(300);
    assert!(may_become_allowed(&denied("gs://b/c/public/ca.pem"), minutes));
    assert!(may_become_allowed(&denied("az://a/b/c/public/ca.pem"), minutes));
    assert!(!may_become_allowed(&denied("s3://b/c/public/ca.pem"), minutes));
    assert!(!may_become_allowed(&unreachable(), Duration::ZERO));
}

#[derive(Debug, PartialEq)]
enum WaitOutcome {
    Connected { minutes: u64 },
    Failed { minutes: u64 },
}

/// A cluster in a cloud that causes an error for some time.
struct SlowCloud {
    url: &'static str,
    error: Error,
    until: Instant,
    has_older_host_key: bool,
}

impl SlowCloud {
    fn failing_for_minutes(url: &'static str, error: Error, minutes: u64) -> Self {
        Self { url, error, until: Instant::now() + Duration::from_mins(minutes), has_older_host_key: false }
    }

    async fn apply(self) -> WaitOutcome {
        let session = Session::default();
        session.configure(Box::new(self), ConnectionTimeouts::default()).await;

        let start = Instant::now();
        let connection = session.apply_connection(ChangeKind::CreateOrUpdate).await;
        let minutes = start.elapsed().as_secs() / 60;
        if connection.is_ok() { WaitOutcome::Connected { minutes } } else { WaitOutcome::Failed { minutes } }
    }
}

#[async_trait]
impl ClusterConnector for SlowCloud {
    async fn connect(&self) -> Result<ClusterConnection, Error> {
        if Instant::now() < self.until {
            return Err(self.error.clone());
        }
        Ok(FakeCluster::default().connection())
    }

    fn cluster_name(&self) -> String {
        self.url.to_owned()
    }

    async fn lacks_published_host_key(&self) -> bool {
        !self.has_older_host_key && Instant::now() < self.until
    }
}

fn unknown_host_key() -> Error {
    Error::Ssh(SshError::HostKey("unknown".to_owned()))
}

fn denied_at(url: &str) -> Error {
    Error::Denied { what: "cluster CA", place: url.to_owned(), reason: "AccessDenied".to_owned(), who: "ask" }
}

#[tokio::test(start_paused = true)]
async fn an_apply_outlasts_the_delays_that_the_clouds_document() {
    let missing = Error::Missing { what: "cluster CA", place: "s3://b/c".to_owned(), hint: "wait" };
    assert_eq!(
        SlowCloud::failing_for_minutes("s3://b/c", missing, 15).apply().await,
        WaitOutcome::Connected { minutes: 15 }
    );
    assert_eq!(
        SlowCloud::failing_for_minutes("s3://b/c", unknown_host_key(), 15).apply().await,
        WaitOutcome::Connected { minutes: 15 }
    );

    for url in ["az://a/b/c", "gs://b/c"] {
        assert_eq!(
            SlowCloud::failing_for_minutes(url, denied_at(url), 10).apply().await,
            WaitOutcome::Connected { minutes: 10 },
            "{url}"
        );
        assert_eq!(
            SlowCloud::failing_for_minutes(url, unknown_host_key(), 10).apply().await,
            WaitOutcome::Connected { minutes: 10 },
            "{url}"
        );
        // The brokers start only when their own role works.
        assert_eq!(
            SlowCloud::failing_for_minutes(url, unreachable(), 13).apply().await,
            WaitOutcome::Connected { minutes: 13 },
            "{url}"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn a_lasting_refusal_ends_the_wait_before_its_limit() {
    assert_eq!(
        SlowCloud::failing_for_minutes("s3://b/c", denied_at("s3://b/c"), 60).apply().await,
        WaitOutcome::Failed { minutes: 0 }
    );
    assert_eq!(
        SlowCloud::failing_for_minutes("gs://b/c", denied_at("gs://b/c"), 60).apply().await,
        WaitOutcome::Failed { minutes: 10 }
    );

    let reason = "AuthenticationFailed".to_owned();
    let wrong_secret = Error::Denied { what: "cluster CA", place: "az://a/b/c".to_owned(), reason, who: "ask" };
    assert_eq!(
        SlowCloud::failing_for_minutes("az://a/b/c", wrong_secret, 60).apply().await,
        WaitOutcome::Failed { minutes: 0 }
    );

    let wrong_key =
        SlowCloud { has_older_host_key: true, ..SlowCloud::failing_for_minutes("az://a/b/c", unknown_host_key(), 60) };
    assert_eq!(wrong_key.apply().await, WaitOutcome::Failed { minutes: 1 });
}

#[tokio::test]
async fn an_apply_without_a_cluster_fails_with_the_cause_after_the_limit() {
    let (session, attempts) = session_failing(ALWAYS, unreachable()).await;
    let start = Instant::now();
    let error = session.apply_connection(ChangeKind::CreateOrUpdate).await.err().expect("it never comes up");
    assert_eq!(error.error, unreachable());
    assert!(error.to_string().contains("waited 900ms"), "{error}");
    let waited = start.elapsed();
    assert!(waited > Duration::from_millis(700), "{waited:?}");
    let attempts_before = attempts.load(Ordering::SeqCst);
    session.apply_connection(ChangeKind::CreateOrUpdate).await.err().expect("the second resource does not wait again");
    assert_eq!(attempts.load(Ordering::SeqCst), attempts_before);
}

#[tokio::test]
async fn an_apply_that_only_deletes_has_a_shorter_limit() {
    let session = Session::default();
    let connector = FlakyConnector { failures: ALWAYS, error: unreachable(), attempts: Arc::default() };
    let ready_for_deletions = Duration::from_millis(300);
    let ready = Duration::from_millis(1500);
    session
        .configure(
            Box::new(connector),
            ConnectionTimeouts { ready_for_deletions, ready, ..ConnectionTimeouts::default() },
        )
        .await;
    let failure = session.apply_connection(ChangeKind::Delete).await.err().expect("there is no cluster");
    let message = failure.to_string();
    assert!(message.contains("waited 300ms") && message.contains("terraform state rm"), "{message}");
    assert!(message.contains("terraform apply -target=lockgate_fleet.NAME"), "{message}");
    let failure = session.apply_connection(ChangeKind::CreateOrUpdate).await.err().expect("there is no cluster");
    let message = failure.to_string();
    assert!(message.contains("waited 1s 500ms") && !message.contains("terraform state rm"), "{message}");
}

#[tokio::test]
async fn a_plan_without_a_cluster_warns_once() {
    let (session, _) = session_failing(ALWAYS, unreachable()).await;
    let warning = session.unreachable_warning_once().await.expect("nothing answers");
    assert!(warning.summary.contains("file:///c") && warning.detail.contains("b1:9093"), "{warning:?}");
    assert!(warning.detail.contains("900ms"), "{warning:?}");
    assert_eq!(session.unreachable_warning_once().await, None);
    let PlanConnection::Failed(failure) = session.plan_connection().await else { panic!("there is no cluster") };
    assert!(
        session.connection_error_once(&failure).is_some(),
        "a warning does not replace the error that stops a plan"
    );
}

#[tokio::test]
async fn wrong_credentials_fail_an_apply_at_once() {
    let wrong = Error::Authentication {
        server: "b1:9093".to_owned(),
        user: "terraform".to_owned(),
        mechanism: "SCRAM-SHA-512",
        reason: LoginRefusal::Other("wrong password".to_owned()),
    };
    let (session, attempts) = session_failing(ALWAYS, wrong).await;
    let error = session.apply_connection(ChangeKind::CreateOrUpdate).await.err().expect("refused");
    assert_eq!(attempts.load(Ordering::SeqCst), 1);
    let [first, second] = [(); 2].map(|()| session.change_error("create a topic", &error));
    assert_eq!(first.summary, "Could not create a topic: the cluster refused the login");
    assert!(first.detail.contains("wrong password"));
    assert_eq!(second.detail, "The cluster refused the login; see the other error for the cause.");
    let warning = session.unreachable_warning_once().await.expect("the plan has no connection either");
    assert_eq!(warning.summary, "The cluster refused the login during plan");
}

#[tokio::test]
async fn an_apply_connects_after_the_plan_failed() {
    let (session, _) = session_failing(ONCE, unreachable()).await;
    assert!(matches!(session.plan_connection().await, PlanConnection::Failed(_)));
    session.apply_connection(ChangeKind::CreateOrUpdate).await.expect("it has come up");
    assert!(matches!(session.plan_connection().await, PlanConnection::Ready(_)));
}

#[tokio::test]
async fn a_stop_ends_the_wait() {
    let (session, attempts) = session_failing(ALWAYS, unreachable()).await;
    let waiting = tokio::spawn({
        let session = session.clone();
        async move { session.apply_connection(ChangeKind::CreateOrUpdate).await.is_err() }
    });
    session.stop();
    assert!(waiting.await.expect("no panic"));
    assert!(attempts.load(Ordering::SeqCst) <= 1, "nothing is tried after the stop");
}

#[tokio::test]
async fn a_plan_without_a_named_cluster_fails_with_one_error_that_names_the_settings() {
    let session = Session::default();
    session.configure_without_cluster(ConnectionTimeouts::default()).await;
    let error = session.unreachable_warning_once().await.expect("there is no cluster");
    assert_eq!(error.severity, Severity::Error);
    assert!(error.detail.contains("LOCKGATE_CLUSTER"), "{error:?}");
    assert_eq!(session.unreachable_warning_once().await, None);
    assert!(session.apply_connection(ChangeKind::Delete).await.is_err());
}

#[tokio::test]
async fn an_unknown_configuration_gives_no_connection() {
    let session = Session::default();
    session.configure_unknown().await;
    assert!(matches!(session.plan_connection().await, PlanConnection::Unknown));
    assert!(session.apply_connection(ChangeKind::CreateOrUpdate).await.is_err());
    assert!(session.unknown_config_warning_once().is_some());
    assert!(session.unknown_config_warning_once().is_none());
}
