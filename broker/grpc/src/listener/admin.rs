//! The `Admin` service: topics and their configuration. Submodules handle reassignments, elections and voters.

mod balancer;
mod elections;
mod quorum;
mod reassignments;
mod telemetry;

use super::{
    Services,
    convert::{self, InvalidField, saturating_u32},
    error_code::{CodeAndMessage, ToErrorCode, success},
    service_macro::grpc_service,
};
use cairn_access::Operation;
use cairn_base::ids::{BrokerId, PartitionIndex};
use cairn_metadata::{LossEvent, PartitionRecord, Reason, Topic};
use cairn_proto::v1::{self, ErrorCode, admin_server::Admin};
use cairn_replication::PartitionStatus;
use cairn_service::{
    Access, AdmissionError, ConfigSource, Context, CreatedTopic, Deletion, DescribedConfig, DescribedTopic,
    NewTopic, TopicChange, TopicError,
};
use tonic::{Request, Response, Status};

grpc_service! {
    impl Admin for Services {
        fn create_topic(v1::CreateTopicRequest) -> v1::CreateTopicResponse;
        fn delete_topic(v1::DeleteTopicRequest) -> v1::DeleteTopicResponse;
        fn alter_topic(v1::AlterTopicRequest) -> v1::AlterTopicResponse;
        fn list_topics(v1::ListTopicsRequest) -> v1::ListTopicsResponse;
        fn describe_topic(v1::DescribeTopicRequest) -> v1::DescribeTopicResponse;
        fn delete_records(v1::DeleteRecordsRequest) -> v1::DeleteRecordsResponse;
        fn alter_reassignments(v1::AlterReassignmentsRequest) -> v1::AlterReassignmentsResponse;
        fn list_reassignments(v1::ListReassignmentsRequest) -> v1::ListReassignmentsResponse;
        fn drain_broker(v1::DrainBrokerRequest) -> v1::DrainBrokerResponse;
        fn demote_broker(v1::DemoteBrokerRequest) -> v1::DemoteBrokerResponse;
        fn remove_broker(v1::RemoveBrokerRequest) -> v1::RemoveBrokerResponse;
        fn elect_leaders(v1::ElectLeadersRequest) -> v1::ElectLeadersResponse;
        fn describe_quorum(v1::DescribeQuorumRequest) -> v1::DescribeQuorumResponse;
        fn add_voter(v1::AddVoterRequest) -> v1::ChangeVotersResponse;
        fn remove_voter(v1::RemoveVoterRequest) -> v1::ChangeVotersResponse;
    }
}

impl Services {
    async fn create_topic(
        &self,
        request: Request<v1::CreateTopicRequest>,
    ) -> Result<Response<v1::CreateTopicResponse>, Status> {
        let context = self.call_context(&request);
        let result = self.create(&context, request.into_inner()).await;
        Ok(Response::new(self.creation_response(&context, result)))
    }

    pub(super) fn creation_response(
        &self,
        context: &Context,
        result: Result<CreatedTopic, CodeAndMessage>,
    ) -> v1::CreateTopicResponse {
        match result {
            Ok(created) => v1::CreateTopicResponse {
                topic_id: created.topic.as_bytes().to_vec().into(),
                partitions: created.partitions,
                replication_factor: created.replication_factor,
                metadata_index: self.applied_index(context),
                ..v1::CreateTopicResponse::default()
            },
            Err((error, message)) => {
                v1::CreateTopicResponse { error, message, ..v1::CreateTopicResponse::default() }
            }
        }
    }

    async fn delete_topic(
        &self,
        request: Request<v1::DeleteTopicRequest>,
    ) -> Result<Response<v1::DeleteTopicResponse>, Status> {
        let context = self.call_context(&request);
        let outcome = self.broker.admin().delete_topic(&context, &request.get_ref().name).await;
        let (error, message) = outcome.map_or_else(|error| error.code_and_message(), |()| success());
        Ok(Response::new(v1::DeleteTopicResponse { error, message }))
    }

