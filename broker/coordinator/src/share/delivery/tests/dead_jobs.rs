//! Dead jobs: their bound, redrives, discards, and their stored form at each feature level.

use super::*;
use DeadJobAction::{CloseLetters, Discard, Redrive, RedriveLetters};

const LEVEL_5: Settings = Settings { lists_dead_jobs: false, ..SETTINGS };

fn request(action: DeadJobAction, offsets: &[i64]) -> Resolution {
    Resolution { action, offsets: offsets.iter().copied().map(Offset).collect(), is_dry_run: false }
}

fn resolve(delivery: &mut Delivery, action: DeadJobAction, offsets: &[i64]) -> u64 {
    delivery.resolve(&request(action, offsets), Offset::ZERO).unwrap().jobs()
}

fn encoded(snapshot: &Snapshot) -> Vec<u8> {
    let mut bytes = Vec::new();
    snapshot.encode(&mut bytes);
    bytes
}

/// Completes the next write, and returns its state as another leader would open it.
fn fail_over(mut delivery: Delivery, settings: Settings) -> Delivery {
    open(&Snapshot::decode(&encoded(&write(&mut delivery, at(0)))).unwrap(), settings, at(0))
}

fn listed(snapshot: &Snapshot) -> Vec<i64> {
    let runs = snapshot.dead_runs(Offset::ZERO).into_iter();
    runs.flat_map(|run| run.offsets.start.get()..run.offsets.end.get()).collect()
}

/// Delivers until nothing is available. Rejects the chosen offsets, and accepts the others.
fn work(delivery: &mut Delivery, log: &[Batch], is_rejected: impl Fn(i64) -> bool) -> Vec<i64> {
    let mut delivered = Vec::new();
    loop {
        if delivery.take_write().is_some() {
            delivery.on_written(at(0));
        }
        let taken = take(delivery, log, A, 1000, at(0));
        let offsets: Vec<_> = taken.into_iter().flat_map(|(first, last, _)| first..=last).collect();
        if offsets.is_empty() {
            return delivered;
        }
        let kind = |offset| if is_rejected(offset) { AckKind::Reject } else { AckKind::Accept };
        let acks: Vec<_> = offsets.iter().map(|&offset| ack(offset, offset, kind(offset))).collect();
        delivery.acknowledge(A, &acks, at(0)).unwrap();
        delivered.extend(offsets);
    }
}

#[test]
fn dead_jobs_outlive_a_failover_and_each_is_redriven_once() {
    for settings in [SETTINGS, LEVEL_5] {
        let log = [batch(0..10, None)];
        let mut delivery = fresh(settings);
        work(&mut delivery, &log, |offset| [2, 3, 7].contains(&offset));
        let dry_run = Resolution { is_dry_run: true, ..request(Discard, &[]) };
        assert_eq!(delivery.resolve(&dry_run, Offset::ZERO).unwrap().jobs(), 3);
        assert_eq!(resolve(&mut delivery, Discard, &[3, 4, 3, -1, i64::MAX]), 1);
        let mut delivery = fail_over(delivery, settings);
        assert!(delivery.is_idle());
        assert_eq!(listed(&delivery.snapshot()), [2, 7]);

        assert_eq!([resolve(&mut delivery, Redrive, &[]), resolve(&mut delivery, Redrive, &[])], [2, 0]);
        assert_eq!(take(&mut delivery, &log, A, 9, at(0)), [], "the redrive is not durable");
        let snapshot = delivery.snapshot();
        assert_eq!((snapshot.start(), snapshot.lag(Offset(0)..Offset(10))), (Offset(2), 2));
        let mut delivery = fail_over(delivery, settings);
        assert_eq!(take(&mut delivery.clone(), &log, A, 9, at(0)), [(2, 2, 1), (7, 7, 1)]);
        assert_eq!(work(&mut delivery, &log, |offset| offset == 7), [2, 7]);
        assert_eq!(resolve(&mut delivery, Redrive, &[2, 7]), 1, "offset 2 is finished");
        assert_eq!(work(&mut delivery, &log, |_| false), [7]);
        assert_eq!((delivery.snapshot().start(), delivery.snapshot().dead), (Offset(10), 4));
    }
}

