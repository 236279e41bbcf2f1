use super::producer::STRAINED_WINDOWS;
use super::topic::STAY_RESET;
use super::*;

const PRICES: Prices = Prices { flush_interval: Duration::from_millis(100), charged_copies: 2 };

/// Requests in a second, and KiB in each.
type Load = (u32, u64);

const TOPIC: Uuid = Uuid::nil();

impl AutoChoices {
    fn route(&mut self, topic: Uuid) -> bool {
        self.advance(|| PRICES);
        self.uses_bucket(1, 1, topic)
    }
}

/// Gives each load a topic and a producer in one shard. Returns which of them use the bucket after two minutes.
async fn in_one_shard(choices: &mut AutoChoices, loads: &[Load]) -> Vec<bool> {
    let mut routes = vec![false; loads.len()];
    for _ in 0..120 {
        for (index, &(requests, kib)) in loads.iter().enumerate() {
            let topic = Uuid::from_u128(index as u128);
            routes[index] = choices.route(topic);
            for _ in 0..requests {
                choices.add(index, &[SampledBatch { topic, shard: 1, bytes: kib << 10 }], Duration::from_millis(1));
            }
        }
        tokio::time::advance(WINDOW).await;
    }
    routes
}

/// The prices on Azure and in one zone.
const FREE_COPIES: Prices = Prices { charged_copies: 0, ..PRICES };

/// Gives each load a topic in a shard of its own, beside `fixed_mib` a second with `journal`. Returns which of them use the
/// bucket after two minutes, and fails if one has switched more than once.
async fn with_free_copies(choices: &mut AutoChoices, fixed_mib: u64, loads: &[Load]) -> Vec<bool> {
    let mut histories = vec![Vec::new(); loads.len()];
    for _ in 0..120 {
        choices.advance(|| FREE_COPIES);
        choices.add_always_journaled(fixed_mib << 20);
        for (index, &(requests, kib)) in loads.iter().enumerate() {
            let shard = index as u32;
            histories[index].push(choices.uses_bucket(shard, 1, TOPIC));
            for _ in 0..requests {
                let batch = SampledBatch { topic: TOPIC, shard, bytes: kib << 10 };
                choices.add(index, &[batch], Duration::from_millis(1));
            }
        }
        tokio::time::advance(WINDOW).await;
    }

    let mut routes = Vec::new();
    for mut history in histories {
        history.dedup();
        assert!(history.len() <= 2, "a topic flaps: {history:?}");
        routes.push(history[history.len() - 1]);
    }
    routes
}

/// Batches that could still grow.
fn bulk(mib_per_second: u32) -> Load {
    (4 * mib_per_second, 256)
}

#[tokio::test(start_paused = true)]
async fn largest_topics_leave_the_journal_before_the_disks_are_too_slow() {
    const SMALL: Load = (100, 2);
    const FULL_JAVA_BATCHES: Load = (512, 16);
    for (name, fixed_mib, loads, expected) in [
        ("below the limit", 0, vec![bulk(9), SMALL], vec![false, false]),
        ("above the limit", 0, vec![bulk(10), bulk(2), SMALL], vec![true, false, false]),
        ("the sum of the shards", 0, vec![bulk(4), bulk(5), bulk(3)], vec![false, true, false]),
        ("beside `journal`", 6, vec![bulk(4), bulk(2)], vec![true, false]),
        ("beside too much `journal`", 30, vec![bulk(2), SMALL], vec![true, false]),
        ("beside a topic that is held back", 0, vec![FULL_JAVA_BATCHES, bulk(3)], vec![false, true]),
        ("held back above the limit", 0, vec![(2_000, 16), SMALL], vec![false, false]),
    ] {
        let mut choices = AutoChoices::new(Duration::from_secs(20));
        assert_eq!(with_free_copies(&mut choices, fixed_mib, &loads).await, expected, "{name}");
    }
}

#[tokio::test(start_paused = true)]
async fn topic_returns_when_the_disks_have_room_to_spare() {
    let mut choices = AutoChoices::new(Duration::from_secs(20));
    for (mib_per_second, uses_bucket) in [(12, true), (8, true), (5, false), (8, false), (12, true)] {
        let routes = with_free_copies(&mut choices, 0, &[bulk(mib_per_second)]).await;
        assert_eq!(routes, [uses_bucket], "{mib_per_second} MiB/s");
    }
}

