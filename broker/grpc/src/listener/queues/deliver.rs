//! Converts acquired batches to plain records, for the stream and for `Take`.
//!
//! Invariant: each acquired offset is either sent to the client or acknowledged here, so no lock is left without a holder.

use super::{Handler, RECORDS_MAX};
use crate::listener::records::decode::{self, Bounds};
use cairn_access::QuotaKey;
use cairn_base::ids::{Offset, TopicPartition};
use cairn_proto::v1;
use cairn_service::{
    Context,
    leaders::Position,
    queues::{Ack, AckKind, AcquiredRange, Delivered, FetchLimits, QueueSession},
};
use prost::Message as _;
use std::{sync::Arc, time::Duration};

/// The records of one response.
#[derive(Debug)]
pub(super) struct Page {
    pub(super) records: Vec<v1::QueueRecord>,
    /// What the page may still take.
    left: Bounds,
    /// How long the client's byte quota pauses its next delivery.
    pub(super) delay: Duration,
}

impl Page {
    pub(super) fn new(handler: &Handler, context: &Context, records_max: usize) -> Self {
        let broker = handler.broker();
        let bytes_max = broker.limits().fetch_response_bytes.min(broker.security().fetch_bytes_max(context));
        let left = Bounds { records_max: records_max.min(RECORDS_MAX), bytes_max: bytes_max.max(1) };
        Self { records: Vec::new(), left, delay: Duration::ZERO }
    }

    pub(super) fn limits(&self) -> FetchLimits {
        FetchLimits { records_max: self.left.records_max, is_strict: true, bytes_max: self.left.bytes_max }
    }

    /// Adds the records that fit, returns the others to the queue, and charges the client's quota.
    pub(super) async fn add(
        &mut self,
        handler: &Handler,
        context: &Context,
        session: &QueueSession,
        topic: &str,
        partition: TopicPartition,
        delivered: Delivered,
    ) {
        let broker = handler.broker();
        let left = self.left;
        let lock_set = delivered.lock_set;
        let lock_ms = u32::try_from(delivered.lock_duration.as_millis()).unwrap_or(u32::MAX);
        let memory = broker.admission().response_memory().reserve(delivered.batches.len()).await;
        let Selection { records, unsent, unreadable } = if decode::is_quick(&delivered.batches, 0, usize::MAX)
        {
            select(&delivered, left)
        } else {
            let permit = Arc::clone(&handler.conversions).acquire_owned().await;
            let task = tokio::task::spawn_blocking(move || {
                let _permits = (memory, permit);
                select(&delivered, left)
            });
            // The task is cancelled only when the process exits.
            task.await.unwrap_or_default()
        };
        if let Some(reason) = unreadable {
            tracing::warn!("cannot deliver a record of {topic}/{} over gRPC: {reason}", partition.partition);
        }
        if !unsent.is_empty() {
            // This fails only if the locks have ended.
            drop(session.acknowledge(context, partition, Some(lock_set), &unsent));
        }
        let bytes: usize = records.iter().map(|(record, _)| record.encoded_len()).sum();
        self.left = Bounds {
            records_max: left.records_max.saturating_sub(records.len()),
            bytes_max: left.bytes_max.saturating_sub(bytes),
        };
        self.delay =
            self.delay.max(broker.security().charge_bytes(context, QuotaKey::ConsumerByteRate, bytes));
        broker.metrics().fetch_responses.inc();
        broker.metrics().fetch_bytes.inc_by(u64::try_from(bytes).unwrap_or(u64::MAX));
        self.records.extend(records.into_iter().map(|(record, delivery_count)| v1::QueueRecord {
            receipt: Some(v1::Receipt {
                topic: topic.to_owned(),
                partition: partition.partition.get(),
                offset: record.offset,
                lock_set,
                delivery_count: delivery_count.into(),
            }),
            record: Some(record),
            lock_ms,
        }));
    }
}

/// What becomes of each acquired offset.
#[derive(Debug, Default)]
struct Selection {
    /// The records to send, with their delivery counts.
    records: Vec<(v1::StoredRecord, u16)>,
    unsent: Vec<Ack>,
    /// Why the first record cannot be decoded. Such a record is released, so it reaches the delivery limit.
    unreadable: Option<String>,
}

