//! Converts replication messages to and from protobuf. Incoming values are range checked before use, so a peer's
//! mistake fails that link and never produces a wrong offset.

use cairn_base::ids::{LeaderEpoch, Offset, PartitionIndex, TopicId, TopicPartition};
use cairn_proto::internal_v1::{self as wire, StartCause};
use cairn_replication::stream::{Position, Push, PushedRecords, Refusal, Report, Stretch};
use cairn_storage::{Cleaning, DeletionCause};

/// A message that no peer of this version sends.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("a peer's message has no valid {0}")]
pub(crate) struct Invalid(&'static str);

fn offset(field: &'static str, value: i64) -> Result<Offset, Invalid> {
    if value < 0 { Err(Invalid(field)) } else { Ok(Offset(value)) }
}

fn epoch(field: &'static str, value: i32) -> Result<LeaderEpoch, Invalid> {
    if value < 0 { Err(Invalid(field)) } else { Ok(LeaderEpoch(value)) }
}

fn stretch(message: Option<wire::Stretch>) -> Result<Stretch, Invalid> {
    let wire::Stretch { topic_id, partition, leader_epoch, number } = message.ok_or(Invalid("stretch"))?;
    let topic = TopicId::from_slice(&topic_id).ok_or(Invalid("topic_id"))?;
    let partition = TopicPartition { topic, partition: PartitionIndex(partition) };
    Ok(Stretch { partition, leader_epoch: epoch("leader_epoch", leader_epoch)?, number })
}

fn stretch_message(stretch: &Stretch) -> wire::Stretch {
    wire::Stretch {
        topic_id: bytes::Bytes::copy_from_slice(stretch.partition.topic.as_bytes()),
        partition: stretch.partition.partition.get(),
        leader_epoch: stretch.leader_epoch.get(),
        number: stretch.number,
    }
}

/// Encodes a follower's report.
pub(crate) fn report_message(report: Report) -> wire::Report {
    let position = |position: Position| wire::Position {
        stretch: Some(stretch_message(&position.stretch)),
        next_offset: position.next_offset.get(),
        last_epoch: position.last_epoch.map_or(-1, LeaderEpoch::get),
        counted: position.counted.get(),
        log_start: position.log_start.get(),
        pauses: position.pauses,
        compacted_to: position.compacted_to.get(),
    };
    let positions = report.positions.into_iter().map(position).collect();
    wire::Report { opening: None, bytes_taken: report.bytes_taken, positions }
}

/// Decodes and validates a follower's report.
///
/// # Errors
/// See [`Invalid`].
pub(crate) fn report(message: wire::Report) -> Result<Report, Invalid> {
    let position = |position: wire::Position| {
        let last_epoch = match position.last_epoch {
            -1 => None,
            known => Some(epoch("last_epoch", known)?),
        };
        Ok(Position {
            stretch: stretch(position.stretch)?,
            next_offset: offset("next_offset", position.next_offset)?,
            last_epoch,
            counted: offset("counted", position.counted)?,
            log_start: offset("log_start", position.log_start)?,
            pauses: position.pauses,
            compacted_to: offset("compacted_to", position.compacted_to)?,
        })
    };
    let positions = message.positions.into_iter().map(position).collect::<Result<_, Invalid>>()?;
    Ok(Report { bytes_taken: message.bytes_taken, positions })
}

/// Encodes a leader's push.
pub(crate) fn push_message(push: Push) -> wire::Push {
    use wire::push::What;
    let (stretch, what, batches) = match push {
        Push::Records(records) => {
            let what = wire::Records {
                from: records.from.get(),
                next_offset: records.next_offset.get(),
                high_watermark: records.high_watermark.get(),
                log_start: records.log_start.get(),
                start_cause: cause_message(records.start_cause).into(),
                cleaning_floor: records.cleaning.floor.get(),
                cleaning_target: records.cleaning.target.get(),
                tombstones_dropped_below: records.cleaning.dropped_below.get(),
            };
            (records.stretch, What::Records(what), records.batches)
        }
        Push::Diverging { stretch, epoch, end } => {
            let what = wire::Diverging { epoch: epoch.get(), end: end.get() };
            (stretch, What::Diverging(what), bytes::Bytes::new())
        }
        Push::Refused { stretch, reason } => {
            (stretch, What::Refused(refused_message(reason)), bytes::Bytes::new())
        }
    };
    wire::Push { stretch: Some(stretch_message(&stretch)), what: Some(what), batches }
}

fn refused_message(reason: Refusal) -> wire::Refused {
    use wire::refused::Reason;
    let reason = match reason {
        Refusal::FencedLeaderEpoch { current } => Reason::CurrentLeaderEpoch(current.get()),
        Refusal::NotReplica => Reason::NotReplica(true),
        Refusal::Unreadable => Reason::Unreadable(true),
        Refusal::OutOfRange { log_start, start_cause, producers } => Reason::OutOfRange(wire::OutOfRange {
            log_start: log_start.get(),
            start_cause: cause_message(start_cause).into(),
            producers,
        }),
    };
    wire::Refused { reason: Some(reason) }
}

/// Decodes and validates a leader's push.
///
/// # Errors
/// See [`Invalid`].
pub(crate) fn push(message: wire::Push) -> Result<Push, Invalid> {
    use wire::push::What;
    let stretch = stretch(message.stretch)?;
    Ok(match message.what.ok_or(Invalid("content"))? {
        What::Records(records) => Push::Records(PushedRecords {
            stretch,
            from: offset("from", records.from)?,
            next_offset: offset("next_offset", records.next_offset)?,
            batches: message.batches,
            high_watermark: offset("high_watermark", records.high_watermark)?,
            log_start: offset("log_start", records.log_start)?,
            start_cause: cause(records.start_cause())?,
            cleaning: Cleaning {
                floor: offset("cleaning_floor", records.cleaning_floor)?,
                target: offset("cleaning_target", records.cleaning_target)?,
                dropped_below: offset("tombstones_dropped_below", records.tombstones_dropped_below)?,
            },
        }),
        What::Diverging(diverging) => Push::Diverging {
            stretch,
            // -1 is below every epoch: the follower has no records, or the leader knows no epoch.
            epoch: if diverging.epoch == -1 { LeaderEpoch(-1) } else { epoch("epoch", diverging.epoch)? },
            end: offset("end", diverging.end)?,
        },
        What::Refused(refused) => Push::Refused { stretch, reason: refusal(refused)? },
    })
}

fn refusal(message: wire::Refused) -> Result<Refusal, Invalid> {
    use wire::refused::Reason;
    Ok(match message.reason.ok_or(Invalid("reason"))? {
        Reason::CurrentLeaderEpoch(current) => {
            Refusal::FencedLeaderEpoch { current: epoch("current_leader_epoch", current)? }
        }
        Reason::NotReplica(_) => Refusal::NotReplica,
        Reason::Unreadable(_) => Refusal::Unreadable,
        Reason::OutOfRange(range) => Refusal::OutOfRange {
            log_start: offset("log_start", range.log_start)?,
            start_cause: cause(range.start_cause())?,
            producers: range.producers,
        },
    })
}

fn cause_message(cause: Option<DeletionCause>) -> StartCause {
    match cause {
        None => StartCause::None,
        Some(DeletionCause::Retention) => StartCause::Retention,
        Some(DeletionCause::DeleteRecords) => StartCause::DeleteRecords,
        Some(DeletionCause::TopicDelete | DeletionCause::Moved) => StartCause::TopicDelete,
        Some(DeletionCause::Snapshot) => StartCause::Snapshot,
    }
}

fn cause(message: StartCause) -> Result<Option<DeletionCause>, Invalid> {
    Ok(match message {
        StartCause::None => None,
        StartCause::Retention => Some(DeletionCause::Retention),
        StartCause::DeleteRecords => Some(DeletionCause::DeleteRecords),
        StartCause::TopicDelete => Some(DeletionCause::TopicDelete),
        StartCause::Snapshot => Some(DeletionCause::Snapshot),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    const STRETCH: Stretch = Stretch {
        partition: TopicPartition { topic: TopicId(uuid::Uuid::nil()), partition: PartitionIndex(3) },
        leader_epoch: LeaderEpoch(5),
        number: 7,
    };

    #[test]
    fn report_round_trips() {
        let position = Position {
            stretch: STRETCH,
            next_offset: Offset(9),
            last_epoch: Some(LeaderEpoch(4)),
            counted: Offset(8),
            log_start: Offset(2),
            pauses: true,
            compacted_to: Offset(6),
        };
        let sent = Report { bytes_taken: 100, positions: vec![position] };
        assert_eq!(report(report_message(sent.clone())), Ok(sent));
    }

    #[test]
    fn cleaning_offsets_arrive_as_sent_and_are_zero_when_absent() {
        let records = wire::Records::default();
        let what = Some(wire::push::What::Records(records));
        let old = wire::Push { stretch: Some(stretch_message(&STRETCH)), what, batches: bytes::Bytes::new() };
        let Ok(Push::Records(received)) = push(old) else { panic!("records were sent") };
        assert_eq!(received.cleaning, Cleaning::default());
        let cleaning = Cleaning { floor: Offset(3), target: Offset(4), dropped_below: Offset(5) };
        let sent = Push::Records(PushedRecords { cleaning, ..received });
        assert_eq!(push(push_message(sent.clone())), Ok(sent));
    }

    #[test]
    fn diverging_push_allows_epoch_minus_one_but_no_lower() {
        let told = |epoch| Push::Diverging { stretch: STRETCH, epoch: LeaderEpoch(epoch), end: Offset(1) };
        for epoch in [-1, 0, 4] {
            assert_eq!(push(push_message(told(epoch))), Ok(told(epoch)));
        }
        assert_eq!(push(push_message(told(-2))), Err(Invalid("epoch")));
    }
}
