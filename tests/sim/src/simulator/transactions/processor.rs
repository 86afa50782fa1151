//! A consume-transform-produce loop. Each transaction writes one input offset to the outputs and commits the next one.

use super::{
    GROUP, INPUT, Layout, SIDE_GROUP, TIMEOUT_MAX,
    history::Content,
    member::Member,
    model::read_committed,
    rpc::{Port, Request, Response},
};
use crate::simulator::event::Produce;
use anyhow::{Result, bail, ensure};
use cairn_base::ids::{Offset, TopicPartition};
use cairn_coordinator::{
    CommittedOffsets, CoordinatorError,
    groups::MemberRef,
    record::CommittedOffset,
    transaction::{self, Identity, TransactionError},
};
use cairn_record::{BatchBuilder, BatchOptions};
use cairn_replication::{Acks, FetchError, ProduceError, TransactionalWriter};
use std::{collections::BTreeMap, time::Duration};

const CALL_TIMEOUT: Duration = Duration::from_millis(600);
/// Output records have this many keys, so that compaction has work.
const KEYS: u64 = 5;

/// One instance of a transactional producer.
struct Instance<'a> {
    port: &'a Port,
    layout: Layout,
    id: &'a str,
    /// The identity that initialization returned, and the current one.
    first: Identity,
    identity: Identity,
    /// Protocol version 1 does not survive delayed requests, so its requests are direct.
    is_version_1: bool,
    is_steady: bool,
    sequences: BTreeMap<TopicPartition, i32>,
    read_to: Offset,
}

/// How a transaction goes on.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Next {
    Commit,
    Abort,
    Crash,
}

/// Runs one instance after another, until the faults are over. The instances of a *steady* processor tend to outlive a
/// failover, and are often idle when it begins.
pub(super) async fn run(
    port: Port,
    layout: Layout,
    id: String,
    member: Member,
    is_steady: bool,
) -> Result<()> {
    port.history().processors += 1;
    while !port.history().is_ending() {
        let is_version_1 = port.chance(if is_steady { 0.7 } else { 0.4 });
        let timeout_ms = if is_steady { 8_000..10_000 } else { 800..3_000 };
        let timeout =
            if port.chance(0.15) { TIMEOUT_MAX } else { Duration::from_millis(port.pick(timeout_ms)) };
        let init = Request::Transaction(id.clone(), transaction::Request::Init { timeout, current: None });
        if let Some(Response::Transaction(Ok(identity))) =
            port.call(init, is_version_1, 2 * CALL_TIMEOUT).await
        {
            port.history().on_init(&id, identity);
            let sequences = BTreeMap::new();
            let read_to = Offset::ZERO;
            let mut instance = Instance {
                port: &port,
                layout,
                id: &id,
                first: identity,
                identity,
                is_version_1,
                is_steady,
                sequences,
                read_to,
            };
            while !port.history().is_ending() && instance.transact(&member, timeout).await? {
                port.sleep_ms(0..if is_steady { 900 } else { 200 }).await;
            }
        }
        port.sleep_ms(20..if port.chance(0.1) { 4_000 } else { 400 }).await;
    }
    port.history().processors -= 1;
    Ok(())
}

