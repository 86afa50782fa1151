//! A group's pass over one queue, from a first start offset to the next reset. Every committed snapshot is compared with
//! the previous one (Q4), and every record that it finishes needs a reason (Q3).

use super::log::{Kind, Log};
use crate::simulator::queues::{QueueCounts, rpc::offsets};
use anyhow::{Context as _, Result, bail, ensure};
use cairn_base::ids::Offset;
use cairn_coordinator::share::{
    Token,
    delivery::{AckKind, DeadJobAction, Snapshot, StoredRange, StoredState},
};
use cairn_metadata::group_config::ShareSettings;
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

/// What leaders and workers have done with one record.
#[derive(Debug, Default)]
pub(super) struct Fate {
    /// The acquisitions that were not undone, and the tokens that granted any.
    deliveries: usize,
    tokens: BTreeSet<Token>,
    /// Whether a leader has applied an accept, durably or not.
    is_accepted: bool,
    /// Whether a leader has applied a reject, or granted the last attempt.
    pub(super) may_be_dead: bool,
    pub(super) has_dead_letter: bool,
    /// Whether a leader has applied a discard.
    is_discarded: bool,
    /// The redrives that leaders have applied, and those of them that no snapshot has shown yet.
    redrives: usize,
    unstored_redrives: usize,
    /// When the last redrive was applied, or 0. This and the following are positions in the history.
    redriven_at: u64,
    /// When a worker saw an accept confirmed.
    accepted_at: Option<u64>,
    /// When a worker saw a reject confirmed, unless a redrive has followed.
    rejected_at: Option<u64>,
}

pub(super) struct Pass {
    /// The newest committed snapshot.
    pub(super) stored: Arc<Snapshot>,
    pub(super) fates: BTreeMap<Offset, Fate>,
}

/// A record's stored state. Only a redrive lowers it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Stage {
    /// With its stored attempts.
    Open(u16),
    Archiving,
    Dead,
    Finished,
}

fn stage(snapshot: &Snapshot, offset: Offset) -> Stage {
    let jobs = snapshot.dead_jobs.as_deref();
    match snapshot.ranges.iter().find(|range| (range.first..=range.last).contains(&offset)) {
        Some(StoredRange { state: StoredState::Archiving(_), .. }) => Stage::Archiving,
        Some(range) => Stage::Open(range.delivery_count),
        None if offset >= snapshot.end || jobs.is_some_and(|jobs| jobs.redriven.get(offset).is_some()) => {
            Stage::Open(0)
        }
        None if jobs.is_some_and(|jobs| jobs.dead.get(offset).is_some()) => Stage::Dead,
        None => Stage::Finished,
    }
}

/// Returns the offset below which every record is finished.
fn first_kept(snapshot: &Snapshot) -> Offset {
    let first_dead = snapshot.dead_jobs.as_ref().and_then(|jobs| jobs.dead.first());
    first_dead.map_or(snapshot.start(), |first| first.min(snapshot.start()))
}

fn dead_offsets(snapshot: &Snapshot) -> impl Iterator<Item = Offset> + use<> {
    let runs = snapshot.dead_runs(Offset::ZERO).into_iter();
    runs.flat_map(|run| offsets(run.offsets.start, run.offsets.end.advance(-1)))
}

impl Pass {
    /// Q3: a reset keeps the dead jobs before its offset. It may include a write of the `previous` pass that then failed.
    pub(super) fn new(stored: Arc<Snapshot>, previous: Option<&Self>, log: &Log) -> Result<Self> {
        let mut fates = BTreeMap::new();
        let Some(previous) = previous else { return Ok(Self { stored, fates }) };
        for offset in dead_offsets(&stored) {
            let fate = previous.fates.get(&offset).filter(|fate| fate.may_be_dead);
            let fate = fate.with_context(|| format!("Q3: a reset makes {offset} a dead job"))?;
            fates.insert(
                offset,
                Fate { may_be_dead: true, has_dead_letter: fate.has_dead_letter, ..Fate::default() },
            );
        }
        for offset in dead_offsets(&previous.stored).filter(|offset| (log.start..stored.end).contains(offset))
        {
            let was_resolved = |fate: &Fate| fate.is_discarded || fate.unstored_redrives > 0;
            ensure!(
                fates.contains_key(&offset)
                    || previous.fates.get(&offset).is_some_and(was_resolved)
                    || log.is_compactable(offset),
                "Q3: a reset drops the dead job {offset}"
            );
        }
        Ok(Self { stored, fates })
    }

    pub(super) fn on_resolved(&mut self, offset: Offset, action: DeadJobAction, position: u64) {
        let fate = self.fates.entry(offset).or_default();
        if action == DeadJobAction::Discard {
            fate.is_discarded = true;
        } else {
            fate.redrives += 1;
            fate.unstored_redrives += 1;
            fate.redriven_at = position;
            fate.rejected_at = None;
        }
    }

    /// Q4: each token but one may add an attempt that is not stored.
    pub(super) fn on_acquired(&mut self, token: Token, offset: Offset, count: u16, limit: u16) -> Result<()> {
        let fate = self.fates.entry(offset).or_default();
        fate.deliveries += 1;
        fate.tokens.insert(token);
        fate.may_be_dead |= count >= limit;
        ensure!(
            fate.deliveries < usize::from(limit) * (1 + fate.redrives) + fate.tokens.len(),
            "Q4: {offset} exceeds the limit of {limit} deliveries: {fate:?}"
        );
        Ok(())
    }

