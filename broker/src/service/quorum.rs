//! Who votes on the metadata, for an operator.

use super::{Broker, Context, Refusal, within};
use crate::{
    ids::{BrokerId, MetadataIndex},
    metadata::{Attendance, ClusterState, Handle, MembershipError, QuorumView, RollCall, Voter},
};

/// The quorum, and who follows it without a vote.
#[derive(Clone, Debug)]
pub struct QuorumDescription {
    /// As this broker knows it.
    pub view: QuorumView,
    /// Registered brokers without a vote.
    pub observers: Vec<BrokerId>,
    /// How far this broker is.
    pub index: MetadataIndex,
}

/// Why the voters stay what they were, or may have changed.
#[derive(Clone, Debug, thiserror::Error)]
pub enum VoterError {
    /// Turned away.
    #[error(transparent)]
    Refused(#[from] Refusal),
    /// It would have to be started first.
    #[error("broker {broker} is not registered: start it with the same --quorum first")]
    UnknownBroker {
        /// Which.
        broker: BrokerId,
    },
    /// It cannot be reached by others.
    #[error("broker {broker} has no internal address: start it with --listen-internal")]
    NoAddress {
        /// Which.
        broker: BrokerId,
    },
    /// What the quorum says.
    #[error("{0}")]
    Membership(String),
    /// Another broker leads the quorum.
    #[error("only the controller changes who votes: ask {}", leader.map_or("it once there is one".into(), |leader| format!("broker {leader}")))]
    NotController {
        /// Who leads.
        leader: Option<BrokerId>,
    },
    /// It may have been done.
    #[error("outcome unknown ({0}): look at the quorum before trying again")]
    Unknown(String),
}

impl Broker {
    /// The quorum as this broker sees it.
    ///
    /// # Errors
    /// The broker is shutting down.
    pub fn quorum(&self, context: &Context) -> Result<QuorumDescription, Refusal> {
        self.admission().admit(context)?;
        let view = self.quorum_view();
        let image = self.metadata().image();
        let votes = |broker: BrokerId| view.voters.iter().any(|voter| voter.broker == broker);
        let observers = image.brokers.keys().copied().filter(|broker| !votes(*broker)).collect();
        Ok(QuorumDescription { observers, index: image.index, view })
    }

    pub(super) fn quorum_view(&self) -> QuorumView {
        quorum_view(self.metadata())
    }

    /// The controller, as far as this broker knows.
    pub fn controller(&self) -> Option<BrokerId> {
        self.metadata().quorum().borrow().leader
    }

    /// Gives a broker a vote, or takes it. Only the controller can.
    ///
    /// # Errors
    /// See [`VoterError`].
    pub async fn change_voters(
        &self,
        context: &Context,
        broker: BrokerId,
        add: bool,
    ) -> Result<QuorumView, VoterError> {
        let patience = self.admission().admit(context)?;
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
        let unknown = || VoterError::Unknown("not done before the deadline".into());
        within(patience, change).await.ok_or_else(unknown)??;
        Ok(self.quorum_view())
    }

    fn voter_error(&self, error: MembershipError) -> VoterError {
        match error {
            MembershipError::NotLeader => VoterError::NotController { leader: self.controller() },
            MembershipError::Refused(reason) => VoterError::Membership(reason),
            MembershipError::Unknown(reason) => VoterError::Unknown(reason),
        }
    }
}

/// The quorum remembers where a voter joined it. People are told where it is.
pub(super) fn quorum_view(metadata: &Handle) -> QuorumView {
    let (mut view, image) = (metadata.quorum().borrow().clone(), metadata.image());
    for voter in &mut view.voters {
        let registered = image.broker(voter.broker).and_then(|record| record.endpoints.internal.clone());
        voter.address = registered.unwrap_or_else(|| std::mem::take(&mut voter.address));
    }
    view
}

/// Voters that are away, each with what to do. No partition may miss them, and the next voter that stops can take the majority
/// along. Every broker says it in the same words.
pub(super) fn absent_voters(image: &ClusterState, view: &QuorumView) -> Vec<String> {
    let is_away = |broker: &BrokerId| image.broker(*broker).is_some_and(|record| record.fenced);
    let away = view.voters.iter().map(|voter| voter.broker).filter(is_away);
    let problem = |broker: BrokerId| {
        format!(
            "broker {broker} votes on the metadata and is not running: start it before another voter stops, or give its vote to another broker (cairn cluster add-voter, then remove-voter {broker})"
        )
    };
    away.map(problem).collect()
}

/// The problems that a roll call by broker `own` found. [`absent_voters`] reports the voters that are fenced.
pub(super) fn roll_call_problems(own: BrokerId, image: &ClusterState, roll: &RollCall) -> Vec<String> {
    let no_quorum = (!roll.has_quorum()).then(|| {
        format!("broker {own} finds no leader of the metadata quorum that has a majority: if this lasts, check that most voters run and reach each other")
    });
    let is_unfenced = |broker: &BrokerId| image.broker(*broker).is_none_or(|record| !record.fenced);
    let silent = roll.with(Attendance::Silent).filter(is_unfenced).map(|broker| {
        format!("broker {broker} votes on the metadata and does not respond to broker {own}: start it, or check the network between them")
    });
    let without_vote = roll.with(Attendance::WithoutVote).map(|broker| {
        format!("broker {broker} has a new data directory and has not regained its vote: wait before you stop another voter")
    });
    no_quorum.into_iter().chain(silent).chain(without_vote).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::service::scene::{fence, three_brokers};

    #[test]
    fn a_voter_that_is_away_is_a_problem_whatever_it_holds() {
        let mut state = three_brokers();
        let voter = |broker| Voter { broker: BrokerId(broker), address: String::new() };
        let mut view = QuorumView { voters: [1, 2, 3].map(voter).into(), ..QuorumView::default() };
        assert_eq!(absent_voters(&state, &view), Vec::<String>::new());
        fence(&mut state, 3);
        let problems = absent_voters(&state, &view);
        assert!(problems.len() == 1 && problems[0].starts_with("broker 3 votes"), "{problems:?}");
        view.voters.pop();
        assert_eq!(absent_voters(&state, &view), Vec::<String>::new(), "the others do not need it");
    }
}
