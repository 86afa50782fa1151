//! The `Cluster` service: streams routing updates and reports the cluster's status.

use super::{
    Services,
    call::{context_of, rejection_status, shutting_down, while_logged_in},
    convert::{self, saturating_u32},
    error_code::ToErrorCode,
    service_macro::grpc_service,
};
use cairn_access::Operation;
use cairn_base::{
    ids::{BrokerId, MetadataIndex, PartitionIndex},
    levels::FeatureLevel,
};
use cairn_metadata::{BrokerRecord, ClusterState, Demotion, Reason, Topic};
use cairn_proto::{
    CHECK_QUORUM_HEADER,
    v1::{self, cluster_server::Cluster},
};
use cairn_quorum::{QuorumLoss, QuorumView, Voter};
use cairn_service::{
    Access, AdmissionError, ClusterStatus, DirectoryUsage, MetadataUpdate, Principal, Security, WatchSession,
};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Request, Response, Status};

type ToClient = mpsc::Sender<Result<v1::WatchResponse, Status>>;

type WatchStream = ReceiverStream<Result<v1::WatchResponse, Status>>;

grpc_service! {
    impl Cluster for Services {
        type WatchStream = WatchStream;
        fn watch(v1::WatchRequest) -> WatchStream;
        fn status(v1::StatusRequest) -> v1::StatusResponse;
    }
}

impl Services {
    async fn watch(&self, request: Request<v1::WatchRequest>) -> Result<Response<WatchStream>, Status> {
        let context = context_of(request.extensions());
        let v1::WatchRequest { topics, cluster_id: seen_cluster, seen_index } = request.into_inner();
        // Ignore an index that the client saw from another cluster at this address.
        let view = self.broker.view(&context).map_err(|rejection| rejection_status(&rejection))?;
        let seen = if seen_cluster == view.cluster_id() { seen_index } else { 0 };
        let session = self.broker.reports().watch(&context, topics, MetadataIndex(seen));
        let session = session.map_err(|rejection| match rejection {
            // The client then watches all topics.
            AdmissionError::LimitExceeded { .. } => Status::out_of_range(rejection.to_string()),
            _ => rejection_status(&rejection),
        })?;
        let (to_client, responses) = mpsc::channel(1);
        let services = self.clone();
        self.streams.spawn(async move {
            let push = push_updates(&services, session, context.principal.listener_name(), &to_client);
            if let Err(status) = while_logged_in(&services.broker, &context, push).await {
                // The send fails only if the client has disconnected.
                let _ = to_client.send(Err(status)).await;
            }
        });
        Ok(Response::new(ReceiverStream::new(responses)))
    }

    async fn status(
        &self,
        request: Request<v1::StatusRequest>,
    ) -> Result<Response<v1::StatusResponse>, Status> {
        let context = self.call_context(&request);
        let status = match request.metadata().contains_key(CHECK_QUORUM_HEADER) {
            true => self.broker.reports().checked_status(&context).await,
            false => self.broker.reports().status(&context).await,
        };
        let mut response = match status {
            Ok(status) => status_response(
                self.broker.id(),
                self.broker.level_limit(),
                status,
                self.broker.security(),
                &context.principal,
            ),
            Err(error) => {
                let (error, message) = error.code_and_message();
                v1::StatusResponse { error, message, controller: -1, ..v1::StatusResponse::default() }
            }
        };
        let own = response.brokers.iter_mut().find(|broker| broker.broker_id == self.broker.id().get());
        if let Some((own, url)) = own.zip(self.console_url.as_deref()) {
            url.clone_into(&mut own.console_url);
        }
        Ok(Response::new(response))
    }
}

async fn push_updates(
    services: &Services,
    mut session: WatchSession,
    listener: &str,
    to_client: &ToClient,
) -> Result<(), Status> {
    let draining = services.broker.admission().draining().clone();
    loop {
        let update = tokio::select! {
            biased;
            () = draining.cancelled() => return Err(shutting_down()),
            () = to_client.closed() => return Ok(()),
            update = session.next() => update,
        };
        let Some(update) = update else { return Err(shutting_down()) };
        if to_client.send(Ok(response(update, listener))).await.is_err() {
            return Ok(());
        }
    }
}

