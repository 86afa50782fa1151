//! Imports batches, with one call to each leader.

use super::{
    Link, SourceBatches,
    partition::{self, Partition, PartitionError, Plan, Target},
};
use crate::{
    clock,
    config::DECODED_MESSAGE_BYTES_MAX,
    connection::{CallError, Traffic, call},
    retry::{RETRY_BACKOFF, code_of},
};
use cairn_proto::v1::{ErrorCode, ImportRequest, ImportResult, imports_client::ImportsClient};
use futures_util::future::join_all;
use std::collections::BTreeMap;
use tonic::Request;

/// Maximum partitions per call. Brokers reject more than `offset-queries-max`.
const PARTITIONS_PER_CALL_MAX: usize = 1000;
/// No log ends here, so an import that expects it only learns the end.
const NO_END: i64 = -1;

/// What one fetch from the source adds to one partition of a linked topic.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Import {
    /// The partition of the copy.
    pub partition: Partition,
    /// The copy's log end, which is where the fetch began unless the source had deleted that offset.
    pub expected_end: i64,
    /// The source's log start. The copy deletes its records before this offset, also in a compacted topic. If it lies after
    /// `expected_end`, the copy skips to it, and the caller must report the records in between as lost. An import that fails
    /// for lack of space or of in-sync replicas still deletes.
    pub log_start: i64,
    /// The fetched batches, unchanged. The broker verifies them and rewrites their headers.
    pub source: SourceBatches,
}

impl Import {
    /// Describes an import. One without batches only applies `log_start` and [`SourceBatches::gap_end`].
    #[must_use]
    pub fn new(partition: Partition, expected_end: i64, log_start: i64, source: SourceBatches) -> Self {
        Self { partition, expected_end, log_start, source }
    }
}

/// The response to one attempt.
#[derive(Clone, Copy)]
struct Imported {
    end_offset: i64,
    /// The broker has only moved the log start.
    must_repeat: bool,
}

type Attempt = Result<Imported, PartitionError>;

impl Link {
    /// Appends batches at their own offsets. Returns each partition's new log end, in the order of `imports`, once every in-sync
    /// replica has stored its batches. **Fetch next at the returned end**, which is not always the end of the batches.
    ///
    /// The call does not retry, and takes as long as its slowest leader. Calls may run concurrently, but each partition should
    /// have only one import in flight: a second one may overtake the first, and then gets a conflict. Dropping the future is
    /// safe, and leaves the outcome unknown. An import may have up to the broker's `request-bytes-max`, 64 MiB by default.
    ///
    /// Needs `write` and `alter` on each topic, and counts against the quota `producer_byte_rate`. The topic's limits for
    /// producers do not apply: size, timestamps, keys, schemas and codec.
    pub async fn import(&self, imports: &[Import]) -> Vec<Result<i64, PartitionError>> {
        let mut attempts = self.attempt(imports).await;
        let mut repeated = Vec::new();
        let mut slots = Vec::new();
        for (import, attempt) in imports.iter().zip(&mut attempts) {
            if let Ok(Imported { end_offset, must_repeat: true }) = *attempt {
                repeated.push(Import { expected_end: end_offset, ..import.clone() });
                slots.push(attempt);
            }
        }
        for (slot, attempt) in slots.into_iter().zip(self.attempt(&repeated).await) {
            *slot = attempt;
        }
        attempts.into_iter().map(|attempt| attempt.map(|imported| imported.end_offset)).collect()
    }

    /// Returns the committed log end of each partition of a linked topic, by partition number. Only an import can change these
    /// ends, because the call waits for any transaction that was open when the topic was [linked](Self::link_topic).
    ///
    /// # Errors
    /// A partition has not responded within the request timeout, or see [`PartitionError`]. To get one result per partition
    /// without retries, [import](Self::import) nothing with an `expected_end` of -1, and read the conflicts.
    pub async fn ends(&self, topic: &str, topic_id: &str) -> Result<Vec<i64>, PartitionError> {
        let core = &self.handle.core;
        let deadline = clock::after(core.options.request_timeout);
        let mut backoff = RETRY_BACKOFF;
        let count = partition::route(core, topic, topic_id, None).await?.partition_count();
        let query = |number| {
            Import::new(Partition::new(topic, topic_id, number), NO_END, 0, SourceBatches::default())
        };
        let queries: Vec<Import> = (0..count).map(query).collect();
        loop {
            let end = |attempt: Attempt| match attempt {
                Ok(Imported { end_offset, .. }) | Err(PartitionError::Conflict { end_offset }) => {
                    Ok(end_offset)
                }
                Err(error) => Err(error),
            };
            let ends: Result<Vec<i64>, _> = self.attempt(&queries).await.into_iter().map(end).collect();
            let wait = backoff.next_jittered(rand::random());
            if !ends.as_ref().is_err_and(PartitionError::retryable) || clock::now() + wait >= deadline {
                return ends;
            }
            tokio::time::sleep(wait).await;
        }
    }

