use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use kafka_protocol::ResponseError;
use lockgate_auth::{Access, Principal, Session};
use lockgate_catalog::acl::{AclBinding, Operation, PatternType, Permission, ResourceType};
use lockgate_catalog::mirrors::{Mirror, MirrorOutcome, TopicMirror, TopicMirrorState};
use lockgate_catalog::topic_config::TopicDefaults;
use lockgate_catalog::{CatalogImage, CatalogRecord, Topic, TopicName};
use lockgate_extensions::{MirrorSasl, MirrorSecrets, MirrorSource, MirrorSpec, MirrorState, MirrorTls};
use lockgate_log::store::PartitionId;
use uuid::Uuid;

use super::peers::MirrorProgress;
use super::promote::{SourceEnd, reason_not_comparable, reason_to_wait};
use super::transitions::{self, Decision, FAILOVER_SEALED, PROMOTION_SEALED, follow_mirrors};
use super::{contact, limits, status, validate};
use crate::fetch::PartitionProgress;
use crate::source::{SourceMetadata, SourcePartition, SourceTopic};

const HOUR_MS: i64 = 3_600_000;

/// A catalog with the mirror "old", whose topics "a" and "b" have two partitions each.
struct Fixture(CatalogImage);

impl Fixture {
    fn new() -> Self {
        let sasl = MirrorSasl { mechanism: "PLAIN".to_owned(), username: "mirror".to_owned(), ..<_>::default() };
        let source =
            MirrorSource { bootstrap_servers: vec!["localhost:1".to_owned()], sasl: Some(sasl), ..<_>::default() };
        let mirror = Mirror {
            id: Uuid::from_u128(9),
            name: "old".to_owned(),
            spec: MirrorSpec { source, topics: vec!["*".to_owned()], ..MirrorSpec::default() },
            secrets: MirrorSecrets { password: Some("hunter2".into()), client_key: None },
            ..Mirror::default()
        };
        let topics = [(1, "a"), (2, "b")].map(|(id, name)| {
            CatalogRecord::Topic(Topic {
                id: Uuid::from_u128(id),
                name: TopicName::parse(name).expect("a name"),
                partitions: 2,
                replication_factor: 1,
                configs: BTreeMap::new(),
                shards: Vec::new(),
                holder: None,
                mirror: Some(Box::new(TopicMirror::new(&mirror, name, Some(Uuid::from_u128(100 + id))))),
            })
        });
        let mut fixture = Self(CatalogImage::default());
        fixture.apply(topics.into_iter().chain([mirror.into_record()]));
        fixture
    }

    fn apply(&mut self, records: impl IntoIterator<Item = CatalogRecord>) {
        for record in records {
            self.0.apply(&record);
        }
    }

    /// Applies a request, and then what the controller derives from it.
    fn request(&mut self, decide: impl Fn(&CatalogImage, &Mirror) -> Decision) {
        self.apply(decide(&self.0, &self.mirror()).expect("an accepted request"));
        self.apply(follow_mirrors(&self.0));
    }

    fn mirror(&self) -> Mirror {
        Mirror::clone(&self.0.mirrors["old"])
    }

    fn topic(&self, name: &str) -> Arc<Topic> {
        self.0.topic(name).expect("a topic").clone()
    }

    fn set(&mut self, name: &str, state: TopicMirrorState) {
        self.apply([transitions::topic_record(&self.topic(name), state)]);
    }

    fn states(&self) -> [TopicMirrorState; 2] {
        ["a", "b"].map(|name| self.topic(name).mirror.as_ref().expect("an origin").state.clone())
    }

    /// Each partition of these topics ends at 10 plus its index.
    fn ends(&self, names: &[&str]) -> HashMap<PartitionId, i64> {
        let ids = names.iter().flat_map(|name| transitions::partitions(&self.topic(name)));
        ids.map(|id| (id, 10 + i64::from(id.index))).collect()
    }

