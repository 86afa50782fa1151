//! Tests which delays demote a broker, and when it returns.

use super::*;
use crate::testing::Cluster;
use cairn_base::levels::FeatureLevel;

/// Milliseconds. Row `a`, column `b` is follower `b` as leader `a` sees it, the diagonal has the disks, and 0 is idle.
type Matrix = [[u64; 3]; 3];

const HEALTHY: Matrix = [[2, 4, 4], [4, 2, 4], [4, 4, 2]];
const SLOW_DISK: Matrix = [[2, 60, 4], [4, 60, 4], [4, 60, 2]];

/// Runs for 1,000 s, and returns each change with its second, its broker and whether it is a demotion.
fn changes(delays: impl Fn(u64) -> Matrix) -> Vec<(u64, u32, bool)> {
    changes_among(3, delays)
}

/// Like `changes`, for a cluster of the first `count` brokers.
fn changes_among(count: u32, delays: impl Fn(u64) -> Matrix) -> Vec<(u64, u32, bool)> {
    let mut cluster = Cluster::with_brokers(count);
    cluster.state.feature_level = FeatureLevel::LATEST;
    let mut brokers = SlowBrokers::default();
    let step = |second| {
        for (broker, row) in (1..).map(BrokerId).zip(delays(second)) {
            let measured = (1..).map(BrokerId).zip(row.map(|ms| ms * 1000)).filter(|(_, us)| *us > 0);
            let (disk, followers_us): (Vec<_>, Vec<_>) = measured.partition(|(other, _)| *other == broker);
            brokers.record(broker, Delays { disk_us: disk.first().map(|(_, us)| *us), followers_us });
        }
        let now = Monotonic(Duration::from_secs(second));
        let command = brokers.plan(&cluster.state, Duration::from_secs(3), now)?;
        let Command::SetDemotion { broker, to, .. } = command else { panic!("{command:?}") };
        cluster.apply(command).expect("accepted");
        Some((second, broker.get(), to.is_some()))
    };
    (0..1000).filter_map(step).collect()
}

#[test]
fn probation_doubles_after_a_relapse() {
    let is_slow = |second| (10..100).contains(&second) || (300..400).contains(&second);
    let found = changes(|second| if is_slow(second) { SLOW_DISK } else { HEALTHY });
    assert_eq!(found, [(12, 2, true), (129, 2, false), (302, 2, true), (459, 2, false)]);
}

#[test]
fn each_kind_of_slowness_points_at_its_broker() {
    let late_follower = [[2, 400, 4], [4, 2, 4], [4, 400, 2]];
    let late_leader = [[2, 4, 4], [400, 2, 400], [4, 4, 2]];
    let slow_link = [[2, 400, 4], [400, 2, 400], [4, 400, 2]];
    let one_leader = [[2, 400, 4], [0, 2, 0], [0, 0, 2]];
    let hung_among_idle = [[0; 3], [0, 5000, 0], [0; 3]];
    for matrix in [SLOW_DISK, late_follower, late_leader, slow_link, one_leader, hung_among_idle] {
        assert_eq!(changes(|_| matrix), [(3, 2, true)], "{matrix:?}");
    }
}

#[test]
fn shared_slowness_and_ambiguous_delays_demote_no_broker() {
    let overload = [[300, 900, 700], [500, 400, 600], [800, 900, 200]];
    let two_slow = [[200, 200, 4], [200, 200, 4], [200, 200, 2]];
    let below_the_floor = [[1, 20, 1], [1, 20, 1], [1, 20, 1]];
    let one_busy_leader = [[2, 400, 400], [0, 2, 0], [0, 0, 2]];
    let one_slow_pair = [[2, 400, 4], [400, 2, 4], [4, 4, 2]];
    let one_follower = [[2, 400, 0], [0, 2, 4], [0, 4, 2]];
    for matrix in [overload, two_slow, below_the_floor, one_busy_leader, one_slow_pair, one_follower] {
        assert_eq!(changes(|_| matrix), [], "{matrix:?}");
    }
}

