//! The `Activity` service: this broker's last hour, and the lag of chosen groups.

use super::{
    Services,
    call::rejection_status,
    diagnostics::{microseconds, milliseconds},
    service_macro::grpc_service,
};
use cairn_access::Operation;
use cairn_proto::internal_v1::{
    self as wire,
    activity_server::{Activity, ActivityServer},
};
use cairn_service::{Access, PartitionLag, diagnostics::Monitor};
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
        let (broker, context) = (&self.services.broker, self.services.call_context(&request));
        let view = broker.view(&context).map_err(|rejection| rejection_status(&rejection))?;
        let names = request.into_inner().groups.into_iter();
        let names = names.filter(|name| view.permissions.allows(Access::group(Operation::Describe, name)));
        let groups = broker.measure_lag(names.collect()).await;
        let (mut lags, now_ms) = (Vec::new(), broker.clock().wall_ms());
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
