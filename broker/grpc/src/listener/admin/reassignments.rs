//! Handles requests to start, cancel and list partition reassignments, and to drain brokers.

use crate::listener::{
    Services,
    error_code::{ToErrorCode as _, success},
};
use cairn_base::ids::{BrokerId, PartitionIndex};
use cairn_metadata::{BrokerSet, Reason};
use cairn_proto::v1::{self, ErrorCode};
use cairn_service::{Context, DrainProgress, Placement, Reassignment, TopicError};
use std::sync::Arc;

pub(super) fn broker_ids(brokers: &BrokerSet) -> Vec<u32> {
    brokers.iter().map(BrokerId::get).collect()
}

impl Services {
    pub(super) async fn reassign(
        &self,
        context: &Context,
        request: v1::AlterReassignmentsRequest,
    ) -> v1::AlterReassignmentsResponse {
        let v1::AlterReassignmentsRequest { reassignments, brokers, replication_factor } = request;
        let candidates: Arc<[BrokerId]> = brokers.into_iter().map(BrokerId).collect();
        let parse = |entry: &v1::Reassignment| Reassignment {
            topic: entry.topic.clone(),
            partition: PartitionIndex(entry.partition),
            to: match (entry.cancel, entry.replicas.is_empty()) {
                (true, _) => Placement::Cancel,
                (false, true) => {
                    Placement::Automatic { candidates: Arc::clone(&candidates), replication_factor }
                }
                (false, false) => Placement::Explicit(entry.replicas.iter().copied().map(BrokerId).collect()),
            },
        };
        let requests = reassignments.iter().map(parse).collect();
        let outcomes = match self.broker.admin().reassign(context, requests).await {
            Ok(outcomes) => outcomes,
            Err(rejection) => {
                let (error, message) = rejection.code_and_message();
                return v1::AlterReassignmentsResponse { error, message, outcomes: Vec::new() };
            }
        };
        let encode = |(entry, outcome): (v1::Reassignment, Result<BrokerSet, TopicError>)| {
            let ((error, message), replicas) = match outcome {
                Ok(replicas) => (success(), broker_ids(&replicas)),
                Err(failure) => (failure.code_and_message(), Vec::new()),
            };
            let topic = entry.topic;
            let partition = entry.partition;
            v1::ReassignmentOutcome { topic, partition, error, message, replicas }
        };
        let (error, message) = success();
        let outcomes = reassignments.into_iter().zip(outcomes).map(encode).collect();
        v1::AlterReassignmentsResponse { error, message, outcomes }
    }

    pub(super) fn reassignments(&self, context: &Context, topic: &str) -> v1::ListReassignmentsResponse {
        let moving = match self.broker.admin().reassignments(context, topic) {
            Ok(moving) => moving,
            Err(failure) => {
                let (error, message) = failure.code_and_message();
                return v1::ListReassignmentsResponse { error, message, reassignments: Vec::new() };
            }
        };
        let ongoing = moving.into_iter().map(|(topic, partition, record)| v1::OngoingReassignment {
            topic,
            partition: partition.get(),
            replicas: broker_ids(&record.replicas),
            adding: broker_ids(&record.adding),
            removing: broker_ids(&record.removing),
            isr: broker_ids(&record.isr),
        });
        let (error, message) = success();
        v1::ListReassignmentsResponse { error, message, reassignments: ongoing.collect() }
    }

    pub(super) async fn drain(
        &self,
        context: &Context,
        request: &v1::DrainBrokerRequest,
    ) -> v1::DrainBrokerResponse {
        let v1::DrainBrokerRequest { broker_id, cancel } = *request;
        match self.broker.admin().drain(context, BrokerId(broker_id), !cancel).await {
            Ok(progress) => drain_response(progress),
            Err(failure) => {
                let (error, message) = failure.code_and_message();
                v1::DrainBrokerResponse { error, message, ..v1::DrainBrokerResponse::default() }
            }
        }
    }
}

fn drain_response(progress: DrainProgress) -> v1::DrainBrokerResponse {
    const REJECTED: &str = "the drain did not start";
    let DrainProgress { remaining, stuck, reasons, is_rejected } = progress;
    let outcome = |(topic, partition, reason): (String, PartitionIndex, Reason)| v1::ReassignmentOutcome {
        topic,
        partition: partition.get(),
        error: match reason {
            Reason::NoDrainTarget { .. } => ErrorCode::InvalidReplicationFactor,
            _ => ErrorCode::NotEnoughReplicas,
        }
        .into(),
        message: match reason {
            Reason::NoDrainTarget { .. } if is_rejected => format!(
                "{REJECTED}: no other broker can take its replica. Add or start a broker, free disk space, or lower the topic's replication factor. To keep a slow broker from delaying writes instead, run: cairn cluster demote BROKER"
            ),
            _ if is_rejected => format!("{REJECTED}: {reason}. {}", reason.advice()),
            _ => format!("{reason}. {}", reason.advice()),
        },
        replicas: Vec::new(),
    };
    let (error, no_message) = success();
    let message = if is_rejected { REJECTED.into() } else { no_message };
    let refused = reasons.into_iter().map(outcome).collect();
    v1::DrainBrokerResponse { error, message, moving: remaining, refused, stuck }
}
