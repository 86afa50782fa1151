//! Separates resets of offsets from the commits of links, mirrors and consumers that are no members of their group.
//!
//! All send the same request, so only their frequency differs: a tool sends a few, and a consumer never stops.
//! The audit log therefore has the first commits of each *series*, which is one connection's commits to one group and partition with
//! one outcome. Rewinds form their own, longer series. They need a limit too, because consumers that share a group id rewind each
//! other's offsets.

use super::{Audit, IN_TRANSACTION, ITEMS_LISTED_MAX, text};
use crate::{
    Base, Context,
    security::{AuditEntry, AuditLog, ListenerKind},
};
use cairn_coordinator::{CommittedOffsets, Coordinator, CoordinatorError, groups::PartitionKey};
use parking_lot::Mutex;
use std::{
    cmp::Ordering,
    collections::HashMap,
    hash::{BuildHasher as _, Hash, RandomState},
    time::Duration,
};

const ADVANCES_RECORDED: u32 = 3;
const REWINDS_RECORDED: u32 = 100;
/// A series ends after one or two such periods without a commit.
const PERIOD: Duration = Duration::from_secs(600);
/// Further series end the period early, which can only add lines.
const SERIES_PER_PERIOD_MAX: usize = 400_000;

/// The length of each recent series, by the hash of its key.
#[derive(Default)]
pub(crate) struct CommitSeries {
    hasher: RandomState,
    period: u64,
    current: HashMap<u64, u32>,
    previous: HashMap<u64, u32>,
}

impl CommitSeries {
    /// Adds a commit to its series, and returns the series' length.
    fn extend(&mut self, key: impl Hash, now: Duration) -> u32 {
        let period = self.period.max(now.as_secs() / PERIOD.as_secs());
        if period > self.period + 1 {
            self.current.clear();
        }
        if period > self.period || self.current.len() >= SERIES_PER_PERIOD_MAX {
            self.previous = std::mem::take(&mut self.current);
            self.period = period;
        }
        let key = self.hasher.hash_one(key);
        let length = self.current.entry(key).or_insert_with(|| self.previous.remove(&key).unwrap_or(0));
        *length = length.saturating_add(1);
        *length
    }
}

struct NewOffset {
    partition: PartitionKey,
    offset: i64,
    /// How it compares with the stored offset. A partition's first offset is an advance.
    direction: Ordering,
}

/// A commit from outside its group.
pub(crate) struct OutsideCommit<'a> {
    log: &'a AuditLog,
    series: &'a Mutex<CommitSeries>,
    now: Duration,
    context: &'a Context,
    group: &'a str,
    offsets: Vec<NewOffset>,
}

impl<'a> OutsideCommit<'a> {
    /// Returns `None` if the broker has no audit log.
    pub(crate) fn begin(
        base: &'a Base,
        coordinator: &Coordinator,
        series: &'a Mutex<CommitSeries>,
        context: &'a Context,
        group: &'a str,
        offsets: &CommittedOffsets,
    ) -> Option<Self> {
        let log = base.security().audit_log().if_enabled()?;
        let partitions: Vec<_> = offsets.keys().cloned().collect();
        let stored = coordinator.offsets(group, Some(&partitions)).unwrap_or_default();
        let compared = partitions.into_iter().zip(offsets.values()).map(|(partition, new)| {
            let old = stored.get(&partition).filter(|old| old.topic == new.topic);
            let direction = old.map_or(Ordering::Greater, |old| new.offset.cmp(&old.offset));
            NewOffset { partition, offset: new.offset, direction }
        });
        let offsets = compared.collect();
        Some(Self { log, series, now: base.clock.now().0, context, group, offsets })
    }

    /// Adds an offset to its series, and returns whether the audit log lists it.
    fn extend_series(&self, new: &NewOffset, outcome: &str) -> bool {
        let principal = &self.context.principal;
        let key = (principal.name(), principal.address(), self.group, &new.partition, outcome, new.direction);
        let limit = if new.direction.is_lt() { REWINDS_RECORDED } else { ADVANCES_RECORDED };
        self.series.lock().extend(key, self.now) <= limit
    }

    /// Audits a commit that gets no event.
    pub(crate) fn into_audit(self) -> CommitAudit<'a> {
        CommitAudit { commit: self, outcome: "unknown" }
    }

    /// Returns an entry for this commit, without details.
    fn entry(&self, outcome: &'static str) -> AuditEntry {
        let resource = format!("group:{}", text::shortened(self.group, super::VALUE_CHARACTERS_MAX));
        AuditEntry::of_principal(&self.context.principal, "set_group_offsets", resource, outcome)
    }

    /// Removes the advances of a link or mirror from the lines of `audit`, which has an item for each offset. The audit log counts
    /// these requests instead, because an administrator's program may send the same.
    pub(crate) fn sum_repeated_advances(self, audit: &mut Audit, is_success: bool) {
        if self.context.listener == ListenerKind::Http {
            return;
        }
        let outcome = if is_success { "succeeded" } else { "error" };
        for (item, new) in audit.items.iter_mut().zip(&self.offsets) {
            if new.direction.is_gt() && !self.extend_series(new, outcome) {
                *item = None;
            }
        }
        if audit.items.contains(&None) {
            self.log
                .record_summed(AuditEntry { detail: Some("further advances".into()), ..self.entry(outcome) });
        }
    }
}

/// A commit in flight. Dropping it records the commit.
pub(crate) struct CommitAudit<'a> {
    commit: OutsideCommit<'a>,
    outcome: &'static str,
}

impl CommitAudit<'_> {
    pub(crate) fn finish(mut self, result: &Result<(), CoordinatorError>, is_transactional: bool) {
        self.outcome = match result {
            Ok(()) if is_transactional => IN_TRANSACTION,
            Ok(()) => "succeeded",
            Err(CoordinatorError::OutcomeUnknown(_)) => "unknown",
            Err(_) => "error",
        };
    }
}

impl Drop for CommitAudit<'_> {
    fn drop(&mut self) {
        let commit = &self.commit;
        let mut items = Vec::new();
        for new in &commit.offsets {
            if new.direction.is_ne() && commit.extend_series(new, self.outcome) {
                let (topic, index) = &new.partition;
                items.push(format!("{topic}/{index} to {}", new.offset));
            }
        }
        for line in items.chunks(ITEMS_LISTED_MAX) {
            let entry = commit.entry(self.outcome);
            commit.log.record_change(AuditEntry { detail: Some(line.join("; ")), ..entry });
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn series_ends_only_after_a_pause() {
        let mut series = CommitSeries::default();
        assert_eq!([0, 0, 1, 2, 4].map(|periods| series.extend("a", PERIOD * periods)), [1, 2, 3, 4, 1]);
        assert_eq!(series.extend("b", PERIOD * 5), 1);
        assert_eq!(series.extend("a", PERIOD * 6), 1);
    }
}
