//! Describes the voters of the metadata quorum and their problems.

use cairn_base::ids::BrokerId;
use cairn_metadata::ClusterState;
use cairn_quorum::{Handle, QuorumHealth, QuorumView, VoterHealth};

/// Returns the quorum view with each voter's currently registered address, not the one that it joined with.
pub(crate) fn quorum_view(metadata: &Handle) -> QuorumView {
    let mut view = metadata.quorum().borrow().clone();
    let image = metadata.image();
    for voter in &mut view.voters {
        let registered = image.broker(voter.broker).and_then(|record| record.endpoints.internal.clone());
        voter.address = registered.unwrap_or_else(|| std::mem::take(&mut voter.address));
    }
    view
}

/// Reports each fenced voter, with advice. Even if no partition is affected, stopping another voter can lose the
/// majority. Every broker uses the same text.
pub(crate) fn absent_voters(image: &ClusterState, view: &QuorumView) -> Vec<String> {
    let is_fenced = |broker: &BrokerId| image.broker(*broker).is_some_and(|record| record.fenced);
    let fenced = view.voters.iter().map(|voter| voter.broker).filter(is_fenced);
    let problem = |broker: BrokerId| {
        format!(
            "broker {broker} votes on the metadata and is not running: start it before another voter stops, or replace it with another voter (cairn cluster add-voter, then remove-voter {broker})"
        )
    };
    fenced.map(problem).collect()
}

/// The problems that a roll call by broker `own_id` found. [`absent_voters`] reports the voters that are fenced.
pub(crate) fn roll_call_problems(own_id: BrokerId, image: &ClusterState, roll: &QuorumHealth) -> Vec<String> {
    let no_quorum = (!roll.has_quorum()).then(|| {
        format!("broker {own_id} finds no leader of the metadata quorum that has a majority: if this lasts, check that a majority of voters are running and can reach each other")
    });
    let is_unfenced = |broker: &BrokerId| image.broker(*broker).is_none_or(|record| !record.fenced);
    let silent = roll.voters_with(VoterHealth::Unresponsive).filter(is_unfenced).map(|broker| {
        format!("broker {broker} votes on the metadata and does not respond to broker {own_id}: start it, or check the network between them")
    });
    let without_vote = roll.voters_with(VoterHealth::WithoutVote).map(|broker| {
        format!("broker {broker} has a new data directory and has not regained its vote: wait before you stop another voter")
    });
    no_quorum.into_iter().chain(silent).chain(without_vote).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixture::{fence, three_brokers};
    use cairn_quorum::Voter;

    #[test]
    fn fenced_voter_is_reported_regardless_of_its_replicas() {
        let mut state = three_brokers();
        let voter = |broker| Voter { broker: BrokerId(broker), address: String::new() };
        let mut view = QuorumView { voters: [1, 2, 3].map(voter).into(), ..QuorumView::default() };
        assert_eq!(absent_voters(&state, &view), Vec::<String>::new());
        fence(&mut state, 3);
        let problems = absent_voters(&state, &view);
        assert!(problems.len() == 1 && problems[0].starts_with("broker 3 votes"), "{problems:?}");
        view.voters.pop();
        assert_eq!(absent_voters(&state, &view), Vec::<String>::new(), "broker 3 is no longer a voter");
    }
}
