//! The result of a verification. Its size is bounded, however many offsets differ.

use super::Policy;
use crate::Cosignature;
use serde::Serialize;
use std::{collections::BTreeMap, ops::Range};

/// The most problems that a report lists for one partition.
const PROBLEMS_MAX: usize = 20;

/// How the log differs from the evidence at some offsets.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Kind {
    /// The record differs from the sealed one.
    Changed,
    /// The log has a record where the sealer found none.
    Inserted,
    /// The sealed record is absent or aborted, although the offset is inside the log.
    Missing,
    /// The offset is sealed, but the readable log ends before it.
    Truncated,
    /// The broker sent the offset again, or out of order.
    Repeated,
    /// The log has a record that the trees should cover, and do not.
    Uncovered,
    /// A corrupt batch or tile prevented the comparison.
    Unchecked,
    /// The sealer started another tree at this offset.
    NewTree,
    /// The offset is sealed in a tree that a later one has replaced there.
    Lost,
    /// The offset is sealed, and is now before the log start.
    Removed,
    /// The sealed record is absent from a compacted part of the log.
    Compacted,
    /// Retention or compaction removed the offset before the sealer read it.
    NeverSealed,
}

impl Kind {
    /// Returns whether a finding of this kind fails the verification.
    #[must_use]
    pub fn fails(self, policy: Policy) -> bool {
        match self {
            Self::NewTree => policy.accept_loss_until_ms.is_none(),
            Self::Lost => policy.accept_loss_until_ms.is_none() || policy.forbid_removal,
            Self::Removed | Self::Compacted | Self::NeverSealed => policy.forbid_removal,
            _ => true,
        }
    }
}

/// Consecutive offsets with the same kind of difference.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
pub struct Finding {
    /// The kind of difference.
    pub kind: Kind,
    /// The first offset.
    pub from: i64,
    /// The offset after the last one.
    pub to: i64,
    /// Whether the finding fails the verification.
    pub fails: bool,
}

/// A tree whose checkpoint has a valid signature.
#[derive(Clone, Debug, Serialize)]
pub struct TreeReport {
    /// The tree's name.
    pub origin: String,
    /// The offset of the first leaf.
    pub from: i64,
    /// The offset after the last leaf.
    pub to: i64,
    /// The offset after the last leaf that the quorum of witnesses has cosigned, if a quorum is required and was reached.
    pub cosigned_to: Option<i64>,
    /// The quorum's cosignatures.
    pub cosignatures: Vec<Cosignature>,
}

/// The result for one partition.
#[derive(Clone, Debug, Serialize)]
pub struct PartitionReport {
    /// The partition number.
    pub partition: u32,
    /// Whether the partition has no problem and no failing finding.
    pub passed: bool,
    /// Whether the partition fails only for records at offsets that were removed before sealing. A replica that lags in
    /// compaction or retention still has those, and the evidence cannot tell them from forged ones.
    pub undecided: bool,
    /// The number of records that match their leaves.
    pub records: u64,
    /// The log start when the verification began.
    pub log_start: i64,
    /// The last stable offset when the verification began.
    pub log_end: i64,
    /// The offset after the newest tree's last leaf.
    pub sealed_end: i64,
    /// The number of offsets from `sealed_end` to the high watermark, including those after an open transaction. They were not checked.
    pub not_sealed: u64,
    /// The trees, oldest first.
    pub trees: Vec<TreeReport>,
    /// The first ranges of each kind, by offset.
    pub findings: Vec<Finding>,
    /// The number of offsets of each kind, including those that `findings` omits.
    pub totals: BTreeMap<Kind, u64>,
    /// What is wrong with the evidence or with the batches. Each problem fails the verification.
    pub problems: Vec<String>,
}

