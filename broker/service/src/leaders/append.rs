//! Appends a batch that has no producer id on its partition's leader.
//!
//! Invariant: a batch is sent again only if the previous attempt certainly did not append it. Every other failure of an
//! append is reported as `OUTCOME_UNKNOWN`.

use super::{
    call::{LeaderCall, Route},
    failure::Failure,
};
use crate::audit::WriteAudit;
use bytes::Bytes;
use cairn_base::ids::TopicPartition;
use cairn_proto::v1::ErrorCode;
use cairn_quorum::PeerAddress;
use cairn_replication::{Acks, ProduceRequest};
use std::sync::atomic::{AtomicBool, Ordering};

/// An acknowledged batch.
#[derive(Clone, Copy, Debug)]
pub struct Appended {
    /// The offset of its first record.
    pub base_offset: i64,
    /// The timestamp of its records, if the topic uses the append time.
    pub append_time_ms: Option<i64>,
}

impl LeaderCall<'_> {
    /// Appends a batch with `acks=all`.
    pub async fn append(&self, partition: TopicPartition, batch: Bytes) -> Result<Appended, Failure> {
        // Whether the current attempt has handed the batch to a leader.
        let sent = &AtomicBool::new(false);
        let attempt = |route: Route| {
            let batch = batch.clone();
            async move {
                let outcome = match route {
                    Route::Local => self.append_locally(partition, batch, sent).await,
                    Route::Remote(leader) => {
                        let audit = self.leaders.partitions.begin_forwarded(self.context, partition, &batch);
                        let outcome = self.append_remotely(&leader, partition, batch, sent).await;
                        WriteAudit::finish(audit, &outcome, Failure::is_rejection);
                        outcome
                    }
                };
                sent.store(false, Ordering::Relaxed);
                outcome
            }
        };
        self.on_leader(partition, attempt).await.map_err(|failure| match failure.code {
            _ if sent.load(Ordering::Relaxed) => {
                Failure::outcome_unknown("no acknowledgement before the deadline")
            }
            ErrorCode::NotEnoughReplicasAfterAppend => {
                Failure::outcome_unknown("too few replicas stayed in sync")
            }
            // The leader's own message advises a retry with the same sequence, which plain records do not have.
            ErrorCode::OutcomeUnknown => {
                Failure::outcome_unknown("the leader failed, changed or did not respond in time")
            }
            ErrorCode::BatchTooLarge => {
                let advice = "a request's records for one partition form one batch, so send fewer at a time";
                Failure::new(failure.code, format!("{}; {advice}", failure.message))
            }
            _ => failure,
        })
    }

    async fn append_locally(
        &self,
        partition: TopicPartition,
        batch: Bytes,
        sent: &AtomicBool,
    ) -> Result<Appended, Failure> {
        let partitions = &self.leaders.partitions;
        let batch = self.leaders.base.admission.request_memory(batch.len()).await?.attach(batch);
        let request = ProduceRequest { partition, leader_epoch: None, acks: Acks::All, batch };
        let mut pending = partitions.produce_batches(self.context, vec![request])?;
        sent.store(true, Ordering::Relaxed);
        // `on_leader` ends this wait at the deadline.
        pending.completed().await;
        let outcome = pending.take().pop().flatten().ok_or_else(|| Failure::outcome_unknown("no result"))?;
        let produced = outcome
            .inspect_err(|error| partitions.record_invalid_batch(self.context, partition.topic, error))?;
        Ok(Appended { base_offset: produced.base_offset.get(), append_time_ms: produced.append_time_ms })
    }

    async fn append_remotely(
        &self,
        leader: &PeerAddress,
        partition: TopicPartition,
        batch: Bytes,
        sent: &AtomicBool,
    ) -> Result<Appended, Failure> {
        let on_send = || sent.store(true, Ordering::Relaxed);
        let response = self.leaders.peers.produce(leader, partition, batch, &on_send).await;
        let response = response.map_err(|error| error.into_failure(leader))?;
        Failure::check(response.error, &response.message)?;
        let append_time_ms = (response.append_time_ms != -1).then_some(response.append_time_ms);
        Ok(Appended { base_offset: response.base_offset, append_time_ms })
    }
}
