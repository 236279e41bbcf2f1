//! Tests with mocks of the metadata services, which refuse the same requests as the real ones.

use std::sync::atomic::{AtomicUsize, Ordering};

use parking_lot::Mutex;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpListener;

use super::aws::Ec2Instance;
use super::azure::AzureInstance;
use super::google::GoogleInstance;
use super::*;

/// Returns status and text for `"<method> <path and query>"` and the rest of the request.
type MockHandler = Arc<dyn Fn(&str, &str) -> (u16, String) + Send + Sync>;

/// Serves until the test ends. Returns the URL.
async fn serve(answers: MockHandler) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
    let url = format!("http://{}", listener.local_addr().expect("bound"));
    tokio::spawn(async move {
        while let Ok((mut stream, _)) = listener.accept().await {
            let mut request = Vec::new();
            while !is_complete(&request) && stream.read_buf(&mut request).await.is_ok_and(|count| count > 0) {}
            let text = String::from_utf8(request).expect("text");
            let (line, rest) = text.split_once("\r\n").expect("a request");
            let (status, body) = answers(line.trim_end_matches(" HTTP/1.1"), rest);
            let head = format!("HTTP/1.1 {status} x\r\ncontent-length: {}\r\nconnection: close\r\n\r\n", body.len());
            let _ = stream.write_all(format!("{head}{body}").as_bytes()).await;
        }
    });
    url
}

fn is_complete(request: &[u8]) -> bool {
    let text = String::from_utf8_lossy(request).to_lowercase();
    let Some((head, body)) = text.split_once("\r\n\r\n") else { return false };
    let length = head.split_once("content-length: ").and_then(|(_, rest)| rest.lines().next()?.parse().ok());
    body.len() >= length.unwrap_or(0)
}

fn client() -> reqwest::Client {
    http::metadata_client().expect("a client")
}

const NOTHING: (u16, String) = (404, String::new());

#[tokio::test]
async fn ec2_metadata_needs_token() {
    const TOKEN: &str = "x-aws-ec2-metadata-token: t0ken";
    let state = Arc::new(Mutex::new("InService"));
    let mock_state = state.clone();
    let service = serve(Arc::new(move |line, rest| match line.strip_prefix("GET /latest/meta-data/") {
        _ if line == "PUT /latest/api/token" && rest.contains("x-aws-ec2-metadata-token-ttl-seconds: ") => {
            (200, "t0ken".to_owned())
        }
        _ if !rest.contains(TOKEN) => (401, String::new()),
        Some("placement/availability-zone") => (200, "eu-central-1b".to_owned()),
        Some("autoscaling/target-lifecycle-state") => (200, (*mock_state.lock()).to_owned()),
        _ => NOTHING,
    }));
    let aws = Ec2Instance {
        http: client(),
        metadata_url: service.await,
        auto_scaling_group: None,
        auto_scaling_endpoint: None,
    };
    assert_eq!(aws.zone().await.expect("a zone"), "eu-central-1b");
    assert_eq!(aws.termination_reason().await.expect("an answer"), None);
    *state.lock() = "Terminated";
    assert!(aws.termination_reason().await.expect("an answer").is_some());
}

/// An instance in the group `events`, with the requests that the group has received.
struct InstanceInGroup {
    instance: Ec2Instance,
    requests: Arc<Mutex<Vec<String>>>,
}

