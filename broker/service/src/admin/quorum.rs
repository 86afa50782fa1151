//! Describes and changes the voters of the metadata quorum.

use super::audit::Audit;
use crate::service::Access;
use crate::service::{AdmissionError, Broker, Context, with_timeout};
use cairn_access::Operation;
use cairn_base::ids::{BrokerId, MetadataIndex};
use cairn_metadata::ClusterState;
use cairn_quorum::{Handle, MembershipError, QuorumHealth, QuorumView, Voter, VoterHealth};

/// The metadata quorum and its observers.
#[derive(Clone, Debug)]
pub struct QuorumDescription {
    /// This broker's view of the quorum.
    pub view: QuorumView,
    /// Registered brokers without a vote.
    pub observers: Vec<BrokerId>,
    /// The index of this broker's metadata image.
    pub index: MetadataIndex,
}

/// Why a change of voters failed or has an unknown outcome.
#[derive(Clone, Debug, thiserror::Error)]
pub enum VoterError {
    /// Admission control rejected the call.
    #[error(transparent)]
    Rejected(#[from] AdmissionError),
    /// The broker to add is not registered.
    #[error("broker {broker} is not registered: start it with the same --quorum first")]
    UnknownBroker {
        /// The broker to add.
        broker: BrokerId,
    },
    /// The broker to add has no internal address, so other brokers cannot reach it.
    #[error("broker {broker} has no internal address: start it with --listen-internal")]
    NoAddress {
        /// The broker to add.
        broker: BrokerId,
    },
    /// The quorum rejected the change.
    #[error("{0}")]
    Membership(String),
    /// Another broker leads the quorum.
    #[error("only the controller can change the voters: send the request to {}", leader.map_or("the controller once one is elected".into(), |leader| format!("broker {leader}")))]
    NotController {
        /// The quorum leader, if known.
        leader: Option<BrokerId>,
    },
    /// The change may or may not have taken effect.
    #[error("outcome unknown ({0}): check the quorum before retrying")]
    Unknown(String),
}

impl Broker {
    /// The quorum as this broker sees it.
    ///
    /// # Errors
    /// The broker is shutting down.
    pub fn quorum(&self, context: &Context) -> Result<QuorumDescription, AdmissionError> {
        self.admission().admit(context, Access::cluster(Operation::Describe))?;
        let view = self.quorum_view();
        let image = self.metadata().image();
        let is_voter = |broker: BrokerId| view.voters.iter().any(|voter| voter.broker == broker);
        let observers = image.brokers.keys().copied().filter(|broker| !is_voter(*broker)).collect();
        Ok(QuorumDescription { observers, index: image.index, view })
    }

    pub(in crate::service) fn quorum_view(&self) -> QuorumView {
        quorum_view(self.metadata())
    }

    /// The controller, as far as this broker knows.
    pub fn controller(&self) -> Option<BrokerId> {
        self.metadata().quorum().borrow().leader
    }

    /// Adds or removes a voter. Only the controller can do this.
    ///
    /// # Errors
    /// See [`VoterError`].
    pub async fn change_voters(
        &self,
        context: &Context,
        broker: BrokerId,
        add: bool,
    ) -> Result<QuorumView, VoterError> {
        let timeout = self.admission().admit(context, Access::cluster(Operation::Alter))?;
        let metadata = self.metadata();
        let change = async {
            if !add {
                return metadata.remove_voter(broker).await.map_err(|error| self.voter_error(error));
            }
            let image = metadata.image();
            let record = image.broker(broker).ok_or(VoterError::UnknownBroker { broker })?;
            let address = record.endpoints.internal.clone().ok_or(VoterError::NoAddress { broker })?;
            metadata.add_voter(Voter { broker, address }).await.map_err(|error| self.voter_error(error))
        };
        let unknown = || VoterError::Unknown("the request timed out".into());
        let audit = Audit::begin(if add { "add_voter" } else { "remove_voter" }).broker(broker);
        with_timeout(timeout, audit.run(change)).await.ok_or_else(unknown)??;
        Ok(self.quorum_view())
    }

    fn voter_error(&self, error: MembershipError) -> VoterError {
        match error {
            MembershipError::NotLeader => VoterError::NotController { leader: self.controller() },
            MembershipError::Rejected(reason) => VoterError::Membership(reason),
            MembershipError::Unknown(reason) => VoterError::Unknown(reason),
        }
    }
}

/// Returns the quorum view with each voter's currently registered address, not the one that it joined with.
pub(in crate::service) fn quorum_view(metadata: &Handle) -> QuorumView {
    let (mut view, image) = (metadata.quorum().borrow().clone(), metadata.image());
    for voter in &mut view.voters {
        let registered = image.broker(voter.broker).and_then(|record| record.endpoints.internal.clone());
        voter.address = registered.unwrap_or_else(|| std::mem::take(&mut voter.address));
    }
    view
}

/// Reports each fenced voter, with advice. Even if no partition is affected, stopping another voter can lose the
/// majority. Every broker uses the same text.
pub(in crate::service) fn absent_voters(image: &ClusterState, view: &QuorumView) -> Vec<String> {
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
pub(in crate::service) fn roll_call_problems(
    own_id: BrokerId,
    image: &ClusterState,
    roll: &QuorumHealth,
) -> Vec<String> {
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
    use crate::service::fixture::{fence, three_brokers};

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