#[tokio::test(start_paused = true)]
async fn topic_in_the_bucket_does_not_displace_a_larger_one() {
    let mut choices = AutoChoices::new(Duration::from_secs(20));
    assert_eq!(with_free_copies(&mut choices, 0, &[bulk(6), bulk(7)]).await, [false, true]);
    assert_eq!(with_free_copies(&mut choices, 0, &[bulk(7), bulk(6)]).await, [false, true]);
}

#[tokio::test(start_paused = true)]
async fn each_topic_has_its_own_choice() {
    let mut choices = AutoChoices::new(Duration::from_secs(20));
    let loads = [(16, 256), (32, 16), (200, 3), (1, 50)];
    assert_eq!(in_one_shard(&mut choices, &loads).await, [true, false, false, false]);
    assert!(choices.choices(|_, _| true)[0].uses_bucket);

    assert_eq!(in_one_shard(&mut choices, &[(0, 0), (32, 16)]).await, [false, false]);
    tokio::time::advance(2 * STAY_RESET).await;
    choices.advance(|| PRICES);
    assert!(!choices.choices(|_, _| true)[0].uses_bucket);
    assert!(!choices.shards[&1].topics.contains_key(&TOPIC), "an idle topic is forgotten");
}

#[tokio::test(start_paused = true)]
async fn topic_without_auto_leaves_the_metric_at_once() {
    let mut choices = settled_in_bucket().await;
    choices.forget(TOPIC);
    assert!(!choices.choices(|_, _| true)[0].uses_bucket);
}

#[tokio::test(start_paused = true)]
async fn topics_with_large_batches_share_the_price_of_flushes() {
    let mut choices = AutoChoices::new(Duration::from_secs(20));
    assert_eq!(in_one_shard(&mut choices, &[(10, 64)]).await, [false]);
    assert_eq!(in_one_shard(&mut choices, &[(10, 64); 5]).await, [true; 5]);
}

/// Returns the seconds at which the choice has changed. The bucket answers after 150 ms.
async fn switches(choices: &mut AutoChoices, seconds: u32, in_journal: Load, in_bucket: Load) -> Vec<u32> {
    let mut found = Vec::new();
    let mut before = choices.choices(|_, _| true).first().is_some_and(|choice| choice.uses_bucket);
    for second in 0..seconds {
        let now = choices.route(TOPIC);
        found.extend((std::mem::replace(&mut before, now) != now).then_some(second));
        let ((requests, kib), waited) = if now { (in_bucket, 150) } else { (in_journal, 1) };
        send(choices, (requests, kib), waited, WINDOW).await;
    }
    found
}

/// Spreads the responses evenly over `duration`.
async fn send(choices: &mut AutoChoices, (requests, kib): Load, waited_ms: u64, duration: Duration) {
    let began = Instant::now();
    for number in 1..=requests {
        tokio::time::advance(began + duration * number / requests - Instant::now()).await;
        choices.add(7, &[SampledBatch { topic: TOPIC, shard: 1, bytes: kib << 10 }], Duration::from_millis(waited_ms));
    }
}

/// Five requests in flight, whose batches could still grow.
const STEADY: Load = (33, 515);

async fn settled_in_bucket() -> AutoChoices {
    let mut choices = AutoChoices::new(Duration::from_secs(20));
    assert_eq!(switches(&mut choices, 100, (200, 85), STEADY).await, [20]);
    choices
}

#[tokio::test(start_paused = true)]
async fn producer_that_stops_or_starts_is_not_held_back() {
    for kib in [32, 515] {
        let mut choices = settled_in_bucket().await;
        for _ in 0..STRAINED_WINDOWS {
            assert!(choices.route(TOPIC));
            send(&mut choices, (7, kib), 150, WINDOW / 5).await;
            tokio::time::advance(WINDOW * 4 / 5).await;
        }
        assert_eq!(switches(&mut choices, 10, STEADY, STEADY).await, Vec::<u32>::new(), "{kib} KiB");
    }
}

#[tokio::test(start_paused = true)]
async fn one_slow_write_and_less_traffic_cause_no_return() {
    let mut choices = settled_in_bucket().await;
    for (load, waited_ms) in [((15, 515), 300), ((33, 800), 150)] {
        assert!(choices.route(TOPIC));
        send(&mut choices, load, waited_ms, WINDOW).await;
    }
    assert_eq!(switches(&mut choices, 60, STEADY, (33, 200)).await, Vec::<u32>::new());
}

