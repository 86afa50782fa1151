//! Bit rot. Bits flip on only one machine at a time, so another replica is always intact. Reads must detect the
//! corruption, and the broker must never serve it (I36). It must not affect other replicas, and must be repaired from
//! them (I37).

use super::{
    event::{Event, Life, Place},
    machine::Machine,
    process::Process,
    stage::Stage,
    view::View,
    world::World,
};
use anyhow::{Context, Result};
use cairn_base::ids::{BrokerId, LogId, Offset};
use cairn_replication::{Range, RangeRequest, RangeSource};
use parking_lot::Mutex;
use rand::{Rng, seq::IndexedRandom};
use std::{
    collections::BTreeMap,
    path::{Path, PathBuf},
};

/// Retry interval for a repair that no replica could serve.
const RETRY_MS: u64 = 1_000;
/// Scrubber passes needed to cover all data. The first pass may have started before the last bit flipped.
const PASSES: u64 = 2;

/// The machine that suffers bit rot.
#[derive(Clone, Copy, Debug)]
pub(super) struct Rot {
    pub(super) broker: BrokerId,
    /// The incarnation in which the last bit flipped, and its number of scrubber passes at that time.
    since: (Life, u64),
}

/// The other replicas, as one broker reaches them now.
struct Others<'a> {
    from: BrokerId,
    machines: &'a BTreeMap<BrokerId, Machine>,
    stage: &'a Stage,
    /// The failed range requests and their errors.
    refusals: Mutex<Vec<String>>,
}

impl RangeSource for Others<'_> {
    fn range(&self, broker: BrokerId, request: RangeRequest) -> Result<Range, String> {
        let machine = self.machines.get(&broker).filter(|machine| machine.paused_until <= self.stage.now());
        let is_reached = self.stage.network.connects(Place::Broker(self.from), Place::Broker(broker));
        let process = machine.and_then(|machine| machine.process.as_ref()).filter(|_| is_reached);
        let answer = process.ok_or_else(|| "no answer".to_string());
        let answer =
            answer.and_then(|process| process.replicas.range(&request).map_err(|error| error.to_string()));
        answer.inspect_err(|refusal| {
            let RangeRequest { partition, from, to, .. } = request;
            self.refusals.lock().push(format!("{partition} {from} to {to} of b{broker}: {refusal}"));
        })
    }
}

impl World {
    /// Flips bits in committed records on the machine with bit rot, or on `broker` if there is none yet.
    pub(super) fn flip_bits(&mut self, broker: BrokerId) {
        let broker = self.nemesis.rot.map_or(broker, |rot| rot.broker);
        let files = self.committed_segments(broker);
        let Some(machine) = self.machines.get(&broker).filter(|_| !files.is_empty()) else { return };
        let random = &mut self.stage.random;
        for _ in 0..random.random_range(1..=3_u8) {
            let Some((path, length)) = files.choose(random) else { return };
            let (position, bit) = (random.random_range(0..*length), random.random_range(0..8));
            let flipped = machine.disk.flip_bit(path, position, bit);
            assert!(flipped.is_ok(), "{flipped:?}");
        }
        let passes = machine.process.as_ref().map_or(0, |process| process.passes());
        self.nemesis.rot = Some(Rot { broker, since: (machine.life, passes) });
    }

    /// Returns the segment files that are entirely below the high watermark and also exist on another complete replica.
    fn committed_segments(&mut self, broker: BrokerId) -> Vec<(PathBuf, u64)> {
        let Some(machine) = self.machines.get(&broker) else { return Vec::new() };
        let mut segments: BTreeMap<LogId, BTreeMap<i64, (PathBuf, u64)>> = BTreeMap::new();
        for (path, length) in machine.disk.files().into_iter().filter(|(_, length)| *length > 0) {
            if let Some((log, base)) = segment(&path) {
                segments.entry(log).or_default().insert(base, (path, length));
            }
        }
        let (latest, states) = (self.stage.quorum.latest(), self.states_ahead());
        let mut found = Vec::new();
        for id in self.partitions() {
            let mut records = states.iter().filter_map(|state| state.partition(id));
            let is_spared = records.all(|record| self.is_spared(broker, record));
            let Some(record) = latest.partition(id).filter(|_| is_spared) else { continue };
            let committed = self.stage.truth.partition(id).high_watermark;
            let Some(files) = segments.remove(&record.log) else { continue };
            let behind: Vec<i64> = files.keys().copied().skip(1).collect();
            let whole = files.into_values().zip(behind).filter(|(_, end)| Offset(*end) <= committed);
            found.extend(whole.map(|(file, _)| file));
        }
        found
    }