fn response(update: MetadataUpdate, listener: &str) -> v1::WatchResponse {
    v1::WatchResponse {
        metadata_index: update.image.index.get(),
        cluster_id: cluster_id(&update.image),
        brokers: update.brokers.iter().map(|(id, record)| endpoint(*id, record, listener)).collect(),
        topics: update.topics.iter().map(|topic| routing(topic)).collect(),
        missing: update.missing,
        denied: update.denied.into_iter().collect(),
    }
}

fn cluster_id(image: &ClusterState) -> String {
    image.cluster.map(|cluster| cluster.to_string()).unwrap_or_default()
}

fn endpoint(id: BrokerId, record: &BrokerRecord, listener: &str) -> v1::BrokerEndpoint {
    v1::BrokerEndpoint {
        broker_id: id.get(),
        grpc_address: record.endpoints.grpc_at(listener).unwrap_or_default().to_owned(),
        kafka_address: record.endpoints.kafka_at(listener).unwrap_or_default().to_owned(),
        rack: record.rack.clone().unwrap_or_default(),
        fenced: record.fenced,
        shutting_down: record.shutting_down,
    }
}

pub(super) fn routing(topic: &Topic) -> v1::TopicRouting {
    let partition = |(index, record): (cairn_base::ids::PartitionIndex, &cairn_metadata::PartitionRecord)| {
        v1::PartitionRouting {
            partition: index.get(),
            leader: convert::leader(record),
            leader_epoch: record.leader_epoch.get(),
            isr: record.isr.iter().map(BrokerId::get).collect(),
        }
    };
    v1::TopicRouting {
        name: topic.name.clone(),
        topic_id: topic.id.as_bytes().to_vec().into(),
        partitions: topic.numbered().map(partition).collect(),
        max_message_bytes: saturating_u32(topic.batch_bytes_max()),
    }
}

/// Builds the status response for one caller. Every client calls `Status` to connect, so one that may not describe the cluster
/// still receives the cluster id and the brokers' addresses.
pub(super) fn status_response(
    own_id: BrokerId,
    level_limit: FeatureLevel,
    status: ClusterStatus,
    security: &Security,
    principal: &Principal,
) -> v1::StatusResponse {
    let full = full_status(own_id, level_limit, status, principal.listener_name());
    if security.permissions(principal).allows(Access::cluster(Operation::Describe)) {
        return full;
    }
    let brokers = full.brokers.into_iter().map(|broker| {
        let v1::BrokerStatus { broker_id, grpc_address, kafka_address, fenced, shutting_down, rack, .. } =
            broker;
        v1::BrokerStatus {
            broker_id,
            grpc_address,
            kafka_address,
            fenced,
            shutting_down,
            rack,
            ..v1::BrokerStatus::default()
        }
    });
    let problem = format!(
        "not authorized: {} needs the operation describe on the cluster to see its status",
        principal.name()
    );
    v1::StatusResponse {
        cluster_id: full.cluster_id,
        controller: -1,
        // Every client must be able to tell whether this broker's metadata is current.
        metadata_index: full.metadata_index,
        quorum_loss: (full.quorum_loss.is_some() || full.controller < 0).then(v1::QuorumLoss::default),
        // A client that stores a function must know which formats it may write.
        feature_level: full.feature_level,
        brokers: brokers.collect(),
        problems: vec![problem],
        ..Default::default()
    }
}

