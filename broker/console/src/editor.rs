//! Changes a pool's definitions as the caller, with the protocol of the command line.
//!
//! A change takes over the pool's one transactional id, reads the definitions, and then writes in one transaction. If another
//! change starts in between, the coordinator fences this one. A change therefore commits only if what it read is still current.

use crate::{
    Call,
    caller::{Caller, Requirement, off_thread},
    methods::{END_TRANSACTION, FIND_TRANSACTION, INIT_PRODUCER, Method, PRODUCE, READ},
    problem::{Problem, Result},
    reader::leader,
};
use bytes::Bytes;
use cairn_access::{Operation, ResourceType};
use cairn_doctor::PoolReader;
use cairn_pool::{
    BARRIER_KEY, DEFINITIONS_PARTITION, Definition, MODULES_PARTITION, Pool, chunk_key, definitions_topic,
    deployer_id,
};
use cairn_proto::{
    record::{BatchBuilder, BatchOptions},
    v1::{self, ErrorCode, read_records_request::Start},
};
use prost::Message;
use std::time::Duration;
use tokio::time::{sleep, timeout};

/// A cancelled request leaves its transaction open for this long, unless another change aborts it.
const TRANSACTION_TIMEOUT_MS: u32 = 60_000;
/// How long each step may take. The first change in a cluster waits for the coordinators' topics.
pub(crate) const STEP_TIMEOUT: Duration = Duration::from_secs(20);
const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// Differs from the id in an empty response.
const REQUEST_ID: u64 = 1;

/// The permissions without which a change of a pool fails.
pub(crate) fn change_needs(pool: &str) -> Vec<Requirement> {
    vec![
        (Operation::Read, ResourceType::Topic, definitions_topic(pool)),
        (Operation::Write, ResourceType::Topic, definitions_topic(pool)),
        (Operation::Write, ResourceType::TransactionalId, deployer_id(pool)),
    ]
}

/// One change of a pool.
pub(crate) struct Editor {
    caller: Caller,
    topic: String,
    transactional_id: String,
    /// The identity for the next transaction, which has at most one batch in each partition.
    producer: v1::ProducerIdentity,
}

impl Editor {
    /// Fences all earlier changes, and returns the definitions that they left.
    ///
    /// A deposed leader may report an old end offset, but cannot acknowledge a write. The editor therefore writes a record, aborts
    /// it, and reads up to its offset.
    pub(crate) async fn open(caller: &Caller, pool: &str) -> Result<(Self, Pool)> {
        let transactional_id = deployer_id(pool);
        let init = v1::InitProducerRequest {
            transactional_id: transactional_id.clone(),
            timeout_ms: TRANSACTION_TIMEOUT_MS,
        };
        let producer = call_coordinator(caller, &transactional_id, INIT_PRODUCER, init).await?;
        let mut editor =
            Self { caller: caller.clone(), topic: definitions_topic(pool), transactional_id, producer };
        let end = editor.append(DEFINITIONS_PARTITION, &[BARRIER_KEY.into()], None).await?;
        editor.end(false).await.map_err(explain)?;
        let read = timeout(STEP_TIMEOUT, editor.read_before(pool, end)).await;
        let state = read.map_err(|_elapsed| timed_out())??;
        Ok((editor, state))
    }

    /// Writes a definition, and returns its offset. Success shows that no other change had started by then.
    pub(crate) async fn write(&mut self, name: &str, definition: &Definition) -> Result<i64> {
        self.append(DEFINITIONS_PARTITION, &[name.into()], Some(definition.encode())).await
    }

    /// Like [`Self::write`], with tombstones for a definition and for this many chunks of its module.
    pub(crate) async fn delete(&mut self, name: &str, chunks: u64) -> Result<i64> {
        if chunks > 0 {
            let keys = Vec::from_iter((0..chunks).map(|index| chunk_key(name, index)));
            self.append(MODULES_PARTITION, &keys, None).await?;
        }
        self.append(DEFINITIONS_PARTITION, &[name.into()], None).await
    }

    /// Commits the definition at `offset`, and waits until readers see it.
    pub(crate) async fn commit(mut self, offset: i64) -> Result<()> {
        self.end(true).await.map_err(|problem| {
            let detail = format!(
                "the cluster did not confirm the change, which may have taken effect ({}): repeating it is safe",
                problem.detail
            );
            Problem::new(ErrorCode::OutcomeUnknown, detail)
        })?;
        // The change is durable, whether or not the wait succeeds.
        let _ = timeout(STEP_TIMEOUT, self.wait_until_visible(offset)).await;
        Ok(())
    }

    /// Aborts the open transaction. If that fails, the next change or the transaction's timeout aborts it.
    pub(crate) async fn abort(&mut self) {
        let _ = self.end(false).await;
    }

