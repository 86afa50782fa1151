//! Handles the requests of other brokers; see [`Request`]. Every request is validated before it reaches the Raft core.

use super::{
    codec::{
        messages::{self, ForwardedProposals, LeaderReply, Request, SnapshotPart},
        types::{LogId, NodeId, Snapshot, SnapshotMeta, Types, Vote},
    },
    commit_queue::Queue,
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
    let committed = node.raft.with_raft_state(|state| state.local_committed().copied()).await;
    check_snapshot_position(position.last(), &vote, committed.map_err(|error| error.to_string())?)?;
    let meta = SnapshotMeta { last_log_id: Some(position.last()), last_membership: position.members() };
    let snapshot = Snapshot { meta, snapshot: state };
    let reply = node.raft.install_full_snapshot(vote, snapshot).await.map_err(|error| error.to_string())?;
    Ok(VoteResponse { vote: reply.vote, vote_granted: true, last_log_id: None })
}

/// Rejects a snapshot that ends at `last` if the Raft core would panic on it. A correct leader sends one only after a majority
/// has lost committed entries (decision 100).
fn check_snapshot_position(last: LogId, vote: &Vote, committed: Option<LogId>) -> Result<(), String> {
    if last.leader_id.term > vote.leader_id.term {
        return Err(format!("the snapshot ends at entry {last}, after its sender's term"));
    }
    match committed.filter(|committed| last > *committed && last.index <= committed.index) {
        Some(committed) => {
            Err(format!("the snapshot ends at entry {last}, which contradicts committed entry {committed}"))
        }
        None => Ok(()),
    }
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
    fn snapshot_must_fit_its_term_and_the_committed_log() {
        let vote = Vote::new_committed(5, 1);
        let is_valid =
            |term, index| check_snapshot_position(log_id(term, index), &vote, Some(log_id(3, 20))).is_ok();
        assert!(is_valid(5, 21) && is_valid(3, 20) && is_valid(2, 10));
        assert!(!is_valid(6, 21) && !is_valid(5, 20) && !is_valid(5, 10));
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
