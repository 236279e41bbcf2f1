//! ACLs and quotas of ShareFetch and ShareAcknowledge.

use std::collections::BTreeMap;

use anyhow::{Context, Result, ensure};
use kafka_protocol::ResponseError::{
    GroupAuthorizationFailed, InvalidRecordState, ShareSessionNotFound, TopicAuthorizationFailed,
};
use lockgate_client::admin::{
    AclFilter, AclOperation, AclResourceType, AlterMode, QuotaAlteration, QuotaEntity, QuotaName,
};
use lockgate_harness::arguments::{Batches, ByteCount, PartitionIndex, Partitions, WaitMs};
use lockgate_harness::batch::Batch;
use lockgate_harness::broker::{Broker, Options};
use lockgate_harness::operator::Operator;
use lockgate_harness::requests::produce;
use lockgate_harness::share::AcknowledgeType::Accept;
use lockgate_harness::share::{Delivery, ShareMember, ShareSession, deliveries, partitions_of};
use lockgate_harness::step;
use lockgate_harness::wire::{Connection, Login, tls_config};

use super::{FROM_EARLIEST, GROUP, TOPIC};

const PASSWORD: &str = "correct horse battery staple";
/// A fetch ends earlier when it has records or an error.
const WAIT_MS: i32 = 15_000;

struct Fixture {
    broker: Broker,
    operator: Operator,
    member: ShareMember,
}

impl Fixture {
    /// The topic gets so many batches with one record of this size.
    fn start(Batches(batches): Batches, ByteCount(bytes): ByteCount) -> Result<Self> {
        let broker = Broker::start(&Options { plaintext: true, ..Options::default() })?;
        let operator = Operator::of(&broker)?;
        operator.configure_group(GROUP, &[FROM_EARLIEST, ("share.record.lock.duration.ms", "60000")])?;
        let member = ShareMember::new(GROUP, TOPIC, operator.create_topic(TOPIC, Partitions(1), &[])?);
        let mut admin = Connection::plain(broker.plaintext_address())?;
        member.join(&mut admin)?;
        for _ in 0..batches {
            produce(&mut admin, TOPIC, PartitionIndex(0), Batch::of([vec![b'x'; bytes]]).encode().freeze())?;
        }
        operator.create_user("app", PASSWORD)?;
        Ok(Self { broker, operator, member })
    }

    fn allow(&self, resource: AclResourceType, name: &str) -> Result<()> {
        self.operator.allow("app", resource, name, &[AclOperation::Read])
    }

    fn revoke(&self, resource_type: AclResourceType) -> Result<()> {
        let filter = AclFilter { resource_type: Some(resource_type), ..AclFilter::default() };
        for result in self.operator.wait(self.operator.admin().delete_acls(&[filter]))? {
            result?;
        }
        Ok(())
    }

    fn session(&self) -> Result<ShareSession> {
        let login = Login { user: "app".to_owned(), password: PASSWORD.to_owned() };
        let connection = Connection::login(self.broker.address(), tls_config(&self.broker.ca_path())?, &login)?;
        Ok(self.member.session(connection, [0]))
    }
}

/// The error code of the request, or else that of the partition. Fails if there are records.
fn fetch_error(session: &mut ShareSession) -> Result<i16> {
    let response = session.fetch(&[], WAIT_MS)?;
    ensure!(partitions_of(&response).all(|data| data.records.iter().all(|bytes| bytes.is_empty())), "{response:?}");
    Ok(partitions_of(&response).next().map_or(response.error_code, |data| data.error_code))
}

fn accept_error(session: &mut ShareSession, delivery: Delivery) -> Result<i16> {
    let response = session.acknowledge(&[(delivery, Accept)])?;
    Ok(response.responses.first().map_or(response.error_code, |topic| topic.partitions[0].error_code))
}

#[test]
fn workers_need_read_on_group_and_topic_for_each_request() -> Result<()> {
    step("grant one permission after the other");
    let fixture = Fixture::start(Batches(1), ByteCount(10))?;
    assert_eq!(fetch_error(&mut fixture.session()?)?, GroupAuthorizationFailed.code());
    fixture.allow(AclResourceType::Group, GROUP)?;
    let mut session = fixture.session()?;
    assert_eq!(fetch_error(&mut session)?, TopicAuthorizationFailed.code());
    fixture.allow(AclResourceType::Topic, TOPIC)?;
    let held = *session.poll(WAIT_MS)?.first().context("no record")?;
    assert_eq!(held.count, 1, "refused fetches are no deliveries");

    step("use the member id as another user");
    // A member id is no secret: another user gets neither its session nor its records, not even a super user.
    let connect = || Connection::plain(fixture.broker.plaintext_address());
    let mut other = fixture.member.session(connect()?, [0]);
    other.next_fetch(&[], WaitMs(0));
    assert_eq!(accept_error(&mut other, held)?, ShareSessionNotFound.code());
    let mut other = fixture.member.session(connect()?, [0]);
    assert_eq!(other.poll(WaitMs(0))?, []);
    assert_eq!(accept_error(&mut other, held)?, InvalidRecordState.code());

    step("revoke the permissions");
    fixture.revoke(AclResourceType::Topic)?;
    produce(&mut connect()?, TOPIC, PartitionIndex(0), Batch::of(["secret"]).encode().freeze())?;
    assert_eq!(fetch_error(&mut session)?, TopicAuthorizationFailed.code());
    assert_eq!(accept_error(&mut session, held)?, TopicAuthorizationFailed.code());
    fixture.allow(AclResourceType::Topic, TOPIC)?;
    assert_eq!(accept_error(&mut session, held)?, 0);
    fixture.revoke(AclResourceType::Group)?;
    assert_eq!(accept_error(&mut session, held)?, GroupAuthorizationFailed.code());

    step("check the audit log");
    let log = fixture.broker.log_text();
    let denials: Vec<_> =
        log.lines().filter(|line| line.contains("lockgate::audit") && line.contains("denied")).collect();
    ensure!([GROUP, TOPIC].iter().all(|name| denials.iter().any(|line| line.contains(name))), "{log}");
    Ok(())
}

#[test]
fn consumer_byte_rate_throttles_workers() -> Result<()> {
    let fixture = Fixture::start(Batches(2), ByteCount(20_000))?;
    fixture.allow(AclResourceType::Group, GROUP)?;
    fixture.allow(AclResourceType::Topic, TOPIC)?;

    // The first batch uses up the quota for minutes.
    let entity = QuotaEntity { user: Some(QuotaName::Named("app".to_owned())), ..QuotaEntity::default() };
    let quota = QuotaAlteration { entity, changes: BTreeMap::from([("consumer_byte_rate".to_owned(), Some(10.0))]) };
    for (_, result) in fixture.operator.wait(fixture.operator.admin().alter_quotas(&[quota], AlterMode::Apply))? {
        result?;
    }

    let mut first = fixture.session()?;
    let mut second = fixture.session()?;
    let response = first.fetch(&[], WAIT_MS)?;
    ensure!(deliveries(&response).len() == 1 && response.throttle_time_ms > 0, "{:?}", deliveries(&response));
    let response = second.fetch(&[], WAIT_MS)?;
    ensure!(deliveries(&response).is_empty() && response.throttle_time_ms > 0, "{:?}", deliveries(&response));

    // The throttled fetch has locked nothing.
    let mut unlimited = fixture.member.session(Connection::plain(fixture.broker.plaintext_address())?, [0]);
    assert_eq!(unlimited.poll(WAIT_MS)?, [Delivery { partition: 0, offset: 1, count: 1 }]);
    Ok(())
}
