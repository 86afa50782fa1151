//! Clusters of clocks, compared with the true time.

use super::*;
use cairn_base::{clock::Clock, testing::ManualClock};
use std::{sync::Arc, time::Duration};

const MINUTE: i64 = 60_000;
const HOUR: i64 = 60 * MINUTE;
const DAY: i64 = 24 * HOUR;

struct Broker {
    machine: Arc<ManualClock>,
    clock: ClusterClock,
    is_cut_off: bool,
}

struct Cluster {
    true_ms: i64,
    brokers: Vec<Broker>,
}

impl Cluster {
    /// Starts a broker for each clock error.
    fn start(errors_ms: &[i64]) -> Self {
        let true_ms = 20_000 * DAY;
        let broker = |error_ms: &i64| {
            let machine = Arc::new(ManualClock::at(true_ms + error_ms));
            let clock = ClusterClock::new(machine.clone(), ClockOptions::default(), None);
            Broker { machine, clock, is_cut_off: false }
        };
        let cluster = Self { true_ms, brokers: errors_ms.iter().map(broker).collect() };
        cluster.poll();
        cluster
    }

    fn poll(&self) {
        for broker in &self.brokers {
            let mut poll = ClockPoll::default();
            for peer in self.brokers.iter().filter(|peer| !std::ptr::eq(*peer, broker)) {
                match peer.is_cut_off || broker.is_cut_off {
                    true => poll.silent += 1,
                    false => poll.readings.push(broker.clock.receive(peer.clock.reading())),
                }
            }
            broker.clock.update(&poll);
        }
    }

    fn run(&mut self, duration_ms: i64) {
        self.poll();
        for _ in 0..duration_ms / MINUTE {
            self.true_ms += MINUTE;
            self.brokers.iter().for_each(|broker| broker.machine.advance(Duration::from_secs(60)));
            self.poll();
        }
    }

    fn restart(&mut self, index: usize, error_ms: i64) {
        let broker = &mut self.brokers[index];
        broker.machine = Arc::new(ManualClock::at(self.true_ms + error_ms));
        broker.clock =
            ClusterClock::new(broker.machine.clone(), ClockOptions::default(), broker.clock.saved());
    }

    /// Returns the errors of a broker's wall time and deletion time, and whether it reports a problem.
    fn state(&self, index: usize) -> (i64, i64, bool) {
        let clock = &self.brokers[index].clock;
        let deletion_ms = clock.ages().unwrap().now_ms;
        (clock.wall_ms() - self.true_ms, deletion_ms - self.true_ms, clock.deletion_problem().is_some())
    }

    fn age_ms(&self, timestamp_ms: i64) -> i64 {
        let clock = &self.brokers[0].clock;
        let ages = clock.ages().unwrap();
        assert_eq!(clock.corrected_ms(timestamp_ms), ages.corrected_ms(timestamp_ms));
        ages.age_ms(timestamp_ms)
    }
}

const RIGHT: (i64, i64, bool) = (0, 0, false);

#[test]
fn majority_overrules_a_wrong_clock() {
    for errors_ms in
        [&[8 * DAY, 0, 0][..], &[-DAY, 0, 0], &[DAY, 0, 0, 0], &[DAY, DAY, 0, 0, 0], &[-DAY, DAY, 0]]
    {
        let mut cluster = Cluster::start(errors_ms);
        cluster.run(2 * HOUR);
        assert!((0..errors_ms.len()).all(|index| cluster.state(index) == RIGHT), "{errors_ms:?}");
        assert_eq!(cluster.brokers[0].clock.machine_ms(), cluster.true_ms + errors_ms[0]);
    }
}

#[test]
fn step_has_no_effect_before_the_next_poll() {
    for step_ms in [DAY, -DAY] {
        let cluster = Cluster::start(&[0, 0, 0]);
        cluster.brokers[0].machine.jump_wall(step_ms);
        assert_eq!(cluster.state(0), RIGHT);
    }
}

#[test]
fn tie_stamps_by_the_later_clock_and_deletes_by_the_earlier() {
    for error_ms in [DAY, -DAY] {
        let mut cluster = Cluster::start(&[error_ms, 0]);
        cluster.run(2 * HOUR);
        assert_eq!([cluster.state(0), cluster.state(1)], [(error_ms.max(0), error_ms.min(0), true); 2]);
        cluster.brokers[0].machine.jump_wall(-error_ms);
        cluster.poll();
        assert_eq!([cluster.state(0), cluster.state(1)], [RIGHT; 2]);
    }
}

