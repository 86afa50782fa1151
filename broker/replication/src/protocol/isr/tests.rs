//! Tests ISR changes: when one is proposed, which replicas count while it is pending, and the effect of each response.

use super::*;
use crate::protocol::leader::{FollowerReport, LeaderOffsets, PartitionMetadata};
use cairn_base::ids::{MetadataIndex, TopicId, TopicPartition};
use cairn_metadata::Durability;

const LAG_TIME: Duration = Duration::from_secs(10);
const LEADER_EPOCH: LeaderEpoch = LeaderEpoch(1);
const PARTITION_EPOCH: PartitionEpoch = PartitionEpoch(5);

fn at(seconds: u64) -> Monotonic {
    Monotonic(Duration::from_secs(seconds))
}

fn set(members: &[u32]) -> BrokerSet {
    members.iter().copied().map(BrokerId).collect()
}

fn partition_metadata(partition_epoch: i32, isr: &[u32]) -> PartitionMetadata {
    PartitionMetadata {
        leader_epoch: LEADER_EPOCH,
        partition_epoch: PartitionEpoch(partition_epoch),
        replicas: set(&[1, 2, 3]),
        isr: set(isr),
        unfit: set(&[]),
        standby: set(&[]),
        min_isr: 2,
        durability: Durability::Fsync,
    }
}

/// Broker 1 leads a log of 10 records, all committed.
fn leader(isr: &[u32]) -> LeaderState {
    let ends = LeaderOffsets { log: Offset(10), own: Offset(10) };
    LeaderState::become_leader(BrokerId(1), partition_metadata(5, isr), ends, Offset(10), at(0))
}

fn live(_: BrokerId) -> Option<BrokerEpoch> {
    Some(BrokerEpoch(7))
}

fn context_at(seconds: u64) -> IsrContext<'static> {
    IsrContext { now: at(seconds), lag_time: LAG_TIME, live: &live, joinable: &live, down_for: &|_| None }
}

fn report_offset(state: &mut LeaderState, follower: u32, replicated: i64, log_end: i64, seconds: u64) {
    let broker_epoch = BrokerEpoch(7);
    let broker = BrokerId(follower);
    let replicated = Offset(replicated);
    let report = FollowerReport {
        broker,
        broker_epoch,
        replicated,
        log_end: replicated,
        log_start: Offset(0),
        compacted_to: Offset(0),
    };
    state.on_follower(report, Offset(log_end), context_at(seconds));
}

/// Returns the broker ids of the ISR that is proposed now.
fn proposed(state: &mut LeaderState, seconds: u64) -> Option<Vec<u32>> {
    let change = state.take_change(at(seconds))?;
    Some(change.isr.iter().map(|(member, _)| member.get()).collect())
}

fn reply(state: &mut LeaderState, reply: Reply, seconds: u64) {
    let isr = state.pending.as_ref().expect("pending").isr.clone();
    state.on_reply(&isr, LEADER_EPOCH, PARTITION_EPOCH, reply, at(seconds));
}

#[test]
fn paused_follower_leaves_early_only_if_commits_can_continue() {
    let proposal = |paused: &[u32]| {
        let mut state = leader(&[1, 2, 3]);
        state.metadata.min_isr = 2;
        for broker in paused {
            state.set_paused(BrokerId(*broker), true);
        }
        state.observe(Offset(11), context_at(0));
        state.observe(Offset(11), context_at(2));
        proposed(&mut state, 2)
    };
    assert_eq!(proposal(&[]), None);
    assert_eq!(proposal(&[3]), Some(vec![1, 2]));
    assert_eq!(proposal(&[2, 3]), None);
}

#[test]
fn follower_with_a_down_link_leaves_only_if_commits_can_continue() {
    let proposal = |min_isr, down: &[u32], seconds| {
        let mut state = leader(&[1, 2, 3]);
        state.metadata.min_isr = min_isr;
        let down_for = |broker: BrokerId| down.contains(&broker.get()).then_some(at(seconds).0);
        state.observe(Offset(11), IsrContext { down_for: &down_for, ..context_at(seconds) });
        proposed(&mut state, seconds)
    };
    assert_eq!(proposal(2, &[3], 0), Some(vec![1, 2]));
    assert_eq!(proposal(2, &[2, 3], 5), None);
    assert_eq!(proposal(1, &[2, 3], 1), None, "the controller may move the leadership");
    assert_eq!(proposal(1, &[2, 3], 2), Some(vec![1]));
}

