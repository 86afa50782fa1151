//! Rules for queues: records without workers, a record that keeps failing, dead jobs, and dead letters that cannot be written.

use super::groups::can_judge_progress;
use crate::{
    finding::{EVIDENCE_MAX, Finding, FindingId},
    remedy::joined,
    snapshot::Snapshot,
};
use cairn_proto::v1::{GroupReport, QueuePartitionReport, QueueReport};
use cairn_values::{
    format::{self, counted},
    text::{operand, shell_word},
};
use std::cmp::Reverse;

/// Before this time, a queue's workers may be restarting.
const IDLE_MS_MIN: u64 = 30_000;
/// Fewer failures of one record can come from restarts of its workers.
const FAILURES_MIN: u32 = 3;
/// A dead letter may wait this long for a failover of its topic.
const PENDING_MS_MIN: u64 = 30_000;

fn queues(snapshot: &Snapshot) -> impl Iterator<Item = &QueueReport> {
    snapshot.health_reports().flat_map(|(_, health)| &health.queues)
}

/// Returns the queues as consumer groups that have committed their start offsets, for the rule about retention.
pub(super) fn as_groups(snapshot: &Snapshot) -> Vec<GroupReport> {
    let group = |queue: &QueueReport| GroupReport {
        name: queue.name.clone(),
        members: queue.members,
        rebalance_ages_ms: Vec::new(),
        lagging: queue.partitions.iter().filter_map(|partition| partition.position.clone()).collect(),
    };
    queues(snapshot).map(group).collect()
}

fn describe_command(queue: &QueueReport) -> String {
    format!("cairn group describe {}", operand(&queue.name))
}

/// Sums a count over a queue's partitions, with a line of evidence for each that has any. Returns `None` if the sum is 0.
fn count(
    queue: &QueueReport,
    noun: &str,
    of: impl Fn(&QueuePartitionReport) -> u64,
) -> Option<(u64, Vec<String>)> {
    let total = queue.partitions.iter().map(&of).fold(0, u64::saturating_add);
    let line = |found: &QueuePartitionReport| {
        format!("{}/{} has {}", found.topic, found.partition, counted(of(found), noun))
    };
    (total > 0).then(|| (total, queue.partitions.iter().filter(|found| of(found) > 0).map(line).collect()))
}

pub(super) fn without_workers(snapshot: &Snapshot) -> Vec<Finding> {
    // Workers cannot join while their partition of the offsets topic rejects writes.
    if !can_judge_progress(snapshot) {
        return Vec::new();
    }
    let finding = |queue: &QueueReport| {
        let (total, lines) = count(queue, "waiting record", |found| {
            found.open_records.saturating_sub(found.pending_dead_letters)
        })?;
        let finding = Finding::new(
            FindingId::QueueWithoutWorkers,
            format!("queue {:?} has records and no workers", queue.name),
        )
        .group(&queue.name)
        .evidence([format!(
            "it has had no member and no acknowledgement for at least {}",
            format::duration(queue.idle_ms)
        )])
        .evidence(lines)
        .impact(format!("{} waiting", counted(total, "record")))
        .remedy("Start its workers. Delete the queue if it is no longer used.", describe_command(queue));
        Some(finding)
    };
    queues(snapshot)
        .filter(|queue| queue.members == 0 && queue.idle_ms >= IDLE_MS_MIN)
        .filter_map(finding)
        .collect()
}

