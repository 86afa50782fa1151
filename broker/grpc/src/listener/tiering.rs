//! The `BackupHealth` service: reports this broker's use of the remote store.

use super::{SMALL_REQUEST_BYTES_MAX, Services, call::rejection_status, service_macro::grpc_service};
use cairn_proto::v1::{
    self,
    backup_health_server::{BackupHealth, BackupHealthServer},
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
pub(super) fn server(services: &Services) -> BackupHealthServer<TieringService> {
    let reports = Arc::new(Semaphore::new(CONCURRENT_REPORTS_MAX));
    BackupHealthServer::new(TieringService { services: services.clone(), reports })
        .max_decoding_message_size(SMALL_REQUEST_BYTES_MAX)
}

grpc_service! {
    impl BackupHealth for TieringService {
        fn get_backup_condition(v1::BackupHealthRequest) -> v1::BackupCondition;
        fn get_backup_report(v1::BackupHealthRequest) -> v1::BackupReport;
    }
}

impl TieringService {
    async fn get_backup_condition(
        &self,
        request: Request<v1::BackupHealthRequest>,
    ) -> Result<Response<v1::BackupCondition>, Status> {
        let condition =
            self.services.broker.reports().backup_condition(&self.services.call_context(&request));
        condition.map(Response::new).map_err(|rejection| rejection_status(&rejection))
    }

    async fn get_backup_report(
        &self,
        request: Request<v1::BackupHealthRequest>,
    ) -> Result<Response<v1::BackupReport>, Status> {
        let context = self.services.call_context(&request);
        let broker = self.services.broker.clone();
        let permit = Arc::clone(&self.reports).acquire_owned().await;
        // The thread keeps the permit, because it continues if the caller cancels.
        let report = spawn_blocking(move || (broker.reports().backup_report(&context), permit)).await;
        let (report, _permit) = report.map_err(|error| Status::internal(error.to_string()))?;
        report.map(Response::new).map_err(|rejection| rejection_status(&rejection))
    }
}
