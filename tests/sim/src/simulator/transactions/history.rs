//! What clients did and were told, and what the committed logs say about it. Every new fact is checked against the others.

use super::INPUTS;
use anyhow::{Context, Result, ensure};
use cairn_base::ids::{Offset, ProducerId, TopicPartition};
use cairn_coordinator::{
    CommittedOffsets,
    transaction::{Identity, StoredFacts},
};
use cairn_replication::{CallKind, PeerCall, PeerResult};
use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

/// The input that a transaction processes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Content {
    pub(super) input: u32,
    pub(super) offset: i64,
}

/// Work that must go on during a lasting fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(in crate::simulator) enum Flow {
    /// The commits of the canary with this number.
    Canary(u8),
    /// The confirmed acknowledgements in this partition.
    Queue(TopicPartition),
}

struct Transaction {
    /// The transactional id, and the first identity of the instance.
    instance: (String, Identity),
    content: Content,
    /// The position of its commit request among all events, if it has made one.
    commit_requested: Option<u64>,
    /// Whether a newer instance had been initialized before the commit request.
    is_fenced: bool,
    /// Whether it committed, and the source of that knowledge.
    outcome: Option<(bool, &'static str)>,
    acknowledged: Vec<(TopicPartition, Offset)>,
}

/// The partitions that a member reads, until its session may have expired.
struct Holding {
    member_id: String,
    partitions: BTreeSet<u32>,
    until: Duration,
}

/// The member that joins the stable group at the end, and the partitions that others have released since.
struct LateJoin {
    client: usize,
    released: Vec<(usize, u32)>,
}

/// The facts of one run. A transaction is known by its *serial*, which its records hold as their value.
#[derive(Default)]
pub(in crate::simulator) struct History {
    now: Duration,
    is_ending: bool,
    next_number: u64,
    /// The number of processors that are running.
    pub(super) processors: usize,
    transactions: BTreeMap<u64, Transaction>,
    /// The newest identity that initialization has returned for each transactional id.
    newest: BTreeMap<String, Identity>,
    /// The transaction that committed each input.
    processed: BTreeMap<Content, u64>,
    /// The serial of each committed output record that a marker has ended.
    pub(super) marked: BTreeMap<(TopicPartition, Offset), u64>,
    /// The markers that leaders have confirmed since their partitions were last checked.
    pub(super) confirmed: Vec<(TopicPartition, ProducerId, i64)>,
    /// What the committed records of the transaction topic say.
    registered: BTreeSet<(Identity, TopicPartition)>,
    decided: BTreeSet<(ProducerId, i64, bool)>,
    /// The first violation that was found where no error can be returned.
    violation: Option<String>,
    /// The side group's partitions in which a plain commit followed a transactional one.
    pub(super) overwritten: Vec<i32>,
    holdings: BTreeMap<usize, Holding>,
    member_changed_at: Duration,
    late_join: Option<LateJoin>,
    /// When each flow last succeeded.
    pub(in crate::simulator) progress: BTreeMap<Flow, Duration>,
}

impl History {
    pub(super) fn set_time(&mut self, now: Duration, is_ending: bool) {
        self.now = now;
        self.is_ending = is_ending;
    }

    pub(super) fn now(&self) -> Duration {
        self.now
    }

    /// Whether the faults are over, so that clients finish their work.
    pub(in crate::simulator) fn is_ending(&self) -> bool {
        self.is_ending
    }

    pub(in crate::simulator) fn next_number(&mut self) -> u64 {
        self.next_number += 1;
        self.next_number
    }

    pub(super) fn record_progress(&mut self, flow: Flow) {
        self.progress.insert(flow, self.now);
    }

    /// The number of transactions that committed.
    pub(in crate::simulator) fn commits(&self) -> u64 {
        self.processed.len() as u64
    }

    pub(in crate::simulator) fn check(&self) -> Result<()> {
        self.violation.as_ref().map_or(Ok(()), |violation| Err(anyhow::anyhow!("{violation}")))
    }

    pub(super) fn on_init(&mut self, id: &str, identity: Identity) {
        let newest = self.newest.entry(id.to_string()).or_insert(identity);
        *newest = identity.max(*newest);
    }

