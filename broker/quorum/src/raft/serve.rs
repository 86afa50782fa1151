//! Handles the requests of other brokers; see [`Request`]. Every request is validated before it reaches the Raft core.

use super::{
    codec::{
        messages::{self, ForwardedProposals, LeaderReply, Request, SnapshotPart},
        types::{Fingerprint, LogId, NodeId, Snapshot, SnapshotData, SnapshotMeta, Types, Vote},
    },
    commit_queue::Queue,
    divergence::{self, Divergence},
    membership,
    node::Node,
    reachability,
    shared::Shared,
    view,
};
use crate::{Voter, snapshot};
use bytes::Bytes;
use cairn_metadata::Command;
use cairn_storage::AppendError;
use openraft::async_runtime::WatchReceiver as _;
use openraft::raft::{
    AppendEntriesRequest, AppendError as AppendRejection, AppendResult, VoteRequest, VoteResponse,
};
use parking_lot::Mutex;
use std::{collections::HashMap, sync::Arc};

/// The proposal messages that this leader has accepted in its term, for deduplication.
#[derive(Default)]
pub(crate) struct AcceptedMessages {
    inner: Mutex<AcceptedInTerm>,
}

#[derive(Default)]
struct AcceptedInTerm {
    term: u64,
    /// For each sending incarnation: the last message number, and the index after which it was written.
    last: HashMap<u64, (u64, u64)>,
}

impl AcceptedMessages {
    /// Accepts a message and returns the index after which it will be written. A duplicate of an accepted message is
    /// never rejected, even if the disk has filled since, because a rejection promises that it had no effect.
    fn accept(
        &self,
        message: &ForwardedProposals,
        after: u64,
        submit: impl FnOnce() -> Result<(), LeaderReply>,
    ) -> LeaderReply {
        let mut inner = self.inner.lock();
        if inner.term != message.term {
            *inner = AcceptedInTerm { term: message.term, last: HashMap::new() };
        }
        match inner.last.get(&message.incarnation) {
            Some((number, after)) if *number >= message.message => LeaderReply::Accepted(*after),
            _ => match submit() {
                Ok(()) => {
                    inner.last.insert(message.incarnation, (message.message, after));
                    LeaderReply::Accepted(after)
                }
                Err(rejection) => rejection,
            },
        }
    }
}

/// Handles one request.
pub(crate) async fn handle_request(
    shared: &Arc<Shared>,
    accepted: &AcceptedMessages,
    message: Bytes,
) -> Result<Bytes, String> {
    let node = shared.node();
    match Request::decode(message).map_err(|error| error.to_string())? {
        Request::Vote(to, request) => {
            check_target_and_vote(&node, to, &request.vote)?;
            vote(shared, &node, request).await.map(|reply| messages::encode_vote_reply(&reply))
        }
        Request::Append(to, request) => {
            check_target_and_vote(&node, to, &request.vote)?;
            append(shared, &node, request).await.map(|reply| messages::encode_append_reply(&reply))
        }
        Request::Snapshot(to, part) => {
            check_target_and_vote(&node, to, &part.vote)?;
            install(shared, &node, part).await.map(|reply| messages::encode_vote_reply(&reply))
        }
        Request::Identify => Ok(shared.identity(&node).encode()),
        Request::Propose(forwarded) => Ok(propose(&node, &shared.queue, accepted, forwarded).encode()),
        Request::Join(id, voter) => Ok(join(shared, &node, id, voter).await.encode()),
        Request::CallBack(id, caller) => {
            Ok(messages::encode_call_back_reply(reachability::call_back(shared, id, &caller).await))
        }
        Request::Compare(other) => {
            Ok(messages::encode_compare_reply(find_contradiction(shared, &node, other).await))
        }
    }
}

/// Checks that the message is for this node and that its vote does not contradict this node's vote.
fn check_target_and_vote(node: &Node, to: NodeId, vote: &Vote) -> Result<(), String> {
    if to != node.id {
        return Err("this broker has a new directory and a different node id".into());
    }
    let own_vote = node.raft.metrics().borrow_watched().vote;
    let same_term = own_vote.leader_id.term == vote.leader_id.term;
    if same_term && own_vote.committed && vote.committed && own_vote.leader_id != vote.leader_id {
        return Err("invalid vote: two leaders in one term".into());
    }
    Ok(())
}