    pub(super) fn on_applied(&mut self, offset: Offset, kind: AckKind) {
        let fate = self.fates.entry(offset).or_default();
        fate.is_accepted |= kind == AckKind::Accept;
        fate.may_be_dead |= kind == AckKind::Reject;
        fate.deliveries -= usize::from(kind == AckKind::Return);
    }

    /// Q2: a fetch that arrived after a confirmed accept does not get the record, whatever was redriven. Q4: the earlier
    /// attempts are stored.
    pub(super) fn on_delivered(&self, offset: Offset, count: u16, arrival: u64) -> Result<()> {
        let Some(fate) = self.fates.get(&offset) else { bail!("{offset} is delivered without a lock") };
        ensure!(
            [fate.accepted_at, fate.rejected_at].into_iter().flatten().all(|ended_at| arrival < ended_at),
            "Q2: {offset} is delivered after its accept or reject was confirmed"
        );
        let stored = stage(&self.stored, offset);
        ensure!(
            stored >= Stage::Open(count - 1) || fate.redriven_at > arrival,
            "Q4: {offset} has delivery {count}, but is stored as {stored:?}"
        );
        Ok(())
    }

    /// Q2: a confirmed acknowledgement is durable.
    pub(super) fn on_confirmed(
        &mut self,
        offset: Offset,
        kind: AckKind,
        count: u16,
        applied_at: u64,
        position: u64,
    ) -> Result<()> {
        let stored = &self.stored;
        let fate = self.fates.entry(offset).or_default();
        let least = match kind {
            AckKind::Accept | AckKind::Gap => Stage::Finished,
            AckKind::Renew | AckKind::Return => return Ok(()),
            _ if fate.redriven_at > applied_at => return Ok(()),
            AckKind::Reject => Stage::Archiving,
            AckKind::Release(_) => Stage::Open(count),
        };
        let is_durable = stage(stored, offset) >= least;
        ensure!(is_durable, "Q2: {kind:?} of {offset} is confirmed before it is durable: {stored:?}");
        if kind == AckKind::Accept {
            fate.accepted_at.get_or_insert(position);
        } else if kind == AckKind::Reject {
            fate.rejected_at.get_or_insert(position);
        }
        Ok(())
    }

    /// Checks the next committed snapshot.
    pub(super) fn on_stored(
        &mut self,
        next: Arc<Snapshot>,
        log: &Log,
        settings: &ShareSettings,
        counts: &mut QueueCounts,
    ) -> Result<()> {
        let previous = std::mem::replace(&mut self.stored, next);
        let next = &*self.stored;
        let is_start_redriven = self.fates.get(&next.start()).is_some_and(|fate| fate.unstored_redrives > 0);
        ensure!(
            (next.start() >= previous.start() || is_start_redriven)
                && next.dead >= previous.dead
                && next.lost >= previous.lost,
            "Q4: the stored state falls from {previous:?} to {next:?}"
        );
        let mut lost = 0;
        for offset in
            offsets(first_kept(&previous).min(first_kept(next)), next.end.max(previous.end).advance(-1))
        {
            let before = stage(&previous, offset);
            let after = stage(next, offset);
            if before == after {
                continue;
            }
            let fate = self.fates.entry(offset).or_default();
            let is_redriven = fate.unstored_redrives > 0;
            if after < before {
                ensure!(
                    is_redriven && before != Stage::Finished,
                    "Q4: the stored state of {offset} falls from {previous:?} to {next:?}"
                );
                fate.unstored_redrives -= 1;
            }
            let lacks_letter = settings.dead_letter_topic.is_some() && !fate.has_dead_letter;
            match after {
                Stage::Open(_) => {}
                Stage::Archiving | Stage::Dead => {
                    ensure!(fate.may_be_dead, "Q3: {offset} is dead, but was not rejected or at its limit");
                    ensure!(
                        after == Stage::Archiving || !lacks_letter,
                        "Q3: {offset} is archived before its dead letter is durable"
                    );
                }
                Stage::Finished => {
                    let kind = log.entry(offset)?.kind;
                    let was_open = matches!(before, Stage::Open(_));
                    if before == Stage::Archiving && lacks_letter && !is_redriven {
                        ensure!(
                            log.is_compactable(offset),
                            "Q3: {offset} is archived before its dead letter is durable"
                        );
                        counts.compacted += 1;
                    } else if fate.is_discarded || (was_open && fate.is_accepted) || kind == Kind::Marker {
                        continue;
                    } else if kind == Kind::Aborted && settings.read_committed {
                        counts.aborted += 1;
                    } else if before != Stage::Dead && log.is_compactable(offset) {
                        counts.compacted += 1;
                    } else if offset < log.start {
                        lost += 1;
                    } else {
                        bail!(
                            "Q3: {offset} is finished without a reason: {fate:?}, from {previous:?} to {next:?}"
                        );
                    }
                }
            }
        }
        ensure!(
            next.lost >= previous.lost + lost,
            "Q3: {lost} records are lost from {previous:?} to {next:?}"
        );
        counts.lost += lost;
        Ok(())
    }
}