#[test]
fn follower_joins_at_the_high_watermark_and_epoch_start() {
    let mut state = leader(&[1, 2]);
    report_offset(&mut state, 3, 9, 10, 0);
    assert_eq!(proposed(&mut state, 0), None);
    report_offset(&mut state, 3, 10, 10, 0);
    assert_eq!(proposed(&mut state, 0), Some(vec![1, 2, 3]));
    assert!(state.is_in_maximal_isr(BrokerId(3)), "it counts before the controller responds");
    assert_eq!(proposed(&mut state, 0), None, "one request in flight");
}

#[test]
fn corrupt_fenced_or_reregistered_follower_does_not_join() {
    let mut unfit = leader(&[1, 2]);
    unfit.metadata.unfit = set(&[3]);
    report_offset(&mut unfit, 3, 10, 10, 0);
    assert_eq!(proposed(&mut unfit, 0), None);
    for epoch in [None, Some(BrokerEpoch(8))] {
        let mut state = leader(&[1, 2]);
        let report = FollowerReport {
            broker: BrokerId(3),
            broker_epoch: BrokerEpoch(7),
            replicated: Offset(10),
            log_end: Offset(10),
            log_start: Offset(0),
            compacted_to: Offset(0),
        };
        let live = |broker: BrokerId| if broker == BrokerId(3) { epoch } else { Some(BrokerEpoch(7)) };
        state.on_follower(
            report,
            Offset(10),
            IsrContext { now: at(0), lag_time: LAG_TIME, live: &live, joinable: &live, down_for: &|_| None },
        );
        assert_eq!(proposed(&mut state, 0), None, "{epoch:?}");
    }
}

#[test]
fn lagging_follower_is_removed_and_counts_until_the_change_commits() {
    let mut state = leader(&[1, 2, 3]);
    report_offset(&mut state, 2, 10, 10, 0);
    report_offset(&mut state, 3, 10, 10, 0);
    // An hour passes without records. Then broker 3 stops receiving.
    state.observe(Offset(11), context_at(3600));
    report_offset(&mut state, 2, 11, 11, 3601);
    state.on_own_offset(LeaderOffsets { log: Offset(11), own: Offset(11) });
    state.observe(Offset(11), context_at(3610));
    assert_eq!(proposed(&mut state, 3610), None);
    state.observe(Offset(11), context_at(3611));
    assert_eq!(proposed(&mut state, 3611), Some(vec![1, 2]));
    assert_eq!(state.advance(Offset(11)), None, "it still counts");
    let ends = LeaderOffsets { log: Offset(11), own: Offset(11) };
    state.update_metadata(partition_metadata(6, &[1, 2]), ends, at(3611));
    assert_eq!(state.high_watermark(), Offset(11));
}

#[test]
fn accepted_change_commits_nothing_before_its_record_arrives() {
    let mut state = leader(&[1, 2, 3]);
    let ends = LeaderOffsets { log: Offset(12), own: Offset(12) };
    state.on_own_offset(ends);
    report_offset(&mut state, 3, 10, 12, 0);
    report_offset(&mut state, 2, 12, 12, 11);
    state.observe(Offset(12), context_at(11));
    assert_eq!(proposed(&mut state, 11), Some(vec![1, 2]));
    reply(&mut state, Reply::RecordChanged, 11);
    assert_eq!(state.advance(Offset(12)), None);
    // The record has a higher minimum, so broker 3 is in the ELR and must keep every committed record.
    state.update_metadata(PartitionMetadata { min_isr: 3, ..partition_metadata(6, &[1, 2]) }, ends, at(11));
    assert_eq!(state.high_watermark(), Offset(10));
}

#[test]
fn removed_follower_rejoins_only_after_it_has_advanced() {
    let mut state = leader(&[1, 2]);
    report_offset(&mut state, 2, 10, 12, 0);
    state.observe(Offset(12), context_at(11));
    assert_eq!(proposed(&mut state, 11), Some(vec![1]));
    let ends = LeaderOffsets { log: Offset(12), own: Offset(10) };
    state.update_metadata(partition_metadata(6, &[1]), ends, at(11));
    report_offset(&mut state, 2, 10, 12, 12);
    assert_eq!(proposed(&mut state, 12), None, "it is at the high watermark, but cannot append");
    report_offset(&mut state, 2, 11, 12, 13);
    assert_eq!(proposed(&mut state, 13), Some(vec![1, 2]));
}

#[test]
fn follower_with_a_small_constant_lag_stays_in_the_isr() {
    let mut state = leader(&[1, 2]);
    for second in 0..100i64 {
        let seconds = u64::try_from(second).expect("positive");
        report_offset(&mut state, 2, 10 + (second - 3).max(0), 10 + second, seconds);
        state.observe(Offset(10 + second), context_at(seconds));
        assert_eq!(proposed(&mut state, seconds), None, "after {second} s");
    }
}