#[test]
fn large_redrive_stays_within_the_limit_of_unfinished_records() {
    let log = [batch(0..1000, None), batch(1000..1001, None)];
    let mut delivery = fresh(SETTINGS);
    work(&mut delivery, &log[..1], |_| true);
    let snapshot = delivery.snapshot();
    assert_eq!((snapshot.start(), snapshot.dead_runs(Offset::ZERO).len()), (Offset(1000), 1));
    assert_eq!(resolve(&mut delivery, Redrive, &[]), 1000);
    write(&mut delivery, at(0));
    assert_eq!(take(&mut delivery.clone(), &log, A, 1000, at(0)), [(0, 99, 1)]);
    assert!(work(&mut delivery, &log, |_| false).into_iter().eq(0..1001));
}

#[test]
fn partition_stops_at_the_bound_and_drops_nothing() {
    let runs_max = i64::try_from(DEAD_RUNS_MAX).unwrap();
    let log: Vec<_> = (0..30).map(|index| batch(index * 1000..(index + 1) * 1000, None)).collect();
    let mut delivery = fresh(Settings { unfinished_max: 1000, ..SETTINGS });
    assert!(work(&mut delivery, &log, |offset| offset % 2 == 0).into_iter().eq(0..2 * runs_max));
    let snapshot = delivery.snapshot();
    assert!(listed(&snapshot).into_iter().eq((0..2 * runs_max).step_by(2)));
    assert!(encoded(&snapshot).len() < 4 * DEAD_RUNS_MAX);
    let is_full = |log_start| crate::share::Progress::of(&snapshot, log_start).is_full_of_dead_jobs(1000);
    assert!(is_full(Offset(0)) && !is_full(Offset(1)));

    // A redrive, a discard and retention each let it continue.
    let mut redriven = delivery.clone();
    resolve(&mut redriven, Redrive, &[4]);
    assert_eq!(work(&mut redriven, &log, |_| false)[..2], [4, 2 * runs_max]);
    let mut discarded = delivery.clone();
    resolve(&mut discarded, Discard, &[4]);
    assert_eq!(discarded.next_read(), Some(Offset(2 * runs_max)));
    assert!(delivery.has_dead_jobs_below(Offset(3)));
    delivery.on_log_start(Offset(3));
    assert_eq!((delivery.next_read(), write(&mut delivery, at(0)).lost), (Some(Offset(2 * runs_max)), 2));
}

/// Returns a queue with 11,000 dead jobs at the even offsets, and its log. The list has dropped those from 1,000 to 3,000.
fn overflowed() -> (Delivery, Vec<Batch>) {
    let log: Vec<_> = (0..22).map(|index| batch(index * 1000..(index + 1) * 1000, None)).collect();
    let is_even = |offset| offset % 2 == 0;
    let without_letters = Settings { unfinished_max: 1000, ..SETTINGS };
    let with_letters = Settings { has_dead_letters: true, ..without_letters };
    let mut delivery = fresh(without_letters);
    work(&mut delivery, &log[..1], is_even);
    delivery.configure(with_letters);
    for batches in 2..=log.len() {
        assert_eq!(work(&mut delivery, &log[..batches], is_even).len(), 1000);
        delivery.on_archived(&delivery.dead_letters(1000));
    }
    (fail_over(delivery, with_letters), log)
}

fn close_letters(snapshot: &Snapshot) -> DeadJobAction {
    CloseLetters { version: snapshot.dead_jobs.as_ref().unwrap().unlisted_version }
}

fn dead_and_lost(delivery: &Delivery, log_start: i64) -> (u64, u64) {
    let progress = crate::share::Progress::of(&delivery.snapshot(), Offset(log_start));
    (progress.dead_jobs, progress.lost)
}