#[test]
fn slow_clock_keeps_the_later_time_of_a_tie_when_it_is_cut_off() {
    let mut cluster = Cluster::start(&[0, 0, 0]);
    cluster.brokers[2].is_cut_off = true;
    cluster.true_ms += 10 * MINUTE;
    cluster.restart(0, -DAY);
    cluster.restart(1, 0);
    cluster.poll();
    assert_eq!(cluster.state(0).0, 0);
    cluster.brokers[1].is_cut_off = true;
    cluster.run(MINUTE);
    assert_eq!(cluster.state(0).0, 0, "records would seem older by the downtime");
}

#[test]
fn earlier_agreement_breaks_a_tie_while_the_third_broker_is_down() {
    for error_ms in [DAY, -DAY] {
        let mut cluster = Cluster::start(&[0, 0, 0]);
        cluster.brokers[2].is_cut_off = true;
        cluster.restart(0, error_ms);
        cluster.run(2 * HOUR);
        assert_eq!([cluster.state(0), cluster.state(1)], [(0, error_ms.min(0), error_ms < 0); 2]);
    }
}

#[test]
fn cut_off_broker_keeps_deleting_by_the_confirmed_time() {
    let mut cluster = Cluster::start(&[0, 0, 0]);
    cluster.brokers[0].is_cut_off = true;
    cluster.brokers[0].machine.jump_wall(DAY);
    cluster.run(HOUR);
    assert_eq!(cluster.state(0), RIGHT);
    cluster.restart(0, DAY);
    cluster.run(2 * HOUR);
    assert_eq!(cluster.state(0), (DAY, 0, true));
}

#[test]
fn recovery_under_a_slow_clock_stamps_with_the_saved_time_and_deletes_nothing() {
    let mut cluster = Cluster::start(&[0, 0, 0]);
    cluster.restart(0, -DAY);
    let clock = &cluster.brokers[0].clock;
    assert_eq!((clock.wall_ms(), clock.ages()), (cluster.true_ms, None));
}

#[test]
fn timestamps_of_a_resumed_virtual_machine_stay_corrected_after_a_restart() {
    for brokers in [2, 3] {
        let mut cluster = Cluster::start(&vec![0; brokers]);
        cluster.true_ms += DAY;
        cluster.brokers[1..].iter().for_each(|broker| broker.machine.advance(Duration::from_secs(86_400)));
        let timestamp_ms = cluster.brokers[0].clock.wall_ms();
        cluster.poll();
        assert_eq!(cluster.state(0).0, 0);
        cluster.restart(0, 0);
        cluster.run(HOUR);
        assert_eq!(cluster.age_ms(timestamp_ms), HOUR);
    }
}

#[test]
fn suspend_that_the_kernel_counts_is_no_jump() {
    let mut cluster = Cluster::start(&[0]);
    cluster.true_ms += DAY;
    cluster.brokers[0].machine.suspend(Duration::from_secs(86_400));
    cluster.poll();
    assert_eq!(cluster.state(0), RIGHT);
}

#[test]
fn wrongly_measured_suspension_ages_nothing() {
    let mut cluster = Cluster::start(&[0, 0, 0]);
    cluster.brokers[0].machine.suspend(Duration::from_secs(86_400));
    assert_eq!(cluster.state(0).1, MINUTE);
    for (is_cut_off, error_ms) in [(true, MINUTE), (false, 0)] {
        cluster.brokers[0].is_cut_off = is_cut_off;
        cluster.poll();
        assert_eq!(cluster.state(0).1, error_ms);
    }
}

#[test]
fn jump_of_all_clocks_waits_and_does_not_age_timestamps() {
    for brokers in [1, 3] {
        let mut cluster = Cluster::start(&vec![-2 * DAY; brokers]);
        let timestamp_ms = cluster.brokers[0].clock.wall_ms();
        for error_ms in [-DAY, 0] {
            cluster.brokers.iter().for_each(|broker| broker.machine.jump_wall(DAY));
            cluster.run(59 * MINUTE);
            assert_eq!(cluster.state(0), (error_ms, error_ms - DAY, true));
            cluster.run(4 * HOUR + MINUTE);
        }
        assert_eq!((cluster.state(0), cluster.age_ms(timestamp_ms)), (RIGHT, 10 * HOUR));
    }
}

