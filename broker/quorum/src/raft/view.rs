//! Maintains the view of the quorum, triggers snapshots when they are due, purges damaged entries, and detects when the
//! Raft core stops.

use super::{
    node::{Node, heartbeat_interval},
    shared::Shared,
};
use crate::{QuorumView, Voter};
use cairn_metadata::{MetadataFailure, ProposeError};
use openraft::async_runtime::WatchReceiver as _;
use std::sync::Arc;

/// A node's view of the quorum. It omits a leader without a responsive majority, and a leader known only from disk.
fn view_of_node(shared: &Shared, node: &Node) -> QuorumView {
    let metrics = node.metrics();
    let members = metrics.membership_config.membership();
    let broker_of = |id: &u64| members.get_node(id).map(|voter| voter.broker);
    let mut voters: Vec<Voter> =
        metrics.membership_config.voter_ids().filter_map(|id| members.get_node(&id).cloned()).collect();
    voters.sort();
    voters.dedup_by_key(|voter| voter.broker);
    let is_leader = node.leads_with_quorum(shared.now(), shared.options.election_timeout);
    let leader =
        metrics.current_leader.filter(|leader| is_leader || (*leader != node.id && node.has_seen_leader()));
    QuorumView { leader: leader.as_ref().and_then(broker_of), term: metrics.current_term, is_leader, voters }
}

/// Merges `received` into `current`, and returns the result if it differs. Only a term with a leader counts, because a
/// majority agreed to it. Any node, even a removed one, can raise its own term by starting an election.
fn merge_view(current: &QuorumView, received: QuorumView) -> Option<QuorumView> {
    let next = match received.leader {
        Some(_) if received.term >= current.term => received,
        // Within a term, only the leader itself can clear the leader, when it loses its majority.
        None if received.term > current.term || current.leader.is_none() || current.is_leader => {
            QuorumView { term: current.term, ..received }
        }
        _ => return None,
    };
    (next != *current).then_some(next)
}

/// Publishes a view unless a newer one is known.
pub(super) fn update(shared: &Shared, view: QuorumView) {
    shared.view.send_if_modified(|current| {
        let Some(next) = merge_view(current, view) else { return false };
        // A single broker does not log leader changes.
        if next.voters.len() > 1 && (current.leader != next.leader || current.term != next.term) {
            shared.leader_log.lock().log(current, &next, shared.now());
        }
        *current = next;
        true
    });
}

/// Publishes the node's view, if the node is a member of the quorum.
pub(super) fn refresh(shared: &Shared, node: &Node) {
    let is_member = !node.is_removed() && node.members().membership().get_node(&node.id).is_some();
    // A removed leader must itself publish that it no longer leads.
    if is_member || shared.view.borrow().is_leader {
        update(shared, view_of_node(shared, node));
    }
}

/// The view task. Runs for the lifetime of the quorum.
pub(crate) async fn run(shared: Arc<Shared>) {
    let node = shared.node();
    let mut metrics = node.raft.metrics();
    let mut snapshot_trigger = SnapshotTrigger::default();
    let mut last_snapshot = node.metrics().snapshot;
    loop {
        let running = metrics.borrow_and_update().running_state.clone();
        *node.metrics_at.lock() = shared.now();
        refresh(&shared, &node);
        // A shutdown ends this task before the Raft core, so even a stop without a cause is a failure.
        if let Err(error) = running {
            return fail(&shared, MetadataFailure::Log(error.to_string()));
        }
        let damaged = node.log.last_damaged();
        // These fail only if the Raft core has stopped, which is detected above.
        if snapshot_trigger.is_due(&shared, &node, damaged) {
            let _ = node.raft.trigger().snapshot().await;
        }
        if let Some(damaged) = damaged.filter(|damaged| node.machine.is_snapshotted(*damaged)) {
            let _ = node.raft.trigger().purge_log(damaged).await;
        }
        let snapshot = metrics.borrow_watched().snapshot;
        if let Some(covered) = snapshot.filter(|_| snapshot != last_snapshot && node.is_single_voter()) {
            // A single voter retains no entries for followers.
            let _ = node.raft.trigger().purge_log(covered.index).await;
        }
        last_snapshot = snapshot;
        // Only a leader's Raft core has a timer. Any other node must replace a view that it got as an observer, once that
        // source has gone silent.
        let interval = heartbeat_interval(shared.options.election_timeout);
        tokio::select! {
            changed = metrics.changed() => if changed.is_err() { return },
            () = shared.flushes.wait_for_damage() => {}
            () = tokio::time::sleep(interval), if !node.is_leader() => {}
        }
    }
}

/// Records a fatal failure and fails all pending proposals. The process is about to exit.
pub(super) fn fail(shared: &Shared, failure: MetadataFailure) {
    // If the journal failed first, its more specific failure is kept.
    shared.flushes.fail(failure);
    if let Some(failure) = shared.flushes.failure() {
        let unsent = ProposeError::Failed(failure.clone());
        let sent = ProposeError::OutcomeUnknown(failure);
        shared.publisher.proposals.lock().fail_all(&unsent, &sent);
    }
}

/// Decides when the next snapshot is due.
#[derive(Default)]
struct SnapshotTrigger {
    /// The applied index at the last snapshot request. `bytes` is the log's size at that time.
    requested_at: u64,
    bytes: u64,
}

impl SnapshotTrigger {
    /// Whether a snapshot is due. A snapshot also replaces `damaged` entries and all earlier ones; a node that lacks
    /// them receives the snapshot.
    fn is_due(&mut self, shared: &Shared, node: &Node, damaged: Option<u64>) -> bool {
        let applied = *node.machine.applied().borrow();
        let since = node.machine.entries_since_snapshot().min(applied.saturating_sub(self.requested_at));
        let bytes = node.log.size_bytes();
        // The log shrinks after a snapshot.
        self.bytes = self.bytes.min(bytes);
        let options = &shared.options;
        let due = since >= options.snapshot_after_commands
            || (since > 0 && bytes - self.bytes >= options.snapshot_after_bytes)
            || (since > 0
                && damaged.is_some_and(|damaged| damaged < applied && !node.machine.is_snapshotted(damaged)));
        if due {
            self.requested_at = applied;
            self.bytes = bytes;
        }
        due
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use cairn_base::ids::BrokerId;

    fn view(term: u64, leader: Option<u32>) -> QuorumView {
        QuorumView { leader: leader.map(BrokerId), term, is_leader: false, voters: Vec::new() }
    }

    #[test]
    fn leaderless_higher_term_does_not_hide_the_leader() {
        let current = view(2, Some(1));
        let lost = merge_view(&current, view(20, None)).expect("an election changes the view");
        assert_eq!(lost, view(2, None));
        assert_eq!(
            merge_view(&lost, view(2, Some(1))),
            Some(current.clone()),
            "the earlier leader still leads"
        );
        assert_eq!(merge_view(&current, view(3, Some(2))), Some(view(3, Some(2))));
    }

    #[test]
    fn older_leader_is_ignored_and_current_leader_is_kept_within_its_term() {
        let current = view(3, Some(2));
        assert_eq!(merge_view(&current, view(2, Some(1))), None);
        assert_eq!(merge_view(&current, view(3, None)), None);
        assert_eq!(merge_view(&current, current.clone()), None);
        let leading = QuorumView { is_leader: true, ..current };
        assert_eq!(merge_view(&leading, view(3, None)), Some(view(3, None)), "the leader lost its majority");
    }
}
