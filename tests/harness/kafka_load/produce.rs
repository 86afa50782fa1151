//! An idempotent producer of one partition.

use super::{Phase, Shared, leader::Leader};
use crate::{kafka::KafkaConnection, wire};
use anyhow::{Context as _, Result, bail, ensure};
use bytes::Bytes;
use cairn_cli::history::{Outcome, RecordId, Route, SendHandle, digest, value_of};
use cairn_proto::{
    kafka::{
        ErrorCode,
        init_producer_id::InitProducerIdRequest,
        produce::{PartitionProduceData, ProduceRequest, TopicProduceData},
    },
    record::BatchOptions,
};
use std::{collections::VecDeque, time::Duration};
use tokio::{sync::watch, time::timeout};

const VERSION: i16 = 9;
const INIT_VERSION: i16 = 4;
const IN_FLIGHT: usize = 4;
const RECORDS: u32 = 3;
const VALUE_BYTES: usize = 100;
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(3);
const RETRY_BACKOFF: Duration = Duration::from_millis(30);
const PAUSE: Duration = Duration::from_millis(4);

/// An unacknowledged batch.
struct Batch {
    sends: Vec<SendHandle>,
    records: Bytes,
}

struct Producer {
    shared: Shared,
    partition: u32,
    number: u32,
    next: u32,
    identity: (i64, i16),
    /// Oldest first.
    unacknowledged: VecDeque<Batch>,
    /// Number of unacknowledged batches in flight to the current leader.
    sent: usize,
}

pub(super) async fn run(
    shared: Shared,
    partition: u32,
    number: u32,
    phase: watch::Receiver<Phase>,
) -> Result<()> {
    let mut leader = shared.leader(partition);
    let identity = loop {
        match init_producer_id(&mut leader).await {
            Ok(identity) => break identity,
            Err(error) if phase.borrow().is_past_deadline() => return Err(error),
            Err(_) => {
                leader.disconnect();
                tokio::time::sleep(RETRY_BACKOFF).await;
            }
        }
    };
    let unacknowledged = VecDeque::new();
    let mut producer = Producer { shared, partition, number, next: 0, identity, unacknowledged, sent: 0 };
    loop {
        let current_phase = *phase.borrow();
        let is_sending = current_phase == Phase::Sending;
        let waiting = producer.unacknowledged.len();
        if !is_sending && waiting == 0 {
            return Ok(());
        }
        ensure!(
            !current_phase.is_past_deadline(),
            "partition {partition}: {waiting} batches of a Kafka producer are unacknowledged"
        );
        match producer.step(&mut leader, is_sending).await? {
            true => tokio::time::sleep(PAUSE).await,
            false => {
                leader.disconnect();
                producer.sent = 0;
                tokio::time::sleep(RETRY_BACKOFF).await;
            }
        }
    }
}

async fn init_producer_id(leader: &mut Leader) -> Result<(i64, i16)> {
    let request = InitProducerIdRequest { transaction_timeout_ms: 60_000, ..Default::default() };
    let call = leader.connection().await?.call(INIT_VERSION, &request);
    let response = timeout(RESPONSE_TIMEOUT, call).await??;
    ensure!(response.error_code.is_none(), "{response:?}");
    Ok((response.producer_id, response.producer_epoch))
}

impl Producer {
    /// Fills the send window and handles one response. Returns `false` if the caller must retry, possibly at another
    /// broker.
    async fn step(&mut self, leader: &mut Leader, is_sending: bool) -> Result<bool> {
        let Ok(connection) = leader.connection().await else { return Ok(false) };
        if self.fill(connection, is_sending).await.is_err() {
            return Ok(false);
        }
        let received = timeout(RESPONSE_TIMEOUT, connection.receive::<ProduceRequest>(VERSION)).await;
        let Ok(Ok((_, response))) = received else { return Ok(false) };
        let result = response.responses.into_iter().next().context("a topic")?;
        let result = result.partition_responses.into_iter().next().context("a partition")?;
        let code = result.error_code;
        if code.is_none() {
            let batch = self.unacknowledged.pop_front().context("a response without a pending batch")?;
            self.sent -= 1;
            for (send, offset) in batch.sends.into_iter().zip(result.base_offset..) {
                let outcome = Outcome::Acknowledged { partition: self.partition, offset };
                self.shared.recorder.record_outcome(send, outcome);
            }
            return Ok(true);
        }
        // After a retriable error, the following batches fail as out of order.
        if code.retriable() || code == ErrorCode::OUT_OF_ORDER_SEQUENCE_NUMBER {
            return Ok(false);
        }
        bail!("partition {}: a Kafka producer received an error: {result:?}", self.partition)
    }

    async fn fill(&mut self, connection: &mut KafkaConnection, is_sending: bool) -> Result<()> {
        while self.sent < IN_FLIGHT {
            if self.unacknowledged.len() == self.sent {
                if !is_sending {
                    break;
                }
                let batch = self.batch()?;
                self.unacknowledged.push_back(batch);
            }
            let records = self.unacknowledged.get(self.sent).context("a batch")?.records.clone();
            let index = i32::try_from(self.partition)?;
            let partition_data = vec![PartitionProduceData { index, records: Some(records) }];
            let topic_data = vec![TopicProduceData {
                name: self.shared.topic.to_string(),
                partition_data,
                ..Default::default()
            }];
            let request = ProduceRequest { acks: -1, timeout_ms: 2000, topic_data, ..Default::default() };
            timeout(RESPONSE_TIMEOUT, connection.send(VERSION, &request)).await??;
            self.sent += 1;
        }
        Ok(())
    }

    fn batch(&mut self) -> Result<Batch> {
        let (producer_id, producer_epoch) = self.identity;
        let base_sequence = i32::try_from(self.next)?;
        let options = BatchOptions { producer_id, producer_epoch, base_sequence, ..Default::default() };
        let ids = (self.next..self.next + RECORDS).map(|number| RecordId { producer: self.number, number });
        let values: Vec<_> = ids.map(|id| (id, value_of(id, VALUE_BYTES))).collect();
        self.next += RECORDS;
        let bytes: Vec<&[u8]> = values.iter().map(|(_, value)| value.as_slice()).collect();
        let records = wire::batch(options, &bytes)?.into();
        let route = Route::Partition(self.partition);
        let recorder = &self.shared.recorder;
        let sends =
            values.iter().map(|(id, value)| recorder.record_send(*id, route, digest(None, Some(value))));
        Ok(Batch { sends: sends.collect(), records })
    }
}