#[test]
fn jobs_that_a_full_list_drops_are_counted_until_they_are_discarded_or_lost() {
    let (mut delivery, _) = overflowed();
    assert_eq!(dead_and_lost(&delivery, 0), (11_000, 0));
    assert_eq!(resolve(&mut delivery, Discard, &Vec::from_iter(0..1000)), 500);
    assert_eq!(dead_and_lost(&delivery, 3001), (9499, 1001));

    let mut deleted = delivery.clone();
    assert!(deleted.has_dead_jobs_below(Offset(3001)));
    deleted.on_log_start(Offset(3001));
    assert_eq!(dead_and_lost(&deleted, 0), (9499, 1001));

    let mut discarded = delivery.clone();
    assert_eq!(resolve(&mut discarded, Discard, &[]), 10_500);
    assert_eq!(resolve(&mut discarded, RedriveLetters, &[1000]), 0);
    assert_eq!(dead_and_lost(&discarded, 0), (0, 0));

    // Only one of the letters still exists.
    assert_eq!(resolve(&mut delivery, Redrive, &[]), 9499);
    assert!(delivery.snapshot().has_dead_jobs());
    let close = close_letters(&delivery.snapshot());
    assert_eq!(resolve(&mut delivery, RedriveLetters, &[3000]), 1);
    assert_eq!(resolve(&mut delivery, CloseLetters { version: 0 }, &[]), 0, "the version is outdated");
    assert_eq!(resolve(&mut delivery, close, &[]), 1000);
    assert_eq!(dead_and_lost(&fail_over(delivery, SETTINGS), 0), (0, 1000));
}

#[test]
fn closed_letters_reopen_nothing_until_a_reset_skips_records() {
    let mut delivery = open(&Snapshot::at(Offset(3)), SETTINGS, at(0));
    let close = close_letters(&delivery.snapshot());
    assert_eq!(resolve(&mut delivery, close, &[]), 0);
    let mut delivery = fail_over(delivery, SETTINGS);
    assert_eq!(resolve(&mut delivery, RedriveLetters, &[1]), 0);
    let mut delivery = open(&delivery.snapshot().reset(Offset(6)), SETTINGS, at(0));
    assert_eq!(resolve(&mut delivery, RedriveLetters, &[1, 4]), 1);
}

#[test]
fn reset_adds_the_skipped_records_to_earlier_unlisted_ones() {
    let upgraded = open(&Snapshot::at(Offset(3)), SETTINGS, at(0));
    let mut delivery = open(&upgraded.snapshot().reset(Offset(6)), SETTINGS, at(0));
    assert_eq!(resolve(&mut delivery, RedriveLetters, &[1, 4]), 2);
}

#[test]
fn full_list_leaves_its_oldest_jobs_to_their_dead_letters() {
    let (mut delivery, log) = overflowed();
    // The first 500 jobs have no letters, so they stay.
    let kept = (0..1000).chain(3002..22_000).step_by(2);
    assert!(listed(&delivery.snapshot()).into_iter().eq(kept));
    assert_eq!(resolve(&mut delivery, RedriveLetters, &[998, 1000, 3000, 3002]), 2);
    assert_eq!(work(&mut delivery, &log, |_| false), [1000, 3000]);
}

#[test]
fn level_5_keeps_dead_jobs_in_the_old_format_until_the_level_rises() {
    let settings = Settings { unfinished_max: 3, ..LEVEL_5 };
    let log = [batch(0..6, None)];
    let mut delivery = fresh(settings);
    assert_eq!(work(&mut delivery, &log, |_| true), [0, 1, 2]);
    assert_eq!((encoded(&delivery.snapshot())[0], delivery.dead_letters(9)), (0, vec![]));
    assert!(crate::share::Progress::of(&delivery.snapshot(), Offset::ZERO).is_full_of_dead_jobs(3));
    assert!(delivery.has_dead_jobs_below(Offset(1)));
    delivery.on_log_start(Offset(1));
    delivery.configure(Settings { lists_dead_jobs: true, ..settings });
    let snapshot = write(&mut delivery, at(0));
    assert_eq!((listed(&snapshot), snapshot.start(), snapshot.lost), (vec![1, 2], Offset(3), 1));

    // A leader whose metadata lags keeps the list.
    let mut lagging = open(&snapshot, settings, at(0));
    work(&mut lagging, &log, |_| true);
    assert_eq!((listed(&lagging.snapshot()), lagging.snapshot().dead), (vec![1, 2, 3, 4, 5], 6));
}

