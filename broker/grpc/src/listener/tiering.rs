//! The `Tiering` and `BackupHealth` services: report this broker's use of the remote store.

use super::{SMALL_REQUEST_BYTES_MAX, Services, call::rejection_status, service_macro::grpc_service};
use cairn_proto::v1::{
    self,
    backup_health_server::{BackupHealth, BackupHealthServer},
    tiering_server::{Tiering, TieringServer},
};
use cairn_service::Context;
use std::sync::Arc;
use tokio::{sync::Semaphore, task::spawn_blocking};
use tonic::{Request, Response, Status};

/// A report visits every partition on a blocking thread, so further requests wait.
const CONCURRENT_REPORTS_MAX: usize = 2;

/// The state of both services.
#[derive(Clone)]
pub(super) struct TieringService {
    services: Services,
    reports: Arc<Semaphore>,
}

/// Creates the services.
pub(super) fn servers(
    services: &Services,
) -> (TieringServer<TieringService>, BackupHealthServer<TieringService>) {
    let reports = Arc::new(Semaphore::new(CONCURRENT_REPORTS_MAX));
    let service = TieringService { services: services.clone(), reports };
    (
        TieringServer::new(service.clone()).max_decoding_message_size(SMALL_REQUEST_BYTES_MAX),
        BackupHealthServer::new(service).max_decoding_message_size(SMALL_REQUEST_BYTES_MAX),
    )
}

grpc_service! {
    impl Tiering for TieringService {
        fn get_tier_report(v1::TierReportRequest) -> v1::TierReport;
    }
}

grpc_service! {
    impl BackupHealth for TieringService {
        fn get_backup_condition(v1::BackupHealthRequest) -> v1::BackupCondition;
        fn get_backup_report(v1::BackupHealthRequest) -> v1::BackupReport;
    }
}

impl TieringService {
    async fn get_tier_report(
        &self,
        request: Request<v1::TierReportRequest>,
    ) -> Result<Response<v1::TierReport>, Status> {
        let report = self.report(self.services.call_context(&request)).await?;
        Ok(Response::new(report.tiering.unwrap_or_default()))
    }

    async fn get_backup_report(
        &self,
        request: Request<v1::BackupHealthRequest>,
    ) -> Result<Response<v1::BackupReport>, Status> {
        self.report(self.services.call_context(&request)).await.map(Response::new)
    }

    async fn get_backup_condition(
        &self,
        request: Request<v1::BackupHealthRequest>,
    ) -> Result<Response<v1::BackupCondition>, Status> {
        let condition =
            self.services.broker.reports().backup_condition(&self.services.call_context(&request));
        condition.map(Response::new).map_err(|rejection| rejection_status(&rejection))
    }

    async fn report(&self, context: Context) -> Result<v1::BackupReport, Status> {
        let broker = self.services.broker.clone();
        let permit = Arc::clone(&self.reports).acquire_owned().await;
        // The thread keeps the permit, because it continues if the caller cancels.
        let report = spawn_blocking(move || (broker.reports().backup_report(&context), permit)).await;
        let (report, _permit) = report.map_err(|error| Status::internal(error.to_string()))?;
        report.map_err(|rejection| rejection_status(&rejection))
    }
}
