//! The status of tiered storage, merged from the reports of all brokers.

use super::{Admin, call_error};
use crate::{AdminError, config::DECODED_MESSAGE_BYTES_MAX};
use cairn_proto::{
    tiering::TierStatus,
    v1::{TierReportRequest, tiering_client::TieringClient},
};
use futures_util::future::join_all;

impl Admin {
    /// Returns the condition of the object store, and the offsets that a restore would lose now. The status lists the brokers
    /// that do not respond, and the losses that only they know are unknown.
    ///
    /// # Errors
    /// No broker responds, or the caller may not describe the cluster.
    pub async fn tier_status(&self) -> Result<TierStatus, AdminError> {
        let brokers = self.known_brokers().await?;
        let request = |channel| async move {
            let mut client = TieringClient::new(channel).max_decoding_message_size(DECODED_MESSAGE_BYTES_MAX);
            client.get_tier_report(TierReportRequest {}).await
        };
        let calls: Vec<_> = brokers.iter().map(|broker| self.call_known_broker(broker, request)).collect();
        let (mut reports, mut errors) = (Vec::new(), Vec::new());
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