    async fn attempt(&self, imports: &[Import]) -> Vec<Attempt> {
        let partitions = imports.iter().map(|import| &import.partition).collect();
        let Plan { by_leader, failed } = Plan::new(&self.handle.core, partitions).await;
        let mut calls = Vec::new();
        for (leader, targets) in &by_leader {
            for targets in targets.chunks(PARTITIONS_PER_CALL_MAX) {
                calls.push(self.call_leader(*leader, targets, imports));
            }
        }
        let mut attempts: BTreeMap<usize, Attempt> = join_all(calls).await.into_iter().flatten().collect();
        attempts.extend(failed.into_iter().map(|(index, error)| (index, Err(error))));
        attempts.into_values().collect()
    }

    /// Returns one attempt for each target, with the position of its import.
    async fn call_leader(
        &self,
        leader: u32,
        targets: &[Target],
        imports: &[Import],
    ) -> Vec<(usize, Attempt)> {
        let core = &self.handle.core;
        let request = |target: &Target| Some(self.request(target, imports.get(target.index)?));
        let requests = targets.iter().filter_map(request).collect();
        let results = core.stop.run_until_cancelled(Box::pin(self.send(leader, requests))).await;
        let error = match results {
            Some(Ok(results)) => {
                let results = targets.iter().zip(results);
                return results.map(|(target, result)| (target.index, self.parse(target, result))).collect();
            }
            Some(Err(error)) => PartitionError::of_call(core, error),
            None => PartitionError::Closed,
        };
        targets.iter().map(|target| (target.index, Err(error.clone()))).collect()
    }

    fn request(&self, target: &Target, import: &Import) -> ImportRequest {
        let source = &import.source;
        ImportRequest {
            link: self.name.clone(),
            topic_id: target.topic_id.clone(),
            partition: target.partition,
            leader_epoch: target.leader_epoch,
            expected_end: import.expected_end,
            log_start: import.log_start,
            gap_end: source.gap_end,
            is_compacted: source.is_compacted,
            is_from_cairn: source.is_from_cairn,
            aborted_producer_ids: source.aborted.iter().map(|aborted| aborted.producer_id).collect(),
            aborted_first_offsets: source.aborted.iter().map(|aborted| aborted.first_offset).collect(),
            arrival: source.arrival.map(Into::into),
            batches: source.batches.clone(),
        }
    }

    async fn send(&self, leader: u32, requests: Vec<ImportRequest>) -> Result<Vec<ImportResult>, CallError> {
        let core = &self.handle.core;
        let count = requests.len();
        let (address, slot) = partition::connect(core, leader, Traffic::Produce)?;
        let mut client = ImportsClient::new(slot.channel.clone())
            .max_decoding_message_size(DECODED_MESSAGE_BYTES_MAX)
            .max_encoding_message_size(usize::MAX);
        let timeout = core.options.request_timeout;
        let mut request = Request::new(tokio_stream::iter(requests));
        request.set_timeout(timeout);
        let results = call(&address, timeout, client.import(request)).await?.results;
        if results.len() != count {
            let reason = format!("{address} responded to {} of {count} imports", results.len());
            return Err(CallError::OutcomeUnknown(reason));
        }
        Ok(results)
    }

    fn parse(&self, target: &Target, result: ImportResult) -> Attempt {
        let ImportResult { error, message, end_offset, must_repeat, current_leader } = result;
        match code_of(error) {
            ErrorCode::None => Ok(Imported { end_offset, must_repeat }),
            ErrorCode::OffsetOutOfRange => Err(PartitionError::Conflict { end_offset }),
            ErrorCode::InvalidTopic => Err(PartitionError::NotLinked(message)),
            _ => Err(target.error(&self.handle.core, error, message, current_leader.as_ref())),
        }
    }
}
