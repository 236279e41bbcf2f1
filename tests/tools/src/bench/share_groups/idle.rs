//! Groups that have accepted a record of each partition, and whose member waits for more.

use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use lockgate_harness::batch::Batch;
use lockgate_harness::broker::{Broker, Options};
use lockgate_harness::operator::Operator;
use lockgate_harness::requests::produce;
use lockgate_harness::share::{AcknowledgeType, ShareMember, ShareSession, VERSION, partitions_of};
use lockgate_harness::until;
use lockgate_harness::wire::{Connection, check};
use lockgate_messages::ShareFetchRequest;

use crate::bench::load::{Topic, in_parallel};
use crate::bench::measure::{Cost, growth};
use crate::bench::rows::{Goal, print_figure, print_goal};

/// The members send no heartbeats.
pub(super) const SETTINGS: &str = "[share_groups]\nsession_timeout_ms = 3600000\nmax_session_timeout_ms = 3600000";
const TOPIC: &str = "bench-idle";
const PARTITIONS: i32 = 100;
const THREADS: usize = 20;
/// How long a fetch waits, which is the default of Java's consumer.
const FETCH_WAIT_MS: i32 = 500;
const TIMEOUT: Duration = Duration::from_secs(120);

pub fn on_single_broker(groups: usize, duration: Duration) -> Result<()> {
    let options = Options { plaintext: true, tables: vec![SETTINGS.to_owned()], ..Options::default() };
    measure(&Broker::start(&options)?, groups, duration)
}

pub(super) fn measure(broker: &Broker, groups: usize, duration: Duration) -> Result<()> {
    let connect = || Connection::plain(broker.plaintext_address());
    let operator = Operator::plain(broker.plaintext_address())?;
    let topic_id = operator.topic(TOPIC, PARTITIONS, &[])?;
    Topic::when_open(broker.plaintext_address(), TOPIC, PARTITIONS as usize)?;
    let produce_to_each = || {
        in_parallel(0..PARTITIONS, |index| produce(&mut connect()?, TOPIC, index, Batch::of(["job"]).encode().freeze()))
    };
    // The logs' own memory does not count.
    produce_to_each()?;
    let before = broker.usage()?;

    let members: Vec<_> =
        (0..groups).map(|index| ShareMember::new(&format!("idle-{index}"), TOPIC, topic_id)).collect();
    let mut sessions = in_parallel(members.chunks(groups.div_ceil(THREADS)), |members| {
        let open = |member: &ShareMember| {
            let mut session = member.session(connect()?, 0..PARTITIONS);
            until(TIMEOUT, "the member joins", || member.join(&mut session.connection).ok())?;
            // A fetch while the coordinator loads gets no start offsets, and a later one would skip the records.
            let began = Instant::now();
            let admin = operator.admin();
            loop {
                ensure!(session.poll(0)?.is_empty(), "a new group got earlier records");
                if operator.wait(admin.share_group_offsets(&member.group))?.len() == PARTITIONS as usize {
                    break;
                }
                ensure!(began.elapsed() < TIMEOUT, "timed out waiting for the start offsets of {}", member.group);
            }
            Ok(session)
        };
        members.iter().map(open).collect::<Result<Vec<_>>>()
    })?;
    produce_to_each()?;
    in_parallel(&mut sessions, |sessions| sessions.iter_mut().try_for_each(accept_one_of_each))?;
    let ((), cost) = Cost::of(broker, || {
        let began = Instant::now();
        while began.elapsed() < duration {
            fetch_nothing(&mut sessions)?;
        }
        Ok(())
    })?;
    let added_mib = growth(before, broker.usage()?) / f64::from(1 << 20);
    print_goal("added MiB, each group with a waiting member", added_mib, Goal::AtMost(100.0));
    print_figure("% of a core, with two fetches a second each", 100.0 * cost.cpu / cost.elapsed.as_secs_f64());
    Ok(())
}

fn accept_one_of_each(session: &mut ShareSession) -> Result<()> {
    let began = Instant::now();
    let mut deliveries = Vec::new();
    while deliveries.len() < PARTITIONS as usize {
        ensure!(began.elapsed() < TIMEOUT, "timed out after {} of {PARTITIONS} records", deliveries.len());
        deliveries.extend(session.poll(FETCH_WAIT_MS)?);
    }
    session.acknowledge_all(&deliveries, AcknowledgeType::Accept)
}

/// All sessions wait at the same time.
fn fetch_nothing(sessions: &mut [Vec<ShareSession>]) -> Result<()> {
    let mut sent = Vec::new();
    for session in sessions.iter_mut().flatten() {
        let request = session.next_fetch(&[], FETCH_WAIT_MS);
        sent.push((session.connection.send(&request, VERSION)?, session));
    }
    for (correlation, session) in sent {
        let response = session.connection.answer::<ShareFetchRequest>(VERSION, correlation)?;
        check(response.error_code, "ShareFetch")?;
        ensure!(partitions_of(&response).next().is_none(), "an idle group got {response:?}");
    }
    Ok(())
}
