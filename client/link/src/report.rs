//! The result of a command that ends by itself.

use serde::Serialize;
use std::collections::BTreeSet;

/// What a command did, or would do.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Report {
    /// Whether nothing was changed.
    pub dry_run: bool,
    /// One entry for each topic.
    pub topics: Vec<TopicReport>,
    /// The groups and queues whose offsets moved.
    pub groups: BTreeSet<String>,
    /// The functions and tables that moved, such as `function:bill`.
    pub moved: BTreeSet<String>,
    /// In a dry run, what the command would wait for.
    pub waits_for: Vec<String>,
    /// What the operator should know.
    pub notes: BTreeSet<String>,
}

/// What a command did with one topic.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct TopicReport {
    /// The topic's name.
    pub topic: String,
    /// Such as `verified`, `promoted` or `would promote`.
    pub result: &'static str,
    /// The offsets that the command compared, copied, returned or acknowledged as lost.
    pub offsets: u64,
    /// For each partition, the offset that the result holds up to.
    pub ends: Vec<i64>,
}

impl Report {
    pub(crate) fn new(dry_run: bool) -> Self {
        Self { dry_run, ..Self::default() }
    }

    pub(crate) fn add(&mut self, topic: &str, result: &'static str, offsets: u64, ends: Vec<i64>) {
        self.topics.push(TopicReport { topic: topic.to_owned(), result, offsets, ends });
    }
}

/// Returns the number of offsets from `from` up to `to`, or 0.
pub(crate) fn distance(from: i64, to: i64) -> u64 {
    u64::try_from(to.saturating_sub(from)).unwrap_or(0)
}

/// Sums [`distance`] over partitions. A partition that `from` lacks starts at 0.
pub(crate) fn total_distance(from: &[i64], to: &[i64]) -> u64 {
    let from = from.iter().copied().chain(std::iter::repeat(0));
    from.zip(to).map(|(from, to)| distance(from, *to)).fold(0, u64::saturating_add)
}

/// Lowers each partition's offset to its entry in `limits`.
pub(crate) fn capped(offsets: &[i64], limits: &[i64]) -> Vec<i64> {
    (0..).zip(offsets).map(|(partition, offset)| offset_of(limits, partition).min(*offset)).collect()
}

/// Returns a partition's entry in a list of offsets, or 0.
pub(crate) fn offset_of(offsets: &[i64], partition: u32) -> i64 {
    offsets.get(partition as usize).copied().unwrap_or(0)
}