/// Decodes the acquired records within `bounds`. Does no I/O.
fn select(delivered: &Delivered, bounds: Bounds) -> Selection {
    let mut selection = Selection::default();
    let (Some(first), Some(last)) = (delivered.ranges.first(), delivered.ranges.last()) else {
        return selection;
    };
    let start = Position { offset: first.first.get(), last_epoch: None };
    let span = usize::try_from(last.last.get() - start.offset + 1).unwrap_or(usize::MAX);
    let (records, unreadable_end) = match bounds.records_max.min(bounds.bytes_max) {
        0 => (Vec::new(), start.offset),
        _ => match decode::records(
            delivered.batches.clone(),
            &[],
            start,
            Bounds { records_max: span, ..bounds },
        ) {
            Ok(page) => (page.records, start.offset),
            Err(unreadable) => {
                selection.unreadable = Some(unreadable.to_string());
                (Vec::new(), unreadable.to)
            }
        },
    };
    selection.records.reserve(records.len());
    let mut records = records.into_iter().peekable();
    for &AcquiredRange { first, last, delivery_count } in &delivered.ranges {
        for offset in first.get()..=last.get() {
            while records.next_if(|record| record.offset < offset).is_some() {}
            let kind = match records.next_if(|record| record.offset == offset) {
                Some(record) if selection.records.len() < bounds.records_max => {
                    selection.records.push((record, delivery_count));
                    continue;
                }
                None if offset < unreadable_end => AckKind::Release(None),
                _ => AckKind::Return,
            };
            let offset = Offset(offset);
            let delivery_count = Some(delivery_count);
            selection.unsent.push(Ack { first: offset, last: offset, kind, delivery_count });
        }
    }
    selection
}

#[cfg(test)]
mod tests {
    use super::*;
    use cairn_base::ids::LeaderEpoch;
    use cairn_proto::record::{Batch, BatchBuilder, BatchOptions};

    /// Selects from batches at offsets 0 to 2 and 4 to 6, of which 1, 4 and 5 are acquired.
    fn selected(bounds: Bounds, is_corrupt: bool) -> (Vec<i64>, Vec<(i64, AckKind)>) {
        let batch = |base_offset| {
            let mut builder = BatchBuilder::new(BatchOptions::default());
            for _ in 0..3 {
                builder.append(1, None, Some(&[0; 1000]), &[]).unwrap();
            }
            Batch::parse(builder.finish().unwrap()).unwrap().stamp(base_offset, 0, None).to_bytes().to_vec()
        };
        let mut batches = [batch(0), batch(4)].concat();
        batches[100] ^= u8::from(is_corrupt);
        let range =
            |(first, last)| AcquiredRange { first: Offset(first), last: Offset(last), delivery_count: 1 };
        let delivered = Delivered {
            batches: batches.into(),
            ranges: [(1, 1), (4, 5)].map(range).into(),
            leader_epoch: LeaderEpoch(0),
            lock_set: 1,
            lock_duration: Duration::ZERO,
        };
        let Selection { records, unsent, .. } = select(&delivered, bounds);
        let unsent = unsent.iter().map(|ack| (ack.first.get(), ack.kind));
        (records.iter().map(|(record, _)| record.offset).collect(), unsent.collect())
    }

    #[test]
    fn each_acquired_offset_is_sent_or_acknowledged() {
        use AckKind::{Release, Return};
        let all = Bounds { records_max: 10, bytes_max: 10_000 };
        assert_eq!(selected(all, false), (vec![1, 4, 5], vec![]));
        assert_eq!(selected(Bounds { records_max: 2, ..all }, false), (vec![1, 4], vec![(5, Return)]));
        let rest = [(4, Return), (5, Return)];
        assert_eq!(selected(Bounds { bytes_max: 1, ..all }, false), (vec![1], rest.into()));
        let with_first = |kind| (vec![], [&[(1, kind)][..], &rest].concat());
        assert_eq!(selected(Bounds { records_max: 0, ..all }, false), with_first(Return));
        assert_eq!(selected(all, true), with_first(Release(None)));
    }
}
