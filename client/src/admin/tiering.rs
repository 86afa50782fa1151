//! The status of tiered storage, merged from the reports of all brokers.

use super::{Admin, call_error};
use crate::{AdminError, BrokerChannel, config::DECODED_MESSAGE_BYTES_MAX};
use cairn_proto::{
    tiering::TierStatus,
    v1::{BackupHealthRequest, BackupReport, backup_health_client::BackupHealthClient},
};
use futures_util::future::join_all;
use tonic::{Response, Status};

impl Admin {
    /// Returns the condition of the object store, and the offsets that a restore would lose now. The status lists the brokers
    /// that do not respond, and the losses that only they know are unknown.
    ///
    /// # Errors
    /// No broker responds, or the caller may not describe the cluster.
    ///
    /// # Examples
    /// ```no_run
    /// # async fn example(admin: cairn_client::Admin) -> Result<(), cairn_client::Error> {
    /// let status = admin.tier_status().await?;
    /// let bound = if status.is_complete() { "exactly" } else { "at least" };
    /// println!("a restore would lose {bound} {} offsets", status.lost_offsets());
    /// # Ok(())
    /// # }
    /// ```
    pub async fn tier_status(&self) -> Result<TierStatus, AdminError> {
        let brokers = self.known_brokers().await?;
        let calls: Vec<_> =
            brokers.iter().map(|broker| self.call_known_broker(broker, backup_report)).collect();
        let mut reports = Vec::new();
        let mut errors = Vec::new();
        for (broker_id, response) in join_all(calls).await {
            match response {
                Ok(report) => reports.push((broker_id, report)),
                Err(error) => errors.push((broker_id, error)),
            }
        }
        if let Some((_, error)) = errors.first().filter(|_| reports.is_empty()) {
            return Err(call_error(error));
        }
        let unreachable = errors.iter().map(|(id, error)| (*id, error.reason().to_owned()));
        Ok(TierStatus::merge(reports, unreachable.collect()))
    }
}

async fn backup_report(channel: BrokerChannel) -> Result<Response<BackupReport>, Status> {
    let mut client = BackupHealthClient::new(channel).max_decoding_message_size(DECODED_MESSAGE_BYTES_MAX);
    client.get_backup_report(BackupHealthRequest {}).await
}