    pub(super) fn begin(&mut self, id: &str, first: Identity, content: Content) -> u64 {
        let serial = self.next_number();
        let instance = (id.to_string(), first);
        let acknowledged = Vec::new();
        self.transactions.insert(
            serial,
            Transaction {
                instance,
                content,
                commit_requested: None,
                is_fenced: false,
                outcome: None,
                acknowledged,
            },
        );
        serial
    }

    fn transaction(&mut self, serial: u64) -> Result<&mut Transaction> {
        self.transactions.get_mut(&serial).with_context(|| format!("no client began transaction {serial}"))
    }

    pub(super) fn on_stored(&mut self, facts: StoredFacts) {
        self.registered.extend(facts.registered);
        self.decided.extend(facts.decided);
    }

    /// T1: a marker follows a durable decision.
    pub(super) fn on_call(&mut self, call: &PeerCall) {
        let CallKind::Mark(marks) = &call.kind else { return };
        if let Some(early) =
            marks.iter().find(|mark| !self.decided.contains(&(call.producer_id, mark.number, mark.commits)))
        {
            self.report(format!("T1: {early:?} of producer {} precedes its decision", call.producer_id));
        }
    }

    pub(super) fn on_result(&mut self, call: &PeerCall, result: &PeerResult) {
        if let (CallKind::Mark(marks), PeerResult::Marked) = (&call.kind, result) {
            self.confirmed.extend(marks.iter().map(|mark| (call.partition, call.producer_id, mark.number)));
        }
    }

    pub(super) fn report(&mut self, violation: String) {
        self.violation.get_or_insert(violation);
    }

    /// T9: an acknowledged batch has a durable registration.
    pub(super) fn on_acknowledged(
        &mut self,
        serial: u64,
        producer: Identity,
        partition: TopicPartition,
        offset: Offset,
    ) -> Result<()> {
        let record = (partition, offset);
        ensure!(
            self.registered.contains(&(producer, partition)),
            "T9: {record:?} of {producer:?} has no registration"
        );
        self.transaction(serial)?.acknowledged.push(record);
        Ok(())
    }

    /// The highest offset that any producer has had acknowledged in a partition.
    pub(super) fn last_acknowledged(&self, partition: TopicPartition) -> Option<Offset> {
        let records = self.transactions.values().flat_map(|transaction| &transaction.acknowledged);
        records.filter(|(at, _)| *at == partition).map(|(_, offset)| *offset).max()
    }

    pub(super) fn request_commit(&mut self, serial: u64) -> Result<()> {
        let number = self.next_number();
        let (id, first) = self.transaction(serial)?.instance.clone();
        let is_fenced = self.newest.get(&id).is_some_and(|newest| *newest > first);
        let transaction = self.transaction(serial)?;
        transaction.commit_requested = Some(number);
        transaction.is_fenced = is_fenced;
        Ok(())
    }

    /// Records an outcome that a producer was told or a marker shows.
    pub(super) fn on_outcome(&mut self, serial: u64, commits: bool, source: &'static str) -> Result<()> {
        let transaction = self.transaction(serial)?;
        let (known, known_from) = *transaction.outcome.get_or_insert((commits, source));
        ensure!(
            known == commits,
            "T2: transaction {serial} committed: {known} says {known_from}, {commits} says {source}"
        );
        if commits {
            ensure!(
                transaction.commit_requested.is_some(),
                "T3: transaction {serial} committed without a request"
            );
            ensure!(!transaction.is_fenced, "T7: transaction {serial} of a fenced instance committed");
            let content = transaction.content;
            let first = *self.processed.entry(content).or_insert(serial);
            ensure!(first == serial, "T8: transactions {first} and {serial} both processed {content:?}");
        }
        Ok(())
    }

    /// T3: a reader sees only committed transactions. T4: every dependency leads to an earlier commit request, so they form no
    /// cycle.
    pub(super) fn on_read(&mut self, reader: u64, writer: u64) -> Result<()> {
        self.on_outcome(writer, true, "a read_committed fetch").context("T3")?;
        let written = self.transaction(writer)?.commit_requested;
        let read = self.transaction(reader)?.commit_requested;
        ensure!(
            read.is_none_or(|read| Some(read) > written),
            "T4: transaction {reader} depends on the later {writer}"
        );
        Ok(())
    }

