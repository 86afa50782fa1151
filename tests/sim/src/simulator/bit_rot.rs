//! Bit rot. Bits flip on only one machine at a time, so another replica is always intact. Reads must detect the
//! corruption, and the broker must never serve it (I36). It must not affect other replicas, and must be repaired from
//! them (I37). Until then readers must wait (I48).

use super::{
    FaultProfile,
    env::Env,
    event::{Endpoint, Event, Incarnation},
    machine::Machine,
    process::Process,
    view::View,
    world::World,
};
use anyhow::{Context, Result, ensure};
use bytes::Bytes;
use cairn_base::ids::{BrokerId, LogId, Offset, TopicPartition};
use cairn_record::Batch;
use cairn_replication::{FetchError, Isolation, Range, RangeRequest, RangeSource, ReadRequest};
use cairn_storage::{Log, Residency};
use parking_lot::Mutex;
use rand::{RngExt, seq::IndexedRandom};
use std::{
    collections::BTreeMap,
    path::{Path, PathBuf},
};

/// Retry interval for a repair that no replica could serve.
const RETRY_MS: u64 = 1_000;
/// Scrubber passes needed to cover all data. The first pass may have started before the last bit flipped.
const SCRUB_PASSES: u64 = 2;

/// The machine that suffers bit rot.
#[derive(Clone, Copy, Debug)]
pub(super) struct BitRot {
    pub(super) broker: BrokerId,
    /// The incarnation in which the last bit flipped, and its number of scrubber passes at that time.
    since: (Incarnation, u64),
    /// A base offset has changed. A corrupt header beside it would hide that, so no more bits flip.
    has_moved_batch: bool,
}

/// The other replicas, as one broker reaches them now.
struct PeerReplicas<'a> {
    from: BrokerId,
    machines: &'a BTreeMap<BrokerId, Machine>,
    env: &'a Env,
    /// The failed range requests and their errors.
    rejections: Mutex<Vec<String>>,
}

impl RangeSource for PeerReplicas<'_> {
    fn range(&self, broker: BrokerId, request: RangeRequest) -> Result<Range, String> {
        let machine = self.machines.get(&broker).filter(|machine| machine.paused_until <= self.env.now());
        let is_reached = self.env.network.is_connected(Endpoint::Broker(self.from), Endpoint::Broker(broker));
        let process = machine.and_then(|machine| machine.process.as_ref()).filter(|_| is_reached);
        let response = process.ok_or_else(|| "no answer".to_string());
        let response =
            response.and_then(|process| process.replicas.range(&request).map_err(|error| error.to_string()));
        response.inspect_err(|rejection| {
            let RangeRequest { partition, from, to, .. } = request;
            self.rejections.lock().push(format!("{partition} {from} to {to} of b{broker}: {rejection}"));
        })
    }
}

impl World {
    /// Flips bits in committed records on the machine with bit rot, or on `broker` if there is none yet.
    pub(super) fn flip_bits(&mut self, broker: BrokerId) {
        // Other profiles may write segments below level 6, in which a flipped bit can move a batch within its gaps unnoticed.
        let has_gap_checksums = self.env.settings.faults == FaultProfile::Corruption;
        if (self.env.settings.link && !has_gap_checksums)
            || self.nemesis.bit_rot.is_some_and(|bit_rot| bit_rot.has_moved_batch)
        {
            return;
        }
        let broker = self.nemesis.bit_rot.map_or(broker, |bit_rot| bit_rot.broker);
        let files = self.committed_segments(broker, has_gap_checksums);
        let Some(machine) = self.machines.get(&broker).filter(|_| !files.is_empty()) else { return };
        let random = &mut self.env.random;
        let has_moved_batch = has_gap_checksums && self.nemesis.bit_rot.is_none() && random.random_bool(0.4);
        let flips = if has_moved_batch { 1 } else { random.random_range(1..=3_u8) };
        for _ in 0..flips {
            let Some((path, length)) = files.choose(random) else { return };
            let (position, bit) = if has_moved_batch {
                let positions = batch_positions(machine.disk.content(path).unwrap_or_default().into());
                // The lowest bits of the base offset, which are the likeliest to keep the batch between its neighbours.
                (positions.choose(random).map_or(0, |position| position + 7), random.random_range(0..3))
            } else {
                (random.random_range(0..*length), random.random_range(0..8))
            };
            let flipped = machine.disk.flip_bit(path, position, bit);
            assert!(flipped.is_ok(), "{flipped:?}");
        }
        let passes = machine.process.as_ref().map_or(0, |process| process.scrub_passes());
        self.nemesis.bit_rot = Some(BitRot { broker, since: (machine.incarnation, passes), has_moved_batch });
    }

