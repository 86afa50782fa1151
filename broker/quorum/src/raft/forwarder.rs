//! Forwards this broker's proposals to the leader. An unanswered message is resent with the same number, so that the
//! leader accepts it only once. Proposals that the leader certainly did not accept return to the unsent queue.

use super::{
    codec::{
        messages::{BATCH_BYTES, Forwarded, LeaderReply, Request},
        types::Proposed,
    },
    shared::Shared,
};
use crate::{TransportError, Voter};
use cairn_metadata::ProposeError;
use cairn_metadata::Rejection;
use std::{sync::Arc, time::Duration};

/// The delay before a retry after a rejection or a lost connection.
const PAUSE: Duration = Duration::from_millis(50);

/// The forwarding task. Runs for the lifetime of the quorum.
pub(crate) async fn run(shared: Arc<Shared>, life: u64) {
    let mut view = shared.view.subscribe();
    let mut message = 0;
    loop {
        let (term, is_leader, leader) = {
            let view = view.borrow_and_update();
            (view.term, view.is_leader, view.leading_voter().cloned())
        };
        let due = shared.audience.proposals.lock().expire(shared.now());
        if let Some(leader) = leader {
            let proposed = shared.audience.proposals.lock().take_unsent(term, is_leader, BATCH_BYTES);
            if !proposed.is_empty() && is_leader {
                if !shared.queue.submit(term, proposed.clone()) {
                    shared.audience.proposals.lock().refused(&proposed, &ProposeError::Busy { waiting: 0 });
                }
                continue;
            }
            if !proposed.is_empty() {
                message += 1;
                forward(&shared, &leader, Forwarded { term, life, message, proposed }).await;
                continue;
            }
        }
        let timeout = due.map(|due| due.since(shared.now()));
        tokio::select! {
            () = shared.audience.errands.notified() => {}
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
async fn forward(shared: &Shared, leader: &Voter, forwarded: Forwarded) {
    let (term, proposed) = (forwarded.term, forwarded.proposed.clone());
    let request = Request::Propose(forwarded);
    let mut perhaps_taken = false;
    loop {
        let reply = shared.ask_leader(leader, &request, shared.options.election_timeout).await;
        let returned = match reply {
            Ok(LeaderReply::Done(after)) => {
                return shared.audience.proposals.lock().taken(&proposed, after);
            }
            Ok(LeaderReply::NotLeader(_)) => !perhaps_taken,
            Ok(LeaderReply::Later(why)) => return refuse(shared, &proposed, &ProposeError::NoSpace(why)),
            Ok(LeaderReply::Refused(why)) => {
                return refuse(shared, &proposed, &ProposeError::Rejected(Rejection::Invalid(why)));
            }
            Err(TransportError::Unreachable { .. } | TransportError::Refused(_)) => !perhaps_taken,
            Err(TransportError::Unanswered { .. }) => {
                perhaps_taken = true;
                false
            }
        };
        if returned {
            shared.audience.proposals.lock().returned(&proposed);
        }
        tokio::time::sleep(PAUSE).await;
        shared.audience.proposals.lock().expire(shared.now());
        // If the leader may have accepted the proposals, the first entry of a later term resolves them.
        if returned || shared.view.borrow().term != term {
            return;
        }
    }
}

fn refuse(shared: &Shared, proposed: &[Proposed], error: &ProposeError) {
    shared.audience.proposals.lock().refused(proposed, error);
}
