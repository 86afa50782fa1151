//! Handles leader elections that an operator requests.

use crate::listener::{
    Services,
    cluster::broker_id_or_unknown,
    convert::invalid,
    error_code::{ToErrorCode, success},
};
use cairn_base::ids::{BrokerId, PartitionEpoch, PartitionIndex};
use cairn_proto::v1::{self, ErrorCode};
use cairn_service::{Context, ElectionError, UncleanElection};

impl ToErrorCode for ElectionError {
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
        let reject = |(error, message)| v1::ElectLeadersResponse { error, message, outcomes: Vec::new() };
        let outcomes = match v1::Election::try_from(request.election) {
            Ok(v1::Election::Preferred) => {
                let named = |entry: v1::PartitionElection| (entry.topic, PartitionIndex(entry.partition));
                let partitions = request.partitions.into_iter().map(named).collect();
                match self.broker.admin().elect_preferred(context, partitions).await {
                    Ok(outcomes) => outcomes
                        .into_iter()
                        .map(|((topic, partition), outcome)| encode_outcome(topic, partition, outcome))
                        .collect(),
                    Err(rejection) => return reject(rejection.code_and_message()),
                }
            }
            Ok(v1::Election::Unclean) => {
                let mut outcomes = Vec::with_capacity(request.partitions.len());
                for entry in request.partitions {
                    outcomes.push(self.elect_unclean(context, entry).await);
                }
                outcomes
            }
            Err(_) => {
                return reject(
                    invalid("election", request.election, "0 (preferred) or 1 (unclean)").code_and_message(),
                );
            }
        };
        let (error, message) = success();
        v1::ElectLeadersResponse { error, message, outcomes }
    }

    async fn elect_unclean(&self, context: &Context, request: v1::PartitionElection) -> v1::ElectionOutcome {
        let election = UncleanElection {
            topic: request.topic.clone(),
            partition: PartitionIndex(request.partition),
            replica: BrokerId(request.replica),
            partition_epoch: PartitionEpoch(request.partition_epoch),
            accept_data_loss: request.accept_data_loss,
        };
        let outcome = self.broker.admin().elect_unclean(context, &election).await;
        encode_outcome(election.topic, election.partition, outcome)
    }
}

fn encode_outcome(
    topic: String,
    partition: PartitionIndex,
    outcome: Result<BrokerId, ElectionError>,
) -> v1::ElectionOutcome {
    let ((error, message), leader) = match outcome {
        Ok(leader) => (success(), Some(leader)),
        Err(failure) => (failure.code_and_message(), None),
    };
    v1::ElectionOutcome {
        topic,
        partition: partition.get(),
        error,
        message,
        leader: broker_id_or_unknown(leader),
    }
}
