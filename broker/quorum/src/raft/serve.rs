//! Handles the requests of other brokers; see [`Request`]. Every request is validated before it reaches the Raft core.

use super::{
    codec::{
        messages::{self, ForwardedProposals, LeaderReply, Request, SnapshotPart},
        types::{NodeId, Snapshot, SnapshotMeta, Types, Vote},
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
use openraft::raft::{AppendEntriesRequest, AppendEntriesResponse, VoteRequest, VoteResponse};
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
    let own_vote = node.raft.metrics().borrow().vote;
    let same_term = own_vote.leader_id.term == vote.leader_id.term;
    if same_term && own_vote.committed && vote.committed && own_vote.leader_id != vote.leader_id {
        return Err("invalid vote: two leaders in one term".into());
    }
    Ok(())
}

async fn vote(
    shared: &Shared,
    node: &Node,
    request: VoteRequest<NodeId>,
) -> Result<VoteResponse<NodeId>, String> {
    if node.is_removed() && !node.may_be_readded(request.last_log_id) {
        // This node's term may have risen before it learned of its removal, and must not spread to the others.
        return Err("this broker is no longer a voter".into());
    }
    let reply = node.raft.vote(request).await.map_err(|error| error.to_string())?;
    if reply.vote_granted {
        *node.last_heard.lock() = shared.now();
    }
    Ok(reply)
}

async fn append(
    shared: &Shared,
    node: &Node,
    request: AppendEntriesRequest<Types>,
) -> Result<AppendEntriesResponse<NodeId>, String> {
    if !request.entries.is_empty() {
        node.log.wait_for_snapshot().await;
    }
    let reply = node.raft.append_entries(request).await.map_err(|error| error.to_string())?;
    if !matches!(reply, AppendEntriesResponse::HigherVote(_)) && node.record_leader_contact(shared.now()) {
        view::refresh(shared, node);
    }
    Ok(reply)
}

async fn install(shared: &Shared, node: &Node, part: SnapshotPart) -> Result<VoteResponse<NodeId>, String> {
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
    let meta = SnapshotMeta {
        last_log_id: Some(position.last()),
        last_membership: position.members(),
        snapshot_id: position.last().to_string(),
    };
    let snapshot = Snapshot { meta, snapshot: Box::new(state) };
    let reply = node.raft.install_full_snapshot(vote, snapshot).await.map_err(|error| error.to_string())?;
    Ok(VoteResponse { vote: reply.vote, vote_granted: true, last_log_id: None })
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
    use cairn_disk::{DiskError, DiskErrorKind};
    use cairn_storage::StoreFailure;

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