    async fn alter_topic(
        &self,
        request: Request<v1::AlterTopicRequest>,
    ) -> Result<Response<v1::AlterTopicResponse>, Status> {
        let context = self.call_context(&request);
        let response = match self.alter(&context, request.into_inner()).await {
            Ok(()) => {
                let metadata_index = self.applied_index(&context);
                v1::AlterTopicResponse { metadata_index, ..v1::AlterTopicResponse::default() }
            }
            Err((error, message)) => {
                v1::AlterTopicResponse { error, message, ..v1::AlterTopicResponse::default() }
            }
        };
        Ok(Response::new(response))
    }

    async fn list_topics(
        &self,
        request: Request<v1::ListTopicsRequest>,
    ) -> Result<Response<v1::ListTopicsResponse>, Status> {
        let context = self.call_context(&request);
        let v1::ListTopicsRequest { after, limit } = request.into_inner();
        let (topics, more) = self
            .broker
            .admin()
            .list_topics(&context, &after, limit)
            .map_err(|error| Status::unavailable(error.to_string()))?;
        let topics = topics.iter().map(|topic| summary(topic)).collect();
        Ok(Response::new(v1::ListTopicsResponse { topics, more }))
    }

    async fn describe_topic(
        &self,
        request: Request<v1::DescribeTopicRequest>,
    ) -> Result<Response<v1::DescribeTopicResponse>, Status> {
        let context = self.call_context(&request);
        let response = match self.broker.admin().describe_topic(&context, &request.get_ref().name).await {
            Ok(described) => {
                let permissions = self.broker.security().permissions(&context.principal);
                let may_see_configs =
                    permissions.allows(Access::topic(Operation::DescribeConfigs, &described.topic.name));
                description(
                    &described,
                    &if may_see_configs {
                        self.broker.admin().topic_configs(&described.topic)
                    } else {
                        Vec::new()
                    },
                )
            }
            Err(error) => {
                let (error, message) = error.code_and_message();
                v1::DescribeTopicResponse { error, message, ..v1::DescribeTopicResponse::default() }
            }
        };
        Ok(Response::new(response))
    }

    async fn delete_records(
        &self,
        request: Request<v1::DeleteRecordsRequest>,
    ) -> Result<Response<v1::DeleteRecordsResponse>, Status> {
        let context = self.call_context(&request);
        let response = match self.delete(&context, &request.into_inner()).await {
            Ok(log_start_offset) => {
                v1::DeleteRecordsResponse { log_start_offset, ..v1::DeleteRecordsResponse::default() }
            }
            Err((error, message)) => v1::DeleteRecordsResponse { error, message, log_start_offset: -1 },
        };
        Ok(Response::new(response))
    }

    async fn alter_reassignments(
        &self,
        request: Request<v1::AlterReassignmentsRequest>,
    ) -> Result<Response<v1::AlterReassignmentsResponse>, Status> {
        let context = self.call_context(&request);
        Ok(Response::new(self.reassign(&context, request.into_inner()).await))
    }

    async fn list_reassignments(
        &self,
        request: Request<v1::ListReassignmentsRequest>,
    ) -> Result<Response<v1::ListReassignmentsResponse>, Status> {
        let context = self.call_context(&request);
        Ok(Response::new(self.reassignments(&context, &request.get_ref().topic)))
    }

    async fn drain_broker(
        &self,
        request: Request<v1::DrainBrokerRequest>,
    ) -> Result<Response<v1::DrainBrokerResponse>, Status> {
        let context = self.call_context(&request);
        Ok(Response::new(self.drain(&context, request.get_ref()).await))
    }

    async fn demote_broker(
        &self,
        request: Request<v1::DemoteBrokerRequest>,
    ) -> Result<Response<v1::DemoteBrokerResponse>, Status> {
        let context = self.call_context(&request);
        let v1::DemoteBrokerRequest { broker_id, cancel } = *request.get_ref();
        let changed = self.broker.admin().demote(&context, BrokerId(broker_id), !cancel).await;
        let (error, message) = changed.map_or_else(|error| error.code_and_message(), |()| success());
        Ok(Response::new(v1::DemoteBrokerResponse { error, message }))
    }

