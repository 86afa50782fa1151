//! The `Tiering` service: reports this broker's use of the remote store.

use super::{Services, call::rejection_status, service_macro::grpc_service};
use cairn_proto::v1::{
    self,
    tiering_server::{Tiering, TieringServer},
};
use std::sync::Arc;
use tokio::{sync::Semaphore, task::spawn_blocking};
use tonic::{Request, Response, Status};

/// A report visits every partition on a blocking thread, so further requests wait.
const CONCURRENT_REPORTS_MAX: usize = 2;

/// The state of the service.
pub(super) struct TieringService {
    services: Services,
    reports: Arc<Semaphore>,
}

/// Creates the service.
pub(super) fn server(services: &Services) -> TieringServer<TieringService> {
    let reports = Arc::new(Semaphore::new(CONCURRENT_REPORTS_MAX));
    TieringServer::new(TieringService { services: services.clone(), reports })
        .max_decoding_message_size(super::SMALL_REQUEST_BYTES_MAX)
}

grpc_service! {
    impl Tiering for TieringService {
        fn get_tier_report(v1::TierReportRequest) -> v1::TierReport;
    }
}

impl TieringService {
    async fn get_tier_report(
        &self,
        request: Request<v1::TierReportRequest>,
    ) -> Result<Response<v1::TierReport>, Status> {
        let (broker, context) = (self.services.broker.clone(), self.services.call_context(&request));
        let permit = Arc::clone(&self.reports).acquire_owned().await;
        // The thread keeps the permit, because it continues if the caller cancels.
        let report = spawn_blocking(move || (broker.tier_report(&context), permit)).await;
        let (report, _permit) = report.map_err(|error| Status::internal(error.to_string()))?;
        report.map(Response::new).map_err(|rejection| rejection_status(&rejection))
    }
}