/// The result for a topic.
#[derive(Clone, Debug, Serialize)]
pub struct Report {
    /// The topic name.
    pub topic: String,
    /// Whether every partition passed.
    pub passed: bool,
    /// Whether the topic did not pass, and every partition that did not is [undecided](PartitionReport::undecided).
    pub undecided: bool,
    /// The number of records that match their leaves.
    pub records: u64,
    /// The partitions that the topic, the evidence or the saved checkpoints have.
    pub partitions: Vec<PartitionReport>,
}

/// Collects the results for a partition, or for a part of one.
#[derive(Clone, Debug)]
pub(super) struct Tally {
    pub(super) policy: Policy,
    pub(super) records: u64,
    /// The number of offsets of each kind, and their first ranges.
    kinds: BTreeMap<Kind, (u64, Vec<Range<i64>>)>,
    problems: Vec<String>,
    /// The number of failing offsets that a lagging replica could explain.
    undecided: u64,
}

impl Tally {
    pub(super) fn new(policy: Policy) -> Self {
        Self { policy, records: 0, kinds: BTreeMap::new(), problems: Vec::new(), undecided: 0 }
    }

    /// Adds a finding, unless `offsets` is empty.
    pub(super) fn add(&mut self, kind: Kind, offsets: Range<i64>) {
        if !offsets.is_empty() {
            self.extend(kind, offsets.end.abs_diff(offsets.start), [offsets]);
        }
    }

    /// Adds the finding for a record at an offset that the sealer never read.
    pub(super) fn add_undecided(&mut self, kind: Kind, offset: i64) {
        self.add(kind, offset..offset + 1);
        self.undecided += 1;
    }

    fn extend(&mut self, kind: Kind, count: u64, added: impl IntoIterator<Item = Range<i64>>) {
        let (total, ranges) = self.kinds.entry(kind).or_default();
        *total = total.saturating_add(count);
        for offsets in added {
            if let Some(last) = ranges.last_mut().filter(|last| last.end == offsets.start) {
                last.end = offsets.end;
            } else if ranges.len() < self.policy.ranges_max {
                ranges.push(offsets);
            }
        }
    }

    pub(super) fn problem(&mut self, problem: impl ToString) {
        let problem = problem.to_string();
        if self.problems.len() < PROBLEMS_MAX && !self.problems.contains(&problem) {
            self.problems.push(problem);
        }
    }

    /// Adds the results for later offsets.
    pub(super) fn append(&mut self, later: Self) {
        self.records += later.records;
        self.undecided += later.undecided;
        later.kinds.into_iter().for_each(|(kind, (count, ranges))| self.extend(kind, count, ranges));
        later.problems.into_iter().for_each(|problem| self.problem(problem));
    }

    pub(super) fn into_report(
        self,
        partition: u32,
        log: &Range<i64>,
        high_watermark: i64,
        trees: Vec<TreeReport>,
    ) -> PartitionReport {
        let mut findings = Vec::new();
        for (&kind, (_, ranges)) in &self.kinds {
            let fails = kind.fails(self.policy);
            findings.extend(ranges.iter().map(|range| Finding {
                kind,
                from: range.start,
                to: range.end,
                fails,
            }));
        }
        findings.sort_by_key(|finding| finding.from);
        let failing = self.kinds.iter().filter(|(kind, _)| kind.fails(self.policy));
        let failing_offsets = failing.map(|(_, (total, _))| *total).fold(0, u64::saturating_add);
        let sealed_end = trees.last().map_or(0, |tree| tree.to);
        PartitionReport {
            partition,
            passed: self.problems.is_empty() && !self.kinds.keys().any(|kind| kind.fails(self.policy)),
            undecided: self.problems.is_empty() && self.undecided > 0 && self.undecided == failing_offsets,
            records: self.records,
            log_start: log.start,
            log_end: log.end,
            sealed_end,
            not_sealed: high_watermark.abs_diff(sealed_end.max(log.start).min(high_watermark)),
            trees,
            findings,
            totals: self.kinds.into_iter().map(|(kind, (total, _))| (kind, total)).collect(),
            problems: self.problems,
        }
    }
}
