//! A group's pass over one queue, from a first start offset to the next reset. Every committed snapshot is compared with
//! the previous one (Q4), and every record that it finishes needs a reason (Q3).

use super::log::{Kind, Log};
use crate::simulator::queues::{QueueCounts, rpc::offsets};
use anyhow::{Result, bail, ensure};
use cairn_base::ids::Offset;
use cairn_coordinator::share::{
    Token,
    delivery::{AckKind, Snapshot, StoredRange, StoredState},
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
    /// When a worker saw an accept or a reject confirmed, as a position in the history.
    ended_at: Option<u64>,
}

pub(super) struct Pass {
    /// The newest committed snapshot.
    pub(super) stored: Arc<Snapshot>,
    pub(super) fates: BTreeMap<Offset, Fate>,
}

fn range_of(snapshot: &Snapshot, offset: Offset) -> Option<&StoredRange> {
    snapshot.ranges.iter().find(|range| (range.first..=range.last).contains(&offset))
}

fn is_finished(snapshot: &Snapshot, offset: Offset) -> bool {
    offset < snapshot.end && range_of(snapshot, offset).is_none()
}

fn is_archiving(snapshot: &Snapshot, offset: Offset) -> bool {
    range_of(snapshot, offset).is_some_and(|range| matches!(range.state, StoredState::Archiving(_)))
}

/// Returns a record's stored attempts. A finished record has used all.
fn attempts(snapshot: &Snapshot, offset: Offset) -> u16 {
    let without_range = if offset < snapshot.end { u16::MAX } else { 0 };
    range_of(snapshot, offset).map_or(without_range, |range| range.delivery_count)
}

impl Pass {
    pub(super) fn new(stored: Arc<Snapshot>) -> Self {
        Self { stored, fates: BTreeMap::new() }
    }

    /// Q4: each token but one may add an attempt that is not stored.
    pub(super) fn on_acquired(&mut self, token: Token, offset: Offset, count: u16, limit: u16) -> Result<()> {
        let fate = self.fates.entry(offset).or_default();
        fate.deliveries += 1;
        fate.tokens.insert(token);
        fate.may_be_dead |= count >= limit;
        ensure!(
            fate.deliveries < usize::from(limit) + fate.tokens.len(),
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

    /// Q2: a fetch that arrived after a confirmed accept does not get the record. Q4: the earlier attempts are stored.
    pub(super) fn on_delivered(&self, offset: Offset, count: u16, arrival: u64) -> Result<()> {
        let ended_at = self.fates.get(&offset).and_then(|fate| fate.ended_at);
        ensure!(
            ended_at.is_none_or(|ended_at| arrival < ended_at),
            "Q2: {offset} is delivered after its accept or reject was confirmed"
        );
        let stored = attempts(&self.stored, offset);
        ensure!(stored >= count - 1, "Q4: {offset} has delivery {count}, but only {stored} are stored");
        Ok(())
    }

    /// Q2: a confirmed acknowledgement is durable.
    pub(super) fn on_confirmed(
        &mut self,
        offset: Offset,
        kind: AckKind,
        count: u16,
        position: u64,
    ) -> Result<()> {
        let stored = &self.stored;
        let is_durable = match kind {
            AckKind::Accept | AckKind::Gap => is_finished(stored, offset),
            AckKind::Reject => is_finished(stored, offset) || is_archiving(stored, offset),
            AckKind::Release(_) => attempts(stored, offset) >= count,
            AckKind::Renew | AckKind::Return => true,
        };
        ensure!(is_durable, "Q2: {kind:?} of {offset} is confirmed before it is durable: {stored:?}");
        if matches!(kind, AckKind::Accept | AckKind::Reject) {
            self.fates.entry(offset).or_default().ended_at.get_or_insert(position);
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
        ensure!(
            next.start() >= previous.start() && next.dead >= previous.dead && next.lost >= previous.lost,
            "Q4: the stored state falls from {previous:?} to {next:?}"
        );
        let mut lost = 0;
        for offset in offsets(previous.start(), next.end.max(previous.end).advance(-1)) {
            let was_archiving = is_archiving(&previous, offset);
            let has_ended = is_finished(next, offset) || is_archiving(next, offset);
            ensure!(
                attempts(next, offset) >= attempts(&previous, offset) && (has_ended || !was_archiving),
                "Q4: the stored state of {offset} falls from {previous:?} to {next:?}"
            );
            if !has_ended || is_finished(&previous, offset) {
                continue;
            }
            let fate = self.fates.entry(offset).or_default();
            let kind = log.entry(offset)?.kind;
            let is_dead = fate.may_be_dead && (fate.has_dead_letter || settings.dead_letter_topic.is_none());
            if is_archiving(next, offset) {
                ensure!(fate.may_be_dead, "Q3: {offset} is archiving, but was not rejected or at its limit");
            } else if was_archiving {
                ensure!(
                    is_dead || log.is_compactable(offset),
                    "Q3: {offset} is archived before its dead letter is durable"
                );
                counts.compacted += u64::from(!is_dead);
            } else if fate.is_accepted || is_dead || kind == Kind::Marker {
                continue;
            } else if kind == Kind::Aborted && settings.read_committed {
                counts.aborted += 1;
            } else if log.is_compactable(offset) {
                counts.compacted += 1;
            } else if offset < log.start {
                lost += 1;
            } else {
                bail!("Q3: {offset} is finished without a reason: {fate:?}, from {previous:?} to {next:?}");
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