#[tokio::test(start_paused = true)]
async fn falling_load_stays_in_the_journal() {
    let mut choices = AutoChoices::new(Duration::from_secs(20));
    assert_eq!(switches(&mut choices, 60, (1_000, 16), (33, 16)).await, Vec::<u32>::new());
    assert!(!choices.route(TOPIC));
    send(&mut choices, (125, 16), 1, WINDOW / 8).await;
    send(&mut choices, (175, 1), 1, WINDOW * 7 / 8).await;
    assert_eq!(switches(&mut choices, 60, (200, 1), (200, 1)).await, Vec::<u32>::new());
}

#[tokio::test(start_paused = true)]
async fn batches_that_lingered_are_not_taken_for_full_ones() {
    for (sizes, uses_bucket) in [([12, 20], true), ([12, 16], false), ([31, 32], false)] {
        let mut choices = AutoChoices::new(Duration::from_secs(20));
        for kib in sizes.into_iter().cycle().take(60) {
            choices.route(TOPIC);
            send(&mut choices, (100, kib), 1, WINDOW / 2).await;
        }
        assert_eq!(choices.route(TOPIC), uses_bucket, "{sizes:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn producer_whose_batches_vary_is_not_held_back() {
    let mut choices = AutoChoices::new(Duration::from_secs(20));
    assert_eq!(switches(&mut choices, 21, (500, 4), (500, 4)).await, [20]);

    // After each flush, one request takes what has waited, and four small ones follow.
    for _ in 0..100 {
        assert!(choices.route(TOPIC));
        send(&mut choices, (1, 280), 150, Duration::from_millis(30)).await;
        send(&mut choices, (4, 5), 150, Duration::from_millis(120)).await;
    }
}

#[tokio::test(start_paused = true)]
async fn pause_of_the_switch_causes_no_return() {
    let mut choices = AutoChoices::new(Duration::from_secs(20));
    assert_eq!(switches(&mut choices, 21, (200, 85), (33, 300)).await, [20]);
    assert_eq!(switches(&mut choices, 1, (200, 85), (33, 800)).await, Vec::<u32>::new());
    assert_eq!(switches(&mut choices, 60, (200, 85), STEADY).await, Vec::<u32>::new());
}

#[tokio::test(start_paused = true)]
async fn producer_that_is_held_back_later_causes_a_return() {
    for (load, seconds) in [((33, 16), 1), ((6, 4), 1), ((33, 900), 3)] {
        assert_eq!(switches(&mut settled_in_bucket().await, 10, load, load).await, [seconds], "{load:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn stay_is_short_again_after_a_long_time_in_the_bucket() {
    let mut choices = AutoChoices::new(Duration::from_secs(20));
    let full = [(200, 100), (33, 100)];
    assert_eq!(switches(&mut choices, 100, full[0], full[1]).await, [20, 23, 63, 66]);
    assert_eq!(switches(&mut choices, 400, (200, 85), STEADY).await, [46]);
    assert_eq!(switches(&mut choices, 100, full[0], (6, 4)).await, [1, 41, 42]);
}

#[tokio::test(start_paused = true)]
async fn bucket_is_used_while_it_is_cheaper_and_holds_no_producer_back() {
    for (name, in_journal, in_bucket, expected) in [
        ("batches that grow", (200, 85), (33, 515), vec![20]),
        ("little traffic", (200, 2), (33, 12), vec![]),
        ("full batches of the default size", (1_000, 16), (33, 16), vec![]),
        ("full batches of 100 KiB", (200, 100), (33, 100), vec![20, 23, 63, 66, 146, 149]),
        ("a program that waits for each record", (2_000, 4), (6, 4), vec![20, 21, 61, 62, 142, 143]),
    ] {
        assert_eq!(
            switches(&mut AutoChoices::new(Duration::from_secs(20)), 200, in_journal, in_bucket).await,
            expected,
            "{name}"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn journal_is_used_again_with_less_traffic_and_by_a_new_leader() {
    let mut choices = AutoChoices::new(Duration::from_secs(20));
    assert_eq!(switches(&mut choices, 30, (20, 500), (20, 500)).await, [20]);
    assert_eq!(switches(&mut choices, 100, (20, 1), (20, 1)).await.len(), 1);
    assert_eq!(switches(&mut choices, 30, (20, 500), (20, 500)).await.len(), 1);
    assert!(choices.route(TOPIC) && !choices.uses_bucket(1, 2, TOPIC));
}