    async fn remove_broker(
        &self,
        request: Request<v1::RemoveBrokerRequest>,
    ) -> Result<Response<v1::RemoveBrokerResponse>, Status> {
        let context = self.call_context(&request);
        let removed =
            self.broker.admin().remove_broker(&context, BrokerId(request.get_ref().broker_id)).await;
        let (error, message) = removed.map_or_else(|error| error.code_and_message(), |()| success());
        Ok(Response::new(v1::RemoveBrokerResponse { error, message }))
    }

    async fn elect_leaders(
        &self,
        request: Request<v1::ElectLeadersRequest>,
    ) -> Result<Response<v1::ElectLeadersResponse>, Status> {
        let context = self.call_context(&request);
        Ok(Response::new(self.elect(&context, request.into_inner()).await))
    }

    async fn describe_quorum(
        &self,
        request: Request<v1::DescribeQuorumRequest>,
    ) -> Result<Response<v1::DescribeQuorumResponse>, Status> {
        let context = self.call_context(&request);
        Ok(Response::new(self.quorum_description(&context)))
    }

    async fn add_voter(
        &self,
        request: Request<v1::AddVoterRequest>,
    ) -> Result<Response<v1::ChangeVotersResponse>, Status> {
        let context = self.call_context(&request);
        Ok(Response::new(self.change_voters(&context, request.get_ref().broker_id, true).await))
    }

    async fn remove_voter(
        &self,
        request: Request<v1::RemoveVoterRequest>,
    ) -> Result<Response<v1::ChangeVotersResponse>, Status> {
        let context = self.call_context(&request);
        Ok(Response::new(self.change_voters(&context, request.get_ref().broker_id, false).await))
    }
}

impl Services {
    async fn create(
        &self,
        context: &Context,
        request: v1::CreateTopicRequest,
    ) -> Result<CreatedTopic, CodeAndMessage> {
        let new = new_topic(request)?;
        self.broker.admin().create_topic(context, new).await.map_err(|error| error.code_and_message())
    }

    /// The index of this broker's published image, which includes the change that it has just made.
    pub(super) fn applied_index(&self, context: &Context) -> u64 {
        self.broker.view(context).map_or(0, |view| view.index().get())
    }

    async fn alter(&self, context: &Context, request: v1::AlterTopicRequest) -> Result<(), CodeAndMessage> {
        let change = topic_change(request)?;
        self.broker
            .admin()
            .alter_topic(context, change)
            .await
            .map(drop)
            .map_err(|error| error.code_and_message())
    }

    async fn delete(
        &self,
        context: &Context,
        request: &v1::DeleteRecordsRequest,
    ) -> Result<i64, CodeAndMessage> {
        let before = match request.before_offset {
            -1 => Ok(None),
            given => convert::offset("before_offset", given).map(Some),
        };
        let before = before.map_err(|error: InvalidField| {
            (ErrorCode::InvalidRequest.into(), format!("{error}, or -1 for the high watermark"))
        })?;
        let partition = PartitionIndex(request.partition);
        let deletion = Deletion { topic: request.name.clone(), partition, before };
        let outcomes = self.broker.partitions().delete_records(context, vec![deletion]).await;
        let outcome = outcomes.map_err(|rejection| rejection.code_and_message())?.pop();
        let outcome =
            outcome.unwrap_or_else(|| Err(TopicError::Rejected(AdmissionError::ShuttingDown).into()));
        outcome.map(|start| start.get()).map_err(|error| error.code_and_message())
    }
}

pub(super) fn new_topic(request: v1::CreateTopicRequest) -> Result<NewTopic, CodeAndMessage> {
    let count = |field, value, code: ErrorCode| {
        convert::count(field, value).map_err(|error| (code.into(), error.to_string()))
    };
    Ok(NewTopic {
        partitions: count("partitions", request.partitions, ErrorCode::InvalidPartitions)?,
        replication_factor: count(
            "replication_factor",
            request.replication_factor,
            ErrorCode::InvalidReplicationFactor,
        )?,
        assignment: Vec::new(),
        name: request.name,
        configs: request.configs.into_iter().collect(),
        validate_only: request.validate_only,
    })
}