    fn compact(&mut self, name: &str, delete_retention_ms: i64) {
        let configs =
            [("cleanup.policy", "compact".to_owned()), ("delete.retention.ms", delete_retention_ms.to_string())];
        let configs = configs.into_iter().map(|(name, value)| (name.to_owned(), value)).collect();
        self.apply([CatalogRecord::Topic(Topic { configs, ..Topic::clone(&self.topic(name)) })]);
    }

    fn overdue(&self, progress: &[PartitionProgress], now_ms: i64) -> usize {
        let none = BTreeMap::new();
        contact::stop_overdue(&self.0, &TopicDefaults { file: &none, dynamic: &none }, &self.mirror(), progress, now_ms)
            .len()
    }

    fn update(&self, secrets: MirrorSecrets, change: impl FnOnce(&mut MirrorSpec)) -> Result<Mirror, String> {
        let mut spec = self.mirror().spec;
        change(&mut spec);
        validate::updated(&self.0, &self.mirror(), &spec, &secrets, HOUR_MS).map_err(|error| error.reason)
    }
}

fn ended(outcome: MirrorOutcome) -> TopicMirrorState {
    TopicMirrorState::Ended { outcome, ends: vec![10, 11], at_ms: 5 }
}

fn stopped() -> TopicMirrorState {
    TopicMirrorState::Stopped { reason: "it was truncated".to_owned() }
}

#[test]
fn failover_forgets_the_secret_ends_each_topic_by_itself_and_is_final() {
    let mut fixture = Fixture::new();
    fixture.set("b", stopped());
    fixture.request(|image, mirror| transitions::fail_over(image, mirror, &[]));
    assert_eq!(fixture.states(), [FAILOVER_SEALED, FAILOVER_SEALED]);
    assert_eq!(fixture.mirror().secrets, MirrorSecrets::default());
    for (name, state) in [("a", MirrorState::FailingOver), ("b", MirrorState::FailedOver)] {
        assert_eq!(transitions::end_topic(&fixture.0, &fixture.topic(name), &HashMap::new(), 5), None);
        fixture.apply(transitions::end_topic(&fixture.0, &fixture.topic(name), &fixture.ends(&[name]), 5));
        fixture.apply(follow_mirrors(&fixture.0));
        assert_eq!(fixture.mirror().state, state);
    }
    assert_eq!(fixture.states(), [ended(MirrorOutcome::FailedOver), ended(MirrorOutcome::FailedOver)]);
    assert!(
        transitions::resume(&fixture.mirror()).is_err() && transitions::pause(&fixture.0, &fixture.mirror()).is_err()
    );
    assert_eq!(transitions::promote(&fixture.0, &fixture.mirror(), &[]), Ok(Vec::new()));
    let secrets = MirrorSecrets { password: Some("again".into()), client_key: None };
    assert_eq!(
        fixture.update(secrets, |_| {}),
        Ok(fixture.mirror()),
        "an update neither resumes it nor stores a secret"
    );
}

#[test]
fn failover_of_one_topic_releases_it_and_leaves_the_mirror_running() {
    let mut fixture = Fixture::new();
    fixture.request(|image, mirror| transitions::fail_over(image, mirror, &["a".to_owned(), "a".to_owned()]));
    assert_eq!(fixture.states(), [FAILOVER_SEALED, TopicMirrorState::Mirroring]);
    assert!(fixture.mirror().is_running() && fixture.mirror().released.contains("a"));
    let unknown = transitions::fail_over(&fixture.0, &fixture.mirror(), &["c".to_owned()]);
    assert_eq!(unknown.map_err(|error| error.code), Err(ResponseError::UnknownTopicOrPartition));
}

#[test]
fn deletion_fails_topics_over_and_gives_an_adopted_one_back() {
    let mut fixture = Fixture::new();
    let protected = fixture.update(<_>::default(), |spec| spec.deletion_protection = true).expect("an update");
    assert_eq!(transitions::delete(&protected).map_err(|error| error.code), Err(ResponseError::PolicyViolation));
    fixture.set("b", TopicMirrorState::Adopting { previous: None });
    fixture.request(|_, mirror| transitions::delete(mirror));
    assert_eq!(fixture.topic("a").mirror.as_ref().map(|origin| &origin.state), Some(&FAILOVER_SEALED));
    assert_eq!(fixture.topic("b").mirror, None);
}

