//! Forwards this broker's proposals to the leader. An unanswered message is resent with the same number, so that the
//! leader accepts it only once. Proposals that the leader certainly did not accept return to the unsent queue.

use super::{
    codec::{
        messages::{BATCH_BYTES, ForwardedProposals, LeaderReply, Request},
        types::Proposed,
    },
    shared::Shared,
};
use crate::{TransportError, Voter};
use cairn_metadata::ProposeError;
use cairn_metadata::Rejection;
use std::{sync::Arc, time::Duration};

/// The delay before a retry after a rejection or a lost connection.
const RETRY_DELAY: Duration = Duration::from_millis(50);

/// The forwarding task. Runs for the lifetime of the quorum.
pub(crate) async fn run(shared: Arc<Shared>, incarnation: u64) {
    let mut view = shared.view.subscribe();
    let mut message = 0;
    loop {
        let (term, is_leader, leader) = {
            let view = view.borrow_and_update();
            (view.term, view.is_leader, view.leading_voter().cloned())
        };
        let due = shared.publisher.proposals.lock().expire(shared.now());
        if let Some(leader) = leader {
            let proposed = shared.publisher.proposals.lock().take_unsent(term, is_leader, BATCH_BYTES);
            if !proposed.is_empty() && is_leader {
                if !shared.queue.submit(term, proposed.clone()) {
                    shared.publisher.proposals.lock().reject(&proposed, &ProposeError::Busy { waiting: 0 });
                }
                continue;
            }
            if !proposed.is_empty() {
                message += 1;
                forward(&shared, &leader, ForwardedProposals { term, incarnation, message, proposed }).await;
                continue;
            }
        }
        let timeout = due.map(|due| due.since(shared.now()));
        tokio::select! {
            () = shared.publisher.forwarder_waker.notified() => {}
            changed = view.changed() => if changed.is_err() { return },
            () = sleep(timeout) => {}
        }
    }
}

async fn sleep(timeout: Option<Duration>) {
    match timeout {
        Some(timeout) => tokio::time::sleep(timeout + Duration::from_millis(1)).await,
        None => std::future::pending().await,
    }
}

/// Sends one message, retrying until the leader responds or its term ends.
async fn forward(shared: &Shared, leader: &Voter, forwarded: ForwardedProposals) {
    let term = forwarded.term;
    let proposed = forwarded.proposed.clone();
    let request = Request::Propose(forwarded);
    let mut maybe_accepted = false;
    loop {
        let reply = shared.call_leader(leader, &request, shared.options.election_timeout).await;
        let requeue = match reply {
            Ok(LeaderReply::Accepted(after)) => {
                return shared.publisher.proposals.lock().mark_accepted(&proposed, after);
            }
            Ok(LeaderReply::NotLeader(_)) => !maybe_accepted,
            Ok(LeaderReply::RetryLater(reason)) => {
                return reject(shared, &proposed, &ProposeError::NoSpace(reason));
            }
            Ok(LeaderReply::Rejected(reason)) => {
                return reject(shared, &proposed, &ProposeError::Rejected(Rejection::Invalid(reason)));
            }
            Err(TransportError::Unreachable { .. } | TransportError::Rejected(_)) => !maybe_accepted,
            Err(TransportError::NoResponse { .. }) => {
                maybe_accepted = true;
                false
            }
        };
        if requeue {
            shared.publisher.proposals.lock().requeue(&proposed);
        }
        tokio::time::sleep(RETRY_DELAY).await;
        shared.publisher.proposals.lock().expire(shared.now());
        // If the leader may have accepted the proposals, the first entry of a later term resolves them.
        if requeue || shared.view.borrow().term != term {
            return;
        }
    }
}

fn reject(shared: &Shared, proposed: &[Proposed], error: &ProposeError) {
    shared.publisher.proposals.lock().reject(proposed, error);
}