async fn vote(
    shared: &Shared,
    node: &Node,
    request: VoteRequest<Types>,
) -> Result<VoteResponse<Types>, String> {
    if node.is_removed() && !node.may_be_readded(request.last_log_id) {
        // This node's term may have risen before it learned of its removal, and must not spread to the others.
        return Err("this broker is no longer a voter".into());
    }
    let reply = node.vote(request).await.map_err(|error| error.to_string())?;
    if reply.vote_granted {
        *node.last_heard.lock() = shared.now();
    }
    Ok(reply)
}

async fn append(
    shared: &Shared,
    node: &Node,
    request: AppendEntriesRequest<Types>,
) -> Result<AppendResult<Types>, String> {
    let entries = request.entries.iter().map(|entry| entry.log_id);
    let sent: Vec<LogId> =
        request.prev_log_id.into_iter().chain(entries).chain(request.leader_commit).collect();
    check_against_committed(shared, node, request.vote, &sent).await?;
    let reply = node.raft.append_entries(request).await.map_err(|error| error.to_string())?;
    if !matches!(reply, Err(AppendRejection::HigherVote(_))) && node.record_leader_contact(shared.now()) {
        view::refresh(shared, node);
    }
    Ok(reply)
}

async fn install(shared: &Shared, node: &Node, part: SnapshotPart) -> Result<VoteResponse<Types>, String> {
    let vote = part.vote;
    node.record_leader_contact(shared.now());
    let Some(file) = node.receive_snapshot_part(&part)? else {
        return Ok(VoteResponse { vote, vote_granted: true, last_log_id: None });
    };
    let decoded = tokio::task::spawn_blocking(move || snapshot::decode(&file));
    let (state, position) = match decoded.await.map_err(|error| error.to_string())? {
        Ok((state, Some(position))) => (state, position),
        Ok(_) => return Err("the snapshot has no log position".into()),
        Err(error) => return Err(format!("not a snapshot that this build reads: {error:?}")),
    };
    check_snapshot_term(position.last(), &vote)?;
    check_against_committed(shared, node, vote, &[position.last()]).await?;
    let meta = SnapshotMeta { last_log_id: Some(position.last()), last_membership: position.members() };
    let snapshot = Snapshot { meta, snapshot: SnapshotData { state, checksum: position.checksum() } };
    let reply = node.raft.install_full_snapshot(vote, snapshot).await.map_err(|error| error.to_string())?;
    Ok(VoteResponse { vote: reply.vote, vote_granted: true, last_log_id: None })
}

/// Rejects a snapshot that ends after its sender's term, on which the Raft core would panic.
fn check_snapshot_term(last: LogId, vote: &Vote) -> Result<(), String> {
    if last.leader_id.term > vote.leader_id.term {
        return Err(format!("the snapshot ends at entry {last}, after its sender's term"));
    }
    Ok(())
}

/// Fails this broker if the leader's entries `sent` show that it lacks an entry that is committed here. The Raft core compares no
/// terms up to its committed index, and would continue the forgotten entries with the leader's.
async fn check_against_committed(
    shared: &Shared,
    node: &Node,
    vote: Vote,
    sent: &[LogId],
) -> Result<(), String> {
    let applied = node.raft.metrics().borrow_watched().last_applied;
    // This leader's log has passed the check already, so its messages need not wait for the Raft core twice.
    if applied.is_some_and(|applied| applied.leader_id.term == vote.leader_id.term) {
        return Ok(());
    }
    let state =
        node.raft.with_raft_state(|state| (*state.vote_ref(), state.local_committed().copied())).await;
    let (own_vote, committed) = state.map_err(|error| error.to_string())?;
    // A deposed leader may hold entries that were never committed. The Raft core rejects its message.
    if vote.leader_id.term < own_vote.leader_id.term {
        return Ok(());
    }
    sent.iter().try_for_each(|id| Divergence::check(committed, *id)).map_err(|divergence| {
        view::fail(shared, divergence.into());
        divergence.to_string()
    })
}