#[test]
fn discard_leaves_a_job_until_its_letter_is_written() {
    let mut delivery = fresh(Settings { has_dead_letters: true, ..SETTINGS });
    work(&mut delivery, &[batch(0..2, None)], |_| true);
    let letters = delivery.dead_letters(9);
    assert_eq!([resolve(&mut delivery, Discard, &[]), resolve(&mut delivery, Redrive, &[1])], [0, 1]);
    delivery.on_archived(&letters);
    assert_eq!(listed(&write(&mut delivery, at(0))), [0]);
    assert_eq!(resolve(&mut delivery, Discard, &[]), 1);
    assert_eq!(work(&mut delivery, &[batch(0..2, None)], |_| false), [1]);
}

#[test]
fn old_letters_reopen_their_records_once() {
    let log = [batch(0..5, None), batch(5..8, None)];
    let mut old = fresh(LEVEL_5);
    work(&mut old, &log[..1], |_| false);
    assert!(old.resolve(&request(RedriveLetters, &[1]), Offset::ZERO).is_err());
    let mut delivery = open(&old.snapshot(), SETTINGS, at(0));
    work(&mut delivery, &log, |_| false);
    assert_eq!(resolve(&mut delivery, RedriveLetters, &[3, 1, 6]), 2, "the queue would list offset 6");
    let mut delivery = fail_over(delivery, SETTINGS);
    assert_eq!(work(&mut delivery, &log, |_| false), [1, 3]);
    assert_eq!(resolve(&mut delivery, RedriveLetters, &[1, 3, 4]), 1);
    assert_eq!(work(&mut delivery, &log, |_| false), [4]);
}

#[test]
fn reset_and_restore_keep_the_dead_jobs_before_the_new_end() {
    for settings in [SETTINGS, LEVEL_5] {
        let log = [batch(0..10, None)];
        let mut delivery = fresh(settings);
        work(&mut delivery, &log, |offset| [1, 4, 5, 8].contains(&offset));
        for snapshot in [delivery.snapshot().reset(Offset(5)), delivery.snapshot().truncated(Offset(5))] {
            let snapshot = Snapshot::decode(&encoded(&snapshot)).unwrap();
            assert_eq!(listed(&snapshot), [1, 4]);
            assert_eq!(work(&mut open(&snapshot, settings, at(0)), &log, |_| false), [5, 6, 7, 8, 9]);
        }
    }
}

#[test]
fn dead_jobs_have_a_fixed_encoding_and_reject_malformed_runs() {
    let mut delivery = open(&Snapshot::at(Offset(2)), SETTINGS, at(0));
    work(&mut delivery, &[batch(0..200, None)], |offset| [3, 4, 150, 160].contains(&offset));
    resolve(&mut delivery, Redrive, &[160]);
    let bytes = encoded(&delivery.snapshot());
    let (head, jobs) = bytes.split_at(29);
    assert_eq!((head[0], jobs), (1, &[0, 2, 0, 0, 0, 0, 2, 3, 2, 4, 0x91, 1, 1, 4, 1, 0xa0, 1, 1, 0][..]));
    assert_eq!(Snapshot::decode(&bytes), Some(delivery.snapshot()));
    assert!((0..bytes.len()).all(|length| Snapshot::decode(&bytes[..length]).is_none()));
    // An empty run, one beyond the end, an offset that is dead and redriven, and a number that is too long.
    for jobs in [
        &[0, 0, 0, 0, 0, 0, 1, 3, 0, 2, 0][..],
        &[0, 0, 0, 0, 0, 0, 1, 3, 0xff, 1, 2, 0],
        &[0, 0, 0, 0, 0, 0, 1, 3, 1, 2, 1, 3, 1, 0],
        &[0xff; 20],
    ] {
        assert_eq!(Snapshot::decode(&[head, jobs].concat()), None, "{jobs:?}");
    }
}