#[test]
fn busy_peers_raise_the_limit() {
    let late = |own, peers| [[40, own, peers], [own, 50, own], [peers, own, 40]];
    assert_eq!(changes(|_| late(1570, 300)), [], "the backlog of an overload");
    assert_eq!(changes(|_| late(730, 65)), []);
    let varying = |second| late(1900, if second % 10 < 4 { 600 } else { 75 });
    assert_eq!(changes(varying), [], "the peers were busy a moment ago");
    let full_journal = [[400, 4200, 2400], [4200, 4200, 4200], [2400, 4200, 400]];
    assert_eq!(changes(|_| full_journal), [], "an overloaded disk does not count as hung");
    assert_eq!(changes(|_| late(730, 45)), [(3, 2, true)]);
    let stays = changes(|second| if second < 10 { SLOW_DISK } else { late(730, 65) });
    assert_eq!(stays, [(3, 2, true)], "a demoted broker does not return because the others are busy");
}

#[test]
fn repeated_stalls_add_up_and_rare_ones_do_not() {
    let stalls = |period| changes(|second| if second % period >= period - 2 { SLOW_DISK } else { HEALTHY });
    assert_eq!(stalls(4), [(7, 2, true)]);
    assert_eq!(stalls(10), []);
}

#[test]
fn distant_broker_near_the_limit_does_not_flap() {
    let distant = |ms| [[2, ms, 4], [ms, 2, ms], [4, ms, 2]];
    assert_eq!(changes(|second| distant(if second % 200 < 10 { 27 } else { 20 })), [(3, 2, true)]);
}

#[test]
fn fewer_than_half_of_the_brokers_are_demoted() {
    let third_is_slow = [[2, 4, 60], [4, 2, 60], [4, 4, 60]];
    let found = changes(|second| if second < 10 { SLOW_DISK } else { third_is_slow });
    assert_eq!(found, [(3, 2, true), (39, 2, false), (40, 3, true)]);
}

#[test]
fn distant_broker_stays_demoted_between_bursts_after_one_relapse() {
    let distant = [[2, 60, 4], [60, 2, 60], [4, 60, 2]];
    let bursts = |second: u64| if second % 200 < 10 { distant } else { [[0; 3]; 3] };
    let relapse = [(3, 2, true), (39, 2, false), (202, 2, true)];
    assert_eq!(changes(bursts), relapse);
    let recovered = changes(|second| if second < 600 { bursts(second) } else { HEALTHY });
    assert_eq!(recovered, [&relapse[..], &[(656, 2, false)]].concat());
}

#[test]
fn hung_disk_takes_the_place_of_a_slow_broker() {
    let third_hangs = [[2, 9000, 5000], [0, 60, 0], [5000, 9000, 5000]];
    let found = changes(|second| if second < 10 { SLOW_DISK } else { third_hangs });
    assert_eq!(found, [(3, 2, true), (12, 3, true), (13, 2, false)]);
}

#[test]
fn one_of_two_brokers_is_demoted_only_for_a_hung_disk() {
    let disks = |first, second| [[first, 0, 0], [0, second, 0], [0; 3]];
    assert_eq!(changes_among(2, |_| disks(2, 5000)), [(3, 2, true)]);
    assert_eq!(changes_among(2, |_| disks(2, 500)), []);
    assert_eq!(changes_among(2, |_| disks(4000, 5000)), []);
}

#[test]
fn single_outage_does_not_demote_a_broker_on_its_return() {
    let mut cluster = Cluster::with_brokers(3);
    let mut brokers = SlowBrokers::default();
    for second in 0..10 {
        match second {
            3 => cluster.fence(2),
            7 => cluster.unfence(2),
            _ => {}
        }
        brokers.record(BrokerId(1), Delays { disk_us: Some(2_000), ..Delays::default() });
        let disk_us = Some(if second <= 7 { 900_000 } else { 2_000 });
        brokers.record(BrokerId(2), Delays { disk_us, ..Delays::default() });
        let now = Monotonic(Duration::from_secs(second));
        assert_eq!(brokers.plan(&cluster.state, Duration::from_secs(3), now), None, "at {second}");
    }
}

#[test]
fn broker_that_is_fenced_again_and_again_is_demoted_without_measurements() {
    for (period, expected) in [(4, Some(12)), (20, None)] {
        let mut cluster = Cluster::with_brokers(3);
        let mut brokers = SlowBrokers::default();
        let demoted_at = (0..100).find(|second| {
            if second % period == period - 1 {
                cluster.fence(2)
            } else {
                cluster.unfence(2)
            }
            let now = Monotonic(Duration::from_secs(*second));
            brokers.plan(&cluster.state, Duration::from_secs(3), now).is_some()
        });
        assert_eq!(demoted_at, expected);
    }
}
