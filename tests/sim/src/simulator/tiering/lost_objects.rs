//! A store that loses or corrupts objects in use, or disappears. Checks that no replica deletes its copy of a lost record
//! (R9), and that each such record is uploaded again or reported (R10). Once a loss is reported, the operator puts the object
//! back from the bucket's versions, so that the run's other checks apply unchanged.

use super::{
    Path,
    objects::Contents,
    store::{Condition, StoreFault, Stored},
};
use crate::simulator::{event::Incarnation, oracle::PartitionOracle, world::World};
use anyhow::{Context as _, Result, bail, ensure};
use bytes::Bytes;
use cairn_base::ids::{BrokerId, LeaderEpoch, Offset, TopicPartition};
use cairn_metadata::{ClusterState, OffsetSet, TierKind};
use cairn_objects::ErrorKind;
use cairn_storage::Log;
use cairn_tier::{
    format::{Kind, ObjectName},
    restore::VerifyOptions,
};
use rand::{RngExt, seq::IteratorRandom};
use std::{collections::BTreeMap, ops::Range, time::Duration};

const GONE: Condition =
    Condition { fault: StoreFault::Rejected(ErrorKind::NoBucket), fraction: 1.0, broker: None };
/// A proof from before a loss has expired after this time, even on a slow clock.
const PROOF_AGE_MAX: Duration = Duration::from_millis(1_800);
/// How long the cluster may take to repair or report every loss, after all faults have ended.
const RESOLVED_WITHIN: Duration = Duration::from_secs(60);

/// An object that the store no longer has intact.
pub(super) struct Lost {
    /// What it held.
    pub(super) bytes: Bytes,
    since: Duration,
    /// Whether the store has other bytes under its name. Only a download shows that.
    is_corrupt: bool,
}

/// The state of the checks.
#[derive(Default)]
pub(in crate::simulator) struct Losses {
    /// Since when the bucket has been gone.
    gone_since: Option<Duration>,
    /// The [`readable_copies`] of each process's replicas at its last event.
    local: BTreeMap<(BrokerId, Incarnation, TopicPartition), Vec<Range<Offset>>>,
    resolving_since: Option<Duration>,
}

/// Returns the log's end, or the offset from which it has other records than the committed ones.
pub(super) fn copies_end(log: &Log, oracle: &PartitionOracle) -> Offset {
    let mut end = log.end();
    for (_, batch) in oracle.committed.range(log.start().get()..end.get()).rev() {
        if log.epoch_before(Offset(batch.base_offset + 1)) == Some(LeaderEpoch(batch.leader_epoch)) {
            break;
        }
        end = Offset(batch.base_offset);
    }
    end
}

/// Returns the log's offsets below `end`, without those that it knows to be corrupt.
fn readable_copies(log: &Log, end: Offset) -> Vec<Range<Offset>> {
    let mut readable = Vec::new();
    let mut start = log.start();
    for corrupt in log.damaged_ranges() {
        readable.push(start..corrupt.from.min(end));
        start = start.max(corrupt.to);
    }
    readable.push(start..end);
    readable
}

impl World {
    /// Sometimes damages objects. Returns the store's next condition if the bucket is gone.
    pub(super) fn damage_store(&mut self) -> Option<Condition> {
        let now = self.env.now();
        let gone_since = self.env.tiering.losses.as_ref()?.gone_since;
        for _ in 0..self.env.random.random_range(0..3_u8) {
            self.damage_object();
        }
        let is_gone = self.env.random.random_bool(if gone_since.is_some() { 0.7 } else { 0.06 });
        self.env.tiering.losses.as_mut()?.gone_since = is_gone.then(|| gone_since.unwrap_or(now));
        self.env.tiering.coverage.record(Path::BucketGone, is_gone);
        is_gone.then_some(GONE)
    }

