//! The `Activity` service: this broker's last hour, its share of each topic, and the lag of chosen groups.

use super::{
    Services,
    call::rejection_status,
    diagnostics::{microseconds, milliseconds},
    service_macro::grpc_service,
};
use cairn_access::Operation;
use cairn_base::ids::BrokerId;
use cairn_proto::internal_v1::{
    self as wire,
    activity_server::{Activity, ActivityServer},
};
use cairn_service::{
    Access, AdmissionError, PartitionLag,
    diagnostics::{Monitor, TopicShare},
};
use std::time::Duration;
use tonic::{Request, Response, Status};

/// The state of the service.
pub(super) struct ActivityService {
    services: Services,
    monitor: Monitor,
}

/// Creates the service.
pub(super) fn server(services: Services, monitor: Monitor) -> ActivityServer<ActivityService> {
    ActivityServer::new(ActivityService { services, monitor })
}

grpc_service! {
    impl Activity for ActivityService {
        fn get_history(wire::HistoryRequest) -> wire::History;
        fn get_lag(wire::GroupLagRequest) -> wire::GroupLags;
        fn get_lag_history(wire::LagHistoryRequest) -> wire::LagHistory;
        fn list_topic_groups(wire::TopicGroupsRequest) -> wire::TopicGroups;
        fn get_topic_shares(wire::TopicSharesRequest) -> wire::TopicShares;
    }
}

impl ActivityService {
    async fn get_history(
        &self,
        request: Request<wire::HistoryRequest>,
    ) -> Result<Response<wire::History>, Status> {
        let samples = self.monitor.last_hour(&self.services.call_context(&request));
        let now = self.services.broker.clock().now();
        let samples = samples.map_err(|rejection| rejection_status(&rejection))?.into_iter();
        let samples = samples.map(|sample| wire::ActivitySample {
            age_ms: milliseconds(now.since(sample.end)),
            interval_ms: milliseconds(sample.interval),
            records: sample.counters.records,
            produces: sample.counters.produces,
            produce_us: microseconds(sample.counters.produce_time),
            syncs: sample.counters.syncs,
            sync_us: microseconds(sample.counters.sync_time),
            lag: sample.gauges.lag,
        });
        Ok(Response::new(wire::History { samples: samples.collect() }))
    }

    async fn get_lag(
        &self,
        request: Request<wire::GroupLagRequest>,
    ) -> Result<Response<wire::GroupLags>, Status> {
        let broker = &self.services.broker;
        let context = self.services.call_context(&request);
        let view = broker.view(&context).map_err(|rejection| rejection_status(&rejection))?;
        let names = request.into_inner().groups.into_iter();
        let names = names.filter(|name| view.permissions.allows(Access::group(Operation::Describe, name)));
        let groups = broker.reports().measure_lag(names.collect()).await;
        let mut lags = Vec::new();
        let now_ms = broker.clock().wall_ms();
        for stats in groups {
            let known = stats.partitions.iter().map(|lag| (lag.partition, Some(measured(lag, now_ms))));
            for (partition, measured) in known.chain(stats.unknown.iter().map(|unknown| (*unknown, None))) {
                lags.extend(view.visible_topic_by_id(partition.topic).map(|topic| wire::GroupLag {
                    group: stats.group.clone(),
                    topic: topic.name.clone(),
                    partition: partition.partition.get(),
                    measured,
                }));
            }
        }
        Ok(Response::new(wire::GroupLags { lags }))
    }

    async fn get_lag_history(
        &self,
        request: Request<wire::LagHistoryRequest>,
    ) -> Result<Response<wire::LagHistory>, Status> {
        let samples =
            self.monitor.lag_history(&self.services.call_context(&request), &request.get_ref().group);
        let now = self.services.broker.clock().now();
        let samples = samples.map_err(|rejection| rejection_status(&rejection))?.into_iter();
        let samples =
            samples.map(|(time, records)| wire::LagSample { age_ms: milliseconds(now.since(time)), records });
        Ok(Response::new(wire::LagHistory { samples: samples.collect() }))
    }

    async fn list_topic_groups(
        &self,
        request: Request<wire::TopicGroupsRequest>,
    ) -> Result<Response<wire::TopicGroups>, Status> {
        let monitor = self.monitor.clone();
        let context = self.services.call_context(&request);
        let topic = request.into_inner().topic;
        respond_off_thread(move || Ok(wire::TopicGroups { groups: monitor.topic_groups(&context, &topic)? }))
            .await
    }

    async fn get_topic_shares(
        &self,
        request: Request<wire::TopicSharesRequest>,
    ) -> Result<Response<wire::TopicShares>, Status> {
        let monitor = self.monitor.clone();
        let context = self.services.call_context(&request);
        let wire::TopicSharesRequest { topics, broker } = request.into_inner();
        let broker = broker.map_or(self.services.broker.id(), BrokerId);
        respond_off_thread(move || {
            let (shares, window) = monitor.topic_shares(&context, broker, &topics)?;
            Ok(wire::TopicShares { topics: shares.into_iter().map(|found| share(found, window)).collect() })
        })
        .await
    }
}

async fn respond_off_thread<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, AdmissionError> + Send + 'static,
) -> Result<Response<T>, Status> {
    // The task is cancelled only when the process exits.
    let result = tokio::task::spawn_blocking(work).await.unwrap_or(Err(AdmissionError::ShuttingDown));
    result.map(Response::new).map_err(|rejection| rejection_status(&rejection))
}

fn share(share: TopicShare, window: Duration) -> wire::TopicShare {
    let TopicShare {
        name,
        config,
        replicas,
        leaders,
        out_of_sync,
        is_measured,
        replica_bytes,
        leader_bytes,
        produced,
    } = share;
    let rate = |count: u64| count as f64 / window.as_secs_f64().max(1.0);
    let measured = is_measured.then(|| wire::TopicMeasurement {
        replica_bytes,
        leader_bytes,
        records_per_second: rate(produced.records),
        bytes_per_second: rate(produced.bytes),
    });
    let retention = config.map(|config| wire::TopicRetention {
        ms: config.retention_ms.filter(|_| config.cleanup.delete).and_then(|ms| u64::try_from(ms).ok()),
        bytes: config.retention_bytes.filter(|_| config.cleanup.delete),
        compacted: config.cleanup.compact,
    });
    wire::TopicShare { name, replicas, leaders, out_of_sync, measured, retention }
}

fn measured(lag: &PartitionLag, now_ms: i64) -> wire::MeasuredLag {
    wire::MeasuredLag {
        committed: lag.committed.get(),
        log_start: lag.log_start.get(),
        high_watermark: lag.high_watermark.get(),
        records: lag.records(),
        age_ms: lag.age(now_ms).map(milliseconds),
    }
}