/// `own_id` is the responding broker, which knows only its own disk's state.
fn full_status(
    own_id: BrokerId,
    level_limit: FeatureLevel,
    status: ClusterStatus,
    listener: &str,
) -> v1::StatusResponse {
    let image = &status.image;
    let partitions = &status.partitions;
    let brokers = image.brokers.iter().map(|(id, record)| {
        let mut broker = v1::BrokerStatus {
            broker_id: id.get(),
            broker_epoch: record.epoch.get(),
            grpc_address: record.endpoints.grpc_at(listener).unwrap_or_default().to_owned(),
            kafka_address: record.endpoints.kafka_at(listener).unwrap_or_default().to_owned(),
            fenced: record.fenced,
            shutting_down: record.shutting_down,
            rack: record.rack.clone().unwrap_or_default(),
            draining: record.retiring,
            demotion: demotion(record).into(),
            standby_replicas: partitions.standby.get(id).copied().unwrap_or_default(),
            ..v1::BrokerStatus::default()
        };
        (broker.leads, broker.replicas) = partitions.hosted.get(id).copied().unwrap_or_default();
        if *id == own_id {
            env!("CARGO_PKG_VERSION").clone_into(&mut broker.version);
            broker.uptime_ms = status.uptime_ms;
            broker.feature_level_supported = FeatureLevel::LATEST.get();
            broker.feature_level_max = image.level_to_report(level_limit).get();
            broker.directories = status.directories.iter().map(directory).collect();
        }
        broker
    });
    v1::StatusResponse {
        error: v1::ErrorCode::None.into(),
        message: String::new(),
        cluster_id: cluster_id(image),
        controller: broker_id_or_unknown(status.quorum.leader),
        metadata_index: image.index.get(),
        brokers: brokers.collect(),
        topics: u64::try_from(image.topics.len()).unwrap_or(u64::MAX),
        partitions: u64::try_from(image.partition_count).unwrap_or(u64::MAX),
        partitions_without_leader: partitions.without_leader,
        partitions_under_min_isr: partitions.under_min_isr,
        problems: status.problems,
        quorum: Some(quorum(&status.quorum)),
        degraded: partitions.worst.iter().map(degraded).collect(),
        degraded_partitions: partitions.degraded,
        moving_partitions: partitions.moving,
        quorum_loss: status.quorum_loss.as_ref().map(quorum_loss),
        is_waiting: false,
        pending_restore: None,
        feature_level: image.feature_level.get(),
    }
}

fn demotion(record: &BrokerRecord) -> v1::Demotion {
    match record.demotion {
        None => v1::Demotion::None,
        Some(Demotion::Slow) => v1::Demotion::Slow,
        Some(Demotion::Operator) => v1::Demotion::Operator,
    }
}

fn quorum_loss(loss: &QuorumLoss) -> v1::QuorumLoss {
    v1::QuorumLoss {
        silent_for_ms: u64::try_from(loss.since_last_contact.as_millis()).unwrap_or(u64::MAX),
        silent_voters: loss.unresponsive.iter().copied().map(BrokerId::get).collect(),
        reason: loss.reason(),
        advice: loss.advice(),
        is_forming: loss.formation_blocker.is_some(),
    }
}

/// The broker's id, or -1 for `None`.
pub(super) fn broker_id_or_unknown(broker: Option<BrokerId>) -> i32 {
    broker.and_then(|broker| i32::try_from(broker.get()).ok()).unwrap_or(-1)
}

pub(super) fn quorum(view: &QuorumView) -> v1::Quorum {
    let voter =
        |voter: &Voter| v1::Voter { broker_id: voter.broker.get(), internal_address: voter.address.clone() };
    v1::Quorum {
        leader: broker_id_or_unknown(view.leader),
        term: view.term,
        voters: view.voters.iter().map(voter).collect(),
    }
}

fn degraded(entry: &(String, PartitionIndex, Reason)) -> v1::DegradedPartition {
    let (topic, partition, reason) = entry;
    v1::DegradedPartition {
        topic: topic.clone(),
        partition: partition.get(),
        reason: reason.to_string(),
        advice: reason.advice(),
        waits_for_store: matches!(reason, Reason::WaitingForStore),
    }
}

fn directory(status: &DirectoryUsage) -> v1::DirectoryStatus {
    v1::DirectoryStatus {
        directory_id: status.directory.id.to_string(),
        path: status.directory.path.display().to_string(),
        healthy: status.failure.is_none(),
        problem: status.failure.clone().unwrap_or_default(),
        free_bytes: status.free_bytes,
        log_bytes: status.log_bytes,
    }
}
