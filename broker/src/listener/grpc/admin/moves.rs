//! Handles requests to start, cancel and list partition reassignments, and to drain brokers.

use crate::{
    listener::grpc::{
        Services,
        error_code::{Coded as _, success},
    },
    service::{Context, Move, Placement, TopicError},
};
use cairn_base::ids::{BrokerId, PartitionIndex};
use cairn_metadata::{BrokerSet, Reason};
use cairn_proto::v1::{self, ErrorCode};
use std::sync::Arc;

pub(super) fn numbers(brokers: &BrokerSet) -> Vec<u32> {
    brokers.iter().map(BrokerId::get).collect()
}

impl Services {
    pub(super) async fn reassign(
        &self,
        context: &Context,
        request: v1::AlterReassignmentsRequest,
    ) -> v1::AlterReassignmentsResponse {
        let v1::AlterReassignmentsRequest { reassignments, brokers, replication_factor } = request;
        let among: Arc<[BrokerId]> = brokers.into_iter().map(BrokerId).collect();
        let wanted = |one: &v1::Reassignment| Move {
            topic: one.topic.clone(),
            partition: PartitionIndex(one.partition),
            to: match (one.cancel, one.replicas.is_empty()) {
                (true, _) => Placement::AsBefore,
                (false, true) => Placement::Chosen { among: Arc::clone(&among), replication_factor },
                (false, false) => Placement::On(one.replicas.iter().copied().map(BrokerId).collect()),
            },
        };
        let moves = reassignments.iter().map(wanted).collect();
        let outcomes = match self.broker.reassign(context, moves).await {
            Ok(outcomes) => outcomes,
            Err(refusal) => {
                let (error, message) = refusal.parts();
                return v1::AlterReassignmentsResponse { error, message, outcomes: Vec::new() };
            }
        };
        let told = |(one, outcome): (v1::Reassignment, Result<BrokerSet, TopicError>)| {
            let ((error, message), replicas) = match outcome {
                Ok(replicas) => (success(), numbers(&replicas)),
                Err(refused) => (refused.parts(), Vec::new()),
            };
            let (topic, partition) = (one.topic, one.partition);
            v1::ReassignmentOutcome { topic, partition, error, message, replicas }
        };
        let (error, message) = success();
        let outcomes = reassignments.into_iter().zip(outcomes).map(told).collect();
        v1::AlterReassignmentsResponse { error, message, outcomes }
    }

    pub(super) fn reassignments(&self, context: &Context, topic: &str) -> v1::ListReassignmentsResponse {
        let moving = match self.broker.reassignments(context, topic) {
            Ok(moving) => moving,
            Err(refused) => {
                let (error, message) = refused.parts();
                return v1::ListReassignmentsResponse { error, message, reassignments: Vec::new() };
            }
        };
        let told = moving.into_iter().map(|(topic, partition, record)| v1::OngoingReassignment {
            topic,
            partition: partition.get(),
            replicas: numbers(&record.replicas),
            adding: numbers(&record.adding),
            removing: numbers(&record.removing),
            isr: numbers(&record.isr),
        });
        let (error, message) = success();
        v1::ListReassignmentsResponse { error, message, reassignments: told.collect() }
    }

    pub(super) async fn drain(
        &self,
        context: &Context,
        request: &v1::DrainBrokerRequest,
    ) -> v1::DrainBrokerResponse {
        let v1::DrainBrokerRequest { broker_id, cancel } = *request;
        let stuck = |(topic, partition, reason): (String, PartitionIndex, Reason)| v1::ReassignmentOutcome {
            topic,
            partition: partition.get(),
            error: match reason {
                Reason::NowhereToGo { .. } => ErrorCode::InvalidReplicationFactor,
                _ => ErrorCode::NotEnoughReplicas,
            }
            .into(),
            message: format!("{reason}. {}", reason.advice()),
            replicas: Vec::new(),
        };
        match self.broker.drain(context, BrokerId(broker_id), !cancel).await {
            Ok(progress) => {
                let (error, message) = success();
                let refused = progress.reasons.into_iter().map(stuck).collect();
                let (moving, stuck) = (progress.held, progress.stuck);
                v1::DrainBrokerResponse { error, message, moving, refused, stuck }
            }
            Err(refused) => {
                let (error, message) = refused.parts();
                v1::DrainBrokerResponse { error, message, ..v1::DrainBrokerResponse::default() }
            }
        }
    }
}
