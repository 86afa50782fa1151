//! Converts replication messages to and from protobuf. Incoming values are range checked before use, so a peer's
//! mistake fails that link and never produces a wrong offset.

use cairn_base::ids::{LeaderEpoch, Offset, PartitionIndex, TopicId, TopicPartition};
use cairn_proto::internal_v1::{self as wire, StartCause};
use cairn_replication::stream::{Position, PositionRejection, Push, PushedRecords, Report, StreamId};
use cairn_storage::{Cleaning, DeletionCause};

/// A message that no peer of this version sends.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("a peer's message has no valid {0}")]
pub(crate) struct InvalidMessage(&'static str);

fn offset(field: &'static str, value: i64) -> Result<Offset, InvalidMessage> {
    if value < 0 { Err(InvalidMessage(field)) } else { Ok(Offset(value)) }
}

fn epoch(field: &'static str, value: i32) -> Result<LeaderEpoch, InvalidMessage> {
    if value < 0 { Err(InvalidMessage(field)) } else { Ok(LeaderEpoch(value)) }
}

fn decode_stream_id(message: Option<wire::Stretch>) -> Result<StreamId, InvalidMessage> {
    let wire::Stretch { topic_id, partition, leader_epoch, number } =
        message.ok_or(InvalidMessage("stretch"))?;
    let topic = TopicId::from_slice(&topic_id).ok_or(InvalidMessage("topic_id"))?;
    let partition = TopicPartition { topic, partition: PartitionIndex(partition) };
    Ok(StreamId { partition, leader_epoch: epoch("leader_epoch", leader_epoch)?, number })
}

fn encode_stream_id(stream_id: &StreamId) -> wire::Stretch {
    wire::Stretch {
        topic_id: bytes::Bytes::copy_from_slice(stream_id.partition.topic.as_bytes()),
        partition: stream_id.partition.partition.get(),
        leader_epoch: stream_id.leader_epoch.get(),
        number: stream_id.number,
    }
}

/// Encodes a follower's report.
pub(crate) fn encode_report(report: Report) -> wire::Report {
    let position = |position: Position| wire::Position {
        stretch: Some(encode_stream_id(&position.stream_id)),
        next_offset: position.next_offset.get(),
        last_epoch: position.last_epoch.map_or(-1, LeaderEpoch::get),
        counted: position.replicated.get(),
        log_start: position.log_start.get(),
        pauses: position.is_paused,
        compacted_to: position.compacted_to.get(),
        probe: position.probe,
    };
    let positions = report.positions.into_iter().map(position).collect();
    wire::Report { opening: None, bytes_taken: report.bytes_consumed, positions }
}

/// Decodes and validates a follower's report.
///
/// # Errors
/// See [`InvalidMessage`].
pub(crate) fn decode_report(message: wire::Report) -> Result<Report, InvalidMessage> {
    let position = |position: wire::Position| {
        let last_epoch = match position.last_epoch {
            -1 => None,
            known => Some(epoch("last_epoch", known)?),
        };
        Ok(Position {
            stream_id: decode_stream_id(position.stretch)?,
            next_offset: offset("next_offset", position.next_offset)?,
            last_epoch,
            replicated: offset("counted", position.counted)?,
            log_start: offset("log_start", position.log_start)?,
            is_paused: position.pauses,
            compacted_to: offset("compacted_to", position.compacted_to)?,
            probe: position.probe,
        })
    };
    let positions = message.positions.into_iter().map(position).collect::<Result<_, InvalidMessage>>()?;
    Ok(Report { bytes_consumed: message.bytes_taken, positions })
}

/// Encodes a leader's push.
pub(crate) fn encode_push(push: Push) -> wire::Push {
    use wire::push::What;
    let (stream_id, content, batches) = match push {
        Push::Records(records) => {
            let content = wire::Records {
                from: records.from.get(),
                next_offset: records.next_offset.get(),
                high_watermark: records.high_watermark.get(),
                log_start: records.log_start.get(),
                start_cause: encode_cause(records.start_cause).into(),
                cleaning_floor: records.cleaning.floor.get(),
                cleaning_target: records.cleaning.target.get(),
                tombstones_dropped_below: records.cleaning.dropped_below.get(),
                probe: records.probe,
                arrival: records.arrival.map(Into::into),
            };
            (records.stream_id, What::Records(content), records.batches)
        }
        Push::Diverging { stream_id, epoch, end } => {
            let content = wire::Diverging { epoch: epoch.get(), end: end.get() };
            (stream_id, What::Diverging(content), bytes::Bytes::new())
        }
        Push::Rejected { stream_id, reason } => {
            (stream_id, What::Refused(encode_rejection(reason)), bytes::Bytes::new())
        }
    };
    wire::Push { stretch: Some(encode_stream_id(&stream_id)), what: Some(content), batches }
}

fn encode_rejection(reason: PositionRejection) -> wire::Refused {
    use wire::refused::Reason;
    let reason = match reason {
        PositionRejection::FencedLeaderEpoch { current } => Reason::CurrentLeaderEpoch(current.get()),
        PositionRejection::NotReplica => Reason::NotReplica(true),
        PositionRejection::Unreadable => Reason::Unreadable(true),
        PositionRejection::OutOfRange { log_start, start_cause, producers } => {
            Reason::OutOfRange(wire::OutOfRange {
                log_start: log_start.get(),
                start_cause: encode_cause(start_cause).into(),
                producers,
            })
        }
    };
    wire::Refused { reason: Some(reason) }
}

/// Decodes and validates a leader's push.
///
/// # Errors
/// See [`InvalidMessage`].
pub(crate) fn decode_push(message: wire::Push) -> Result<Push, InvalidMessage> {
    use wire::push::What;
    let stream_id = decode_stream_id(message.stretch)?;
    Ok(match message.what.ok_or(InvalidMessage("content"))? {
        What::Records(records) => Push::Records(PushedRecords {
            stream_id,
            from: offset("from", records.from)?,
            next_offset: offset("next_offset", records.next_offset)?,
            batches: message.batches,
            arrival: records.arrival.map(Into::into),
            probe: records.probe,
            high_watermark: offset("high_watermark", records.high_watermark)?,
            log_start: offset("log_start", records.log_start)?,
            start_cause: decode_cause(records.start_cause())?,
            cleaning: Cleaning {
                floor: offset("cleaning_floor", records.cleaning_floor)?,
                target: offset("cleaning_target", records.cleaning_target)?,
                dropped_below: offset("tombstones_dropped_below", records.tombstones_dropped_below)?,
            },
        }),
        What::Diverging(diverging) => Push::Diverging {
            stream_id,
            // -1 is below every epoch: the follower has no records, or the leader knows no epoch.
            epoch: if diverging.epoch == -1 { LeaderEpoch(-1) } else { epoch("epoch", diverging.epoch)? },
            end: offset("end", diverging.end)?,
        },
        What::Refused(rejection) => Push::Rejected { stream_id, reason: decode_rejection(rejection)? },
    })
}

fn decode_rejection(message: wire::Refused) -> Result<PositionRejection, InvalidMessage> {
    use wire::refused::Reason;
    Ok(match message.reason.ok_or(InvalidMessage("reason"))? {
        Reason::CurrentLeaderEpoch(current) => {
            PositionRejection::FencedLeaderEpoch { current: epoch("current_leader_epoch", current)? }
        }
        Reason::NotReplica(_) => PositionRejection::NotReplica,
        Reason::Unreadable(_) => PositionRejection::Unreadable,
        Reason::OutOfRange(range) => PositionRejection::OutOfRange {
            log_start: offset("log_start", range.log_start)?,
            start_cause: decode_cause(range.start_cause())?,
            producers: range.producers,
        },
    })
}

fn encode_cause(cause: Option<DeletionCause>) -> StartCause {
    match cause {
        None => StartCause::None,
        Some(DeletionCause::Retention) => StartCause::Retention,
        Some(DeletionCause::DeleteRecords) => StartCause::DeleteRecords,
        Some(DeletionCause::TopicDelete | DeletionCause::Moved) => StartCause::TopicDelete,
        Some(DeletionCause::Snapshot) => StartCause::Snapshot,
    }
}

fn decode_cause(message: StartCause) -> Result<Option<DeletionCause>, InvalidMessage> {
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

    const STREAM_ID: StreamId = StreamId {
        partition: TopicPartition { topic: TopicId(uuid::Uuid::nil()), partition: PartitionIndex(3) },
        leader_epoch: LeaderEpoch(5),
        number: 7,
    };

    #[test]
    fn report_round_trips() {
        let position = Position {
            stream_id: STREAM_ID,
            next_offset: Offset(9),
            last_epoch: Some(LeaderEpoch(4)),
            replicated: Offset(8),
            log_start: Offset(2),
            is_paused: true,
            compacted_to: Offset(6),
            probe: Some(11),
        };
        let sent = Report { bytes_consumed: 100, positions: vec![position] };
        assert_eq!(decode_report(encode_report(sent.clone())), Ok(sent));
    }

    #[test]
    fn optional_fields_of_a_push_arrive_as_sent_and_have_defaults() {
        let records = wire::Records::default();
        let content = Some(wire::push::What::Records(records));
        let old = wire::Push {
            stretch: Some(encode_stream_id(&STREAM_ID)),
            what: content,
            batches: bytes::Bytes::new(),
        };
        let Ok(Push::Records(received)) = decode_push(old) else { panic!("records were sent") };
        assert_eq!((received.cleaning, received.arrival), (Cleaning::default(), None));
        let arrival = Some(cairn_proto::record::Arrival::new(1, 2, 3, 4));
        let cleaning = Cleaning { floor: Offset(3), target: Offset(4), dropped_below: Offset(5) };
        let sent = Push::Records(PushedRecords { cleaning, arrival, probe: 11, ..received });
        assert_eq!(decode_push(encode_push(sent.clone())), Ok(sent));
    }

    #[test]
    fn diverging_push_allows_epoch_minus_one_but_no_lower() {
        let diverging =
            |epoch| Push::Diverging { stream_id: STREAM_ID, epoch: LeaderEpoch(epoch), end: Offset(1) };
        for epoch in [-1, 0, 4] {
            assert_eq!(decode_push(encode_push(diverging(epoch))), Ok(diverging(epoch)));
        }
        assert_eq!(decode_push(encode_push(diverging(-2))), Err(InvalidMessage("epoch")));
    }
}
