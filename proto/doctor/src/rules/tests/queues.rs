//! The rules for queues.

use super::*;

/// Checks a cluster with a queue that has two workers and a backlog in one partition.
fn check_queue(
    expected: &[&str],
    change: impl Fn(&mut v1::QueueReport, &mut v1::QueuePartitionReport),
) -> Vec<Finding> {
    check(expected, |cluster| {
        let mut queue = v1::QueueReport {
            name: "-q $x".into(),
            members: 2,
            delivery_limit: 5,
            dead_letter_topic: "dead".into(),
            ..Default::default()
        };
        let position = v1::GroupPartitionReport {
            topic: "orders".into(),
            high_watermark: 900_000,
            oldest_unread_age_ms: Some(600_000),
            consumed: Some(0),
            ..Default::default()
        };
        let mut partition = v1::QueuePartitionReport {
            topic: "orders".into(),
            position: Some(position),
            open_records: 9,
            ..Default::default()
        };
        change(&mut queue, &mut partition);
        queue.partitions.push(partition);
        cluster.health(1).queues.push(queue);
    })
}

#[test]
fn start_offset_that_stands_still_is_a_finding_only_near_retention() {
    check_queue(&[], |_, _| {});
    check_queue(&["retention-risk"], |queue, partition| {
        queue.members = 0;
        queue.idle_ms = 60_000;
        partition.position.as_mut().unwrap().oldest_unread_age_ms = Some(3_000_000);
    });
}

#[test]
fn queue_lacks_workers_only_if_it_is_idle_and_has_records() {
    for (members, idle_ms, open_records, expected) in [
        (0, 30_000, 9, &["queue-without-workers"][..]),
        (1, 30_000, 9, &[]),
        (0, 29_000, 9, &[]),
        (0, 30_000, 0, &[]),
    ] {
        check_queue(expected, |queue, partition| {
            queue.members = members;
            queue.idle_ms = idle_ms;
            partition.open_records = open_records;
        });
    }
}

#[test]
fn record_is_failing_from_its_third_failure_until_it_is_dead() {
    for (count, expected) in [(2, &[][..]), (3, &["record-failing"]), (5, &[])] {
        let findings = check_queue(expected, |_, partition| {
            partition.highest_delivery_count = count;
            partition.most_delivered_offset = 17;
        });
        assert!(
            findings
                .iter()
                .all(|found| found.command == "cairn consume --partition 0 --from 17 --count 1 orders")
        );
    }
}

#[test]
fn dead_jobs_are_reported_until_they_are_gone_and_a_stopped_partition_comes_first() {
    for (recently_dead, is_full, expected) in [
        (0, false, &["dead-jobs"][..]),
        (1, false, &["dead-letters-growing", "dead-jobs"]),
        (1, true, &["dead-jobs-full"]),
    ] {
        let findings = check_queue(expected, |_, partition| {
            partition.recently_dead = recently_dead;
            partition.dead_jobs = 7;
            partition.dead_jobs_full = is_full;
        });
        let last = findings.last().unwrap();
        assert!(last.summary.ends_with("has 7 dead jobs"), "{}", last.summary);
        assert!(last.advice.contains("`cairn queue redrive -- '-q $x'`"), "{}", last.advice);
        assert_eq!(last.command, "cairn queue dead-jobs -- '-q $x'");
    }
}

#[test]
fn blocked_dead_letters_hide_their_growth() {
    let findings = check_queue(&["dead-letters-growing"], |_, partition| {
        partition.recently_dead = 3;
        partition.pending_dead_letters = 1;
        partition.pending_ms = 29_000;
    });
    assert_eq!(findings[0].command, "cairn queue dead-jobs -- '-q $x'");
    check_queue(&["dead-letters-blocked"], |queue, partition| {
        queue.members = 0;
        partition.recently_dead = 3;
        partition.pending_dead_letters = 1;
        partition.pending_ms = 30_000;
    });
}