#[test]
fn each_reply_keeps_resends_or_drops_the_pending_change() {
    let joining = || {
        let mut state = leader(&[1, 2]);
        report_offset(&mut state, 3, 10, 10, 0);
        assert!(proposed(&mut state, 0).is_some());
        state
    };
    let counts = |state: &LeaderState| state.is_in_maximal_isr(BrokerId(3));
    // Never sent: the change is dropped, because no attempt can arrive.
    let mut state = joining();
    reply(&mut state, Reply::NotAttempted, 0);
    assert!(!counts(&state));
    // Unknown outcome: the change is resent, and stays pending even if the retry is never sent.
    let mut state = joining();
    reply(&mut state, Reply::Unknown, 0);
    assert_eq!((proposed(&mut state, 0), counts(&state)), (None, true));
    assert_eq!(proposed(&mut state, 1), Some(vec![1, 2, 3]));
    reply(&mut state, Reply::NotAttempted, 1);
    assert!(counts(&state));
    // No response yet: the change is not resent.
    assert_eq!(proposed(&mut state, 2), Some(vec![1, 2, 3]));
    assert_eq!((proposed(&mut state, 600), counts(&state)), (None, true));
    // The partition record changed: the leader waits for the image.
    let mut state = joining();
    reply(&mut state, Reply::RecordChanged, 0);
    assert_eq!((proposed(&mut state, 100), counts(&state)), (None, true));
    let ends = LeaderOffsets { log: Offset(10), own: Offset(10) };
    state.update_metadata(partition_metadata(6, &[1, 2]), ends, at(0));
    assert!(!counts(&state));
    // A response to a change that is no longer pending is ignored.
    let mut state = joining();
    let isr = state.pending.as_ref().expect("pending").isr.clone();
    state.update_metadata(partition_metadata(6, &[1, 2]), ends, at(0));
    state.on_reply(&isr, LEADER_EPOCH, PARTITION_EPOCH, Reply::Unknown, at(0));
    assert!(!counts(&state));
}

#[test]
fn proposal_results_are_classified() {
    let partition =
        TopicPartition { topic: TopicId(uuid::Uuid::nil()), partition: cairn_base::ids::PartitionIndex(0) };
    let leader_epoch = LEADER_EPOCH;
    let partition_epoch = PARTITION_EPOCH;
    let committed = |ineligible| {
        let outcome = Outcome::Partition { leader_epoch, partition_epoch, ineligible };
        Ok(Committed { index: MetadataIndex(9), outcome })
    };
    let rejected = |rejection| Err(ProposeError::Rejected(rejection));
    assert_eq!(Reply::of(&committed(false)), Reply::RecordChanged);
    assert_eq!(Reply::of(&committed(true)), Reply::RecordChanged);
    let not_controller = Rejection::NotController { partition, leader_epoch, partition_epoch };
    assert_eq!(Reply::of(&rejected(not_controller)), Reply::Unknown);
    let fenced = Rejection::FencedLeaderEpoch { partition, sent: LeaderEpoch(0), current: leader_epoch };
    assert_eq!(Reply::of(&rejected(fenced)), Reply::RecordChanged);
    assert_eq!(Reply::of(&Err(ProposeError::Busy { waiting: 1 })), Reply::NotAttempted);
}

fn with_standby(partition_epoch: i32, standby: &[u32], state: &mut LeaderState) {
    let metadata =
        PartitionMetadata { standby: set(standby), ..partition_metadata(partition_epoch, &[1, 2]) };
    state.update_metadata(metadata, LeaderOffsets { log: Offset(10), own: Offset(10) }, at(0));
}

#[test]
fn standby_replica_is_not_awaited_and_joins_when_its_demotion_ends() {
    let mut state = leader(&[1, 2, 3]);
    with_standby(6, &[3], &mut state);
    report_offset(&mut state, 3, 10, 10, 0);
    assert!(state.pending.is_none());
    assert!(!state.waits_for(BrokerId(3)));
    with_standby(7, &[], &mut state);
    state.observe(Offset(10), context_at(0));
    assert!(state.is_in_maximal_isr(BrokerId(3)));
}

#[test]
fn member_whose_link_is_down_leaves_at_once_if_a_standby_replica_can_replace_it() {
    for (standby, leaves) in [(&[3][..], true), (&[], false)] {
        let mut state = leader(&[1, 2, 3]);
        with_standby(6, standby, &mut state);
        let down_for = &|broker| (broker == BrokerId(2)).then_some(Duration::ZERO);
        state.observe(Offset(11), IsrContext { down_for, ..context_at(1) });
        assert_eq!(state.pending.is_some(), leaves);
    }
}
