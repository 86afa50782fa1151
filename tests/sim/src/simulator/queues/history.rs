//! What leaders granted, what workers received, and what the committed logs hold. Every new fact is checked against the
//! others. A reset begins a new [`Pass`], and a token belongs to the pass in which the coordinator stored it.

mod locks;
mod log;
mod pass;

use super::{
    GROUP, JOBS, Layout, QueueCounts,
    faults::Stage,
    rpc::{Confirmed, Delivered, offsets},
    starts::Starts,
};
use anyhow::{Context as _, Result, bail, ensure};
use cairn_base::{
    clock::Monotonic,
    ids::{Offset, TopicPartition},
};
use cairn_coordinator::share::{
    DurableState, Token, decode_state_record,
    delivery::{Ack, AckError, AckKind, AcquiredRange, DeadJobAction, Now, Owner, Snapshot, StoredState},
};
use cairn_metadata::{ClusterState, group_config::ShareSettings};
use cairn_record::{Batch, Record};
use cairn_service::queues::{Observation, QueueEvent};
use locks::Locks;
use log::{Kind, Log, records};
use pass::Pass;
use std::{cell::RefCell, collections::BTreeMap, ops::Range, rc::Rc};

pub(in crate::simulator) type SharedHistory = Rc<RefCell<History>>;

/// One opening of a queue's state by a leader.
pub(super) type Opening = (TopicPartition, Token);

/// The facts of one run.
#[derive(Default)]
pub(in crate::simulator) struct History {
    layout: Option<Layout>,
    settings: ShareSettings,
    queues: BTreeMap<TopicPartition, Queue>,
    /// The committed states of the workers' group, to which its updates apply.
    states: BTreeMap<TopicPartition, Option<DurableState>>,
    /// Orders the arrivals of fetches and confirmations.
    position: u64,
    /// What the leaders did during the current event. It is checked after the logs, which may have stored its token meanwhile.
    pub(super) observations: Vec<Observation>,
    /// The token of each lock set.
    lock_sets: BTreeMap<u64, Token>,
    /// The first violation that a broker has shown.
    violation: Option<anyhow::Error>,
    /// Whether the operator waits for the workers to leave.
    pub(super) wants_empty_group: bool,
    /// The queue that the operator resets next. Its leader is being replaced.
    pub(super) next_reset: Option<TopicPartition>,
    pub(super) starts: Starts,
    /// The stage of the run's [`QueueFault`](super::QueueFault), and how many workers are ready for that fault.
    pub(super) stage: Stage,
    pub(super) ready_workers: usize,
    pub(in crate::simulator) counts: QueueCounts,
}

#[derive(Default)]
struct Queue {
    log: Log,
    passes: Vec<Pass>,
    /// Whether the coordinator stores the last pass, and with which token.
    has_state: bool,
    token: Option<Token>,
    /// The index of each token's pass, and its locks.
    tokens: BTreeMap<Token, (usize, Locks)>,
}

impl Queue {
    fn under(&mut self, token: Token) -> Result<(&mut Pass, &mut Locks)> {
        let found =
            self.tokens.get_mut(&token).and_then(|(pass, locks)| Some((self.passes.get_mut(*pass)?, locks)));
        found.with_context(|| format!("Q4: {token:?} is used before it is durable"))
    }
}

fn queue_of(queues: &mut BTreeMap<TopicPartition, Queue>, partition: TopicPartition) -> Result<&mut Queue> {
    queues.get_mut(&partition).with_context(|| format!("{partition} is not a queue"))
}

fn each_offset(ranges: &[Range<Offset>]) -> impl Iterator<Item = Offset> {
    ranges.iter().flat_map(|range| offsets(range.start, range.end.advance(-1)))
}

/// Facts from the committed logs.
impl History {
    pub(super) fn begin(&mut self, layout: Layout, image: &ClusterState) {
        self.layout = Some(layout);
        self.settings = image.share_settings(GROUP);
        for partition in layout.queues {
            self.queues.entry(partition).or_default().log.is_compacted = image
                .topics
                .get(&partition.topic)
                .is_some_and(|topic| topic.configs.contains_key("cleanup.policy"));
        }
    }

    /// Whether this partition stores the queues' state, which is checked against the other logs.
    pub(in crate::simulator) fn holds_queue_state(&self, partition: TopicPartition) -> bool {
        self.layout.is_some_and(|layout| layout.offsets == partition)
    }