    fn damage_object(&mut self) -> Option<()> {
        let env = &mut self.env;
        let used = env.oracle.partitions.values().flat_map(|oracle| &oracle.tier.used);
        let chosen = *used.choose(&mut env.random)?;
        let spare = chosen.spare().filter(|_| env.random.random_bool(0.3));
        let is_corrupt = env.random.random_bool(0.25);
        let since = env.now();
        for name in std::iter::once(chosen).chain(spare) {
            let bucket = &mut env.tiering.bucket;
            if bucket.lost.contains_key(&name) {
                continue;
            }
            let stored = bucket.objects.remove(&name.to_string())?;
            bucket.lost.insert(name, Lost { bytes: stored.bytes.clone(), since, is_corrupt });
            if is_corrupt {
                let bytes = vec![0xAA; stored.bytes.len()].into();
                bucket.objects.insert(name.to_string(), Stored { bytes, ..stored });
            }
            env.log(format_args!("the store {} {name}", if is_corrupt { "corrupts" } else { "loses" }));
        }
        Some(())
    }

    /// R9: checks the records that the broker's replicas have deleted in its last event.
    pub(super) fn check_local_deletions(&mut self, broker: Option<BrokerId>) -> Result<()> {
        let process = broker.and_then(|broker| self.machines.get(&broker)?.process.as_ref());
        let Some(process) = process.filter(|_| self.env.tiering.losses.is_some()) else { return Ok(()) };
        let latest = self.env.quorum.latest();
        for (&id, pointer) in
            latest.tiering.pointers.iter().filter(|(_, pointer)| pointer.kind == TierKind::Tier)
        {
            let Some((log, losses)) = process.replicas.log(id).zip(self.env.tiering.losses.as_mut()) else {
                continue;
            };
            let key = (process.id, process.incarnation, id);
            let copies_end =
                self.env.oracle.partitions.get(&id).map_or(log.end(), |oracle| copies_end(&log, oracle));
            let before = losses.local.insert(key, readable_copies(&log, copies_end));
            // A follower without a pointer cannot tell freed segments from deleted records, and relies on its leader's proof.
            if process.image.tiering.pointer(id).is_none_or(|known| known.manifest.is_none()) {
                continue;
            }
            let deleted = before.into_iter().flatten();
            let deleted = deleted.map(|copies| copies.start.max(pointer.start)..log.start().min(copies.end));
            for deleted in deleted.filter(|deleted| !deleted.is_empty()) {
                self.require_stored(id, &deleted, &latest).with_context(|| {
                    format!(
                        "R9: b{} deletes offsets {deleted:?} of {id}, and may have had the last copy",
                        process.id
                    )
                })?;
            }
        }
        Ok(())
    }

    fn require_stored(
        &self,
        id: TopicPartition,
        offsets: &Range<Offset>,
        latest: &ClusterState,
    ) -> Result<()> {
        let tiering = &self.env.tiering;
        let is_old = |since: Duration| self.env.now() > since + PROOF_AGE_MAX;
        let is_gone = tiering.bucket.condition == Some(GONE);
        let gone_since = tiering.losses.as_ref().and_then(|losses| losses.gone_since);
        ensure!(!(is_gone && gone_since.is_some_and(is_old)), "the bucket is gone");
        for (name, lost) in &tiering.bucket.lost {
            if name.partition == id
                && matches!(name.kind, Kind::Log | Kind::Index)
                && !lost.is_corrupt
                && is_old(lost.since)
            {
                let is_held = self.offsets_of(name, latest)?.first_within(offsets.clone()).is_some();
                ensure!(!is_held, "the store has lost {name}");
            }
        }
        Ok(())
    }

    /// Returns the offsets within retention for which the committed manifest uses a log object or an index.
    fn offsets_of(&self, name: &ObjectName, latest: &ClusterState) -> Result<OffsetSet> {
        let pointer = latest.tiering.pointer(name.partition).filter(|pointer| !pointer.is_empty());
        let Some((pointer, manifest)) = pointer.and_then(|pointer| Some((pointer, pointer.manifest?))) else {
            return Ok(OffsetSet::default());
        };
        let entries = Contents::load(&self.env.tiering.bucket, name.partition, manifest)?.entries;
        let own = entries.iter().filter(|entry| entry.id == name.id);
        Ok(own.map(|entry| entry.start.max(pointer.start)..entry.end).collect())
    }

