//! Where the outputs of one input partition went, so that a restore can tell which input to process again. Does no I/O.
//!
//! The history is the metadata of the partition's committed offset, so a backup has both from the same moment. It divides the input
//! into spans, each with the ends of its outputs. To bound its size, it merges the two spans that are shortest for their age. A rewind
//! therefore repeats more input the further it goes back, and never omits any.

use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The coordinator's limit for an offset's metadata.
const METADATA_BYTES_MAX: usize = 4096;
/// Every commit writes the history, so it is merged down to this many spans and ends, but for that to no fewer than `SPANS_MIN` spans.
const SPANS_MAX: usize = 12;
const ENDS_MAX: usize = 64;
const SPANS_MIN: usize = 4;

/// The offset after the last output in each partition, by topic.
pub(super) type Ends = BTreeMap<String, BTreeMap<u32, i64>>;

/// The outputs of one input partition.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct History {
    /// The cluster in which the ends are valid.
    pub(super) cluster: String,
    /// The first input offset of each span, in ascending order, with the ends of its outputs.
    spans: Vec<(i64, Ends)>,
}

impl History {
    /// Returns an empty history for an offset that a deployment, an operator or an earlier release has committed.
    pub(super) fn decode(metadata: &str) -> Self {
        serde_json::from_str(metadata).unwrap_or_default()
    }

    /// Returns the metadata to commit in this cluster. It is empty if even one span has too many output partitions.
    pub(super) fn encode(&mut self, cluster: &str) -> String {
        cluster.clone_into(&mut self.cluster);
        loop {
            let metadata = serde_json::to_string(self).unwrap_or_default();
            if metadata.len() <= METADATA_BYTES_MAX {
                return metadata;
            }
            if !self.merge_pair() {
                return String::new();
            }
        }
    }

    /// Records the outputs of a transaction whose input starts at `from`.
    pub(super) fn add(&mut self, from: i64, mut ends: Ends) {
        // The input may have been recreated or truncated.
        while let Some((_, later)) = self.spans.pop_if(|(start, _)| *start >= from) {
            merge(&mut ends, later);
        }
        self.spans.push((from, ends));
        while self.spans.len() > SPANS_MAX || (self.spans.len() > SPANS_MIN && self.end_count() > ENDS_MAX) {
            self.merge_pair();
        }
    }

    /// Returns the names of the output topics.
    pub(super) fn topics(&self) -> impl Iterator<Item = &str> {
        self.spans.iter().flat_map(|(_, ends)| ends.keys()).map(String::as_str)
    }

    /// Removes the first span for which `is_lost(topic, partition, end)` holds, and all later ones. Returns its first input offset.
    pub(super) fn rewind(&mut self, is_lost: impl Fn(&str, u32, i64) -> bool) -> Option<i64> {
        let has_loss = |ends: &Ends| {
            ends.iter()
                .any(|(topic, ends)| ends.iter().any(|(partition, end)| is_lost(topic, *partition, *end)))
        };
        let first = self.spans.iter().position(|(_, ends)| has_loss(ends))?;
        self.spans.drain(first..).next().map(|(from, _)| from)
    }

    fn end_count(&self) -> usize {
        self.spans.iter().flat_map(|(_, ends)| ends.values()).map(BTreeMap::len).sum()
    }

    /// Removes the boundary whose loss lengthens a rewind by the smallest factor. Returns false if there is none.
    fn merge_pair(&mut self) -> bool {
        let Some(newest) = self.spans.last().map(|(from, _)| *from) else { return false };
        let age = |index: usize| {
            self.spans.get(index).map_or(0, |(from, _)| u128::from(newest.abs_diff(*from))) + 1
        };
        // The newest span has no known length, so it merges last.
        let candidates = 1..self.spans.len().saturating_sub(1).max(2).min(self.spans.len());
        let Some(index) = candidates.min_by_key(|index| (age(index - 1) << 16) / age(index + 1)) else {
            return false;
        };
        let (_, later) = self.spans.remove(index);
        if let Some((_, earlier)) = self.spans.get_mut(index - 1) {
            merge(earlier, later);
        }
        true
    }
}

fn merge(into: &mut Ends, other: Ends) {
    for (topic, ends) in other {
        let known = into.entry(topic).or_default();
        for (partition, end) in ends {
            known.entry(partition).and_modify(|known| *known = end.max(*known)).or_insert(end);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ends(partitions: u32, end: i64) -> Ends {
        [("out".to_owned(), (0..partitions).map(|partition| (partition, end)).collect())].into()
    }

    #[test]
    fn rewind_reaches_every_lost_output_and_stays_near_it() {
        const TRANSACTIONS: i64 = 10_000;
        let mut history = History::default();
        for number in 0..TRANSACTIONS {
            history.add(500 + number * 10, ends(1, number + 1));
        }
        let stored = History::decode(&history.encode("cluster"));
        let rewound = |restored_end: i64| stored.clone().rewind(|_, _, end| end > restored_end);
        assert_eq!([rewound(TRANSACTIONS), rewound(0)], [None, Some(500)]);
        for lost in [1, 10, 100, 1000] {
            let repeated = TRANSACTIONS - (rewound(TRANSACTIONS - lost).unwrap() - 500) / 10;
            assert!((lost..=lost * 20).contains(&repeated), "{repeated} for {lost}");
        }
    }

    #[test]
    fn quiet_partition_causes_a_rewind_only_if_it_has_lost_an_output() {
        let mut history = History::default();
        history.add(0, ends(1, 1));
        history.add(7, ends(2, 2));
        history.add(9, ends(1, 3));
        assert_eq!(history.clone().rewind(|_, partition, end| partition == 1 && end > 2), None);
        assert_eq!(history.rewind(|_, partition, end| partition == 1 && end > 1), Some(7));
        assert_eq!(history.spans, [(0, ends(1, 1))]);
    }

    #[test]
    fn metadata_stays_within_the_coordinators_limit() {
        let encoded = |partitions| {
            let mut history = History::default();
            (0..20).for_each(|number| history.add(number, ends(partitions, 1_000_000_000 + number)));
            history.encode("cluster")
        };
        assert!(encoded(200).len() <= METADATA_BYTES_MAX);
        assert_eq!(History::decode(&encoded(200)).rewind(|_, _, _| true), Some(0));
        assert_eq!(encoded(1000), "");
    }
}
