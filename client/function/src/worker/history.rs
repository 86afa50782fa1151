//! Where the outputs of one input partition went, so that a restore can tell which input to process again. Does no I/O.
//!
//! The history is the metadata of the partition's committed offset, so a backup has both from the same moment. It divides the input
//! into spans, each with the ends of its outputs. To bound its size, it merges the two spans that are shortest for their age. A rewind
//! therefore repeats more input the further it goes back, and never omits any.

use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The coordinator's limit for an offset's metadata.
const METADATA_BYTES_MAX: usize = 4096;
/// Every commit writes the history. With this many spans, a rewind goes back a few times as far as the loss does.
const SPANS_MAX: usize = 8;
/// Added to every age, so that no spans are spent on losses that are far shorter than an upload interval.
const AGE_MIN_MS: u128 = 60_000;

/// The offset after the last output in each partition, by [`topic_key`].
pub(super) type Ends = BTreeMap<String, BTreeMap<u32, i64>>;

/// Shortens a topic's id. A name would not do: the ends of a deleted topic would look like lost outputs of its successor.
pub(super) fn topic_key(topic_id: &str) -> &str {
    topic_id.rsplit('-').next().unwrap_or(topic_id)
}

/// The outputs of one input partition.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct History {
    /// The cluster in which the ends are valid.
    pub(super) cluster: String,
    /// In ascending order of input offsets.
    spans: Vec<Span>,
}

/// The outputs of consecutive transactions.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Span {
    /// The first input offset.
    from: i64,
    /// When the worker processed it. A wrong clock can only lengthen a rewind.
    at_ms: i64,
    ends: Ends,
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
    pub(super) fn add(&mut self, from: i64, now_ms: i64, mut ends: Ends) {
        // The input may have been recreated or truncated.
        while let Some(later) = self.spans.pop_if(|span| span.from >= from) {
            merge(&mut ends, later.ends);
        }
        self.spans.push(Span { from, at_ms: now_ms, ends });
        if self.spans.len() > SPANS_MAX {
            self.merge_pair();
        }
    }

    /// Removes the first span for which `is_lost(topic key, partition, end)` holds, and all later ones. Returns its first input offset.
    pub(super) fn rewind(&mut self, is_lost: impl Fn(&str, u32, i64) -> bool) -> Option<i64> {
        let has_loss = |ends: &Ends| {
            ends.iter()
                .any(|(topic, ends)| ends.iter().any(|(partition, end)| is_lost(topic, *partition, *end)))
        };
        let first = self.spans.iter().position(|span| has_loss(&span.ends))?;
        self.spans.drain(first..).next().map(|span| span.from)
    }

    /// Removes the boundary whose loss lengthens a rewind by the smallest factor. Returns false if there is none.
    ///
    /// Ages are times and not offsets, because a restore loses the outputs of about one upload interval.
    fn merge_pair(&mut self) -> bool {
        let Some(newest_ms) = self.spans.last().map(|span| span.at_ms) else { return false };
        let age = |index: usize| {
            self.spans.get(index).map_or(0, |span| u128::from(newest_ms.abs_diff(span.at_ms))) + AGE_MIN_MS
        };
        let factor = |index: &usize| (age(index - 1) << 16) / age(index + 1);
        let Some(index) = (1..self.spans.len()).min_by_key(factor) else { return false };
        let later = self.spans.remove(index);
        if let Some(earlier) = self.spans.get_mut(index - 1) {
            merge(&mut earlier.ends, later.ends);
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
        /// A week, with one transaction each minute.
        const MINUTES: i64 = 10_000;
        for partitions in [1, 32] {
            let mut history = History::default();
            for minute in 0..MINUTES {
                history.add(500 + minute * 1_000_000, minute * 60_000, ends(partitions, minute + 1));
            }
            let stored = History::decode(&history.encode("cluster"));
            let rewound = |restored_end: i64| stored.clone().rewind(|_, _, end| end > restored_end);
            assert_eq!([rewound(MINUTES), rewound(0)], [None, Some(500)]);
            for lost in [1, 10, 60, 1000] {
                let repeated = MINUTES - (rewound(MINUTES - lost).unwrap() - 500) / 1_000_000;
                assert!((lost..=lost * 10).contains(&repeated), "{repeated} for {lost}");
            }
        }
    }

    #[test]
    fn quiet_partition_causes_a_rewind_only_if_it_has_lost_an_output() {
        let mut history = History::default();
        history.add(0, 0, ends(1, 1));
        history.add(7, 0, ends(2, 2));
        history.add(9, 0, ends(1, 3));
        assert_eq!(history.clone().rewind(|_, partition, end| partition == 1 && end > 2), None);
        assert_eq!(history.rewind(|_, partition, end| partition == 1 && end > 1), Some(7));
        assert_eq!(history.spans, [Span { from: 0, at_ms: 0, ends: ends(1, 1) }]);
    }

    #[test]
    fn metadata_stays_within_the_coordinators_limit() {
        let encoded = |partitions| {
            let mut history = History::default();
            (0..20).for_each(|number| history.add(number, 0, ends(partitions, 1_000_000_000 + number)));
            history.encode("cluster")
        };
        assert!(encoded(200).len() <= METADATA_BYTES_MAX);
        assert_eq!(History::decode(&encoded(200)).rewind(|_, _, _| true), Some(0));
        assert_eq!(encoded(1000), "");
    }
}
