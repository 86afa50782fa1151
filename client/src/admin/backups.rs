//! Restores a cluster from the remote store, and checks the store. These calls have no timeout. Dropping one stops it, and
//! repeating it is safe.

mod types;

pub use types::{
    AdoptOptions, AdoptReport, BackupProgress, BackupSummary, DamagedObject, ExpiredTopic, ReplacedLog,
    RestoreOptions, RestoreReport, RestoredPartition, VerifyOptions, VerifyReport,
};

use super::{Admin, call_error, check_code};
use crate::{AdminError, BrokerChannel, response::Answer};
use cairn_proto::v1::{self, ErrorCode, backups_client::BackupsClient};
use tonic::{Response, Status, Streaming};

/// A result can name every partition of a cluster.
const RESULT_BYTES_MAX: usize = 256 << 20;

type Updates = Streaming<v1::BackupUpdate>;

/// A stream reports errors in its messages.
impl Answer for Updates {
    fn error(&self) -> (ErrorCode, &str) {
        (ErrorCode::None, "")
    }
}

impl Admin {
    /// Returns the newest metadata backup of each other cluster in the remote store, newest first.
    ///
    /// # Errors
    /// See [`AdminError`].
    pub async fn list_backups(&self) -> Result<Vec<BackupSummary>, AdminError> {
        let open = |channel| async move { client(channel).list_backups(v1::ListBackupsRequest {}).await };
        Ok(self.last_update(open, |_| {}).await?.backups.into_iter().map(types::summary).collect())
    }

    /// Restores the newest backup of the cluster `cluster_id` into this cluster, which must have no topics. Resumes that
    /// restore if it has begun. Check [`RestoreReport::applied`].
    ///
    /// # Errors
    /// See [`AdminError`].
    ///
    /// # Examples
    /// ```no_run
    /// use cairn_client::RestoreOptions;
    ///
    /// # async fn example(
    /// #     admin: cairn_client::Admin,
    /// #     lost_cluster_id: &str,
    /// # ) -> Result<(), cairn_client::Error> {
    /// // List the offsets that a restore would bring back.
    /// let mut options = RestoreOptions::default();
    /// options.dry_run = true;
    /// let report = admin.restore_cluster(lost_cluster_id, options, |_| {}).await?;
    /// for restored in report.partitions {
    ///     println!("{}/{}: {:?}", restored.topic, restored.partition, restored.offsets);
    /// }
    /// # Ok(())
    /// # }
    /// ```
    pub async fn restore_cluster(
        &self,
        cluster_id: &str,
        options: RestoreOptions,
        on_progress: impl FnMut(BackupProgress),
    ) -> Result<RestoreReport, AdminError> {
        let RestoreOptions { dry_run, accept_data_loss, keep_expired } = options;
        let open = |channel| {
            let request = v1::RestoreClusterRequest {
                cluster_id: cluster_id.to_owned(),
                dry_run,
                accept_data_loss,
                keep_expired,
            };
            async move { client(channel).restore_cluster(request).await }
        };
        self.last_update(open, on_progress).await?.restore.map(types::restore).ok_or_else(no_result)
    }

    /// Makes a restored or recovered cluster the owner of the objects that it uses, so that it deletes them when they
    /// expire. Check [`AdoptReport::applied`].
    ///
    /// The call waits up to 30 seconds for the leaders of the [replaced](AdoptReport::replaced) logs. Check
    /// [`AdoptReport::warning`] before you start producers. Brokers of the third release neither wait nor warn.
    ///
    /// # Errors
    /// See [`AdminError`]. The broker rejects the call while another running cluster uses the objects.
    pub async fn adopt_store(
        &self,
        options: AdoptOptions,
        on_progress: impl FnMut(BackupProgress),
    ) -> Result<AdoptReport, AdminError> {
        let AdoptOptions { dry_run, force, accept_data_loss } = options;
        let request = v1::AdoptStoreRequest { dry_run, force, accept_data_loss };
        let open = |channel| async move { client(channel).adopt_store(request).await };
        let v1::BackupUpdate { adopt, message, .. } = self.last_update(open, on_progress).await?;
        adopt.map(|result| types::adopt(result, message)).ok_or_else(no_result)
    }

    /// Checks that the objects that this cluster uses exist and match their checksums.
    ///
    /// # Errors
    /// See [`AdminError`]. Missing and corrupt objects are not errors: the report lists them.
    ///
    /// # Examples
    /// ```no_run
    /// use cairn_client::{BackupProgress, VerifyOptions};
    ///
    /// # async fn example(admin: cairn_client::Admin) -> Result<(), cairn_client::Error> {
    /// let show = |BackupProgress { done, total, step, .. }| println!("{done} of {total} {step}");
    /// for damaged in admin.verify_store(VerifyOptions::default(), show).await?.damaged {
    ///     println!("{} is missing or corrupt", damaged.object);
    /// }
    /// # Ok(())
    /// # }
    /// ```
    pub async fn verify_store(
        &self,
        options: VerifyOptions,
        on_progress: impl FnMut(BackupProgress),
    ) -> Result<VerifyReport, AdminError> {
        let open = |channel| {
            let request = v1::VerifyStoreRequest { topics: options.topics.clone(), quick: options.quick };
            async move { client(channel).verify_store(request).await }
        };
        self.last_update(open, on_progress).await?.verify.map(types::verify).ok_or_else(no_result)
    }

    async fn last_update<F: Future<Output = Result<Response<Updates>, Status>>>(
        &self,
        open: impl FnMut(BrokerChannel) -> F,
        mut on_progress: impl FnMut(BackupProgress),
    ) -> Result<v1::BackupUpdate, AdminError> {
        let core = &self.handle.core;
        let lost = |status: Status| AdminError::OutcomeUnknown { reason: status.message().to_owned() };
        let call = async {
            let mut updates = core.request_any(false, open).await.map_err(|error| call_error(&error))?;
            while let Some(update) = updates.message().await.map_err(lost)? {
                check_code("", update.error, update.message.clone())?;
                let Some(v1::BackupProgress { step, done, total }) = update.progress else {
                    return Ok(update);
                };
                on_progress(BackupProgress { step, done, total });
            }
            Err(no_result())
        };
        core.stop.run_until_cancelled(Box::pin(call)).await.ok_or(AdminError::Closed)?
    }
}

fn client(channel: BrokerChannel) -> BackupsClient<BrokerChannel> {
    BackupsClient::new(channel).max_decoding_message_size(RESULT_BYTES_MAX)
}

fn no_result() -> AdminError {
    AdminError::OutcomeUnknown { reason: "the broker ended the call without a result".into() }
}