    /// Returns the segment files that are entirely below the high watermark and also exist on another complete replica.
    fn committed_segments(&mut self, broker: BrokerId, includes_rewritten: bool) -> Vec<(PathBuf, u64)> {
        let Some(machine) = self.machines.get(&broker) else { return Vec::new() };
        let mut segments: BTreeMap<LogId, BTreeMap<i64, (PathBuf, u64)>> = BTreeMap::new();
        for (path, length) in machine.disk.files().into_iter().filter(|(_, length)| *length > 0) {
            if let Some((log, base, is_rewritten)) = parse_segment_path(&path)
                && (includes_rewritten || !is_rewritten)
            {
                segments.entry(log).or_default().insert(base, (path, length));
            }
        }
        let latest = self.env.quorum.latest();
        let states = self.possible_states();
        let mut found = Vec::new();
        for id in self.partitions() {
            let mut records = states.iter().filter_map(|state| state.partition(id));
            let survives_loss = records.all(|record| self.survives_loss(broker, record));
            let Some(record) = latest.partition(id).filter(|_| survives_loss) else { continue };
            let committed = self.env.oracle.partition(id).high_watermark;
            let Some(files) = segments.remove(&record.log) else { continue };
            // Corruption that a checkpoint finds in recent writes fences the directory.
            let log = machine.process.as_ref().and_then(|process| process.replicas.stored_log(record.log));
            let unsynced = log.and_then(|log| log.first_unsynced_segment());
            let committed = unsynced.map_or(committed, |unsynced| unsynced.min(committed));
            let next_bases: Vec<i64> = files.keys().copied().skip(1).collect();
            let below_watermark =
                files.into_values().zip(next_bases).filter(|(_, end)| Offset(*end) <= committed);
            found.extend(below_watermark.map(|(file, _)| file));
        }
        found
    }

    /// Repairs a broker's corrupt replicas from other brokers.
    pub(super) fn repair_replicas(&mut self, broker: BrokerId, incarnation: Incarnation) -> Option<BrokerId> {
        let retry = Event::Repair { broker, incarnation };
        let machine = self.machines.get_mut(&broker).filter(|machine| machine.incarnation == incarnation)?;
        if machine.paused_until > self.env.now() {
            self.env.queue.schedule_at(machine.paused_until, retry);
            return None;
        }
        let process = machine.process.take()?;
        let rejections = Mutex::new(Vec::new());
        let peers = PeerReplicas { from: broker, machines: &self.machines, env: &self.env, rejections };
        // The broker cannot request ranges until it knows its partitions.
        let needs_retry = process.replicas.repair(&process.applied_image(), &peers) || process.is_damaged();
        let rejections = peers.rejections.into_inner();
        if needs_retry || !rejections.is_empty() {
            self.env.log(format_args!("b{broker} is still corrupt: {rejections:?}"));
        }
        if needs_retry {
            self.env.schedule_between(RETRY_MS / 2, RETRY_MS, retry);
        }
        self.machines.get_mut(&broker)?.process = Some(process);
        self.with_process(broker, Event::Repair { broker, incarnation }, |_, _| {})
    }

    /// Whether the machine with bit rot has scrubbed all data since and is intact. Another machine may then be chosen.
    pub(super) fn clear_finished_bit_rot(&mut self) -> bool {
        let Some(bit_rot) = self.nemesis.bit_rot else { return true };
        let Some(machine) = self.machines.get(&bit_rot.broker) else { return true };
        let (incarnation, passes) = bit_rot.since;
        let before = if incarnation == machine.incarnation { passes } else { 0 };
        let has_scrubbed =
            |process: &Process| process.scrub_passes() >= before + SCRUB_PASSES || process.is_empty();
        let is_over =
            machine.process.as_ref().is_some_and(|process| has_scrubbed(process) && !process.is_damaged());
        self.nemesis.bit_rot.take_if(|_| is_over);
        is_over
    }