    /// Takes a partition's newly committed batches, and the highest log start of its replicas.
    pub(in crate::simulator) fn on_committed(
        &mut self,
        partition: TopicPartition,
        batches: &[Batch],
        log_start: Offset,
    ) -> Result<()> {
        let Some(layout) = self.layout else { return Ok(()) };
        if let Some(queue) = self.queues.get_mut(&partition) {
            queue.log.start = queue.log.start.max(log_start);
            return batches.iter().try_for_each(|batch| queue.log.add(batch));
        }
        for batch in batches.iter().filter(|_| [layout.offsets, layout.dead_letters].contains(&partition)) {
            for record in records(batch)? {
                if partition == layout.dead_letters {
                    self.on_dead_letter(layout, &record)
                        .with_context(|| format!("Q3: the dead letter {record:?}"))?;
                } else if let Some((group, queue, state)) = self.decode_state(&record) {
                    if group == GROUP {
                        self.states.insert(queue, state.clone());
                        self.on_stored(queue, state).with_context(|| format!("queue {queue}"))?;
                    } else if let Some(state) = state {
                        self.starts.stored.entry((group, queue)).or_insert(state.snapshot.start());
                    }
                }
            }
        }
        Ok(())
    }

    fn decode_state(&self, record: &Record) -> Option<(String, TopicPartition, Option<DurableState>)> {
        decode_state_record(record.key.as_ref()?, record.value.as_ref(), |group, partition| {
            self.states.get(&partition).filter(|_| group == GROUP)?.clone()
        })
    }

    fn on_stored(&mut self, partition: TopicPartition, state: Option<DurableState>) -> Result<()> {
        let queue = queue_of(&mut self.queues, partition)?;
        let token = state.as_ref().and_then(|state| state.token);
        let had_state = std::mem::replace(&mut queue.has_state, state.is_some());
        self.counts.resets += u64::from(token.is_none());
        match (state, queue.passes.last_mut()) {
            (Some(state), Some(pass)) if had_state && token.is_some() => {
                pass.on_stored(state.snapshot, &queue.log, &self.settings, &mut self.counts)?;
            }
            (Some(state), previous) => {
                let start = state.snapshot.start();
                ensure!(token.is_none() || start <= queue.log.start, "Q3: the group starts at {start}");
                let pass = Pass::new(state.snapshot, previous.filter(|_| had_state).as_deref(), &queue.log)?;
                queue.passes.push(pass);
            }
            (None, _) => {}
        }
        let previous = std::mem::replace(&mut queue.token, token);
        if let Some(token) = token.filter(|_| token != previous) {
            let earlier = queue.tokens.insert(token, (queue.passes.len() - 1, Locks::default()));
            ensure!(earlier.is_none(), "Q4: the void {token:?} is stored again");
        }
        Ok(())
    }

    /// Q3: a dead letter is a copy of a record that was rejected or at its limit, unless that record was deleted.
    fn on_dead_letter(&mut self, layout: Layout, letter: &Record) -> Result<()> {
        let header = |name| {
            let value = letter.headers.last(name).and_then(|header| header.value);
            value
                .and_then(|value| String::from_utf8(value.to_vec()).ok())
                .with_context(|| format!("lacks {name}"))
        };
        let topic = header("__dlq.errors.topic")?;
        let offset = Offset(header("__dlq.errors.offset")?.parse()?);
        let named = JOBS.into_iter().zip(layout.queues).find(|(name, _)| *name == topic);
        let Queue { log, passes, .. } = queue_of(&mut self.queues, named.context("names no queue")?.1)?;
        ensure!(
            letter.value == log.entry(offset)?.value || (offset < log.start && letter.value.is_none()),
            "is no copy"
        );
        let fates = passes.iter_mut().filter_map(|pass| pass.fates.get_mut(&offset));
        let mut dead = fates.filter(|fate| fate.may_be_dead).peekable();
        ensure!(dead.peek().is_some(), "is for a record that was not rejected or at its limit");
        dead.for_each(|fate| fate.has_dead_letter = true);
        self.counts.dead_letters += 1;
        Ok(())
    }

    /// Stops the workers until the operator has reset this queue.
    pub(in crate::simulator) fn request_reset(&mut self, partition: TopicPartition) {
        self.next_reset = Some(partition);
        self.wants_empty_group = true;
    }

    pub(super) fn log_end(&mut self, partition: TopicPartition) -> Result<Offset> {
        Ok(queue_of(&mut self.queues, partition)?.log.end)
    }

