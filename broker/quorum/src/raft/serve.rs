//! Handles the requests of other brokers; see [`Request`]. Every request is validated before it reaches the Raft core.

use super::{
    codec::{
        messages::{self, Forwarded, Identity, LeaderReply, Request, SnapshotPart},
        types::{NodeId, Snapshot, SnapshotMeta, Types, Vote},
    },
    commit::Queue,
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
pub(crate) struct Taken {
    inner: Mutex<TakenInTerm>,
}

#[derive(Default)]
struct TakenInTerm {
    term: u64,
    /// For each sending incarnation: the last message number, and the index after which it was written.
    last: HashMap<u64, (u64, u64)>,
}

impl Taken {
    /// Accepts a message and returns the index after which it will be written. A duplicate of an accepted message is
    /// never rejected, even if the disk has filled since, because a rejection promises that it had no effect.
    fn take(
        &self,
        message: &Forwarded,
        after: u64,
        submit: impl FnOnce() -> Result<(), LeaderReply>,
    ) -> LeaderReply {
        let mut inner = self.inner.lock();
        if inner.term != message.term {
            *inner = TakenInTerm { term: message.term, last: HashMap::new() };
        }
        match inner.last.get(&message.life) {
            Some((number, after)) if *number >= message.message => LeaderReply::Done(*after),
            _ => match submit() {
                Ok(()) => {
                    inner.last.insert(message.life, (message.message, after));
                    LeaderReply::Done(after)
                }
                Err(refusal) => refusal,
            },
        }
    }
}

/// Handles one request.
pub(crate) async fn answer(shared: &Arc<Shared>, taken: &Taken, message: Bytes) -> Result<Bytes, String> {
    let node = shared.node();
    match Request::decode(message).map_err(|problem| problem.to_string())? {
        Request::Vote(to, request) => {
            check(&node, to, &request.vote)?;
            vote(shared, &node, request).await.map(|reply| messages::encode_vote_reply(&reply))
        }
        Request::Append(to, request) => {
            check(&node, to, &request.vote)?;
            append(shared, &node, request).await.map(|reply| messages::encode_append_reply(&reply))
        }
        Request::Snapshot(to, part) => {
            check(&node, to, &part.vote)?;
            install(shared, &node, part).await.map(|reply| messages::encode_vote_reply(&reply))
        }
        Request::Identify => Ok(identity(shared, &node).encode()),
        Request::Propose(forwarded) => Ok(propose(&node, &shared.queue, taken, forwarded).encode()),
        Request::Join(id, voter) => Ok(join(shared, &node, id, voter).await.encode()),
        Request::CallBack(id, caller) => {
            Ok(messages::encode_call_back_reply(reachability::call_back(shared, id, &caller).await))
        }
    }
}

/// Checks that the message is for this node and that its vote does not contradict this node's vote.
fn check(node: &Node, to: NodeId, vote: &Vote) -> Result<(), String> {
    if to != node.id {
        return Err("this broker has a new directory and a different node id".into());
    }
    let ours = node.raft.metrics().borrow().vote;
    let same_term = ours.leader_id.term == vote.leader_id.term;
    if same_term && ours.committed && vote.committed && ours.leader_id != vote.leader_id {
        return Err("invalid vote: two leaders in one term".into());
    }
    Ok(())
}

async fn vote(
    shared: &Shared,
    node: &Node,
    request: VoteRequest<NodeId>,
) -> Result<VoteResponse<NodeId>, String> {
    if node.is_out() && !node.may_be_in_again(request.last_log_id) {
        // This node's term may have risen before it learned of its removal, and must not spread to the others.
        return Err("this broker is no longer a voter".into());
    }
    let reply = node.raft.vote(request).await.map_err(|error| error.to_string())?;
    if reply.vote_granted {
        *node.heard.lock() = shared.now();
    }
    Ok(reply)
}

async fn append(
    shared: &Shared,
    node: &Node,
    request: AppendEntriesRequest<Types>,
) -> Result<AppendEntriesResponse<NodeId>, String> {
    if !request.entries.is_empty() {
        node.log.without_gap().await;
    }
    let reply = node.raft.append_entries(request).await.map_err(|error| error.to_string())?;
    if !matches!(reply, AppendEntriesResponse::HigherVote(_)) && node.hear_leader(shared.now()) {
        view::refresh(shared, node);
    }
    Ok(reply)
}

async fn install(shared: &Shared, node: &Node, part: SnapshotPart) -> Result<VoteResponse<NodeId>, String> {
    let vote = part.vote;
    node.hear_leader(shared.now());
    let Some(file) = node.receive(&part)? else {
        return Ok(VoteResponse { vote, vote_granted: true, last_log_id: None });
    };
    let decoded = tokio::task::spawn_blocking(move || snapshot::decode(&file));
    let (state, point) = match decoded.await.map_err(|error| error.to_string())? {
        Ok((state, Some(point))) => (state, point),
        Ok(_) => return Err("the snapshot has no log position".into()),
        Err(problem) => return Err(format!("not a snapshot that this build reads: {problem:?}")),
    };
    let meta = SnapshotMeta {
        last_log_id: Some(point.last()),
        last_membership: point.members(),
        snapshot_id: point.last().to_string(),
    };
    let snapshot = Snapshot { meta, snapshot: Box::new(state) };
    let reply = node.raft.install_full_snapshot(vote, snapshot).await.map_err(|error| error.to_string())?;
    Ok(VoteResponse { vote: reply.vote, vote_granted: true, last_log_id: None })
}

pub(super) fn identity(shared: &Shared, node: &Node) -> Identity {
    Identity {
        broker: shared.me.broker,
        node: node.id,
        knows_cluster: node.knows_cluster(),
        leads: node.is_leader(),
        content: node.is_content(shared.now(), shared.options.election_timeout),
        listed: shared.listed.iter().map(|voter| voter.broker).collect(),
    }
}

fn propose(node: &Node, queue: &Queue, taken: &Taken, forwarded: Forwarded) -> LeaderReply {
    if node.leads() != Some(forwarded.term) {
        return LeaderReply::NotLeader(node.leader());
    }
    // A command that a voter cannot apply must never reach the log.
    for proposed in &forwarded.proposed {
        if let Err(problem) = Command::decode(&proposed.command) {
            return LeaderReply::Refused(format!("the quorum leader cannot decode the command: {problem}"));
        }
    }
    let after = node.log.last().map_or(0, |last| last.index);
    taken.take(&forwarded, after, || {
        let bytes = forwarded.proposed.iter().map(|one| one.command.len() + 32).sum();
        node.log.make_room(bytes).map_err(|error| refusal(&error))?;
        match queue.submit(forwarded.term, forwarded.proposed.clone()) {
            true => Ok(()),
            false => Err(LeaderReply::Later("too many metadata changes are queued".into())),
        }
    })
}

/// Maps an append error to a response. `Refused` promises that the command will never be accepted. A leader whose log
/// has failed or closed cannot promise that: it is about to exit, and the next leader may accept the command.
fn refusal(error: &AppendError) -> LeaderReply {
    match error {
        AppendError::NoSpace(_) => LeaderReply::Later(error.to_string()),
        AppendError::TooLarge { .. } | AppendError::BeyondJournal { .. } => {
            LeaderReply::Refused(error.to_string())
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
        return LeaderReply::Refused(format!("broker {} is not a voter: add it first", voter.broker));
    }
    if let Some(why) = membership::rival(shared, id, &voter).await {
        return LeaderReply::Later(why);
    }
    let task = Arc::clone(shared);
    shared.spawn(async move {
        if let Err(error) = membership::replace(&task, id, voter.clone(), true).await {
            tracing::warn!("cannot restore the vote of broker {} yet: {error}", voter.broker);
        }
    });
    LeaderReply::Done(0)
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
            assert!(matches!(refusal(&error), LeaderReply::NotLeader(None)), "{error}");
        }
        let too_large = AppendError::TooLarge { bytes: 2, bytes_max: 1 };
        assert!(matches!(refusal(&too_large), LeaderReply::Refused(_)));
    }
}
