//! Separates resets of offsets from the commits of consumers that are no members of their group.
//!
//! In Kafka's protocol both send the same request, so only their frequency differs: a tool sends a few, and a consumer never stops.
//! The audit log therefore has the first commits of each *series*, which is one connection's commits to one group and topic with
//! one outcome. Rewinds form their own, longer series. They need a limit too, because consumers that share a group id rewind each
//! other's offsets.

use super::{IN_TRANSACTION, ITEMS_LISTED_MAX, text};
use crate::{
    Base, Context,
    security::{AuditEntry, AuditLog},
};
use cairn_coordinator::{CommittedOffsets, Coordinator, CoordinatorError};
use parking_lot::Mutex;
use std::{
    collections::{BTreeMap, HashMap},
    hash::{BuildHasher as _, Hash, RandomState},
    time::Duration,
};

const ADVANCES_RECORDED: u32 = 3;
const REWINDS_RECORDED: u32 = 100;
/// A series ends after one or two such periods without a commit.
const PERIOD: Duration = Duration::from_secs(600);
/// Further series end the period early, which can only add lines.
const SERIES_PER_PERIOD_MAX: usize = 100_000;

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

/// The changed offsets of one topic.
#[derive(Default)]
struct TopicChange {
    offsets: Vec<(i32, i64)>,
    is_rewind: bool,
}

/// A commit from outside its group, in flight. Dropping it records the commit.
pub(crate) struct CommitAudit<'a> {
    log: &'a AuditLog,
    series: &'a Mutex<CommitSeries>,
    now: Duration,
    context: &'a Context,
    group: &'a str,
    topics: BTreeMap<String, TopicChange>,
    outcome: &'static str,
}

impl<'a> CommitAudit<'a> {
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
        let mut topics: BTreeMap<String, TopicChange> = BTreeMap::new();
        for (key, new) in partitions.into_iter().zip(offsets.values()) {
            let old = stored.get(&key).filter(|old| old.topic == new.topic).map(|old| old.offset);
            if old != Some(new.offset) {
                let (topic, index) = key;
                let change = topics.entry(topic).or_default();
                change.offsets.push((index, new.offset));
                change.is_rewind |= old > Some(new.offset);
            }
        }
        Some(Self { log, series, now: base.clock.now().0, context, group, topics, outcome: "unknown" })
    }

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
        let principal = &self.context.principal;
        for (topic, change) in &self.topics {
            let key =
                (principal.name(), principal.address(), self.group, topic, self.outcome, change.is_rewind);
            let limit = if change.is_rewind { REWINDS_RECORDED } else { ADVANCES_RECORDED };
            if self.series.lock().extend(key, self.now) > limit {
                continue;
            }
            let resource = format!("group:{}", text::shortened(self.group, super::VALUE_CHARACTERS_MAX));
            let entry = AuditEntry::of_principal(principal, "set_group_offsets", resource, self.outcome);
            for offsets in change.offsets.chunks(ITEMS_LISTED_MAX) {
                let items: Vec<_> =
                    offsets.iter().map(|(index, offset)| format!("{topic}/{index} to {offset}")).collect();
                self.log.record_change(AuditEntry { detail: Some(items.join("; ")), ..entry.clone() });
            }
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