#[test]
fn promotion_ends_all_topics_or_none_and_never_with_ends_of_an_earlier_seal() {
    let mut fixture = Fixture::new();
    fixture.request(|image, mirror| transitions::promote(image, mirror, &[]));
    assert_eq!(fixture.states(), [TopicMirrorState::Promoting, TopicMirrorState::Promoting]);
    for name in ["a", "b"] {
        fixture.set(name, PROMOTION_SEALED);
    }
    let end = |fixture: &Fixture, topics: &[Arc<Topic>], known: &[&str]| {
        transitions::end_promotion(&fixture.0, &fixture.mirror(), topics, &fixture.ends(known), 5)
    };
    let first_seal = ["a", "b"].map(|name| fixture.topic(name));
    assert_eq!(end(&fixture, &first_seal, &["a"]), None);
    fixture.set("b", TopicMirrorState::Promoting);
    fixture.set("b", PROMOTION_SEALED);
    assert_eq!(end(&fixture, &first_seal, &["a", "b"]), None);

    fixture.apply(end(&fixture, &["a", "b"].map(|name| fixture.topic(name)), &["a", "b"]).expect("records"));
    assert_eq!(fixture.states(), [ended(MirrorOutcome::Promoted), ended(MirrorOutcome::Promoted)]);
    assert_eq!((fixture.mirror().state, fixture.mirror().secrets), (MirrorState::Promoted, MirrorSecrets::default()));
}

#[test]
fn pause_cancels_a_promotion_and_a_stopped_topic_prevents_one() {
    let mut fixture = Fixture::new();
    fixture.request(|image, mirror| transitions::promote(image, mirror, &[]));
    fixture.set("a", PROMOTION_SEALED);
    assert_eq!(transitions::resume(&fixture.mirror()), Ok(Vec::new()), "a resume cancels nothing");
    fixture.request(transitions::pause);
    assert_eq!(fixture.states(), [TopicMirrorState::Mirroring, TopicMirrorState::Mirroring]);
    assert!(transitions::promote(&fixture.0, &fixture.mirror(), &[]).is_err());

    fixture.request(|_, mirror| transitions::resume(mirror));
    fixture.set("b", stopped());
    let refused = transitions::promote(&fixture.0, &fixture.mirror(), &[]).expect_err("b is stopped");
    assert!(refused.reason.contains("'b' (it was truncated)"), "{}", refused.reason);
    fixture.request(|image, mirror| transitions::promote(image, mirror, &["a".to_owned()]));
    assert_eq!(
        (fixture.states(), fixture.mirror().state),
        ([TopicMirrorState::Promoting, stopped()], MirrorState::Mirroring)
    );
}

#[test]
fn partition_is_complete_only_at_a_verified_stable_end() {
    let reason = |end, end_matches_source, last_stable| {
        let progress = PartitionProgress { end, end_matches_source, ..PartitionProgress::default() };
        reason_to_wait(Some(&progress), Some(&SourceEnd { last_stable, high_watermark: 9 }))
    };
    assert_eq!(reason(9, true, 9), None);
    for (reason, part) in [
        (reason(5, true, 5), "open transaction at offset 5"),
        (reason(5, true, 9), "offsets 5 to 8"),
        (reason(9, false, 9), "comparison"),
        (reason(12, true, 9), "comparison"),
        (reason_to_wait(None, None), "leader"),
    ] {
        assert!(reason.as_ref().is_some_and(|reason| reason.contains(part)), "{part}: {reason:?}");
    }
}

