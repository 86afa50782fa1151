//! Sets of offsets, as runs of consecutive offsets with the same value.

use super::spans::distance;
use cairn_base::ids::Offset;
use std::ops::Range;

/// Consecutive offsets with one value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Run<T> {
    /// Not empty.
    pub offsets: Range<Offset>,
    /// What the offsets have in common.
    pub value: T,
}

/// Ascending and disjoint runs. Adjacent runs have different values.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Runs<T>(Vec<Run<T>>);

impl<T> Default for Runs<T> {
    fn default() -> Self {
        Self(Vec::new())
    }
}

impl<T: Copy + Eq> Runs<T> {
    /// All runs.
    pub fn runs(&self) -> &[Run<T>] {
        &self.0
    }

    /// The lowest offset.
    pub fn first(&self) -> Option<Offset> {
        self.0.first().map(|run| run.offsets.start)
    }

    /// The value at an offset.
    pub fn get(&self, offset: Offset) -> Option<T> {
        let run = self.0.get(self.index_of(offset))?;
        run.offsets.contains(&offset).then_some(run.value)
    }

    /// The parts of the runs that lie within `offsets`.
    pub fn within(&self, offsets: Range<Offset>) -> impl Iterator<Item = Run<T>> + '_ {
        let later = self.0.iter().skip(self.index_of(offsets.start));
        later.map_while(move |run| {
            let part = run.offsets.start.max(offsets.start)..run.offsets.end.min(offsets.end);
            (!part.is_empty()).then_some(Run { offsets: part, value: run.value })
        })
    }

    /// How many of `offsets` are in the set.
    pub fn count(&self, offsets: Range<Offset>) -> u64 {
        self.within(offsets).map(|run| distance(run.offsets.start, run.offsets.end)).sum()
    }

    /// Adds offsets that are not in the set.
    pub(super) fn insert(&mut self, mut offsets: Range<Offset>, value: T) {
        let index = self.index_of(offsets.start);
        let mut replaced = index..index;
        if let Some(next) = self.0.get(index) {
            assert!(offsets.end <= next.offsets.start, "Q1: {offsets:?} is tracked twice");
            if next.offsets.start == offsets.end && next.value == value {
                offsets.end = next.offsets.end;
                replaced.end += 1;
            }
        }
        if let Some(previous) = index.checked_sub(1).and_then(|index| self.0.get(index))
            && previous.offsets.end == offsets.start
            && previous.value == value
        {
            offsets.start = previous.offsets.start;
            replaced.start -= 1;
        }
        self.0.splice(replaced, [Run { offsets, value }]);
    }

    /// Removes `offsets`, and returns the runs that were there.
    pub(super) fn remove(&mut self, offsets: Range<Offset>) -> Vec<Run<T>> {
        let removed: Vec<_> = self.within(offsets.clone()).collect();
        let index = self.index_of(offsets.start);
        let touched = index..index + removed.len();
        if let Some(runs) = self.0.get(touched.clone())
            && let (Some(first), Some(last)) = (runs.first(), runs.last())
        {
            let before = Run { offsets: first.offsets.start..offsets.start, value: first.value };
            let after = Run { offsets: offsets.end..last.offsets.end, value: last.value };
            self.0.splice(touched, [before, after].into_iter().filter(|run| !run.offsets.is_empty()));
        }
        removed
    }

    /// Removes up to `max` of the lowest offsets, and returns their runs.
    pub(super) fn remove_lowest(&mut self, mut max: u64) -> Vec<Run<T>> {
        let mut end = Offset::ZERO;
        for Run { offsets, .. } in &self.0 {
            if max == 0 {
                break;
            }
            end = offsets.end.min(Offset(offsets.start.get().saturating_add_unsigned(max)));
            max -= distance(offsets.start, end);
        }
        self.remove(Offset::ZERO..end)
    }

    /// The index of the first run that ends after `offset`.
    fn index_of(&self, offset: Offset) -> usize {
        self.0.partition_point(|run| run.offsets.end <= offset)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use rand::{RngExt as _, SeedableRng as _};
    use std::collections::BTreeMap;

    fn flatten(runs: &[Run<bool>]) -> Vec<(i64, bool)> {
        let offsets = |run: &Run<bool>| run.offsets.start.get()..run.offsets.end.get();
        runs.iter().flat_map(|run| offsets(run).map(|offset| (offset, run.value))).collect()
    }

    #[test]
    fn runs_agree_with_a_map_and_stay_merged() {
        let mut random = rand_chacha::ChaCha8Rng::seed_from_u64(1);
        let mut runs = Runs::default();
        let mut model = BTreeMap::new();
        for _ in 0..5000 {
            let first = random.random_range(0..40);
            let length = random.random_range(1..5_u8);
            let offsets = first..first + i64::from(length);
            let range = Offset(offsets.start)..Offset(offsets.end);
            let present: Vec<_> = model.range(offsets.clone()).map(|(at, value)| (*at, *value)).collect();
            assert_eq!(runs.count(range.clone()), present.len() as u64);
            assert_eq!(runs.get(range.start), model.get(&first).copied());
            if present.is_empty() {
                let value = random.random();
                runs.insert(range, value);
                model.extend(offsets.map(|offset| (offset, value)));
            } else if random.random_bool(0.2) {
                assert_eq!(flatten(&runs.remove(range)), present);
                model.retain(|offset, _| !offsets.contains(offset));
            } else if random.random_bool(0.1) {
                let lowest: Vec<_> = (0..length).filter_map(|_| model.pop_first()).collect();
                assert_eq!(flatten(&runs.remove_lowest(length.into())), lowest);
            }
            assert_eq!(flatten(runs.runs()), Vec::from_iter(model.clone()));
            assert!(runs.0.is_sorted_by(|a, b| a.offsets.end < b.offsets.start || a.value != b.value));
        }
    }
}