impl Instance<'_> {
    /// Runs one transaction. Returns whether this instance lives on.
    async fn transact(&mut self, member: &Member, timeout: Duration) -> Result<bool> {
        let port = self.port;
        let consumer = member.identity.borrow().clone();
        let choice = port.pick(0..64);
        let Some(input) = port.history().held_by(member.client, choice) else { return Ok(true) };
        let key = (INPUT.to_string(), input.cast_signed());
        let Some(Response::StableOffsets(Ok(found))) =
            port.call(Request::StableOffsets, false, CALL_TIMEOUT).await
        else {
            return Ok(true);
        };
        if found.unstable.contains(&key) {
            return Ok(true);
        }
        let offset = found.offsets.get(&key).map_or(0, |committed| committed.offset);
        let serial = port.history().begin(self.id, self.first, Content { input, offset });
        self.read_output(serial).await?;
        if port.chance(0.2) {
            self.check_latest_offset().await?;
        }
        let mut next = Next::Commit;
        for step in 0..port.pick(1..4) {
            let [first, second] = self.layout.outputs;
            if next == Next::Commit {
                next = self
                    .produce(serial, if (serial + step).is_multiple_of(2) { first } else { second })
                    .await?;
            }
        }
        if port.chance(if timeout == TIMEOUT_MAX { 0.15 } else { 0.03 }) && !port.history().is_ending() {
            port.sleep_ms(if timeout == TIMEOUT_MAX { 10_000..12_500 } else { 500..4_000 }).await;
        }
        if next == Next::Commit {
            next = self.commit_offsets(GROUP, consumer, self.offsets(key.1, offset + 1)).await?;
        }
        if next == Next::Commit && port.chance(0.1) {
            next = self.compete_with_plain_commit(serial).await?;
        }
        match next {
            Next::Crash => Ok(false),
            _ if port.chance(0.03) => Ok(false),
            next => self.end(serial, next == Next::Commit && port.chance(0.8)).await,
        }
    }

    /// I20: the latest offset covers every record that was acknowledged before the request.
    async fn check_latest_offset(&self) -> Result<()> {
        let partition = self.layout.outputs[1];
        let acknowledged = self.port.history().last_acknowledged(partition);
        if let Some(Response::Latest(Ok(latest))) =
            self.port.call(Request::Latest(partition), false, CALL_TIMEOUT).await
        {
            ensure!(latest.offset > acknowledged, "I20: {latest:?} omits the acknowledged {acknowledged:?}");
        }
        Ok(())
    }

    /// Reads what other transactions wrote, which makes this one depend on them.
    async fn read_output(&mut self, serial: u64) -> Result<()> {
        match self.port.call(Request::Fetch(self.layout.outputs[0], self.read_to), false, CALL_TIMEOUT).await
        {
            Some(Response::Fetched(Ok(read))) => {
                ensure!(
                    read.next_offset <= read.last_stable_offset.max(self.read_to),
                    "T5: a fetch passes the last stable offset"
                );
                self.read_to = read.next_offset;
                read_committed(read.batches, &read.aborted)?
                    .into_iter()
                    .try_for_each(|(_, writer)| self.port.history().on_read(serial, writer))
            }
            Some(Response::Fetched(Err(FetchError::OutOfRange { start, .. }))) => {
                self.read_to = self.read_to.max(start);
                Ok(())
            }
            _ => Ok(()),
        }
    }

    /// Sends a request until `outcome` returns one. A version 2 producer may give up and abort while it is in flight.
    async fn repeat(
        &self,
        request: Request,
        outcome: impl Fn(Response) -> Result<Option<Next>>,
    ) -> Result<Next> {
        loop {
            let is_direct = self.is_version_1 || matches!(request, Request::Commit { group: SIDE_GROUP, .. });
            let response = self.port.call(request.clone(), is_direct, CALL_TIMEOUT).await;
            match response.map(&outcome).transpose()?.flatten() {
                Some(next) => return Ok(next),
                None if !self.is_version_1 && self.port.chance(0.15) => return Ok(Next::Abort),
                None => self.port.sleep_ms(10..150).await,
            }
        }
    }

    async fn register(&self, partition: TopicPartition) -> Result<Next> {
        if !self.is_version_1 {
            return Ok(Next::Commit);
        }
        let request = transaction::Request::Register {
            producer: self.identity,
            partitions: [partition].into(),
            connection: 0,
        };
        self.repeat(Request::Transaction(self.id.to_string(), request), |response| match response {
            Response::Transaction(Ok(_)) => Ok(Some(Next::Commit)),
            Response::Transaction(Err(TransactionError::Fenced)) => Ok(Some(Next::Crash)),
            Response::Transaction(Err(error)) if is_retriable(&error) => Ok(None),
            other => bail!("a registration gets {other:?}"),
        })
        .await
    }

    async fn produce(&mut self, serial: u64, partition: TopicPartition) -> Result<Next> {
        if self.register(partition).await? != Next::Commit {
            return Ok(Next::Crash);
        }
        let Identity { producer_id, epoch } = self.identity;
        let mut builder = BatchBuilder::new(BatchOptions { transactional: true, ..BatchOptions::default() });
        builder.set_producer(producer_id.get(), epoch, self.sequences.get(&partition).copied().unwrap_or(0));
        builder.append(0, Some(&self.port.pick(0..KEYS).to_be_bytes()), Some(&serial.to_be_bytes()), &[])?;
        let produce = Produce { partition, leader_epoch: None, acks: Acks::All, batch: builder.finish()? };
        let writer = TransactionalWriter {
            transactional_id: self.id.into(),
            registers: !self.is_version_1,
            is_internal: false,
        };
        let failed = if self.is_version_1 { Next::Crash } else { Next::Abort };
        if self.is_version_1 && !self.is_steady && self.port.chance(0.08) {
            // The batch may still wait for its grant, and could join another transaction of this instance.
            self.port.call(Request::Produce(produce, writer), true, Duration::from_millis(3)).await;
            return self.end(serial, false).await.map(|_| Next::Crash);
        }
        let outcome = |response| match response {
            Response::Produced(Ok(produced)) => self
                .port
                .history()
                .on_acknowledged(serial, self.identity, partition, produced.base_offset)
                .map(|()| Some(Next::Commit)),
            Response::Produced(Err(error)) if error.retryable() => Ok(None),
            Response::Produced(Err(ProduceError::Transaction(_) | ProduceError::ProducerFenced { .. })) => {
                Ok(Some(failed))
            }
            // A replica that started after a deletion may not know this producer's earlier batches.
            Response::Produced(Err(ProduceError::OutOfOrderSequence { .. })) if self.is_version_1 => {
                Ok(Some(failed))
            }
            other => bail!("a transactional batch gets {other:?}"),
        };
        let next = self.repeat(Request::Produce(produce, writer), outcome).await?;
        *self.sequences.entry(partition).or_default() += 1;
        Ok(next)
    }

    fn offsets(&self, partition: i32, offset: i64) -> CommittedOffsets {
        let committed = CommittedOffset {
            topic: self.layout.input,
            offset,
            leader_epoch: None,
            metadata: String::new(),
            committed_ms: 0,
        };
        [((INPUT.to_string(), partition), committed)].into()
    }

    async fn commit_offsets(
        &self,
        group: &'static str,
        member: MemberRef,
        offsets: CommittedOffsets,
    ) -> Result<Next> {
        if self.register(self.layout.offsets).await? != Next::Commit {
            return Ok(Next::Crash);
        }
        let member_id = member.member_id.clone();
        let producer = Some((self.id.to_string(), self.identity, !self.is_version_1));
        self.repeat(Request::Commit { group, member, producer, offsets }, |response| match response {
            Response::Committed(Ok(holders)) => {
                ensure!(
                    holders.iter().all(|holder| *holder == member_id),
                    "C3: {member_id} commits a partition of {holders:?}"
                );
                Ok(Some(Next::Commit))
            }
            // An earlier attempt may still wait for its grant, so a version 1 producer must not open another transaction.
            Response::Committed(Err(
                CoordinatorError::Group(_) | CoordinatorError::Native(_) | CoordinatorError::Transaction(_),
            )) => Ok(Some(if self.is_version_1 { Next::Crash } else { Next::Abort })),
            _ => Ok(None),
        })
        .await
    }

    /// Commits offset 1 in the transaction, then offset 2 outside it. The later record must win.
    async fn compete_with_plain_commit(&self, serial: u64) -> Result<Next> {
        let partition = i32::try_from(serial)?;
        let member = MemberRef { member_id: String::new(), instance_id: None, generation: -1 };
        let next = self.commit_offsets(SIDE_GROUP, member.clone(), self.offsets(partition, 1)).await?;
        let plain = Request::Commit {
            group: SIDE_GROUP,
            member,
            producer: None,
            offsets: self.offsets(partition, 2),
        };
        if next == Next::Commit
            && matches!(self.port.call(plain, true, CALL_TIMEOUT).await, Some(Response::Committed(Ok(_))))
        {
            self.port.history().overwritten.push(partition);
        }
        Ok(next)
    }

    /// Commits or aborts. Returns whether this instance lives on.
    async fn end(&mut self, serial: u64, mut commits: bool) -> Result<bool> {
        if commits {
            self.port.history().request_commit(serial)?;
        }
        loop {
            let end = transaction::Request::End {
                producer: self.identity,
                commits,
                connection: self.is_version_1.then_some(0),
            };
            match self
                .port
                .call(Request::Transaction(self.id.to_string(), end), self.is_version_1, CALL_TIMEOUT)
                .await
            {
                // The response is lost, and another instance may start before the retry.
                Some(_) if !self.port.history().is_ending() && self.port.chance(0.1) => {
                    self.port.sleep_ms(0..800).await
                }
                Some(Response::Transaction(Ok(next))) => {
                    self.port.history().on_outcome(serial, commits, "its producer")?;
                    if next != self.identity {
                        self.identity = next;
                        self.sequences = BTreeMap::new();
                    }
                    return Ok(true);
                }
                Some(Response::Transaction(Err(TransactionError::TimedOut))) => {
                    self.port.history().on_outcome(serial, false, "a timeout")?;
                    commits = false;
                }
                // The coordinator remembers only the newest decision, so a new instance may hide this one's outcome.
                Some(Response::Transaction(Err(TransactionError::Fenced))) => return Ok(false),
                Some(Response::Transaction(Err(error))) if !is_retriable(&error) => {
                    bail!("T2: ending {serial} fails: {error}")
                }
                _ => self.port.sleep_ms(10..300).await,
            }
        }
    }
}

fn is_retriable(error: &TransactionError) -> bool {
    matches!(
        error,
        TransactionError::NotCoordinator | TransactionError::Loading | TransactionError::Concurrent
    )
}
