//! I34, I35, I40: recovery yields a prefix of the log as it was when the broker stopped, and that prefix covers
//! everything reported durable. Truncated records do not reappear, and the producer state matches the batches.

use crate::simulator::view::{Replica, View};
use anyhow::{Result, ensure};
use cairn_base::ids::ProducerId;
use cairn_record::BatchHeader;
use std::collections::BTreeMap;

pub(super) fn check(view: &mut View<'_>) -> Result<()> {
    view.for_each_replica(|view, replica| {
        let Some(before) = view.snapshots.remove(&(replica.broker, view.id)) else { return Ok(()) };
        // An unaligned replica may have been replacing its log, and then recovers either one.
        if view.record.unaligned.contains(replica.broker) {
            return Ok(());
        }
        let start = replica.log.start();
        let end = replica.log.end();
        // After a recorded loss, a follower recreates a log that has no record left to compare. A crash can empty a log
        // whose durable records were all deleted.
        let is_relied_on = view.record.isr.union(&view.record.elr).contains(replica.broker);
        let may_be_emptied = before.headers.iter().all(|header| header.next_offset() > before.durable.get());
        let may_be_recreated = may_be_emptied && !view.record.loss_events.is_empty();
        if may_be_recreated && !is_relied_on && end.get() == 0 {
            return Ok(());
        }
        ensure!(
            end >= before.durable,
            "b{} recovers up to {end}, and {} was durable",
            replica.broker,
            before.durable
        );
        ensure!(
            start >= before.reported_start,
            "I32: b{} recovers log start {start}, but had reported log start {} to its leader",
            replica.broker,
            before.reported_start
        );
        let Some(found) = replica.headers(start, end)? else { return Ok(()) };
        let previous: Vec<_> = before
            .headers
            .iter()
            .filter(|header| header.next_offset() > start.get() && header.next_offset() <= end.get())
            .copied()
            .collect();
        // If an advance of the start offset was not synced, the oldest batches reappear.
        let first = previous.first().map_or(i64::MAX, |first| first.base_offset);
        let recovered: Vec<_> = found.iter().filter(|header| header.base_offset >= first).copied().collect();
        // Recovery undoes a compaction that was not checkpointed. The log then has more batches, but none past its old
        // end.
        let end_of = |headers: &[BatchHeader]| headers.last().map(BatchHeader::next_offset);
        ensure!(
            view.oracle.may_be_compacted_from(&previous, &recovered)
                && end_of(&recovered) <= end_of(&before.headers),
            "b{} recovers {recovered:?}, it had {previous:?}",
            replica.broker
        );
        if start.get() == 0 && !view.oracle.has_transactions {
            // A repair may copy from a replica that has later batches of a producer, and has compacted the earlier ones away.
            let committed = view.oracle.committed.range(..end.get()).map(|(_, header)| *header);
            let compacted: Vec<_> = committed.filter(|_| view.oracle.is_compacted).collect();
            check_producers(replica, &found, &compacted)
        } else {
            Ok(())
        }
    })
}

/// The state of each producer must be that of its last batch in `headers`, or of a later one in `compacted`.
fn check_producers(replica: &Replica, headers: &[BatchHeader], compacted: &[BatchHeader]) -> Result<()> {
    let mut expected = BTreeMap::new();
    let has_state = |producer_id: i64| producer_id >= 0 && !ProducerId(producer_id).is_foreign();
    for header in headers.iter().filter(|header| has_state(header.producer_id)) {
        expected.insert(header.producer_id, (header.producer_epoch, Some(header.last_sequence())));
    }
    let known: BTreeMap<_, _> = replica
        .log
        .producers()
        .iter()
        .map(|producer| (producer.producer_id, (producer.epoch, producer.last_sequence)))
        .collect();
    for header in compacted {
        let state = (header.producer_epoch, Some(header.last_sequence()));
        let is_later = |kept: &BatchHeader| {
            kept.producer_id == header.producer_id && kept.base_offset > header.base_offset
        };
        if known.get(&header.producer_id) == Some(&state) && !headers.iter().any(is_later) {
            expected.insert(header.producer_id, state);
        }
    }
    ensure!(
        known == expected,
        "b{} knows the producers {known:?}, its log says {expected:?}",
        replica.broker
    );
    Ok(())
}