#[test]
fn promotion_notices_another_topic_and_fewer_partitions_at_the_source() {
    let reason = |id, count, error| {
        let partitions = (0..count).map(|_| SourcePartition { leader: None, leader_epoch: None }).collect();
        let topic = SourceTopic { id: Some(Uuid::from_u128(id)), is_internal: false, error, partitions };
        let topics = BTreeMap::from([("a".to_owned(), topic)]);
        reason_not_comparable(
            &Fixture::new().topic("a"),
            &SourceMetadata { cluster_id: String::new(), brokers: BTreeMap::new(), topics },
        )
    };
    assert_eq!(reason(101, 2, None), None);
    assert!(reason(7, 2, None).is_some_and(|reason| reason.contains("recreated")));
    assert!(reason(101, 1, None).is_some_and(|reason| reason.contains("1 partitions")));
    assert!(
        reason(101, 0, Some(ResponseError::UnknownTopicOrPartition)).is_some_and(|reason| reason.contains("UNKNOWN"))
    );
}

#[test]
fn only_compacted_topics_stop_after_a_long_pause_or_silence() {
    let mut fixture = Fixture::new();
    fixture.compact("a", HOUR_MS);
    let tolerance_ms = 2 * limits::CONTACT_INTERVAL.as_millis() as i64;
    assert_eq!([HOUR_MS + tolerance_ms, HOUR_MS + tolerance_ms + 1].map(|at| fixture.overdue(&[], at)), [0, 1]);
    let failing =
        PartitionProgress { topic: fixture.topic("a").id, lag_seconds: 7_200, ..PartitionProgress::default() };
    assert_eq!(fixture.overdue(std::slice::from_ref(&failing), 0), 0, "a long first copy is no failure");
    assert_eq!(fixture.overdue(&[PartitionProgress { error: Some("denied".to_owned()), ..failing }], 0), 1);

    assert_eq!(
        contact::at_pause(&fixture.0, &fixture.mirror(), HOUR_MS),
        None,
        "a pause does not hide earlier silence"
    );
    fixture.apply(contact::at_pause(&fixture.0, &fixture.mirror(), 1_000));
    fixture.request(transitions::pause);
    assert_eq!([1_000 + HOUR_MS, 1_001 + HOUR_MS, 100 * HOUR_MS].map(|at| fixture.overdue(&[], at)), [0, 1, 1]);
}

#[test]
fn stored_secret_stays_only_with_the_same_source() {
    let fixture = Fixture::new();
    let kept = fixture.update(<_>::default(), |spec| spec.max_bytes_per_second = Some(1)).expect("an update");
    assert_eq!(kept.secrets, fixture.mirror().secrets);
    let changes: [fn(&mut MirrorSource); 4] = [
        |source| source.bootstrap_servers.push("localhost:2".to_owned()),
        |source| source.tls = Some(MirrorTls { ca_certificate: Some("other".to_owned()), client_certificate: None }),
        |source| source.sasl.as_mut().expect("a login").mechanism = "SCRAM-SHA-256".to_owned(),
        |source| source.sasl.as_mut().expect("a login").token_endpoint = Some("http://localhost:3".to_owned()),
    ];
    for change in changes {
        let refused = fixture.update(<_>::default(), |spec| change(&mut spec.source)).expect_err("no secret");
        assert!(refused.contains("needs the password"), "{refused}");
        let secrets = MirrorSecrets { password: Some("new".into()), client_key: None };
        assert_eq!(fixture.update(secrets.clone(), |spec| change(&mut spec.source)).map(|it| it.secrets), Ok(secrets));
    }
    let without_login = fixture.update(<_>::default(), |spec| spec.source.sasl = None).expect("an update");
    assert_eq!(without_login.secrets, MirrorSecrets::default());
}

#[test]
fn update_drops_no_mirrored_topic_and_does_not_stop_in_the_past() {
    let mut fixture = Fixture::new();
    let exclude = |spec: &mut MirrorSpec| spec.exclude_topics = vec!["b".to_owned()];
    assert!(fixture.update(<_>::default(), exclude).is_err_and(|reason| reason.contains("drop topic 'b'")));
    fixture.request(|image, mirror| transitions::fail_over(image, mirror, &["b".to_owned()]));
    assert_eq!(fixture.update(<_>::default(), exclude).map(|mirror| mirror.released.len()), Ok(0));
    assert!(fixture.update(<_>::default(), |spec| spec.stop_at_ms = Some(HOUR_MS - 1)).is_err());
    assert!(fixture.update(<_>::default(), |spec| spec.stop_at_ms = Some(HOUR_MS + 1)).is_ok());
}

