//! Tests the high watermark gate and the leader's admission checks.

use super::*;
use proptest::prelude::*;

const LEADER: BrokerId = BrokerId(1);

fn set(members: impl IntoIterator<Item = u32>) -> BrokerSet {
    members.into_iter().map(BrokerId).collect()
}

/// Three replicas, of which the first `in_sync` are in sync.
fn metadata(leader_epoch: i32, partition_epoch: i32, in_sync: u32, min_isr: u32) -> PartitionMetadata {
    PartitionMetadata {
        leader_epoch: LeaderEpoch(leader_epoch),
        partition_epoch: PartitionEpoch(partition_epoch),
        replicas: set(1..=3),
        isr: set(1..=in_sync),
        unfit: set([]),
        standby: set([]),
        min_isr,
        durability: Durability::Fsync,
    }
}

fn ends(log: i64, own: i64) -> LeaderOffsets {
    LeaderOffsets { log: Offset(log), own: Offset(own) }
}

fn leader(metadata: PartitionMetadata, log_end: i64, own: i64, known: i64) -> LeaderState {
    LeaderState::become_leader(LEADER, metadata, ends(log_end, own), Offset(known), Monotonic::default())
}

fn report_offset(state: &mut LeaderState, follower: u32, replicated: i64, log_end: i64) -> Option<Offset> {
    let report = FollowerReport {
        broker: BrokerId(follower),
        broker_epoch: BrokerEpoch(1),
        replicated: Offset(replicated),
        log_end: Offset(replicated),
        log_start: Offset(0),
        compacted_to: Offset(0),
    };
    let context = IsrContext {
        now: Monotonic::default(),
        lag_time: Duration::from_secs(10),
        live: &|_| Some(BrokerEpoch(1)),
        joinable: &|_| Some(BrokerEpoch(1)),
        down_for: &|_| None,
    };
    state.on_follower(report, Offset(log_end), context)
}

#[test]
fn follower_may_have_a_corrupt_batch_until_its_current_process_reports_a_shorter_log() {
    let mut state = leader(metadata(1, 1, 1, 1), 10, 10, 4);
    let running = |_| Some(BrokerEpoch(1));
    report_offset(&mut state, 2, 5, 10);
    assert!(state.may_follower_have(Offset(5), running), "broker 3 has not reported");
    report_offset(&mut state, 3, 0, 10);
    assert!(!state.may_follower_have(Offset(5), running));
    assert!(state.may_follower_have(Offset(4), running));
    assert!(state.may_follower_have(Offset(5), |_| None), "a stopped follower may have appended more");
    assert!(state.may_follower_have(Offset(5), |_| Some(BrokerEpoch(2))), "so may a restarted one");
}

#[test]
fn corrupt_follower_may_have_every_batch_but_its_first_corrupt_one() {
    let both_corrupt = PartitionMetadata { replicas: set(1..=2), unfit: set(1..=2), ..metadata(1, 1, 1, 1) };
    let mut state = leader(both_corrupt, 10, 10, 4);
    report_offset(&mut state, 2, 5, 10);
    state.followers[0].report.as_mut().unwrap().log_end = Offset(10);
    let found = [2, 5, 8].map(|offset| state.may_follower_have(Offset(offset), |_| Some(BrokerEpoch(1))));
    assert_eq!(found, [true, false, true]);
}

#[test]
fn restarted_sole_leader_commits_its_durable_records() {
    let state = leader(metadata(1, 1, 1, 1), 10, 10, 4);
    assert_eq!(state.high_watermark(), Offset(10));
    assert_eq!(state.visible_high_watermark(), Some(Offset(10)));
}

#[test]
fn high_watermark_is_hidden_below_the_epoch_start() {
    let mut state = leader(metadata(1, 1, 1, 1), 10, 7, 4);
    assert_eq!(state.high_watermark(), Offset(7));
    assert_eq!(state.visible_high_watermark(), None);
    assert_eq!(state.on_own_offset(ends(12, 10)), Some(Offset(10)));
    assert_eq!(state.visible_high_watermark(), Some(Offset(10)));
}

#[test]
fn high_watermark_needs_a_report_from_every_isr_member_in_this_epoch() {
    let mut state = leader(metadata(1, 1, 3, 2), 10, 10, 4);
    assert_eq!(state.high_watermark(), Offset(4), "no follower has fetched");
    assert_eq!(report_offset(&mut state, 2, 9, 10), None);
    assert_eq!(report_offset(&mut state, 3, 8, 10), Some(Offset(8)), "the slowest");
    assert_eq!(report_offset(&mut state, 3, 10, 10), Some(Offset(9)));
    assert_eq!(
        state.update_metadata(metadata(2, 2, 3, 2), ends(10, 10), Monotonic::default()),
        MetadataUpdate::NewEpoch
    );
    assert_eq!(report_offset(&mut state, 3, 10, 10), None, "the other one has not fetched in the new epoch");
}

