//! Builds the requests of a transactional producer, and runs the steps that prepare a case.

use super::batches::{batch_of, now_ms};
use crate::kafka_oracle::side::{Side, poll_until};
use anyhow::{Context as _, Result, bail, ensure};
use cairn_proto::{
    kafka::{
        ErrorCode, ResponseBody,
        describe_transactions::DescribeTransactionsRequest,
        init_producer_id::InitProducerIdRequest,
        produce::ProduceRequest,
        transactions::{
            AddOffsetsToTxnRequest, AddPartitionsToTxnRequest, EndTxnRequest, TransactionTopic,
            TxnOffsetCommitRequest, TxnOffsetCommitRequestPartition, TxnOffsetCommitRequestTopic,
        },
    },
    record::BatchOptions,
};
use cairn_tests::kafka::produce_request;

/// Long enough that a transaction which a case leaves open does not time out during the test.
pub(super) const TIMEOUT_MS: i32 = 600_000;

/// A topic and a partition index.
pub(super) type Partition<'a> = (&'a str, i32);

/// The transaction protocol (KIP-890). In version 2, writes register themselves and each transaction has its own epoch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Protocol {
    V1,
    V2,
}

impl Protocol {
    /// Returns the protocol of an API's version, given that API's first version with protocol 2.
    pub(super) fn of(version: i16, first_with_v2: i16) -> Self {
        if version < first_with_v2 { Self::V1 } else { Self::V2 }
    }

    pub(super) fn produce_version(self) -> i16 {
        if self == Self::V1 { 11 } else { 12 }
    }

    /// The newest version of EndTxn and TxnOffsetCommit in this protocol.
    pub(super) fn version(self) -> i16 {
        if self == Self::V1 { 4 } else { 5 }
    }
}

#[derive(Clone, Debug)]
pub(super) struct Producer {
    pub(super) name: String,
    pub(super) id: i64,
    pub(super) epoch: i16,
    pub(super) protocol: Protocol,
}

/// Steps whose responses are not recorded. Each fails on an error.
impl Producer {
    pub(super) async fn init(side: &mut Side, name: &str, protocol: Protocol) -> Result<Self> {
        Self::init_with_timeout(side, name, protocol, TIMEOUT_MS).await
    }

    /// Initializes twice, so that the producer has epoch 1 and an older epoch exists.
    pub(super) async fn init_twice(side: &mut Side, name: &str, protocol: Protocol) -> Result<Self> {
        Self::init(side, name, protocol).await?;
        Self::init(side, name, protocol).await
    }

    pub(super) async fn init_with_timeout(
        side: &mut Side,
        name: &str,
        protocol: Protocol,
        transaction_timeout_ms: i32,
    ) -> Result<Self> {
        let transactional_id = Some(name.to_owned());
        let request =
            InitProducerIdRequest { transactional_id, transaction_timeout_ms, ..Default::default() };
        let response = poll_until("InitProducerId completes", async || {
            let response = side.kafka.call(5, &request).await?;
            Ok((response.error_code != ErrorCode::CONCURRENT_TRANSACTIONS).then_some(response))
        })
        .await?;
        ensure!(response.error_code.is_none(), "{response:?}");
        side.register_producer(response.producer_id, name);
        Ok(Self { name: name.into(), id: response.producer_id, epoch: response.producer_epoch, protocol })
    }

    /// Adds a partition to the transaction, if the protocol requires that.
    pub(super) async fn register(&self, side: &mut Side, partition: Partition<'_>) -> Result<()> {
        let (topic, index) = partition;
        if self.protocol == Protocol::V1 {
            let response = side.kafka.call_any(3, self.add_partitions(&[(topic, &[index])])).await?;
            let ResponseBody::AddPartitionsToTxn(added) = &response else { bail!("{response:?}") };
            ensure!(added.topics[0].partitions[0].error_code.is_none(), "{response:?}");
        }
        Ok(())
    }

    /// Adds a group to the transaction, if the protocol requires that.
    pub(super) async fn register_group(&self, side: &mut Side, group: &str) -> Result<()> {
        if self.protocol == Protocol::V1 {
            let response = side.kafka.call_any(4, self.add_offsets(group)).await?;
            let ResponseBody::AddOffsetsToTxn(added) = &response else { bail!("{response:?}") };
            ensure!(added.error_code.is_none(), "{response:?}");
        }
        Ok(())
    }

    /// Registers a partition and writes one record to it.
    pub(super) async fn write(&self, side: &mut Side, partition: Partition<'_>, sequence: i32) -> Result<()> {
        self.register(side, partition).await?;
        let response =
            side.kafka.call(self.protocol.produce_version(), &self.produce(partition, sequence)?).await?;
        ensure!(response.responses[0].partition_responses[0].error_code.is_none(), "{response:?}");
        Ok(())
    }