pub(super) fn topic_change(request: v1::AlterTopicRequest) -> Result<TopicChange, CodeAndMessage> {
    let partitions = match request.partitions {
        0 => None,
        given => Some(u32::try_from(given).map_err(|_negative| {
            let error = convert::invalid("partitions", given, "0 (unchanged) or the new total, at least 1");
            (ErrorCode::InvalidPartitions.into(), error.to_string())
        })?),
    };
    let set = request.set.into_iter().collect();
    let v1::AlterTopicRequest { name, reset, .. } = request;
    // Only `ChangeSettings` has a field for consent.
    let consent = cairn_service::Consent::Withheld;
    Ok(TopicChange { name, partitions, assignment: Vec::new(), set, reset, consent, validate_only: false })
}

fn summary(topic: &Topic) -> v1::TopicSummary {
    v1::TopicSummary {
        name: topic.name.clone(),
        topic_id: topic.id.as_bytes().to_vec().into(),
        partitions: saturating_u32(topic.partitions.len()),
        replication_factor: topic.replication_factor,
        internal: topic.internal,
    }
}

pub(super) fn description(
    described: &DescribedTopic,
    configs: &[DescribedConfig],
) -> v1::DescribeTopicResponse {
    let numbered = described.topic.numbered().zip(described.partitions.iter().zip(&described.reasons));
    v1::DescribeTopicResponse {
        error: ErrorCode::None.into(),
        message: String::new(),
        topic: Some(summary(&described.topic)),
        configs: configs.iter().map(config).collect(),
        partitions: numbered
            .map(|((index, record), (status, reasons))| partition(index, record, status.as_ref(), reasons))
            .collect(),
    }
}

fn config(described: &DescribedConfig) -> v1::ConfigEntry {
    let source = match described.source() {
        ConfigSource::Topic | ConfigSource::Group | ConfigSource::BrokerAtRunTime => v1::ConfigSource::Topic,
        ConfigSource::Cluster | ConfigSource::Broker => v1::ConfigSource::Broker,
        ConfigSource::Default => v1::ConfigSource::Default,
    };
    v1::ConfigEntry {
        name: described.name.to_owned(),
        value: described.value().to_owned(),
        default_value: described.default_value().to_owned(),
        source: source.into(),
        documentation: described.documentation.to_owned(),
    }
}

fn partition(
    index: PartitionIndex,
    record: &PartitionRecord,
    status: Option<&PartitionStatus>,
    reasons: &[Reason],
) -> v1::PartitionDescription {
    let mut problems: Vec<String> =
        reasons.iter().map(|reason| format!("{reason}. {}", reason.advice())).collect();
    problems.extend(status.into_iter().flat_map(|status| status.problems.iter().cloned()));
    let numbers = |set: &cairn_metadata::BrokerSet| set.iter().map(BrokerId::get).collect();
    v1::PartitionDescription {
        partition: index.get(),
        leader: convert::leader(record),
        leader_epoch: record.leader_epoch.get(),
        partition_epoch: record.partition_epoch.get(),
        replicas: numbers(&record.replicas),
        isr: numbers(&record.isr),
        elr: numbers(&record.elr),
        log_start_offset: status.map_or(-1, |status| status.log_start.get()),
        high_watermark: status.map_or(-1, |status| status.high_watermark.get()),
        log_end_offset: status.map_or(-1, |status| status.log_end.get()),
        size_bytes: status.map_or(0, |status| status.size_bytes),
        problems,
        adding: numbers(&record.adding),
        removing: numbers(&record.removing),
        loss_events: record.loss_events.iter().map(loss_event).collect(),
        blocked_by_store: Some(
            reasons.iter().any(|reason| matches!(reason, Reason::WaitingForStore | Reason::BackupDiverged)),
        ),
    }
}

fn loss_event(event: &LossEvent) -> v1::LossEvent {
    v1::LossEvent {
        leader_epoch: event.leader_epoch.get(),
        replica: event.replica.get(),
        cause: event.cause.to_string(),
    }
}