/// Returns this leader's entry that contradicts another broker's state. Only a leader with a majority decides that, because a
/// cut-off leader may itself hold forgotten entries.
async fn find_contradiction(shared: &Shared, node: &Node, other: Fingerprint) -> Option<LogId> {
    let term = node.leader_term()?;
    if !node.leads_with_quorum(shared.now(), shared.options.election_timeout) {
        return None;
    }
    let log_last = node.log.last().filter(|last| last.leader_id.term == term)?;
    let applied = node.machine.fingerprint_at(other.last);
    let contradicting = divergence::find_contradiction(other, applied, log_last)?;
    // The metrics lag behind the Raft core, which may have been deposed and have truncated its log.
    let leading = Vote::new_committed(term, node.id);
    let still_leads = node.raft.with_raft_state(move |state| *state.vote_ref() == leading).await.ok()?;
    still_leads.then_some(contradicting)
}

fn propose(
    node: &Node,
    queue: &Queue,
    accepted: &AcceptedMessages,
    forwarded: ForwardedProposals,
) -> LeaderReply {
    if node.leader_term() != Some(forwarded.term) {
        return LeaderReply::NotLeader(node.leader());
    }
    // A command that a voter cannot apply must never reach the log.
    for proposed in &forwarded.proposed {
        if let Err(error) = Command::decode(&proposed.command) {
            return LeaderReply::Rejected(format!("the quorum leader cannot decode the command: {error}"));
        }
    }
    let after = node.log.last().map_or(0, |last| last.index);
    accepted.accept(&forwarded, after, || {
        let bytes = forwarded.proposed.iter().map(|proposal| proposal.command.len() + 32).sum();
        node.log.reserve_space(bytes).map_err(|error| append_error_reply(&error))?;
        match queue.submit(forwarded.term, forwarded.proposed.clone()) {
            true => Ok(()),
            false if queue.is_closed() => Err(LeaderReply::NotLeader(None)),
            false => Err(LeaderReply::RetryLater("too many metadata changes are queued".into())),
        }
    })
}

/// Maps an append error to a response. `Rejected` promises that the command will never be accepted. A leader whose log
/// has failed or closed cannot promise that: it is about to exit, and the next leader may accept the command.
fn append_error_reply(error: &AppendError) -> LeaderReply {
    match error {
        AppendError::NoSpace(_) => LeaderReply::RetryLater(error.to_string()),
        AppendError::TooLarge { .. } | AppendError::BeyondJournal { .. } => {
            LeaderReply::Rejected(error.to_string())
        }
        _ => LeaderReply::NotLeader(None),
    }
}

/// Handles a voter that returns with a new directory: its new node replaces the old one.
async fn join(shared: &Arc<Shared>, node: &Node, id: NodeId, voter: Voter) -> LeaderReply {
    if !node.is_leader() {
        return LeaderReply::NotLeader(node.leader());
    }
    if !node.may_rejoin(voter.broker) {
        return LeaderReply::Rejected(format!("broker {} is not a voter: add it first", voter.broker));
    }
    if let Some(reason) = membership::find_duplicate_process(shared, id, &voter).await {
        return LeaderReply::RetryLater(reason);
    }
    let task = Arc::clone(shared);
    shared.spawn(async move {
        if let Err(error) = membership::replace(&task, id, voter.clone(), true).await {
            tracing::warn!("cannot restore the vote of broker {} yet: {error}", voter.broker);
        }
    });
    LeaderReply::Accepted(0)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::raft::codec::types::log_id;
    use cairn_disk::{DiskError, DiskErrorKind};
    use cairn_storage::StoreFailure;

    #[test]
    fn snapshot_must_not_end_after_its_senders_term() {
        let vote = Vote::new_committed(5, 1);
        let is_valid = |term| check_snapshot_term(log_id(term, 21), &vote).is_ok();
        assert!(is_valid(5) && is_valid(3) && !is_valid(6));
    }

    #[test]
    fn failing_leader_never_rejects_permanently() {
        let detail = "input/output error".into();
        let cause = DiskError { kind: DiskErrorKind::Failed, operation: "sync", path: "ring".into(), detail };
        let failed = AppendError::Failed(StoreFailure { cause: Arc::new(cause) });
        for error in [failed, AppendError::Closed("the store is closed")] {
            assert!(matches!(append_error_reply(&error), LeaderReply::NotLeader(None)), "{error}");
        }
        let too_large = AppendError::TooLarge { bytes: 2, bytes_max: 1 };
        assert!(matches!(append_error_reply(&too_large), LeaderReply::Rejected(_)));
    }
}