    /// R10: takes the operator's next step after the last fault. Returns whether the store has every object in use again.
    pub(super) fn resolve_lost_objects(&mut self) -> Result<bool> {
        let now = self.env.now();
        let Some(losses) = &mut self.env.tiering.losses else { return Ok(true) };
        let waited = now - *losses.resolving_since.get_or_insert(now);
        let latest = self.env.quorum.latest();
        for name in Vec::from_iter(self.env.tiering.bucket.lost.keys().copied()) {
            if !self.env.oracle.partition(name.partition).tier.used.contains(&name) {
                self.env.tiering.bucket.lost.remove(&name);
                self.env.tiering.coverage.record(Path::LossRepaired, true);
                continue;
            }
            match self.awaited_step(&name, &latest)? {
                Some(step) if waited > RESOLVED_WITHIN => {
                    bail!("R10: {name} is lost, and {step}: {:?}", latest.tiering.lost)
                }
                Some(_) => {}
                None => self.put_back(name),
            }
        }
        let lost = &self.env.tiering.bucket.lost;
        let running = self.machines.values().filter_map(|machine| machine.process.as_ref());
        if lost.values().any(|lost| lost.is_corrupt)
            && let Some(process) =
                running.choose(&mut self.env.random).filter(|_| self.env.random.random_bool(0.3))
            && let Some(tier) = process.registered_tier()
        {
            process.runtime.spawn(async move { drop(tier.verify(VerifyOptions::default(), &|_| {}).await) });
        }
        Ok(lost.is_empty())
    }

    /// Returns what the cluster still has to do about a lost object. `None` if only the operator can help.
    fn awaited_step(&self, name: &ObjectName, latest: &ClusterState) -> Result<Option<&'static str>> {
        let id = name.partition;
        let policy = latest.topic(id.topic).and_then(|topic| latest.tier_policy(topic));
        let has_records = latest.tiering.pointer(id).is_some_and(|pointer| !pointer.is_empty());
        let Some(policy) = policy.filter(|_| has_records) else {
            return Ok(None);
        };
        if policy.kind == TierKind::Backup {
            return Ok(policy.uploads.then_some("the leader does not write a new backup"));
        }
        let reported = latest.tiering.lost_offsets(id);
        if !matches!(name.kind, Kind::Log | Kind::Index) {
            let copies =
                self.env.tiering.bucket.lost.keys().filter(|lost| lost.partition == id && lost.id == name.id);
            return Ok(match copies.count() {
                1 => Some("the leader does not write a second copy"),
                _ => reported.is_empty().then_some("its offsets are not reported"),
            });
        }
        let offsets = self.offsets_of(name, latest)?;
        let processes = self.machines.values().filter_map(|machine| machine.process.as_ref());
        let mut logs = processes.filter_map(|process| process.replicas.log(id));
        // A follower cannot upload a transaction whose end it has not seen. R9 makes it keep those records.
        let can_upload = |log: &Log, offset| {
            let is_corrupt =
                log.damaged_ranges().iter().any(|range| (range.from..range.to).contains(&offset));
            (log.start()..log.stable_offset(log.end())).contains(&offset) && !is_corrupt
        };
        let each = || offsets.ranges().flat_map(|range| range.start.get()..range.end.get()).map(Offset);
        Ok(if offsets.is_empty() {
            None
        } else if logs.any(|log| each().any(|offset| can_upload(&log, offset))) {
            Some("no replica uploads its copy")
        } else {
            (!offsets.ranges().all(|range| reported.covers(&range))).then_some("its offsets are not reported")
        })
    }

    fn put_back(&mut self, name: ObjectName) {
        let env = &mut self.env;
        let Some(Lost { bytes, .. }) = env.tiering.bucket.lost.remove(&name) else { return };
        env.log(format_args!("the operator puts {name} back"));
        let is_reported = !env.quorum.latest().tiering.lost_offsets(name.partition).is_empty();
        env.tiering.coverage.record(Path::LossReported, is_reported);
        let stored = Stored { bytes, stored_at: env.now(), is_late: false, name: Some(name) };
        env.tiering.bucket.objects.insert(name.to_string(), stored);
    }
}