#[test]
fn names_and_sizes_are_limited() {
    let mut fixture = Fixture::new();
    let code = |image: &CatalogImage, name: &str| validate::new_name(image, name).err().map(|error| error.code);
    assert_eq!(
        [code(&fixture.0, "eu-west_1.b"), code(&fixture.0, "old")],
        [None, Some(ResponseError::DuplicateResource)]
    );
    for name in ["", "a b", "a\n", &"x".repeat(limits::NAME_BYTES + 1)] {
        assert_eq!(code(&fixture.0, name), Some(ResponseError::InvalidRequest), "{name:?}");
    }
    fixture.apply((1..limits::MIRRORS).map(|at| Mirror { name: at.to_string(), ..Mirror::default() }.into_record()));
    assert_eq!(code(&fixture.0, "more"), Some(ResponseError::PolicyViolation));

    let spec = fixture.mirror().spec;
    let none = MirrorSecrets::default();
    assert_eq!(validate::spec(&spec, &none), Ok(()));
    assert!(validate::spec(&MirrorSpec { max_bytes_per_second: Some(0), ..spec.clone() }, &none).is_err());
    let large = MirrorSecrets { client_key: Some("x".repeat(limits::SPEC_BYTES).into()), password: None };
    assert!(validate::spec(&spec, &large).is_err());
}

#[test]
fn status_sums_known_lag_and_shows_only_topics_that_the_caller_may_describe() {
    let mut fixture = Fixture::new();
    let progress = |name, partition, lag_seconds| PartitionProgress {
        topic: fixture.topic(name).id,
        partition,
        end: 4,
        source_end: Some(7),
        lag_seconds,
        lost_offsets: u64::from(name == "b"),
        ..PartitionProgress::default()
    };
    let partitions = vec![progress("a", 0, 1), progress("a", 1, 8), progress("b", 0, 2)];
    let all = status::of_mirror(&fixture.0, &fixture.mirror(), MirrorProgress { partitions, report: None }, 0);
    let lags: Vec<_> = all.topics.iter().map(|topic| (topic.lag_records, topic.lag_seconds)).collect();
    assert_eq!(lags, [(Some(6), Some(8)), (None, Some(2))]);
    assert!(all.warnings[0].contains("topic 'b'") && !serde_json::json!(all).to_string().contains("hunter2"));

    fixture.set("a", ended(MirrorOutcome::Promoted));
    fixture.apply([CatalogRecord::MirrorDeleted { id: fixture.mirror().id }]);
    fixture.apply([CatalogRecord::Acl(AclBinding {
        resource_type: ResourceType::Topic,
        pattern_type: PatternType::Literal,
        resource_name: "a".to_owned(),
        principal: "User:alice".to_owned(),
        host: "*".to_owned(),
        operation: Operation::Read,
        permission: Permission::Allow,
    })]);
    let session = Session { principal: Principal::user("alice"), host: [127, 0, 0, 1].into(), listener: "l".into() };
    let access = Access::new(Arc::new(session), Arc::new(fixture.0.clone()), Arc::from([]));
    let visible = status::visible(all, &access);
    assert!(visible.topics.len() == 1 && !serde_json::json!(visible).to_string().contains("'b'"), "{visible:?}");

    let origins = status::origins(&fixture.0, &access, 7_005);
    let [topic] = &origins[0].topics[..] else { panic!("{origins:?}") };
    assert_eq!((topic.state, topic.partitions[1].end, topic.lag_seconds), (MirrorState::Promoted, Some(11), Some(7)));
    assert_eq!(origins[0].spec, MirrorSpec::default());
}