    /// Describes a queue whose stored start offset has not reached the end of its log.
    pub(super) fn unfinished(&self) -> Option<String> {
        if self.starts.unchecked > 0 {
            return Some("a new queue has not started".into());
        }
        self.queues.iter().find_map(|(partition, Queue { log, passes, has_state, .. })| {
            let stored = passes.last().filter(|_| *has_state).map(|pass| &pass.stored);
            let is_finished =
                stored.is_some_and(|stored| stored.start() >= log.end) && !log.has_open_transaction();
            (!is_finished).then(|| format!("{partition} ends at {}, and its state is {stored:?}", log.end))
        })
    }
}

/// Facts from the workers.
impl History {
    /// Checks a fetch's records against the log (Q5).
    pub(super) fn on_delivered(&mut self, partition: TopicPartition, delivered: &Delivered) -> Result<()> {
        let queue = queue_of(&mut self.queues, partition)?;
        let token = *self.lock_sets.get(&delivered.lock_set).context("no leader has opened the lock set")?;
        let mut batches = delivered.batches.clone();
        let mut sent = BTreeMap::new();
        while let Some(batch) = Batch::split_first(&mut batches)? {
            sent.extend(records(&batch)?.into_iter().map(|record| (Offset(record.offset), record.value)));
        }
        for (offset, count) in delivered.records() {
            let entry = queue.log.entry(offset)?;
            ensure!(
                entry.kind == Kind::Committed
                    || (entry.kind != Kind::Marker && !self.settings.read_committed),
                "Q5: {offset} of {partition} is delivered, but is {entry:?}"
            );
            ensure!(
                sent.get(&offset) == Some(&entry.value),
                "Q5: {offset} of {partition} is acquired, but the batches do not hold {entry:?}"
            );
            let (pass, _) = queue.under(token)?;
            pass.on_delivered(offset, count, delivered.arrival)
                .with_context(|| format!("queue {partition}"))?;
        }
        Ok(())
    }

    pub(super) fn on_confirmed(&mut self, partition: TopicPartition, confirmed: &Confirmed) -> Result<()> {
        let position = self.next_position();
        let (pass, _) = queue_of(&mut self.queues, partition)?.under(confirmed.token)?;
        for &(offset, kind, count) in &confirmed.applied {
            pass.on_confirmed(offset, kind, count, confirmed.position, position)
                .with_context(|| format!("queue {partition}"))?;
            self.counts.accepted += u64::from(kind == AckKind::Accept);
        }
        Ok(())
    }
}

/// Facts from the leaders. A broker cannot return an error, so [`History::check`] reports their violations.
impl History {
    pub(in crate::simulator) fn check(&mut self) -> Result<()> {
        self.take_observations();
        self.violation.take().map_or(Ok(()), Err)
    }

    /// Checks the observations. Returns the last acknowledgements among them.
    pub(super) fn take_observations(&mut self) -> Option<Confirmed> {
        let mut confirmed = None;
        for Observation { partition, token, lock_set, now, event } in std::mem::take(&mut self.observations) {
            if self.starts.topic == Some(partition.topic) {
                continue;
            }
            let opening = (partition, token);
            match event {
                QueueEvent::Opened(snapshot) => {
                    self.lock_sets.insert(lock_set, token);
                    self.on_opened(opening, &snapshot, now);
                }
                QueueEvent::Acquired(owner, ranges) => {
                    self.on_acquired(opening, owner, &ranges, now.monotonic)
                }
                QueueEvent::Acknowledged(owner, acks, error) => {
                    let applied = self.on_acknowledged(opening, owner, &acks, error.as_ref(), now.monotonic);
                    confirmed = Some(Confirmed { token, position: self.next_position(), applied });
                }
                QueueEvent::Released(owner) => self.on_closed(opening, owner, now.monotonic),
                QueueEvent::Resolved(action, ranges) => self.on_resolved(opening, action, &ranges),
            }
        }
        confirmed
    }

    /// Takes an observation from the event in which its broker crashed. A redrive or a discard may have been stored.
    pub(super) fn on_unsurvived(&mut self, observation: &Observation) {
        let Observation { partition, token, event, .. } = observation;
        let position = self.next_position();
        if let QueueEvent::Resolved(action, ranges) = event
            && let Ok((pass, _)) =
                queue_of(&mut self.queues, *partition).and_then(|queue| queue.under(*token))
        {
            each_offset(ranges).for_each(|offset| pass.on_resolved(offset, *action, position));
        }
    }