    /// C1: a client reads these partitions until `until`, and no other client reads any of them.
    pub(super) fn hold(
        &mut self,
        client: usize,
        member_id: &str,
        is_eager: bool,
        partitions: &BTreeSet<u32>,
        until: Duration,
    ) -> Result<()> {
        let new = Holding { member_id: member_id.to_string(), partitions: partitions.clone(), until };
        let earlier = self.holdings.insert(client, new).map(|earlier| earlier.partitions).unwrap_or_default();
        if let Some(late) = self.late_join.as_mut().filter(|_| !is_eager) {
            late.released.extend(earlier.difference(partitions).map(|partition| (client, *partition)));
        }
        if earlier != *partitions {
            self.member_changed_at = self.now;
        }
        for partition in partitions {
            let holders: Vec<_> =
                self.holdings_of(*partition).map(|(_, holding)| &holding.member_id).collect();
            ensure!(holders.len() <= 1, "C1: {holders:?} all hold partition {partition}");
        }
        Ok(())
    }

    fn holdings_of(&self, partition: u32) -> impl Iterator<Item = (&usize, &Holding)> {
        self.holdings
            .iter()
            .filter(move |(_, holding)| holding.until > self.now && holding.partitions.contains(&partition))
    }

    pub(super) fn holders(&self, offsets: &CommittedOffsets) -> Vec<String> {
        let holdings = offsets.keys().flat_map(|(_, partition)| self.holdings_of(partition.cast_unsigned()));
        holdings.map(|(_, holding)| holding.member_id.clone()).collect()
    }

    /// Returns one of the partitions that a client was last assigned. Like a paused process, it may have lost it since.
    pub(super) fn held_by(&self, client: usize, choice: u64) -> Option<u32> {
        self.holdings.get(&client)?.partitions.iter().cycle().nth(usize::try_from(choice).ok()?).copied()
    }

    pub(super) fn on_member_change(&mut self) {
        self.member_changed_at = self.now;
    }

    /// How long no member has restarted or changed its partitions.
    pub(super) fn calm_for(&self) -> Duration {
        self.now.saturating_sub(self.member_changed_at)
    }

    pub(super) fn expect_late_member(&mut self, client: usize) {
        self.late_join = Some(LateJoin { client, released: Vec::new() });
    }

    /// Describes what must still happen before the run may end.
    pub(super) fn unsettled(&self) -> Option<String> {
        let is_waiting = |late: &LateJoin| self.held_by(late.client, 0).is_none();
        match (0..INPUTS).find(|partition| self.holdings_of(*partition).next().is_none()) {
            Some(partition) => Some(format!("C4: partition {partition} has no owner")),
            None if self.late_join.as_ref().is_some_and(is_waiting) => {
                Some("C4: a new member has no partition".into())
            }
            None => (self.processors > 0).then(|| "T10: a processor still waits for a response".into()),
        }
    }

    /// Checks the end of a run, in which no transaction is open, against the two groups' offsets.
    pub(super) fn check_end(&self, [offsets, side]: &[CommittedOffsets; 2]) -> Result<()> {
        for (serial, transaction) in
            self.transactions.iter().filter(|(_, known)| matches!(known.outcome, Some((true, _))))
        {
            let missing =
                transaction.acknowledged.iter().find(|record| self.marked.get(record) != Some(serial));
            ensure!(
                missing.is_none(),
                "T2: transaction {serial} committed without its record at {missing:?}"
            );
        }
        let offset = |offsets: &CommittedOffsets, index| {
            offsets.iter().find(|((_, at), _)| *at == index).map(|(_, found)| found.offset)
        };
        for input in 0..INPUTS {
            let processed: Vec<_> = self
                .processed
                .keys()
                .filter(|content| content.input == input)
                .map(|content| content.offset)
                .collect();
            let end = offset(offsets, input.cast_signed()).unwrap_or(0);
            ensure!(
                processed.iter().copied().eq(0..end),
                "T8: input {input} is committed up to {end}, the outputs have {processed:?}"
            );
        }
        let lost = self.overwritten.iter().find(|partition| offset(side, **partition) != Some(2));
        ensure!(lost.is_none(), "T2: the offset of transaction {lost:?} replaced a later plain commit");
        for (client, partition) in self.late_join.iter().flat_map(|late| &late.released) {
            let has_returned = self.holdings_of(*partition).any(|(holder, _)| holder == client);
            ensure!(
                !has_returned,
                "C4: partition {partition} was revoked from c{client} although it did not move"
            );
        }
        Ok(())
    }
}
