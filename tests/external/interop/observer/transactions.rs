//! The observer's transactional producers (protocol version 2), and its view of the transactions in a log.

use super::{Observer, decode_records};
use anyhow::{Context as _, Result, bail, ensure};
use cairn_proto::{
    kafka::{
        ErrorCode, ResponseBody, find_coordinator::FindCoordinatorRequest,
        init_producer_id::InitProducerIdRequest, transactions::EndTxnRequest,
    },
    record::{BatchBuilder, BatchOptions},
};
use cairn_tests::kafka::{expect_code, produce_request};
use std::{
    collections::BTreeMap,
    time::{Duration, Instant},
};

const RETRY_TIMEOUT: Duration = Duration::from_secs(30);
/// Long enough that no transaction of this test times out.
const TRANSACTION_TIMEOUT_MS: i32 = 600_000;
/// Errors while a coordinator loads or writes markers.
const RETRIABLE: [ErrorCode; 6] = [
    ErrorCode::CONCURRENT_TRANSACTIONS,
    ErrorCode::COORDINATOR_LOAD_IN_PROGRESS,
    ErrorCode::COORDINATOR_NOT_AVAILABLE,
    ErrorCode::NOT_COORDINATOR,
    ErrorCode::NOT_ENOUGH_REPLICAS,
    ErrorCode::UNSTABLE_OFFSET_COMMIT,
];

/// The state of a record's transaction, according to the markers in its partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum TransactionState {
    Open,
    Committed,
    Aborted,
}

/// A producer that writes to one topic.
pub(crate) struct RawProducer {
    transactional_id: String,
    id: i64,
    epoch: i16,
    /// The next sequence number of each partition in this epoch.
    sequences: BTreeMap<i32, i32>,
}

impl Observer {
    /// Repeats a request while its error is retriable, and fails on any other error.
    fn retry<T>(&mut self, label: &str, attempt: impl Fn(&mut Self) -> Result<(ErrorCode, T)>) -> Result<T> {
        let deadline = Instant::now() + RETRY_TIMEOUT;
        loop {
            let (code, response) = attempt(self)?;
            if !RETRIABLE.contains(&code) || Instant::now() > deadline {
                return expect_code(code, ErrorCode::NONE, label).map(|()| response);
            }
            std::thread::sleep(Duration::from_millis(10));
        }
    }

    /// Initializes a producer, which fences any other with this transactional id.
    pub(crate) fn init_producer(&mut self, transactional_id: &str) -> Result<RawProducer> {
        let find = FindCoordinatorRequest { key: transactional_id.into(), key_type: 1, ..Default::default() };
        self.retry("FindCoordinator", |this| Ok((this.call(3, &find)?.error_code, ())))?;
        let request = InitProducerIdRequest {
            transactional_id: Some(transactional_id.into()),
            transaction_timeout_ms: TRANSACTION_TIMEOUT_MS,
            ..Default::default()
        };
        let response = self.retry("InitProducerId", |this| {
            this.call(5, &request).map(|response| (response.error_code, response))
        })?;
        Ok(RawProducer {
            transactional_id: transactional_id.into(),
            id: response.producer_id,
            epoch: response.producer_epoch,
            sequences: BTreeMap::new(),
        })
    }

    pub(crate) fn produce_in_transaction(
        &mut self,
        producer: &mut RawProducer,
        topic: &str,
        partition: i32,
        value: &str,
    ) -> Result<()> {
        let sequence = producer.sequences.entry(partition).or_default();
        let mut builder = BatchBuilder::new(BatchOptions {
            transactional: true,
            producer_id: producer.id,
            producer_epoch: producer.epoch,
            base_sequence: *sequence,
            ..BatchOptions::default()
        });
        *sequence += 1;
        builder.append(0, None, Some(value.as_bytes()), &[])?;
        let mut request = produce_request(topic, -1, builder.finish()?);
        request.transactional_id = Some(producer.transactional_id.clone());
        request.topic_data[0].partition_data[0].index = partition;
        self.retry("Produce", |this| {
            Ok((this.call(12, &request)?.responses[0].partition_responses[0].error_code, ()))
        })
    }

    pub(crate) fn end_transaction(&mut self, producer: &mut RawProducer, committed: bool) -> Result<()> {
        let request = EndTxnRequest {
            transactional_id: producer.transactional_id.clone(),
            producer_id: producer.id,
            producer_epoch: producer.epoch,
            committed,
        };
        let response = self.retry("EndTxn", |this| match this.call_any(5, request.clone())? {
            ResponseBody::EndTxn(response) => Ok((response.error_code, response)),
            other => bail!("unexpected response {other:?}"),
        })?;
        producer.id = response.producer_id;
        producer.epoch = response.producer_epoch;
        producer.sequences.clear();
        Ok(())
    }

    /// Waits until a group has no pending offset in partition 0, and returns the committed one.
    pub(crate) fn stable_offset(&mut self, group: &str, topic: &str) -> Result<i64> {
        self.retry("OffsetFetch", |this| this.fetch_offset(group, topic, 0, true))
    }

    /// Returns the values in a partition. Fails if one was written outside a transaction.
    pub(crate) fn transactional_values(
        &mut self,
        topic: &str,
        partition: i32,
    ) -> Result<Vec<(String, TransactionState)>> {
        let mut values: Vec<(String, TransactionState)> = Vec::new();
        // The positions in `values` of each producer's open transaction.
        let mut open: BTreeMap<i64, Vec<usize>> = BTreeMap::new();
        for batch in self.batches(topic, partition, 0)? {
            let header = batch.header();
            ensure!(header.is_transactional(), "a batch outside a transaction: {header:?}");
            let positions = open.entry(header.producer_id).or_default();
            if let Some(marker) = batch.marker() {
                let state =
                    if marker.commits { TransactionState::Committed } else { TransactionState::Aborted };
                for position in positions.drain(..) {
                    values[position].1 = state;
                }
                continue;
            }
            for (record, _) in decode_records(&batch, partition)? {
                positions.push(values.len());
                values.push((
                    String::from_utf8(record.value.context("a null value")?)?,
                    TransactionState::Open,
                ));
            }
        }
        Ok(values)
    }
}
