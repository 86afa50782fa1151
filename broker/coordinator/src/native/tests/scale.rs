//! The cost of large groups. The ignored test measures it.

use super::{
    super::*,
    at, cluster,
    kafka::{echo, join},
    topic,
};
use crate::{
    batch::{Record, build_batch},
    native_record::{decode_native, encode_native},
};
use cairn_record::BatchOptions;
use std::cell::Cell;

/// KIP-848 members that take turns to send heartbeats, and follow each response at once.
struct Crowd {
    group: NativeGroup,
    /// Each member's next heartbeat, or `None` while it waits for a response.
    next: Vec<Option<ConsumerHeartbeat>>,
    writing: Option<u64>,
    heartbeats: usize,
    /// The size of each written batch.
    batches: Vec<usize>,
}

impl Crowd {
    /// Lets all members join, and runs until the group is stable. A write completes after every `per_write` heartbeats.
    fn settle(members: usize, per_write: usize, cluster: &Cluster<'_>) -> Self {
        let id = |number: usize| {
            format!(
                "{:022x}",
                (number as u128 + 1).wrapping_mul(0x9e37_79b9_7f4a_7c15_f39c_c060_5ced_c835) >> 40
            )
        };
        let next = (0..members).map(|number| Some(join(&id(number)))).collect();
        let group = NativeGroup::new(GroupOptions::default());
        let mut crowd = Self { group, next, writing: None, heartbeats: 0, batches: Vec::new() };
        while crowd.group.describe().state != "Stable" || crowd.writing.is_some() {
            for number in 0..members {
                if let Some(heartbeat) = crowd.next[number].take() {
                    crowd.heartbeats += 1;
                    let effects =
                        crowd.group.consumer_heartbeat(Waiter(number as u64), &heartbeat, cluster, at(0));
                    crowd.perform(effects, id);
                }
                if let Some(version) = crowd.writing.take_if(|_| number % per_write == 0) {
                    let effects = crowd.group.on_written(version, Ok(()));
                    crowd.perform(effects, id);
                }
            }
        }
        crowd
    }

    fn perform(&mut self, effects: Vec<NativeEffect>, id: impl Fn(usize) -> String) {
        for effect in effects {
            match effect {
                NativeEffect::Consumer(Waiter(number), Ok(update)) => {
                    let number = usize::try_from(number).unwrap();
                    self.next[number] =
                        Some(ConsumerHeartbeat { owned: update.assigned, ..echo(&id(number), update.epoch) });
                }
                NativeEffect::Write(version) => {
                    let record =
                        Record { key: "key".into(), value: Some(encode_native(&self.group.to_stored(), 0)) };
                    self.batches.push(build_batch(&[record], BatchOptions::default(), 0).unwrap().len());
                    self.writing = Some(version);
                }
                other => panic!("{other:?}"),
            }
        }
    }

    /// Sends one heartbeat per member, and checks that each gets an immediate response and causes no write.
    fn steady_round(&mut self, cluster: &Cluster<'_>, now: Monotonic) {
        for heartbeat in self.next.iter().flatten() {
            let effects = self.group.consumer_heartbeat(Waiter(0), heartbeat, cluster, now);
            assert!(matches!(
                effects[..],
                [NativeEffect::Consumer(_, Ok(ConsumerUpdate { assigned: None, .. }))]
            ));
            assert!(self.group.next_deadline() > Some(now));
        }
    }
}

#[test]
fn steady_heartbeat_neither_writes_nor_looks_up_topics() {
    let lookups = Cell::new(0);
    let lookup = |_: &str| {
        lookups.set(lookups.get() + 1);
        Some((topic(1), 40))
    };
    let cluster = cluster(&lookup);
    let mut crowd = Crowd::settle(20, 5, &cluster);
    lookups.set(0);
    crowd.steady_round(&cluster, at(1));
    assert_eq!((lookups.get(), crowd.next.iter().flatten().count()), (0, 20));
}

#[test]
#[ignore = "a measurement"]
fn measure_joins_and_steady_heartbeats() {
    let clock = cairn_base::clock::SystemClock::shared();
    for members in [10_u32, 1000] {
        let lookup = |_: &str| Some((topic(1), 2 * members));
        let cluster = cluster(&lookup);
        let start = clock.now();
        let mut crowd = Crowd::settle(members as usize, 10, &cluster);
        let settled = clock.now().since(start);
        let round = |ms| {
            let start = clock.now();
            crowd.steady_round(&cluster, Monotonic(Duration::from_millis(ms)));
            clock.now().since(start) / members
        };
        let steady = (1..=50).map(round).min().unwrap();
        let heartbeats = crowd.heartbeats;
        let writes = crowd.batches.len();
        let bytes = crowd.batches.iter().sum::<usize>();
        let last = crowd.batches.last().unwrap();
        println!(
            "{members} members: stable after {settled:?}, {heartbeats} heartbeats, {writes} writes of {bytes} bytes"
        );
        println!(
            "{members} members: the last batch has {last} bytes, and a steady heartbeat takes {steady:?}"
        );
    }
}

#[test]
fn members_share_an_equal_subscription_also_after_loading() {
    let group = Crowd::settle(5, 1, &cluster(&|_| Some((topic(1), 5)))).group;
    let stored = decode_native(&encode_native(&group.to_stored(), 0)).unwrap();
    for group in [NativeGroup::restore(GroupOptions::default(), stored), group] {
        let copies: BTreeSet<_> =
            group.members.values().map(|member| &raw const *member.profile.topics).collect();
        assert_eq!((copies.len(), group.topics().count()), (1, 1));
    }
}

#[test]
fn joins_after_a_large_write_share_the_next_one_and_slow_their_heartbeats() {
    let cluster = cluster(&|_| Some((topic(1), 200)));
    let mut group = Crowd::settle(1, 1, &cluster).group;
    group.pause_writes(800 << 10, at(0));
    for number in 1..200 {
        assert_eq!(group.consumer_heartbeat(Waiter(number), &join(&number.to_string()), &cluster, at(0)), []);
    }
    let end = Monotonic(Duration::from_millis(100));
    assert_eq!(group.next_deadline(), Some(end));
    let [NativeEffect::Write(version)] = group.tick(end)[..] else { panic!("expected one write") };
    let responses = group.on_written(version, Ok(()));
    let NativeEffect::Consumer(_, Ok(last)) = &responses[198] else { panic!("expected a response") };
    assert_eq!(last.interval, Duration::from_millis(200));
}

#[test]
fn last_member_leaves_without_a_pause() {
    let cluster = cluster(&|_| Some((topic(1), 1)));
    let mut crowd = Crowd::settle(1, 1, &cluster);
    crowd.group.pause_writes(800 << 10, at(0));
    let leave = ConsumerHeartbeat { epoch: ConsumerHeartbeat::LEAVE, ..crowd.next[0].take().unwrap() };
    let effects = crowd.group.consumer_heartbeat(Waiter(0), &leave, &cluster, at(0));
    assert!(matches!(effects[..], [NativeEffect::Write(_)]), "{effects:?}");
}
