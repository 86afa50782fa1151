//! One instance of a transactional Kafka producer. It sends each request once, and is unusable after an error.

use super::{Leader, Shared};
use crate::{kafka::KafkaConnection, wire};
use anyhow::{Context as _, Result, bail};
use cairn_proto::{
    kafka::{
        ErrorCode, ResponseBody,
        find_coordinator::FindCoordinatorRequest,
        init_producer_id::InitProducerIdRequest,
        offset_commit::OffsetCommitResponsePartition,
        offset_fetch::{OffsetFetchRequest, OffsetFetchRequestTopic},
        produce::{PartitionProduceData, ProduceRequest, TopicProduceData},
        transactions::{
            AddOffsetsToTxnRequest, AddPartitionsToTxnRequest, EndTxnRequest, TransactionTopic,
            TxnOffsetCommitRequest, TxnOffsetCommitRequestPartition, TxnOffsetCommitRequestTopic,
        },
    },
    record::BatchOptions,
};
use rand::seq::IndexedRandom as _;
use std::{collections::BTreeMap, fmt, sync::Arc};

/// The key types of FindCoordinator.
const GROUP: i8 = 0;
const TRANSACTION: i8 = 1;

/// An error code in a response.
#[derive(Debug)]
pub(super) struct Rejection {
    api: &'static str,
    pub(super) code: ErrorCode,
}

impl Rejection {
    /// Whether a fault can cause it. A timeout or a delayed request of an earlier instance fences the producer.
    pub(super) fn is_expected(&self) -> bool {
        self.code.retriable()
            || [ErrorCode::PRODUCER_FENCED, ErrorCode::INVALID_PRODUCER_EPOCH].contains(&self.code)
    }
}

impl fmt::Display for Rejection {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.api, self.code)
    }
}

impl std::error::Error for Rejection {}

/// Fails with a [`Rejection`] unless the code means success.
pub(super) fn require_ok(api: &'static str, code: ErrorCode) -> Result<()> {
    if code.is_none() { Ok(()) } else { Err(Rejection { api, code }.into()) }
}

fn require_all_ok<'a>(
    api: &'static str,
    partitions: impl IntoIterator<Item = &'a OffsetCommitResponsePartition>,
) -> Result<()> {
    partitions.into_iter().try_for_each(|partition| require_ok(api, partition.error_code))
}

/// A producer identity and its connections.
pub(super) struct Instance {
    shared: Shared,
    /// The input partition.
    partition: i32,
    /// Whether it uses version 2 of the transaction protocol (KIP-890).
    is_v2: bool,
    transactional_id: String,
    producer_id: i64,
    producer_epoch: i16,
    coordinator: KafkaConnection,
    group_coordinator: KafkaConnection,
    /// The leader and the next sequence of each output partition.
    outputs: BTreeMap<u32, (Leader, i32)>,
}

async fn connect_to_coordinator(addresses: &[String], key_type: i8, key: &str) -> Result<KafkaConnection> {
    let address = addresses.choose(&mut rand::rng()).context("no address")?;
    let request = FindCoordinatorRequest { key: key.into(), key_type, ..Default::default() };
    let found = KafkaConnection::open(address).await?.call(3, &request).await?;
    require_ok("FindCoordinator", found.error_code)?;
    KafkaConnection::open(&format!("{}:{}", found.host, found.port)).await
}

impl Instance {
    /// Fences the earlier instances that processed this input partition.
    pub(super) async fn start(shared: &Shared, partition: u32) -> Result<Self> {
        let transactional_id = format!("{}-{partition}", shared.options.input);
        let mut coordinator =
            connect_to_coordinator(&shared.addresses, TRANSACTION, &transactional_id).await?;
        let request = InitProducerIdRequest {
            transactional_id: Some(transactional_id.clone()),
            transaction_timeout_ms: shared.options.transaction_timeout.as_millis().try_into()?,
            ..Default::default()
        };
        let identity = coordinator.call(4, &request).await?;
        require_ok("InitProducerId", identity.error_code)?;
        Ok(Self {
            shared: shared.clone(),
            partition: partition.try_into()?,
            is_v2: !partition.is_multiple_of(2),
            transactional_id,
            producer_id: identity.producer_id,
            producer_epoch: identity.producer_epoch,
            coordinator,
            group_coordinator: connect_to_coordinator(&shared.addresses, GROUP, &shared.options.input)
                .await?,
            outputs: BTreeMap::new(),
        })
    }

    /// The name of the input topic, which is also that of the group.
    fn input(&self) -> String {
        self.shared.options.input.to_string()
    }