    /// Ends the transaction, waits for its markers, and takes over the new epoch of protocol 2.
    pub(super) async fn finish(&mut self, side: &mut Side, commit: bool) -> Result<()> {
        let response = side.kafka.call_any(self.protocol.version(), self.end(commit)).await?;
        let ResponseBody::EndTxn(ended) = &response else { bail!("{response:?}") };
        ensure!(ended.error_code.is_none(), "{response:?}");
        if self.protocol == Protocol::V2 {
            self.id = ended.producer_id;
            self.epoch = ended.producer_epoch;
        }
        self.wait_until_complete(side).await
    }

    /// Waits until no transaction is open and all markers are written. Both brokers write them after they respond.
    pub(super) async fn wait_until_complete(&self, side: &mut Side) -> Result<()> {
        poll_until("the transaction is complete", async || {
            let response = side.kafka.call_any(0, self.describe()).await?;
            let ResponseBody::DescribeTransactions(described) = &response else { bail!("{response:?}") };
            let state = &described.transaction_states.first().context("a transaction")?.transaction_state;
            Ok((state == "Empty" || state.starts_with("Complete")).then_some(()))
        })
        .await
    }
}

/// Requests.
impl Producer {
    /// Returns identities that the coordinator must reject. The producer's epoch must be above 0.
    pub(super) fn wrong_identities(&self) -> [(&'static str, Self); 5] {
        [
            ("an unknown transactional id", Self { name: "unknown-transactional-id".into(), ..self.clone() }),
            ("an empty transactional id", Self { name: String::new(), ..self.clone() }),
            ("another producer id", Self { id: self.id + 900_000, ..self.clone() }),
            ("an older epoch", Self { epoch: self.epoch - 1, ..self.clone() }),
            ("a later epoch", Self { epoch: self.epoch + 5, ..self.clone() }),
        ]
    }

    /// Asks for a new epoch with the current identity (KIP-360).
    pub(super) fn reinit(&self) -> InitProducerIdRequest {
        InitProducerIdRequest {
            transactional_id: Some(self.name.clone()),
            transaction_timeout_ms: TIMEOUT_MS,
            producer_id: self.id,
            producer_epoch: self.epoch,
        }
    }

    pub(super) fn add_partitions(&self, topics: &[(&str, &[i32])]) -> AddPartitionsToTxnRequest {
        let topic = |(name, indexes): &(&str, &[i32])| TransactionTopic {
            name: (*name).into(),
            partitions: indexes.to_vec(),
        };
        AddPartitionsToTxnRequest {
            transactional_id: self.name.clone(),
            producer_id: self.id,
            producer_epoch: self.epoch,
            topics: topics.iter().map(topic).collect(),
        }
    }

    pub(super) fn add_offsets(&self, group: &str) -> AddOffsetsToTxnRequest {
        AddOffsetsToTxnRequest {
            transactional_id: self.name.clone(),
            producer_id: self.id,
            producer_epoch: self.epoch,
            group_id: group.into(),
        }
    }

    pub(super) fn produce(&self, partition: Partition<'_>, sequence: i32) -> Result<ProduceRequest> {
        self.produce_batch(partition, sequence, true)
    }

    pub(super) fn produce_batch(
        &self,
        partition: Partition<'_>,
        base_sequence: i32,
        transactional: bool,
    ) -> Result<ProduceRequest> {
        let (topic, index) = partition;
        let producer_id = self.id;
        let producer_epoch = self.epoch;
        let options = BatchOptions {
            transactional,
            producer_id,
            producer_epoch,
            base_sequence,
            ..BatchOptions::default()
        };
        let mut request = produce_request(topic, -1, batch_of(options, &[(now_ms(), None, Some(b"x"))])?);
        request.transactional_id = transactional.then(|| self.name.clone());
        request.topic_data[0].partition_data[0].index = index;
        Ok(request)
    }

    /// Commits one offset, without naming a group member.
    pub(super) fn commit_offset(
        &self,
        group: &str,
        partition: Partition<'_>,
        committed_offset: i64,
    ) -> TxnOffsetCommitRequest {
        let (topic, partition_index) = partition;
        let partition =
            TxnOffsetCommitRequestPartition { partition_index, committed_offset, ..Default::default() };
        TxnOffsetCommitRequest {
            transactional_id: self.name.clone(),
            group_id: group.into(),
            producer_id: self.id,
            producer_epoch: self.epoch,
            topics: vec![TxnOffsetCommitRequestTopic {
                name: topic.into(),
                partitions: vec![partition],
                ..Default::default()
            }],
            ..Default::default()
        }
    }

    pub(super) fn end(&self, committed: bool) -> EndTxnRequest {
        EndTxnRequest {
            transactional_id: self.name.clone(),
            producer_id: self.id,
            producer_epoch: self.epoch,
            committed,
        }
    }

    pub(super) fn describe(&self) -> DescribeTransactionsRequest {
        DescribeTransactionsRequest { transactional_ids: vec![self.name.clone()] }
    }
}