#[test]
fn below_min_isr_nothing_commits_and_acks_all_is_rejected() {
    let mut state = leader(metadata(1, 1, 1, 2), 5, 5, 3);
    assert_eq!(state.on_own_offset(ends(6, 6)), None);
    let rejected = state.admit(None, Acks::All).expect_err("one of two");
    assert!(matches!(rejected, ProduceError::NotEnoughReplicas { in_sync: 1, min_isr: 2 }), "{rejected}");
    assert!(rejected.nothing_appended());
    assert_eq!(state.admit(None, Acks::Leader).ok(), Some(LeaderEpoch(1)));
    assert!(state.covers(Offset(6), Acks::Leader), "its own offset covers it");
    assert!(!state.covers(Offset(6), Acks::All));
    // The ISR has its minimum again, so the records replicated in the meantime commit.
    report_offset(&mut state, 2, 6, 6);
    assert_eq!(
        state.update_metadata(metadata(1, 2, 2, 2), ends(6, 6), Monotonic::default()),
        MetadataUpdate::SameEpoch
    );
    assert_eq!(state.high_watermark(), Offset(6));
    // The ISR falls below its minimum again, after an append.
    assert_eq!(
        state.update_metadata(metadata(1, 3, 1, 2), ends(8, 6), Monotonic::default()),
        MetadataUpdate::SameEpoch
    );
    assert!(matches!(state.recheck_min_isr(), Err(ProduceError::NotEnoughReplicasAfterAppend)));
}

#[test]
fn older_and_newer_leader_epochs_are_rejected() {
    let mut state = leader(metadata(1, 1, 1, 1), 0, 0, 0);
    let fenced = |result| matches!(result, Err(ProduceError::FencedLeaderEpoch { .. }));
    assert!(fenced(state.admit(Some(LeaderEpoch(0)), Acks::All)));
    assert!(matches!(
        state.admit(Some(LeaderEpoch(2)), Acks::All),
        Err(ProduceError::UnknownLeaderEpoch { .. })
    ));
    assert_eq!(state.admit(Some(LeaderEpoch(1)), Acks::All).ok(), Some(LeaderEpoch(1)));
    let now = Monotonic::default();
    assert_eq!(state.update_metadata(metadata(1, 1, 1, 1), ends(3, 0), now), MetadataUpdate::Ignored);
    assert_eq!(state.update_metadata(metadata(0, 1, 1, 1), ends(3, 0), now), MetadataUpdate::Ignored);
    assert_eq!(state.update_metadata(metadata(2, 2, 1, 1), ends(3, 0), now), MetadataUpdate::NewEpoch);
    assert!(fenced(state.admit(Some(LeaderEpoch(1)), Acks::All)));
    assert_eq!(state.visible_high_watermark(), None, "the new epoch begins at 3, and 0 is committed");
}

#[test]
fn switch_to_fsync_immediately_counts_only_synced_records() {
    let metadata =
        |partition_epoch, durability| PartitionMetadata { durability, ..metadata(1, partition_epoch, 1, 1) };
    let mut state = leader(metadata(1, Durability::Async), 0, 0, 0);
    let now = Monotonic::default();
    assert!(state.counts_written());
    assert_eq!(state.on_own_offset(ends(10, 8)), Some(Offset(8)));
    assert!(state.covers(Offset(8), Acks::All) && state.covers(Offset(8), Acks::Leader));
    // 5 are synced.
    assert_eq!(
        state.update_metadata(metadata(2, Durability::Fsync), ends(10, 5), now),
        MetadataUpdate::SameEpoch
    );
    assert_eq!(state.high_watermark(), Offset(8), "committed records stay committed");
    for acks in [Acks::All, Acks::Leader] {
        assert!(state.covers(Offset(5), acks) && !state.covers(Offset(6), acks), "{acks:?}");
    }
    assert_eq!(state.on_own_offset(ends(10, 10)), Some(Offset(10)));
    assert!(state.covers(Offset(10), Acks::All));
    // Switch back to async.
    assert_eq!(
        state.update_metadata(metadata(3, Durability::Async), ends(12, 12), now),
        MetadataUpdate::SameEpoch
    );
    assert_eq!(state.high_watermark(), Offset(12));
}

#[test]
#[should_panic(expected = "beyond the log end")]
fn replicated_offset_beyond_the_log_end_panics() {
    leader(metadata(1, 1, 1, 1), 5, 5, 5).on_own_offset(ends(5, 6));
}

proptest! {
    /// For any sequence of events, the high watermark never falls. It advances only while the ISR has its minimum, and
    /// never beyond any member's replicated offset.
    #[test]
    fn high_watermark_gate_holds_for_any_event_order(steps in prop::collection::vec((0i64..20, 1u32..4, 0i64..20, 1u32..4, any::<bool>()), 1..80)) {
        let mut end = 0i64;
        let mut replicated = [0i64; 3];
        let mut in_sync = 3u32;
        let mut epochs = (1, 1);
        let mut state = leader(metadata(1, 1, 3, 2), 0, 0, 0);
        let mut reported = [true, false, false];
        for (appended, broker, synced, members, elected) in steps {
            let before = state.high_watermark();
            end += appended;
            let slot = broker as usize - 1;
            replicated[slot] = (replicated[slot] + synced).min(end);
            if members != in_sync {
                in_sync = members;
                epochs = (epochs.0 + i32::from(elected), epochs.1 + 1);
                state.update_metadata(metadata(epochs.0, epochs.1, in_sync, 2), ends(end, replicated[0]), Monotonic::default());
                if elected {
                    reported = [true, false, false];
                }
            }
            if broker == 1 {
                state.on_own_offset(ends(end, replicated[0]));
            } else {
                reported[slot] = true;
                report_offset(&mut state, broker, replicated[slot], end);
            }
            let after = state.high_watermark();
            prop_assert!(after >= before);
            if after > before {
                prop_assert!(in_sync >= 2);
                for member in 0..in_sync as usize {
                    prop_assert!(reported[member] && Offset(replicated[member]) >= after);
                }
            }
        }
    }
}