impl InstanceInGroup {
    /// `answer` gets all requests so far, and answers the last one.
    async fn start(answer: fn(&[String]) -> (u16, &'static str)) -> Self {
        let requests = Arc::new(Mutex::new(Vec::new()));
        let mock_requests = requests.clone();
        let service = serve(Arc::new(move |line, rest| {
            let credentials = r#"{"AccessKeyId":"id","SecretAccessKey":"key","Token":"session"}"#;
            match line.strip_prefix("GET /latest/meta-data/") {
                _ if line.starts_with("PUT ") => (200, "t0ken".to_owned()),
                Some("instance-id") => (200, "i-1".to_owned()),
                Some("placement/region") => (200, "eu-central-1".to_owned()),
                Some("iam/security-credentials/") => (200, "broker".to_owned()),
                Some("iam/security-credentials/broker") => (200, credentials.to_owned()),
                Some(_) => NOTHING,
                None => {
                    assert!(rest.contains("authorization: AWS4-HMAC-SHA256 Credential=id/"), "{rest}");
                    assert!(rest.contains("/eu-central-1/autoscaling/aws4_request"), "{rest}");
                    assert!(rest.contains("x-amz-security-token: session"), "{rest}");
                    let mut requests = mock_requests.lock();
                    requests.push(line.to_owned());
                    let (status, text) = answer(&requests);
                    (status, text.to_owned())
                }
            }
        }))
        .await;

        let auto_scaling_group = Some("events".to_owned());
        let instance = Ec2Instance {
            http: client(),
            metadata_url: service.clone(),
            auto_scaling_group,
            auto_scaling_endpoint: Some(service),
        };
        Self { instance, requests }
    }
}

const NOT_WAITING: (u16, &str) = (400, "<Message>No active Lifecycle Action found with instance ID i-1</Message>");
const TERMINATE: &str = "Action=TerminateInstanceInAutoScalingGroup";

#[tokio::test]
async fn ec2_instance_completes_both_lifecycle_hooks() {
    let aws = InstanceInGroup::start(|requests| if requests.len() == 2 { NOT_WAITING } else { (200, "") }).await;
    aws.instance.report_ready().await.expect("completed");
    aws.instance.allow_termination().await.expect("completed, when the group has begun to wait");

    let requests = aws.requests.lock();
    assert_eq!(requests.len(), 3, "{requests:?}");
    for (request, hook) in requests.iter().zip(["ready", "drained", "drained"]) {
        for part in ["Action=CompleteLifecycleAction", "AutoScalingGroupName=events", "InstanceId=i-1", hook] {
            assert!(request.contains(part), "{request} lacks {part}");
        }
    }
}

#[tokio::test]
async fn retained_ec2_instance_has_itself_terminated() {
    let aws = InstanceInGroup::start(|requests| {
        let is_terminating = requests.iter().any(|request| request.contains(TERMINATE));
        if is_terminating { (200, "") } else { NOT_WAITING }
    })
    .await;

    aws.instance.report_ready().await.expect("a restarted broker has nothing to report");
    assert!(!aws.requests.lock().iter().any(|request| request.contains(TERMINATE)));

    aws.instance.allow_termination().await.expect("terminated");
    let requests = aws.requests.lock();
    let [.., terminate, complete] = requests.as_slice() else { panic!("{requests:?}") };
    for part in [TERMINATE, "InstanceId=i-1", "ShouldDecrementDesiredCapacity=false"] {
        assert!(terminate.contains(part), "{terminate} lacks {part}");
    }
    assert!(complete.contains("LifecycleHookName=drained"), "{complete}");
}

#[tokio::test]
async fn retained_ec2_instance_reports_missing_permission() {
    let aws = InstanceInGroup::start(|requests| match requests.last() {
        Some(request) if request.contains(TERMINATE) => (403, "AccessDenied"),
        _ => NOT_WAITING,
    })
    .await;

    let error = aws.instance.allow_termination().await.expect_err("refused");
    assert!(error.to_string().contains("AccessDenied"), "{error}");
}

/// The machine `b_2` of a scale set, with its metadata service.
struct AzureMachine {
    instance: AzureInstance,
    events: Arc<Mutex<Vec<String>>>,
    /// The bodies of the approvals.
    approvals: Arc<Mutex<Vec<String>>>,
}

impl AzureMachine {
    async fn start() -> Self {
        let events = Arc::new(Mutex::new(Vec::<String>::new()));
        let approvals = Arc::new(Mutex::new(Vec::new()));
        let mock_events = events.clone();
        let mock_approvals = approvals.clone();
        let service = serve(Arc::new(move |line, rest| match line.split('?').next() {
            _ if !rest.contains("metadata: true") => (400, String::new()),
            Some("GET /metadata/instance/compute") => {
                (200, r#"{"name":"b_2","location":"westeurope","zone":"1","vmId":"x"}"#.to_owned())
            }
            Some("GET /metadata/scheduledevents") => {
                (200, format!(r#"{{"DocumentIncarnation":1,"Events":[{}]}}"#, mock_events.lock().join(",")))
            }
            Some("POST /metadata/scheduledevents") => {
                mock_approvals.lock().push(rest.split_once("\r\n\r\n").expect("a body").1.to_owned());
                (200, String::new())
            }
            _ => NOTHING,
        }));
        Self { instance: AzureInstance { http: client(), metadata_url: service.await }, events, approvals }
    }

    fn list(&self, events: &[String]) {
        *self.events.lock() = events.to_vec();
    }

    async fn has_notice(&self) -> bool {
        self.instance.termination_reason().await.expect("an answer").is_some()
    }
}

/// `machines` are separated by spaces.
fn scheduled(id: &str, kind: &str, machines: &str) -> String {
    let machines = machines.replace(' ', "\",\"");
    format!(r#"{{"EventId":"{id}","EventType":"{kind}","Resources":["{machines}"],"EventStatus":"Scheduled"}}"#)
}

fn started(id: &str, kind: &str, machines: &str) -> String {
    scheduled(id, kind, machines).replace("Scheduled", "Started")
}

#[tokio::test]
async fn azure_instance_ignores_events_of_other_machines() {
    let azure = AzureMachine::start().await;
    assert_eq!(azure.instance.zone().await.expect("a zone"), "westeurope-1");

    azure.list(&[scheduled("a", "Terminate", "b_1"), scheduled("b", "Freeze", "b_2"), scheduled("c", "Reboot", "b_1")]);
    assert!(!azure.has_notice().await);

    azure.list(&[scheduled("a", "Terminate", "b_1"), scheduled("d", "Terminate", "b_2")]);
    assert!(azure.has_notice().await);
    azure.instance.allow_termination().await.expect("approved");
    assert_eq!(*azure.approvals.lock(), [r#"{"StartRequests":[{"EventId":"d"}]}"#]);

    azure.list(&[scheduled("e", "Terminate", "b_1 b_2")]);
    assert!(azure.has_notice().await);
    azure.instance.allow_termination().await.expect("left to its time");
    assert_eq!(azure.approvals.lock().len(), 1, "b_1 may not be done");
}

#[tokio::test]
async fn azure_reboot_needs_a_handover_only_while_it_can_be_approved() {
    let azure = AzureMachine::start().await;
    for kind in ["Reboot", "Redeploy"] {
        azure.list(&[scheduled("a", kind, "b_2")]);
        assert!(azure.has_notice().await, "{kind}");

        azure.list(&[started("a", kind, "b_2")]);
        assert!(!azure.has_notice().await, "the broker has started after the {kind}");
        assert!(!azure.instance.is_notice_withdrawn().await.expect("an answer"), "{kind}");

        azure.list(&[scheduled("a", kind, "b_1 b_2")]);
        assert!(!azure.has_notice().await, "{kind}");
    }
}

#[tokio::test]
async fn azure_reboot_is_approved_after_the_handover_and_may_be_withdrawn() {
    let azure = AzureMachine::start().await;
    azure.list(&[scheduled("a", "Reboot", "b_2")]);
    let hand_over = async {
        // A request to the mock gives an early approval the time to arrive.
        assert!(azure.has_notice().await);
        assert!(azure.approvals.lock().is_empty(), "the broker still has its shards");
    };
    let mut lifecycle = Box::pin(run_lifecycle(&azure.instance, std::future::ready(()), hand_over));

    let approval = async {
        while azure.approvals.lock().is_empty() {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    tokio::select! {
        NoticeWithdrawn = &mut lifecycle => panic!("the reboot is still scheduled"),
        approved = tokio::time::timeout(Duration::from_secs(60), approval) => approved.expect("an approval"),
    }
    assert_eq!(*azure.approvals.lock(), [r#"{"StartRequests":[{"EventId":"a"}]}"#]);

    // Azure may cancel the reboot, or only pause the machine.
    azure.list(&[]);
    tokio::time::timeout(Duration::from_secs(60), lifecycle).await.expect("the drained broker does not stay idle");
}

#[tokio::test]
async fn azure_reboot_may_be_withdrawn_during_the_handover() {
    let azure = AzureMachine::start().await;
    azure.list(&[scheduled("a", "Reboot", "b_2")]);
    let endless_handover = async {
        azure.list(&[]);
        std::future::pending::<()>().await;
    };

    let lifecycle = run_lifecycle(&azure.instance, std::future::ready(()), endless_handover);
    tokio::time::timeout(Duration::from_secs(60), lifecycle).await.expect("it ends");
    assert!(azure.approvals.lock().is_empty());
}

#[tokio::test]
async fn google_instance_returns_last_part_of_zone_path() {
    let service = serve(Arc::new(|line, rest| match line.strip_prefix("GET /computeMetadata/v1/instance/") {
        _ if !rest.contains("metadata-flavor: Google") => (403, String::new()),
        Some("zone") => (200, "projects/123456789/zones/europe-west1-b".to_owned()),
        Some("preempted") => (200, "TRUE".to_owned()),
        _ => NOTHING,
    }));
    let google = GoogleInstance { http: client(), metadata_url: service.await };
    assert_eq!(google.zone().await.expect("a zone"), "europe-west1-b");
    assert!(google.termination_reason().await.expect("an answer").is_some());
}

/// An instance that refuses the first report, and is terminated once it serves.
#[derive(Default)]
struct TerminatingInstance {
    checks: AtomicUsize,
    reports: Mutex<Vec<&'static str>>,
}

#[async_trait]
impl CloudInstance for TerminatingInstance {
    async fn zone(&self) -> anyhow::Result<String> {
        bail!("not requests")
    }

    async fn termination_reason(&self) -> anyhow::Result<Option<&'static str>> {
        self.checks.fetch_add(1, Ordering::Relaxed);
        Ok(self.reports.lock().contains(&"serves").then_some("a test ends it"))
    }

    async fn report_ready(&self) -> anyhow::Result<()> {
        ensure!(self.checks.load(Ordering::Relaxed) > 1, "not yet");
        self.reports.lock().push("serves");
        Ok(())
    }

    async fn allow_termination(&self) -> anyhow::Result<()> {
        self.reports.lock().push("may go");
        Ok(())
    }
}

#[tokio::test(start_paused = true)]
async fn lifecycle_allows_termination_after_handover() {
    let ending = TerminatingInstance::default();
    let ready = async { ending.reports.lock().push("is ready") };
    let hand_over = async { ending.reports.lock().push("handed over") };
    let attended = tokio::time::timeout(Duration::from_secs(60), run_lifecycle(&ending, ready, hand_over)).await;
    assert!(attended.is_err(), "it runs until it is dropped");
    assert_eq!(*ending.reports.lock(), ["is ready", "serves", "handed over", "may go"]);
}

#[tokio::test]
async fn resolve_auto_settings_fills_in_addresses() {
    let listener = |advertised: &str, bind: &str| lockgate_config::ListenerSettings {
        advertised: Some(advertised.to_owned()),
        bind: bind.parse().expect("an address"),
        ..Default::default()
    };
    let mut config = Config {
        listeners: vec![listener(AUTO, "127.0.0.2:1"), listener("a:2", "0.0.0.0:2"), listener(AUTO, "0.0.0.0:3")],
        ..Config::default()
    };
    // The third address depends on this machine, which may have no network.
    let filled = resolve_auto_settings(&mut config).await;
    let [first, second, third] = [0, 1, 2].map(|index| config.listeners[index].advertised.clone().expect("there"));
    assert_eq!([&*first, &*second], ["127.0.0.2:1", "a:2"]);
    match filled {
        Ok(instance) => assert!(instance.is_none() && third.ends_with(":3") && !third.starts_with("0."), "{third}"),
        Err(error) => assert!(format!("{error:#}").contains("`listeners.2.advertised`"), "{error:#}"),
    }
}
