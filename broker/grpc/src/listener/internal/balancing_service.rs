//! Serves the balancer's queries: this broker's load, and the controller's progress.

use super::InternalServices;
use crate::listener::service_macro::grpc_service;
use cairn_balancer::Load;
use cairn_proto::internal_v1::{self as wire, balancing_server::Balancing};
use cairn_service::{BalancerProgress, LoadReport};
use tonic::{Request, Response, Status};

fn starting() -> Status {
    Status::unavailable("this broker is starting")
}

grpc_service! {
    impl Balancing for InternalServices {
        fn get_load(wire::LoadRequest) -> wire::LoadReport;
        fn get_progress(wire::ProgressRequest) -> wire::BalancerProgress;
    }
}

impl InternalServices {
    async fn get_load(&self, _: Request<wire::LoadRequest>) -> Result<Response<wire::LoadReport>, Status> {
        let report = self.forwarded.broker().ok_or_else(starting)?.balancer().load_report().await;
        let LoadReport { disk, logs } =
            report.ok_or_else(|| Status::unavailable("this broker is shutting down"))?;
        let log = |(log_id, load): (u64, Load)| wire::LogLoad {
            log_id,
            size_bytes: load.size_bytes,
            produced_bytes_per_second: load.produced,
            fetched_bytes_per_second: load.fetched,
        };
        let logs = logs.into_iter().map(log).collect();
        Ok(Response::new(wire::LoadReport {
            total_bytes: disk.total_bytes,
            free_bytes: disk.free_bytes,
            logs,
        }))
    }

    async fn get_progress(
        &self,
        _: Request<wire::ProgressRequest>,
    ) -> Result<Response<wire::BalancerProgress>, Status> {
        let BalancerProgress { moves, recommended_brokers, unmeasured_broker } =
            self.forwarded.broker().ok_or_else(starting)?.balancer().progress().await;
        Ok(Response::new(wire::BalancerProgress {
            rebalance: moves.rebalance,
            moves_planned: moves.planned,
            moves_done: moves.done,
            recommended_brokers,
            unmeasured_broker,
        }))
    }
}
