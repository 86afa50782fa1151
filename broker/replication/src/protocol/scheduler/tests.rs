//! Tests which partition gets the next send slot, and when none does.

use super::{Priority::*, *};
use crate::protocol::fair_queue::tests::{Item, KIB, item};
use std::time::Duration;

const MIB: u64 = 1 << 20;
const START: Monotonic = Monotonic(Duration::ZERO);

fn heavy(partition: u32) -> Item {
    item(1, partition, 1024 * KIB)
}

/// Uses every slot that the scheduler grants, and returns their number.
fn send_all(scheduler: &mut SendScheduler<Item>, bytes: u64) -> usize {
    let mut count = 0;
    while let Some((_, priority)) = scheduler.next() {
        scheduler.record_sent(bytes, priority, START);
        count += 1;
    }
    count
}

/// Returns a scheduler with nothing in flight, whose window has shrunk to 1 MiB.
fn with_slow_follower() -> SendScheduler<Item> {
    let mut scheduler = SendScheduler::new(32 * MIB);
    for (bytes, seconds) in [(1, 0), (4 * MIB, 1)] {
        scheduler.record_sent(bytes, Awaited, START);
        scheduler.record_consumed(scheduler.window.bytes_sent(), Monotonic(Duration::from_secs(seconds)));
    }
    assert_eq!(scheduler.window.bytes(), MIB);
    scheduler
}

#[test]
fn awaited_partitions_go_first_and_catch_up_gets_a_share() {
    let mut scheduler = SendScheduler::new(1 << 30);
    scheduler.push(heavy(1), CatchUp);
    let mut order = Vec::new();
    for _ in 0..12 {
        scheduler.push(heavy(0), Awaited);
        let (entry, priority) = scheduler.next().expect("a partition may send");
        scheduler.record_sent(MIB, priority, START);
        scheduler.record_consumed(scheduler.window.bytes_sent(), START);
        if priority == CatchUp {
            scheduler.push(entry, CatchUp);
        }
        order.push(entry.partition);
    }
    assert!(order.iter().eq([0, 0, 0, 0, 1].iter().cycle().take(12)), "{order:?}");
}

#[test]
fn catch_up_bytes_in_flight_are_limited() {
    let mut scheduler = SendScheduler::new(32 * MIB);
    (0..9).for_each(|number| scheduler.push(heavy(number), CatchUp));
    let half = CATCH_UP_BYTES_MAX / 2;
    assert_eq!(send_all(&mut scheduler, half), 2);
    assert!(!scheduler.has_next());
    // An awaited partition does not wait for catch-up traffic.
    scheduler.push(heavy(100), Awaited);
    assert_eq!((scheduler.has_next(), scheduler.next()), (true, Some((heavy(100), Awaited))));
    scheduler.record_sent(10, Awaited, START);
    scheduler.record_consumed(half - 1, START);
    assert!(!scheduler.has_next(), "no catch-up push has been fully consumed");
    scheduler.record_consumed(half, START);
    assert_eq!(send_all(&mut scheduler, half), 1);
}

#[test]
fn configured_window_stops_all_partitions_and_a_sparse_topic_resumes_first() {
    let mut scheduler = SendScheduler::new(2 * MIB);
    (0..3).for_each(|number| scheduler.push(heavy(number), Awaited));
    scheduler.push(heavy(3), CatchUp);
    assert_eq!(send_all(&mut scheduler, MIB), 2);
    let light = item(2, 0, KIB);
    scheduler.push(light, Awaited);
    assert_eq!((scheduler.has_next(), scheduler.next()), (false, None));
    scheduler.record_consumed(MIB, START);
    assert_eq!(scheduler.next(), Some((light, Awaited)));
    assert_eq!(scheduler.next(), Some((heavy(2), Awaited)));
}

#[test]
fn sparse_topics_may_exceed_a_shrunken_window_until_it_is_filled_twice() {
    let mut scheduler = with_slow_follower();
    (0..200).for_each(|number| scheduler.push(heavy(number), Awaited));
    assert_eq!(send_all(&mut scheduler, MIB / 2), 2);
    let light = item(2, 0, KIB);
    for expected in [1, 1, 0] {
        scheduler.push(light, Awaited);
        assert_eq!(send_all(&mut scheduler, MIB / 2), expected);
    }
}

#[test]
fn catch_up_and_awaited_traffic_do_not_fill_each_others_window() {
    let mut scheduler = with_slow_follower();
    scheduler.catch_up_bytes_max = 4 * MIB;
    scheduler.record_sent(3 * MIB, CatchUp, START);
    (0..9).for_each(|number| scheduler.push(heavy(number), Awaited));
    assert_eq!(send_all(&mut scheduler, MIB / 2), 2);
    assert!(scheduler.may_catch_up());
}

#[test]
fn growth_of_lagging_logs_queues_only_briefly_at_a_slow_follower() {
    let mut scheduler = with_slow_follower();
    scheduler.catch_up_bytes_max = MIB / 8;
    (0..100).for_each(|partition| scheduler.push(heavy(partition), CatchUp));
    while scheduler.next().is_some() {
        scheduler.record_growth_sent(MIB / 16, START);
    }
    // The follower consumes 4 MiB in a second, so three pushes fit in the time that they may queue.
    assert_eq!(scheduler.window.bytes_in_flight(), 3 * MIB / 16 + MIB / 8);
    scheduler.push(heavy(100), Awaited);
    assert_eq!(scheduler.next().map(|(_, priority)| priority), Some(Awaited));
}
