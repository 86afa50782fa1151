//! Tests where a follower truncates its log, and what it considers committed.

use super::*;

/// Committed up to 5; the log ends at 10, in epoch 3.
fn follower(losses: &[i32]) -> FollowerState {
    FollowerState {
        leader: BrokerId(1),
        leader_epoch: LeaderEpoch(6),
        isr: BrokerSet::one(BrokerId(1)),
        elr: BrokerSet::default(),
        was_empty: false,
        durability: Durability::Fsync,
        is_below_min_isr: false,
        losses: losses.iter().copied().map(LeaderEpoch).collect(),
        unconfirmed_epoch: None,
        number: 1,
        high_watermark: Offset(5),
        next_offset: Offset(10),
        last_epoch: Some(LeaderEpoch(3)),
        growth: LogGrowth::default(),
    }
}

/// Epoch 1 has offsets 0 to 4, and epoch 3 has the rest.
fn own_epoch_end(epoch: LeaderEpoch) -> Option<(LeaderEpoch, Offset)> {
    match epoch.get() {
        ..=0 => Some((epoch, Offset(0))),
        1 | 2 => Some((LeaderEpoch(1), Offset(5))),
        3 => Some((epoch, Offset(10))),
        _ => None,
    }
}

fn truncation(epoch: i32, end: i64) -> Truncation {
    follower(&[]).find_truncation(LeaderEpoch(epoch), Offset(end), Offset::ZERO, own_epoch_end)
}

#[test]
fn log_is_truncated_at_the_earlier_end_of_the_common_epoch() {
    assert_eq!(truncation(3, 7), Truncation::To(Offset(7)));
    assert_eq!(truncation(3, 12), Truncation::To(Offset(10)), "no further than its own end");
    assert_eq!(truncation(1, 8), Truncation::To(Offset(5)), "the leader has more of epoch 1 than this log");
}

#[test]
fn unknown_leader_epoch_truncates_to_the_end_of_the_preceding_epoch() {
    assert_eq!(truncation(2, 8), Truncation::To(Offset(5)));
}

#[test]
fn committed_records_are_truncated_only_after_a_recorded_loss() {
    assert_eq!(truncation(3, 4), Truncation::Forbidden(Offset(4)));
    let after = |losses: &[i32]| {
        follower(losses).find_truncation(LeaderEpoch(3), Offset(4), Offset::ZERO, own_epoch_end)
    };
    assert_eq!(after(&[5]), Truncation::To(Offset(4)));
    assert_eq!(after(&[6]), Truncation::To(Offset(4)), "this leader's own epoch");
    assert_eq!(after(&[2, 3]), Truncation::Forbidden(Offset(4)), "the log already reflects those losses");
    assert_eq!(after(&[7]), Truncation::Forbidden(Offset(4)), "that loss is in a future epoch");
}

#[test]
fn log_is_recreated_when_no_record_survives_a_recorded_loss() {
    let truncation = |losses: &[i32], log_start| {
        follower(losses).find_truncation(LeaderEpoch(3), Offset(4), Offset(log_start), own_epoch_end)
    };
    assert_eq!(truncation(&[5], 3), Truncation::To(Offset(4)));
    assert_eq!((truncation(&[5], 4), truncation(&[5], 5)), (Truncation::Everything, Truncation::Everything));
    assert_eq!(truncation(&[], 5), Truncation::Forbidden(Offset(4)));
    assert_eq!(
        follower(&[]).check_truncation(Offset(5), Offset(5)),
        Truncation::To(Offset(5)),
        "nothing was lost"
    );
}

#[test]
fn high_watermark_follows_the_leader_up_to_the_log_end() {
    let mut state = follower(&[]);
    assert!(
        !state.on_high_watermark(Offset(3), Offset(0), Offset(10)),
        "a new leader with a lower high watermark"
    );
    assert!(state.on_high_watermark(Offset(8), Offset(0), Offset(10)));
    assert!(state.on_high_watermark(Offset(50), Offset(0), Offset(10)));
    assert_eq!(state.high_watermark, Offset(10));
}

#[test]
fn log_start_is_adopted_only_with_a_cause_and_up_to_the_high_watermark() {
    let pushed = |log_start, start_cause| PushedRecords {
        probe: 0,
        stream_id: StreamId {
            partition: cairn_base::ids::TopicPartition {
                topic: cairn_base::ids::TopicId(uuid::Uuid::nil()),
                partition: cairn_base::ids::PartitionIndex(0),
            },
            leader_epoch: LeaderEpoch(6),
            number: 1,
        },
        from: Offset(10),
        next_offset: Offset(10),
        batches: bytes::Bytes::new(),
        arrival: None,
        cleaning: cairn_storage::Cleaning::default(),
        high_watermark: Offset(10),
        log_start: Offset(log_start),
        start_cause,
    };
    let retention = Some(cairn_storage::DeletionCause::Retention);
    let state = follower(&[]);
    assert_eq!(state.start_to_adopt(&pushed(3, retention), Offset(0)), Some(Offset(3)));
    assert_eq!(state.start_to_adopt(&pushed(8, retention), Offset(0)), Some(Offset(5)));
    assert_eq!(state.start_to_adopt(&pushed(3, retention), Offset(3)), None);
    assert_eq!(state.start_to_adopt(&pushed(3, None), Offset(0)), None, "no cause");
}

#[test]
fn position_is_reported_again_if_the_sync_preceded_the_end_update() {
    let mut state = follower(&[]);
    assert!(!state.on_appended(Offset(12), Offset(10)), "the coming sync of 10 and 11 triggers the report");
    assert!(state.on_appended(Offset(15), Offset(15)), "the report after that sync had a log end of 12");
    assert!(!state.on_appended(Offset(16), Offset(15)));
    assert_eq!(state.next_offset, Offset(16));
}