#[test]
fn undone_jump_leaves_no_delay() {
    for step_ms in [DAY, -DAY] {
        let mut cluster = Cluster::start(&[0]);
        cluster.brokers[0].machine.jump_wall(step_ms);
        cluster.run(MINUTE);
        assert_eq!(cluster.state(0), (step_ms.max(0), step_ms.min(0), true));
        cluster.restart(0, 0);
        cluster.poll();
        assert_eq!((cluster.state(0), cluster.age_ms(cluster.true_ms - MINUTE)), (RIGHT, MINUTE));
    }
}

#[test]
fn single_broker_accepts_a_short_downtime_at_once_and_a_backward_jump_after_the_wait() {
    let mut cluster = Cluster::start(&[DAY]);
    cluster.restart(0, 0);
    cluster.run(HOUR);
    assert_eq!(cluster.state(0), RIGHT);
    cluster.true_ms += 15 * MINUTE;
    cluster.restart(0, 0);
    cluster.poll();
    assert_eq!(cluster.state(0), RIGHT);
}

#[test]
fn restart_neither_skips_nor_repeats_the_wait() {
    let mut cluster = Cluster::start(&[0]);
    cluster.true_ms += 8 * DAY;
    for _ in 0..3 {
        cluster.restart(0, 0);
        cluster.poll();
        assert_eq!(cluster.state(0), (0, -8 * DAY, true));
        cluster.run(20 * MINUTE);
    }
    cluster.run(HOUR);
    cluster.restart(0, 0);
    cluster.run(HOUR);
    assert_eq!(cluster.state(0), (0, -8 * DAY + 12 * HOUR, true));
}

#[test]
fn gap_is_credited_gradually_after_the_wait() {
    let mut cluster = Cluster::start(&[0]);
    cluster.restart(0, 8 * DAY);
    for (duration_ms, credited_ms) in [(HOUR, 0), (MINUTE, 6 * MINUTE), (4 * HOUR - MINUTE, DAY)] {
        cluster.run(duration_ms);
        assert_eq!(cluster.state(0), (8 * DAY, credited_ms, true));
    }
    let problem = cluster.brokers[0].clock.deletion_problem().unwrap();
    assert!(problem.contains("catches up"), "{problem}");
    cluster.restart(0, 0);
    cluster.poll();
    assert_eq!(cluster.state(0).1, 0, "a corrected clock stops the deletion at once");
}

#[test]
fn gap_does_not_delay_a_limit_that_the_running_time_exceeds() {
    let mut cluster = Cluster::start(&[0]);
    let lag_ms = |cluster: &Cluster, limit_ms| {
        let clock = &cluster.brokers[0].clock;
        clock.wall_ms() - clock.ages().unwrap().now_ms_for_limit(limit_ms)
    };
    cluster.restart(0, 8 * DAY);
    cluster.run(30 * MINUTE);
    assert_eq!([lag_ms(&cluster, 29 * MINUTE), lag_ms(&cluster, 31 * MINUTE)], [0, 8 * DAY]);
    cluster.brokers[0].machine.suspend(Duration::from_secs(86_400));
    for _ in 0..2 {
        assert!(lag_ms(&cluster, HOUR) >= 8 * DAY, "a suspension is no running time");
        cluster.poll();
    }
}

#[test]
fn suspension_earns_no_credit() {
    let mut cluster = Cluster::start(&[0]);
    cluster.true_ms += 8 * DAY;
    cluster.restart(0, 0);
    cluster.run(HOUR);
    cluster.true_ms += DAY;
    cluster.brokers[0].machine.suspend(Duration::from_secs(86_400));
    cluster.poll();
    assert_eq!(cluster.state(0).1, -8 * DAY + 6 * MINUTE);
}

#[test]
fn each_gap_gets_a_whole_wait_and_a_working_day_catches_up() {
    let mut cluster = Cluster::start(&[0]);
    for _ in 0..3 {
        cluster.true_ms += 16 * HOUR;
        cluster.restart(0, 0);
        cluster.run(HOUR);
        assert_eq!(cluster.state(0), (0, -16 * HOUR, true));
        cluster.run(7 * HOUR);
        assert_eq!(cluster.state(0), RIGHT);
    }
}
