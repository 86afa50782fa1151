//! Describes and changes the voters of the metadata quorum.

use crate::{
    Access, Admin, AdmissionError, Context, audit::Audit, status::quorum::quorum_view, with_timeout,
};
use cairn_access::Operation;
use cairn_base::ids::{BrokerId, MetadataIndex};
use cairn_quorum::{MembershipError, QuorumView, Voter};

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

impl Admin {
    /// The quorum as this broker sees it.
    ///
    /// # Errors
    /// The broker is shutting down.
    pub fn quorum(&self, context: &Context) -> Result<QuorumDescription, AdmissionError> {
        self.base.admission.admit(context, Access::cluster(Operation::Describe))?;
        let view = quorum_view(&self.metadata);
        let image = self.metadata.image();
        let is_voter = |broker: BrokerId| view.voters.iter().any(|voter| voter.broker == broker);
        let observers = image.brokers.keys().copied().filter(|broker| !is_voter(*broker)).collect();
        Ok(QuorumDescription { observers, index: image.index, view })
    }

    /// The controller, as far as this broker knows.
    pub fn controller(&self) -> Option<BrokerId> {
        self.metadata.quorum().borrow().leader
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
        let timeout = self.base.admission.admit(context, Access::cluster(Operation::Alter))?;
        let metadata = &self.metadata;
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
        Ok(quorum_view(&self.metadata))
    }

    fn voter_error(&self, error: MembershipError) -> VoterError {
        match error {
            MembershipError::NotLeader => VoterError::NotController { leader: self.controller() },
            MembershipError::Rejected(reason) => VoterError::Membership(reason),
            MembershipError::Unknown(reason) => VoterError::Unknown(reason),
        }
    }
}