    /// Returns the group's committed offset of the input partition, or 0.
    pub(super) async fn stable_offset(&mut self) -> Result<i64> {
        let topics = Some(vec![OffsetFetchRequestTopic {
            name: self.input(),
            partition_indexes: vec![self.partition],
        }]);
        let request =
            OffsetFetchRequest { group_id: self.input(), topics, require_stable: true, ..Default::default() };
        let response = self.group_coordinator.call(7, &request).await?;
        require_ok("OffsetFetch", response.error_code)?;
        let found =
            response.topics.iter().flat_map(|topic| &topic.partitions).next().context("a partition")?;
        require_ok("OffsetFetch", found.error_code)?;
        Ok(found.committed_offset.max(0))
    }

    /// Writes one batch to an output partition.
    pub(super) async fn produce(&mut self, partition: u32, values: &[String]) -> Result<()> {
        let topic = Arc::clone(&self.shared.options.output);
        let index = i32::try_from(partition)?;
        let producer_id = self.producer_id;
        let producer_epoch = self.producer_epoch;
        let transactional_id = self.transactional_id.clone();
        if !self.is_v2 {
            let topics = vec![TransactionTopic { name: topic.to_string(), partitions: vec![index] }];
            let transactional_id = transactional_id.clone();
            let request = AddPartitionsToTxnRequest { transactional_id, producer_id, producer_epoch, topics };
            match self.coordinator.call_any(3, request).await? {
                ResponseBody::AddPartitionsToTxn(response) => require_all_ok(
                    "AddPartitionsToTxn",
                    response.topics.iter().flat_map(|topic| &topic.partitions),
                )?,
                other => bail!("{other:?}"),
            }
        }
        let (leader, sequence) =
            self.outputs.entry(partition).or_insert_with(|| (self.shared.leader(&topic, partition), 0));
        let options = BatchOptions {
            producer_id,
            producer_epoch,
            base_sequence: *sequence,
            transactional: true,
            ..Default::default()
        };
        *sequence += i32::try_from(values.len())?;
        let values: Vec<&[u8]> = values.iter().map(String::as_bytes).collect();
        let partition_data =
            vec![PartitionProduceData { index, records: Some(wire::batch(options, &values)?.into()) }];
        let topic_data =
            vec![TopicProduceData { name: topic.to_string(), partition_data, ..Default::default() }];
        let request = ProduceRequest {
            transactional_id: Some(transactional_id),
            acks: -1,
            timeout_ms: 2000,
            topic_data,
        };
        let response = leader.connection().await?.call(if self.is_v2 { 12 } else { 9 }, &request).await?;
        let result = response.responses.iter().flat_map(|topic| &topic.partition_responses).next();
        require_ok("Produce", result.context("a partition")?.error_code)
    }

    /// Adds the offset of the input partition to the transaction.
    pub(super) async fn commit_offset(&mut self, committed_offset: i64) -> Result<()> {
        let producer_id = self.producer_id;
        let producer_epoch = self.producer_epoch;
        if !self.is_v2 {
            let transactional_id = self.transactional_id.clone();
            let group_id = self.input();
            let request = AddOffsetsToTxnRequest { transactional_id, producer_id, producer_epoch, group_id };
            match self.coordinator.call_any(3, request).await? {
                ResponseBody::AddOffsetsToTxn(response) => {
                    require_ok("AddOffsetsToTxn", response.error_code)?
                }
                other => bail!("{other:?}"),
            }
        }
        let partitions = vec![TxnOffsetCommitRequestPartition {
            partition_index: self.partition,
            committed_offset,
            ..Default::default()
        }];
        let request = TxnOffsetCommitRequest {
            transactional_id: self.transactional_id.clone(),
            group_id: self.input(),
            producer_id,
            producer_epoch,
            topics: vec![TxnOffsetCommitRequestTopic {
                name: self.input(),
                partitions,
                ..Default::default()
            }],
            ..Default::default()
        };
        match self.group_coordinator.call_any(if self.is_v2 { 5 } else { 3 }, request).await? {
            ResponseBody::TxnOffsetCommit(response) => {
                require_all_ok("TxnOffsetCommit", response.topics.iter().flat_map(|topic| &topic.partitions))
            }
            other => bail!("{other:?}"),
        }
    }

    /// Commits or aborts. In version 2, the next transaction has a new epoch and restarts its sequences.
    pub(super) async fn end(&mut self, committed: bool) -> Result<()> {
        let request = EndTxnRequest {
            transactional_id: self.transactional_id.clone(),
            producer_id: self.producer_id,
            producer_epoch: self.producer_epoch,
            committed,
        };
        let response = match self.coordinator.call_any(if self.is_v2 { 5 } else { 3 }, request).await? {
            ResponseBody::EndTxn(response) => response,
            other => bail!("{other:?}"),
        };
        require_ok("EndTxn", response.error_code)?;
        if self.is_v2 {
            self.producer_id = response.producer_id;
            self.producer_epoch = response.producer_epoch;
            self.outputs.values_mut().for_each(|(_, sequence)| *sequence = 0);
        }
        Ok(())
    }
}
