//! Maps the source offsets of one partition to target offsets, in bounded memory. Does no I/O.
//!
//! Offsets differ because transaction markers, aborted records and compaction leave different gaps in the two logs. The
//! map holds spans of records that are consecutive in both. It forgets old spans, which only makes results smaller.

use serde::{Deserialize, Serialize};

/// The map is thinned when it has this many spans, and then again after each further half of this number.
const SPANS_BEFORE_THINNING: usize = 256;
/// Thinning adds an error of at most this fraction (1/16) of an offset's distance from the end.
const PRECISION: i64 = 16;
/// The precision of the stored map, which must be small because it crosses the link.
const STORED_PRECISION: i64 = 4;

/// `count` records with consecutive offsets on both sides.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "[i64; 3]", into = "[i64; 3]")]
pub(crate) struct Span {
    pub(crate) source: i64,
    pub(crate) target: i64,
    pub(crate) count: i64,
}

impl From<[i64; 3]> for Span {
    fn from([source, target, count]: [i64; 3]) -> Self {
        Self { source, target, count }
    }
}

impl From<Span> for [i64; 3] {
    fn from(span: Span) -> Self {
        [span.source, span.target, span.count]
    }
}

/// Spans in the order of both their source and their target offsets.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct OffsetMap {
    spans: Vec<Span>,
    pushes_since_thinning: usize,
}

impl OffsetMap {
    pub(crate) fn from_spans(spans: Vec<Span>) -> Self {
        Self { spans, pushes_since_thinning: 0 }
    }

    pub(crate) fn first(&self) -> Option<Span> {
        self.spans.first().copied()
    }

    pub(crate) fn last(&self) -> Option<Span> {
        self.spans.last().copied()
    }

    /// Adds a span. It must follow all others.
    pub(crate) fn push(&mut self, span: Span) {
        if let Some(last) = self.spans.last_mut()
            && (last.source + last.count, last.target + last.count) == (span.source, span.target)
        {
            last.count += span.count;
            return;
        }
        self.spans.push(span);
        self.pushes_since_thinning += 1;
        if self.spans.len() >= SPANS_BEFORE_THINNING
            && self.pushes_since_thinning >= SPANS_BEFORE_THINNING / 2
        {
            *self = Self::from_spans(self.thinned(PRECISION));
        }
    }

    /// Returns a target offset from which a consumer gets every copied record at or after `source`. Returns `None` if
    /// nothing has been copied.
    pub(crate) fn translate(&self, source: i64) -> Option<i64> {
        let preceding = self.spans.partition_point(|span| span.source <= source);
        let span = self.spans.get(preceding.saturating_sub(1))?;
        Some(span.target + source.saturating_sub(span.source).clamp(0, span.count))
    }

    /// Returns the source and target offsets after the last known copy below the target offset `end`.
    pub(crate) fn last_copy_below(&self, end: i64) -> Option<(i64, i64)> {
        let span = self.spans.iter().rev().find(|span| span.target < end)?;
        let count = span.count.min(end - span.target);
        Some((span.source + count, span.target + count))
    }

    /// Forgets the source offsets from `source` on.
    pub(crate) fn truncate(&mut self, source: i64) {
        self.spans.retain(|span| span.source < source);
        if let Some(last) = self.spans.last_mut() {
            last.count = last.count.min(source - last.source);
        }
    }

    /// Returns the spans to store.
    pub(crate) fn to_store(&self) -> Vec<Span> {
        self.thinned(STORED_PRECISION)
    }

    /// Keeps the first and the last span, and enough others for this precision. Their number grows with the logarithm
    /// of the number of records.
    fn thinned(&self, precision: i64) -> Vec<Span> {
        let end = self.last().map_or(0, |last| last.source + last.count);
        let mut kept: Vec<Span> = Vec::new();
        for (index, span) in self.spans.iter().enumerate() {
            let is_needless = kept.last().zip(self.spans.get(index + 1)).is_some_and(|(previous, next)| {
                next.source - previous.source <= (end - next.source) / precision
            });
            if !is_needless {
                kept.push(*span);
            }
        }
        kept
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn offsets_in_between_and_outside_spans_translate_to_the_next_record() {
        assert_eq!(OffsetMap::default().translate(5), None);
        let mut map = OffsetMap::default();
        [[10, 0, 2], [12, 2, 3], [20, 6, 5]].into_iter().for_each(|span| map.push(span.into()));
        let translated =
            |map: &OffsetMap| [0, 10, 14, 15, 19, 20, 24, 99].map(|at| map.translate(at).unwrap());
        assert_eq!(translated(&map), [0, 0, 4, 5, 5, 6, 10, 11]);
        map.truncate(13);
        assert_eq!(translated(&map), [0, 0, 3, 3, 3, 3, 3, 3]);
    }

    #[test]
    fn map_stays_small_after_a_million_transactions() {
        let mut map = OffsetMap::default();
        (0..1_000_000).for_each(|number| map.push([number * 10, number * 11, 10].into()));
        assert!(map.spans.len() < 512 && map.to_store().len() < 128, "{}", map.spans.len());
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(32))]
        #[test]
        fn translation_never_skips_and_repeats_a_bounded_share_of_the_lag(
            steps in prop::collection::vec((0..4_i64, 0..3_i64, 1..20_i64), 1..2000),
        ) {
            let mut map = OffsetMap::default();
            let mut copies = Vec::new();
            let mut source = 0;
            let mut target = 0;
            for (source_gap, target_gap, count) in steps {
                source += source_gap;
                target += target_gap;
                map.push(Span { source, target, count });
                copies.extend((0..count).map(|index| (source + index, target + index)));
                source += count;
                target += count;
            }
            let stored = OffsetMap::from_spans(map.to_store());
            for (map, precision) in [(&map, PRECISION), (&stored, STORED_PRECISION)] {
                for committed in (0..=source).step_by(7) {
                    let translated = map.translate(committed).unwrap();
                    let consumed = copies.partition_point(|copy| copy.0 < committed);
                    let passed = copies.partition_point(|copy| copy.1 < translated);
                    prop_assert!(passed <= consumed, "offset {committed} skips a record");
                    prop_assert!(i64::try_from(consumed - passed).unwrap() <= (source - committed) / precision);
                }
            }
        }
    }
}
