//! Rules for the quorum's membership: a new cluster that waits for a voter, and too few voters to survive a failure.

use super::partitions::voters;
use crate::{
    finding::{Finding, FindingId, broker_list},
    remedy::{FIX_ADVICE, command_line, fixes_for},
    snapshot::Snapshot,
};
use cairn_proto::v1::FailureCause;

/// A secure broker has no users yet, so it gives this reason in its response to the login instead of in a status.
pub(super) fn forming(snapshot: &Snapshot) -> Option<Finding> {
    let reason = match &snapshot.view {
        Some(view) => &view.quorum_loss.as_ref().filter(|loss| loss.is_forming)?.reason,
        None => &snapshot.errors.values().find(|error| error.cause == FailureCause::ClusterForming)?.message,
    };
    Some(
        Finding::new(FindingId::ClusterForming, "the cluster has not formed yet: it waits for all of its voters")
            .evidence([reason.to_owned()])
            .impact("clients can neither log in, produce nor consume")
            .remedy(
                "Start every voter with the same --quorum. If a cluster existed and these brokers lost their data, see docs/operate/lost-quorum.md instead.",
                "cairn cluster health --wait 10m",
            ),
    )
}

pub(super) fn too_few(snapshot: &Snapshot) -> Vec<Finding> {
    let Some((view, command)) =
        snapshot.view.as_ref().zip(command_line(&fixes_for(snapshot, FindingId::TooFewVoters)))
    else {
        return Vec::new();
    };
    let voters = voters(view);
    let summary =
        format!("only {} of {} brokers can vote in the metadata quorum", voters.len(), view.brokers.len());
    vec![
        Finding::new(FindingId::TooFewVoters, summary)
            .evidence([format!("the quorum consists of {}", broker_list(&voters))])
            .brokers(voters)
            .impact("if one voter fails, no partition can fail over, and writes stop wherever it has an in-sync replica")
            .remedy(format!("Add voters until there are three. {FIX_ADVICE} A longer --quorum does not add them to an existing cluster."), command),
    ]
}