    /// Repairs a broker's corrupt replicas from other brokers.
    pub(super) fn heal_copies(&mut self, broker: BrokerId, life: Life) -> Option<BrokerId> {
        let again = Event::Heal { broker, life };
        let machine = self.machines.get_mut(&broker).filter(|machine| machine.life == life)?;
        if machine.paused_until > self.stage.now() {
            self.stage.agenda.at(machine.paused_until, again);
            return None;
        }
        let process = machine.process.take()?;
        let refusals = Mutex::new(Vec::new());
        let others = Others { from: broker, machines: &self.machines, stage: &self.stage, refusals };
        // The broker cannot request ranges until it knows its partitions.
        let is_left = process.replicas.heal(&process.image, &others) || process.is_damaged();
        let refusals = others.refusals.into_inner();
        if is_left || !refusals.is_empty() {
            self.stage.note(format_args!("b{broker} is still corrupt: {refusals:?}"));
        }
        if is_left {
            self.stage.between(RETRY_MS / 2, RETRY_MS, again);
        }
        self.machines.get_mut(&broker)?.process = Some(process);
        self.with_process(broker, Event::Heal { broker, life }, |_, _| {})
    }

    /// Whether the machine with bit rot has scrubbed all data since and is intact. Another machine may then be chosen.
    pub(super) fn is_rot_over(&mut self) -> bool {
        let Some(rot) = self.nemesis.rot else { return true };
        let Some(machine) = self.machines.get(&rot.broker) else { return true };
        let (life, passes) = rot.since;
        let before = if life == machine.life { passes } else { 0 };
        let has_read = |process: &Process| process.passes() >= before + PASSES || process.is_empty();
        let is_over =
            machine.process.as_ref().is_some_and(|process| has_read(process) && !process.is_damaged());
        self.nemesis.rot.take_if(|_| is_over);
        is_over
    }

    /// I37: at the end of a run, every replica is fully readable and has all committed records.
    pub(super) fn check_copies(&mut self) -> Result<()> {
        for id in self.partitions() {
            let Some(mut view) = View::of(id, &self.machines, &mut self.stage) else { continue };
            view.each(|view, replica| {
                let (start, end) = (replica.status.log_start, view.truth.high_watermark);
                let found = replica.headers(start, end)?;
                let found =
                    found.with_context(|| format!("I37: b{} has undetected corruption", replica.broker))?;
                let found: Vec<_> =
                    found.into_iter().filter(|header| header.base_offset >= start.get()).collect();
                view.truth.check(&found, start, end).with_context(|| format!("I37: b{}", replica.broker))
            })?;
            super::invariants::check_deleted_keys(&view)?;
        }
        Ok(())
    }
}

/// Parses the log id and base offset from a segment path. Repaired segments have a version in their name and are
/// skipped.
fn segment(path: &Path) -> Option<(LogId, i64)> {
    let log = path.parent().filter(|log| log.parent().is_some_and(|logs| logs.ends_with("data/logs")))?;
    let base = path.file_name()?.to_str()?.strip_suffix(".log")?;
    Some((LogId(log.file_name()?.to_str()?.parse().ok()?), base.parse().ok()?))
}

impl Rot {
    /// Whether `broker` is the machine with bit rot, whose replicas are unreliable.
    pub(super) fn is_at(self, broker: BrokerId) -> bool {
        self.broker == broker
    }
}