pub(super) fn failing_records(snapshot: &Snapshot) -> Vec<Finding> {
    let finding = |queue: &QueueReport| {
        // A record at the limit is dead, or waits for its dead letter.
        let is_failing = |found: &&QueuePartitionReport| {
            (FAILURES_MIN..queue.delivery_limit).contains(&found.highest_delivery_count)
        };
        let mut failing: Vec<_> = queue.partitions.iter().filter(is_failing).collect();
        if failing.is_empty() {
            return None;
        }
        failing.sort_by_key(|found| Reverse(found.highest_delivery_count));
        let line = |found: &QueuePartitionReport| {
            let QueuePartitionReport { topic, partition, most_delivered_offset: offset, .. } = found;
            format!(
                "offset {offset} of {topic}/{partition} has failed {} times",
                found.highest_delivery_count
            )
        };
        let read = |found: &QueuePartitionReport| {
            let QueuePartitionReport { topic, partition, most_delivered_offset: offset, .. } = found;
            format!("cairn consume --partition {partition} --from {offset} --count 1 {}", operand(topic))
        };
        let finding = Finding::new(FindingId::RecordFailing, format!("a record keeps failing in queue {:?}", queue.name))
            .group(&queue.name)
            .evidence(failing.iter().copied().map(line))
            .impact(format!("after {} failures it becomes a dead job", queue.delivery_limit))
            .remedy(
                "Read the record, and fix the worker or let it reject the record. If the work outlasts the lock, renew the lock.",
                joined(failing.iter().copied().take(EVIDENCE_MAX).map(read)),
            );
        Some(finding)
    };
    queues(snapshot).filter_map(finding).collect()
}

pub(super) fn growing_dead_letters(snapshot: &Snapshot) -> Vec<Finding> {
    let finding = |queue: &QueueReport| {
        let (total, lines) = count(queue, "new dead record", |found| found.recently_dead)?;
        let summary =
            format!("queue {:?} gave up on {} in the last minute", queue.name, counted(total, "record"));
        let finding = Finding::new(FindingId::DeadLettersGrowing, summary)
            .group(&queue.name)
            .evidence(lines)
            .impact("these records are not processed until they are redriven")
            .remedy("Find out why its workers reject or fail them.", list_command(queue));
        Some(finding)
    };
    queues(snapshot).filter_map(finding).collect()
}

fn list_command(queue: &QueueReport) -> String {
    format!("cairn queue dead-jobs {}", operand(&queue.name))
}

pub(super) fn dead_jobs(snapshot: &Snapshot) -> Vec<Finding> {
    let finding = |queue: &QueueReport| {
        let (total, lines) = count(queue, "dead job", |found| found.dead_jobs)?;
        let name = &queue.name;
        let jobs = counted(total, "dead job");
        let stopped =
            count(queue, "dead job", |found| if found.dead_jobs_full { found.dead_jobs } else { 0 });
        let finding = match stopped {
            Some((_, lines)) => {
                let partitions = counted(lines.len() as u64, "partition");
                Finding::new(
                    FindingId::DeadJobsFull,
                    format!("queue {name:?} has stopped in {partitions}, and has {jobs}"),
                )
                .evidence(lines)
                .impact("a partition with no room for more dead jobs delivers no new records")
            }
            None => Finding::new(FindingId::DeadJobs, format!("queue {name:?} has {jobs}"))
                .evidence(lines)
                .impact("they are not processed, and retention will delete their records"),
        };
        let advice = format!(
            "Fix the cause of their failure, and run `cairn queue redrive {0}`. To give them up, run `cairn queue discard {0}`.",
            operand(name)
        );
        Some(finding.group(name).remedy(advice, list_command(queue)))
    };
    queues(snapshot).filter_map(finding).collect()
}

pub(super) fn blocked_dead_letters(snapshot: &Snapshot) -> Vec<Finding> {
    if !can_judge_progress(snapshot) {
        return Vec::new();
    }
    let finding = |queue: &QueueReport| {
        let blocked = |found: &QueuePartitionReport| {
            if found.pending_ms >= PENDING_MS_MIN { found.pending_dead_letters } else { 0 }
        };
        let (total, lines) = count(queue, "unwritten dead letter", blocked)?;
        let name = &queue.name;
        let topic = &queue.dead_letter_topic;
        let finding = Finding::new(FindingId::DeadLettersBlocked, format!("queue {name:?} cannot write its dead letters to {topic}"))
            .group(name)
            .topic(topic)
            .evidence(lines)
            .impact(format!("{} unfinished; a partition stops delivering at its limit of unfinished records", counted(total, "record")))
            .remedy(
                "The queue needs a worker, and the topic must exist and accept dead letters. The command creates and enables it, and turns on the copying of records.",
                format!("cairn queue config --dead-letter-topic={} {}", shell_word(topic), operand(name)),
            );
        Some(finding)
    };
    queues(snapshot).filter(|queue| !queue.dead_letter_topic.is_empty()).filter_map(finding).collect()
}