    /// I48: reads each corrupt range that the broker knows after its last event. It must not report one as final while another
    /// assigned replica has the records.
    pub(super) fn check_final_corruption(&self, broker: Option<BrokerId>) -> Result<()> {
        let broker = broker.filter(|broker| self.nemesis.bit_rot.is_some_and(|rot| rot.is_at(*broker)));
        let Some(process) = broker.and_then(|broker| self.machines.get(&broker)?.process.as_ref()) else {
            return Ok(());
        };
        for partition in self.partitions() {
            for range in process.replicas.log(partition).iter().flat_map(Log::damaged_ranges) {
                let request = ReadRequest {
                    partition,
                    offset: range.from,
                    leader_epoch: None,
                    last_epoch: None,
                    bytes_max: 1,
                    from_follower: true,
                    isolation: Isolation::ReadUncommitted,
                };
                if let Err(FetchError::Damaged { from, to, .. }) =
                    process.replicas.read(&request, Residency::MayBlock)
                {
                    let intact = self.replicas_with(partition, from, process.id);
                    ensure!(
                        intact.is_empty(),
                        "I48: b{} reports offsets {from} to {to} of {partition} as lost, but {intact:?} have them",
                        process.id
                    );
                }
            }
        }
        Ok(())
    }

    /// Returns the assigned replicas other than `corrupt` that have `offset`. A stopped one counts with the log that it last had.
    fn replicas_with(&self, id: TopicPartition, offset: Offset, corrupt: BrokerId) -> Vec<BrokerId> {
        let latest = self.env.quorum.latest();
        let Some(record) = latest.partition(id) else { return Vec::new() };
        let has_offset = |broker: &BrokerId| {
            let process = self.machines.get(broker).and_then(|machine| machine.process.as_ref());
            match process.and_then(|process| process.replicas.log(id)) {
                Some(log) => (log.start()..log.end()).contains(&offset),
                None => self.stored_logs.end(id, *broker).is_some_and(|end| offset < end),
            }
        };
        record.replicas.without(corrupt).iter().filter(has_offset).collect()
    }

    /// I37: at the end of a run, every assigned replica is fully readable and has all committed records.
    pub(super) fn check_replicas(&mut self) -> Result<()> {
        for id in self.partitions() {
            let Some(mut view) = View::of(id, &self.machines, &mut self.env) else { continue };
            view.for_each_replica(|view, replica| {
                // A broker keeps a dropped replica until it applies the reassignment.
                if !view.record.replicas.contains(replica.broker) {
                    return Ok(());
                }
                let start = replica.status.local_start;
                let end = view.oracle.high_watermark;
                let found = replica.headers(start, end)?;
                let found =
                    found.with_context(|| format!("I37: b{} has undetected corruption", replica.broker))?;
                let found: Vec<_> =
                    found.into_iter().filter(|header| header.base_offset >= start.get()).collect();
                view.oracle.check(&found, start, end).with_context(|| format!("I37: b{}", replica.broker))
            })?;
            super::invariants::check_deleted_keys(&view)?;
        }
        Ok(())
    }
}

/// Returns the position of each batch in a segment.
fn batch_positions(mut segment: Bytes) -> Vec<u64> {
    let length = segment.len();
    let mut positions = Vec::new();
    while let Ok(Some(batch)) = Batch::split_first(&mut segment) {
        positions.push((length - segment.len() - batch.total_bytes()) as u64);
    }
    positions
}

/// Returns the log id and base offset in a segment's path, and whether compaction or repair wrote the file.
fn parse_segment_path(path: &Path) -> Option<(LogId, i64, bool)> {
    let log = path.parent().filter(|log| log.parent().is_some_and(|logs| logs.ends_with("data/logs")))?;
    let name = path.file_name()?.to_str()?.strip_suffix(".log")?;
    let base = name.split('.').next()?;
    Some((LogId(log.file_name()?.to_str()?.parse().ok()?), base.parse().ok()?, base != name))
}

impl BitRot {
    /// Whether `broker` is the machine with bit rot, whose replicas are unreliable.
    pub(super) fn is_at(self, broker: BrokerId) -> bool {
        self.broker == broker
    }
}