    async fn end(&mut self, commit: bool) -> Result<()> {
        let transactional_id = self.transactional_id.clone();
        let request = v1::EndTransactionRequest { transactional_id, producer: Some(self.producer), commit };
        self.producer =
            call_coordinator(&self.caller, &self.transactional_id, END_TRANSACTION, request).await?;
        Ok(())
    }

    /// Adds a batch with one record for each key to the transaction. The leader recognizes a repeated batch by its sequence.
    async fn append(&mut self, partition: u32, keys: &[String], value: Option<Vec<u8>>) -> Result<i64> {
        let mut builder = BatchBuilder::new(BatchOptions {
            producer_id: self.producer.producer_id,
            producer_epoch: i16::try_from(self.producer.producer_epoch).map_err(Problem::internal)?,
            base_sequence: 0,
            transactional: true,
            ..BatchOptions::default()
        });
        for key in keys {
            builder
                .append(self.caller.backend.now_ms(), Some(key.as_bytes()), value.as_deref(), &[])
                .map_err(Problem::internal)?;
        }
        let batch = builder.finish().map_err(Problem::internal)?;
        let editor = &*self;
        let appended = editor.caller.retry_for(STEP_TIMEOUT, || editor.send(partition, batch.clone())).await;
        if appended.is_err() {
            self.abort().await;
        }
        appended.map_err(explain)
    }

    async fn send(&self, partition: u32, batch: Bytes) -> Result<i64> {
        let routing = self.caller.routing(&self.topic).await?;
        let broker = Some(leader(&routing, partition)?);
        let request = v1::ProduceRequest {
            request_id: REQUEST_ID,
            topic_id: routing.topic_id,
            partition,
            acks: v1::Acks::All.into(),
            leader_epoch: -1,
            batch,
        };
        let call = Call {
            broker,
            method: PRODUCE.path,
            request: request.encode_to_vec().into(),
            timeout: STEP_TIMEOUT,
            transactional_id: Some(self.transactional_id.clone()),
        };
        // A stream has no deadline of its own.
        let sent = timeout(STEP_TIMEOUT, self.caller.run_call(PRODUCE, call)).await;
        match sent.map_err(|_elapsed| timed_out())? {
            Ok(response) if response.request_id == REQUEST_ID => Ok(response.base_offset),
            Ok(_) => Err(timed_out()),
            // The leader has not applied the topic's creation yet.
            Err(problem) if problem.is(ErrorCode::UnknownTopicOrPartition) => {
                Err(Problem::new(ErrorCode::NotLeader, problem.detail))
            }
            Err(problem) => Err(problem),
        }
    }

    async fn read_before(&self, pool: &str, end: i64) -> Result<Pool> {
        let _permit = self.caller.shared.pool_reads.acquire().await.map_err(Problem::internal)?;
        let mut reader = PoolReader::new(pool);
        while let Some(request) = reader.request().filter(|request| request.topic == self.topic) {
            let start = request.start;
            let page = self.caller.call(READ, request).await?;
            let is_last =
                page.next_offset >= page.high_watermark || start == Some(Start::Offset(page.next_offset));
            if is_last && page.next_offset < end {
                // The marker of an earlier transaction has not arrived yet.
                drop(page);
                sleep(POLL_INTERVAL).await;
            } else {
                reader.accept(page).map_err(Problem::internal)?;
            }
        }
        off_thread(move || reader.finish()).await
    }

    async fn wait_until_visible(&self, offset: i64) {
        let partitions = [DEFINITIONS_PARTITION];
        while let Ok(ranges) = self.caller.committed_ranges(&self.topic, &partitions).await {
            if ranges.iter().all(|range| range.end > offset) {
                return;
            }
            sleep(POLL_INTERVAL).await;
        }
    }
}

async fn call_coordinator<Q: Message + Clone>(
    caller: &Caller,
    transactional_id: &str,
    method: &Method<Q, v1::TransactionResponse>,
    request: Q,
) -> Result<v1::ProducerIdentity> {
    let response = caller
        .retry_for(STEP_TIMEOUT, || {
            let find = v1::TransactionalIdRequest { transactional_id: transactional_id.into() };
            let request = request.clone();
            async move {
                caller.call_at(caller.call(FIND_TRANSACTION, find).await?.broker_id, method, request).await
            }
        })
        .await?;
    response.producer.ok_or_else(|| Problem::internal("the coordinator returned no producer"))
}

fn timed_out() -> Problem {
    Problem::new(ErrorCode::TimedOut, "the pool's topic did not respond in time, and nothing was changed")
}

/// Replaces the text of a fencing, which is written for producers.
fn explain(problem: Problem) -> Problem {
    match problem.is(ErrorCode::ProducerFenced) {
        true => Problem::conflict(
            "another change of the pool has started, and nothing was changed: repeat the request",
        ),
        false => problem,
    }
}
