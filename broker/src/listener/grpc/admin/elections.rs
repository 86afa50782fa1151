//! Handles leader elections that an operator requests.

use crate::{
    listener::grpc::{
        Services,
        cluster::known,
        convert::invalid,
        error_code::{Coded, success},
    },
    service::{Context, ElectionError, LossyElection, NamedPartition},
};
use cairn_base::ids::{BrokerId, PartitionEpoch, PartitionIndex};
use cairn_proto::v1::{self, ErrorCode};

impl Coded for ElectionError {
    fn code(&self) -> ErrorCode {
        match self {
            Self::Topic(error) => error.code(),
            // The requested state already holds.
            Self::NotNeeded => ErrorCode::None,
            Self::PreferredNotAvailable { .. } => ErrorCode::NotEnoughReplicas,
        }
    }
}

impl Services {
    pub(super) async fn elect(
        &self,
        context: &Context,
        request: v1::ElectLeadersRequest,
    ) -> v1::ElectLeadersResponse {
        let refused = |(error, message)| v1::ElectLeadersResponse { error, message, outcomes: Vec::new() };
        let outcomes = match v1::Election::try_from(request.election) {
            Ok(v1::Election::Preferred) => {
                let named = |one: v1::PartitionElection| (one.topic, PartitionIndex(one.partition));
                let partitions = request.partitions.into_iter().map(named).collect();
                match self.broker.elect_preferred(context, partitions).await {
                    Ok(outcomes) => outcomes.into_iter().map(told).collect(),
                    Err(refusal) => return refused(refusal.parts()),
                }
            }
            Ok(v1::Election::Unclean) => {
                let mut outcomes = Vec::with_capacity(request.partitions.len());
                for one in request.partitions {
                    outcomes.push(self.elect_lossy(context, one).await);
                }
                outcomes
            }
            Err(_) => {
                return refused(
                    invalid("election", request.election, "0 (preferred) or 1 (unclean)").parts(),
                );
            }
        };
        let (error, message) = success();
        v1::ElectLeadersResponse { error, message, outcomes }
    }

    async fn elect_lossy(&self, context: &Context, wanted: v1::PartitionElection) -> v1::ElectionOutcome {
        let election = LossyElection {
            topic: wanted.topic.clone(),
            partition: PartitionIndex(wanted.partition),
            replica: BrokerId(wanted.replica),
            partition_epoch: PartitionEpoch(wanted.partition_epoch),
            accept_data_loss: wanted.accept_data_loss,
        };
        let outcome = self.broker.elect_lossy(context, &election).await;
        told(((election.topic, election.partition), outcome))
    }
}

fn told(
    ((topic, partition), outcome): (NamedPartition, Result<BrokerId, ElectionError>),
) -> v1::ElectionOutcome {
    let ((error, message), leader) = match outcome {
        Ok(leader) => (success(), Some(leader)),
        Err(refused) => (refused.parts(), None),
    };
    v1::ElectionOutcome { topic, partition: partition.get(), error, message, leader: known(leader) }
}