    /// Q11: a redrive or a discard applies only to dead jobs.
    fn on_resolved(&mut self, opening: Opening, action: DeadJobAction, ranges: &[Range<Offset>]) {
        let position = self.next_position();
        let is_discard = action == DeadJobAction::Discard;
        for offset in each_offset(ranges) {
            self.counts.discarded += u64::from(is_discard);
            self.counts.redriven += u64::from(!is_discard);
            self.record(opening, |pass, locks, _| {
                let may_be_dead = pass.fates.get(&offset).is_some_and(|fate| fate.may_be_dead);
                ensure!(
                    may_be_dead,
                    "Q11: {action:?} applies to {offset}, which was not rejected or at its limit"
                );
                pass.on_resolved(offset, action, position);
                if !is_discard {
                    locks.redrive(offset);
                }
                Ok(())
            });
        }
    }

    pub(super) fn next_position(&mut self) -> u64 {
        self.position += 1;
        self.position
    }

    /// Runs a check on an opening's pass and locks, and keeps its violation.
    fn record<T: Default>(
        &mut self,
        opening: Opening,
        check: impl FnOnce(&mut Pass, &mut Locks, &ShareSettings) -> Result<T>,
    ) -> T {
        let (partition, token) = opening;
        let opening = queue_of(&mut self.queues, partition).and_then(|queue| queue.under(token));
        opening.and_then(|(pass, locks)| check(pass, locks, &self.settings)).unwrap_or_else(|error| {
            self.violation.get_or_insert(error.context(format!("queue {partition}, {token:?}")));
            T::default()
        })
    }

    fn on_opened(&mut self, opening: Opening, snapshot: &Snapshot, now: Now) {
        for range in &snapshot.ranges {
            self.counts.delays_resumed += u64::from(matches!(range.state, StoredState::Delayed { .. }));
            self.counts.archiving_resumed += u64::from(matches!(range.state, StoredState::Archiving(_)));
        }
        self.counts.dead_jobs_resumed += snapshot.dead_job_count(Offset::ZERO) - snapshot.archiving();
        self.record(opening, |_, locks, _| {
            *locks = Locks::load(snapshot, now);
            Ok(())
        });
    }

    fn on_acquired(&mut self, opening: Opening, owner: Owner, ranges: &[AcquiredRange], now: Monotonic) {
        self.record(opening, |_, _, settings| {
            let limit = settings.delivery_limit;
            let has_last_attempt = limit > 1 && ranges.iter().any(|range| range.delivery_count == limit);
            let is_alone = matches!(ranges, [only] if only.first == only.last);
            ensure!(is_alone || !has_last_attempt, "Q7: a last attempt is not alone in {ranges:?}");
            Ok(())
        });
        for range in ranges {
            let count = range.delivery_count;
            for offset in offsets(range.first, range.last) {
                let had_expired = self.record(opening, |pass, locks, settings| {
                    let had_expired = locks.acquire(owner, offset, count, settings, now)?;
                    pass.on_acquired(opening.1, offset, count, settings.delivery_limit).map(|()| had_expired)
                });
                self.counts.expired += u64::from(had_expired);
            }
        }
    }

    /// Takes the machine's result for some acknowledgements. Returns those that it has applied.
    fn on_acknowledged(
        &mut self,
        opening: Opening,
        owner: Owner,
        acks: &[Ack],
        error: Option<&AckError>,
        now: Monotonic,
    ) -> Vec<(Offset, AckKind, u16)> {
        let log_start = self.queues.get(&opening.0).map_or(Offset::ZERO, |queue| queue.log.start);
        self.record(opening, |pass, locks, settings| match error {
            None => {
                let applied = locks.acknowledge(owner, acks, settings, now)?;
                applied.iter().for_each(|(offset, kind, _)| pass.on_applied(*offset, *kind));
                Ok(applied)
            }
            Some(AckError::NotLocked(offset)) if *offset < log_start => Ok(Vec::new()),
            Some(AckError::NotLocked(offset)) => {
                locks.check_not_locked(owner, acks, *offset, now).map(|()| Vec::new())
            }
            Some(AckError::Invalid(reason)) => bail!("{acks:?} are rejected: {reason}"),
        })
    }

    fn on_closed(&mut self, opening: Opening, owner: Owner, now: Monotonic) {
        self.record(opening, |_, locks, _| {
            locks.release_all(owner, now);
            Ok(())
        });
    }
}
