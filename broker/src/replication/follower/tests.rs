//! Where a follower's log is cut, and what it calls committed.

use super::*;

/// Committed up to 5; the log ends at 10, in epoch 3.
fn follower(losses: &[i32]) -> FollowerState {
    FollowerState {
        leader: BrokerId(1),
        leader_epoch: LeaderEpoch(6),
        isr: BrokerSet::one(BrokerId(1)),
        durability: Durability::Fsync,
        losses: losses.iter().copied().map(LeaderEpoch).collect(),
        number: 1,
        high_watermark: Offset(5),
        next_offset: Offset(10),
        last_epoch: Some(LeaderEpoch(3)),
    }
}

/// Epoch 1 has 0 to 4, epoch 3 the rest.
fn own(epoch: LeaderEpoch) -> Option<(LeaderEpoch, Offset)> {
    match epoch.get() {
        ..=0 => Some((epoch, Offset(0))),
        1 | 2 => Some((LeaderEpoch(1), Offset(5))),
        3 => Some((epoch, Offset(10))),
        _ => None,
    }
}

fn cut(epoch: i32, end: i64) -> Cut {
    follower(&[]).cut((LeaderEpoch(epoch), Offset(end)), Offset::ZERO, own)
}

#[test]
fn a_log_is_cut_where_the_common_epoch_ends_first() {
    assert_eq!(cut(3, 7), Cut::To(Offset(7)));
    assert_eq!(cut(3, 12), Cut::To(Offset(10)), "no further than its own end");
    assert_eq!(cut(1, 8), Cut::To(Offset(5)), "the leader has more of epoch 1 than this log");
}

#[test]
fn behind_an_epoch_that_only_the_leader_has_it_asks_again() {
    assert_eq!(cut(2, 8), Cut::To(Offset(5)));
}

#[test]
fn what_is_committed_is_cut_only_behind_a_recorded_loss() {
    assert_eq!(cut(3, 4), Cut::Forbidden(Offset(4)));
    let after = |losses: &[i32]| follower(losses).cut((LeaderEpoch(3), Offset(4)), Offset::ZERO, own);
    assert_eq!(after(&[5]), Cut::To(Offset(4)));
    assert_eq!(after(&[6]), Cut::To(Offset(4)), "this leader's own epoch");
    assert_eq!(after(&[2, 3]), Cut::Forbidden(Offset(4)), "its log knows of those");
    assert_eq!(after(&[7]), Cut::Forbidden(Offset(4)), "not yet");
}

#[test]
fn where_nothing_stays_behind_a_recorded_loss_what_was_deleted_is_in_doubt_as_well() {
    let cut =
        |losses: &[i32], log_start| follower(losses).cut((LeaderEpoch(3), Offset(4)), Offset(log_start), own);
    assert_eq!(cut(&[5], 3), Cut::To(Offset(4)));
    assert_eq!((cut(&[5], 4), cut(&[5], 5)), (Cut::Everything, Cut::Everything));
    assert_eq!(cut(&[], 5), Cut::Forbidden(Offset(4)));
    assert_eq!(follower(&[]).allowed(Offset(5), Offset(5)), Cut::To(Offset(5)), "nothing was lost");
}

#[test]
fn the_high_watermark_is_the_leaders_as_far_as_the_log_goes() {
    let mut state = follower(&[]);
    assert!(!state.on_high_watermark(Offset(3), Offset(0), Offset(10)), "a new leader that knows less");
    assert!(state.on_high_watermark(Offset(8), Offset(0), Offset(10)));
    assert!(state.on_high_watermark(Offset(50), Offset(0), Offset(10)));
    assert_eq!(state.high_watermark, Offset(10));
}

#[test]
fn a_log_start_is_taken_over_with_a_cause_and_up_to_what_is_committed() {
    let pushed = |log_start, start_cause| PushedRecords {
        stretch: Stretch {
            partition: crate::ids::TopicPartition {
                topic: crate::ids::TopicId(uuid::Uuid::nil()),
                partition: crate::ids::PartitionIndex(0),
            },
            leader_epoch: LeaderEpoch(6),
            number: 1,
        },
        from: Offset(10),
        next_offset: Offset(10),
        batches: bytes::Bytes::new(),
        cleaning: crate::storage::Cleaning::default(),
        high_watermark: Offset(10),
        log_start: Offset(log_start),
        start_cause,
    };
    let retention = Some(crate::storage::DeletionCause::Retention);
    let state = follower(&[]);
    assert_eq!(state.start_to_take(&pushed(3, retention), Offset(0)), Some(Offset(3)));
    assert_eq!(state.start_to_take(&pushed(8, retention), Offset(0)), Some(Offset(5)));
    assert_eq!(state.start_to_take(&pushed(3, retention), Offset(3)), None);
    assert_eq!(state.start_to_take(&pushed(3, None), Offset(0)), None, "unexplained");
}

#[test]
fn what_was_synced_before_its_end_was_noted_is_told_again() {
    let mut state = follower(&[]);
    assert!(
        !state.on_appended(Offset(12), Offset(10)),
        "the sync of 10 and 11 is still to come, and is told"
    );
    assert!(state.on_appended(Offset(15), Offset(15)), "who was told of that sync took the log to end at 12");
    assert!(!state.on_appended(Offset(16), Offset(15)));
    assert_eq!(state.next_offset, Offset(16));
}
