//! The positions of a segment's last batches. Followers and most consumers read at the log end, and would otherwise walk
//! every batch header since the last index entry.

use cairn_base::ids::Offset;

const ENTRIES: usize = 8;

/// Base offsets and positions, oldest first. An entry at position 0 is unused.
#[derive(Default)]
pub(crate) struct RecentBatches {
    /// The generation of the file that the positions refer to.
    generation: u32,
    entries: [(Offset, u64); ENTRIES],
}

impl RecentBatches {
    /// Records a batch at the end of the file.
    pub(crate) fn record(&mut self, generation: u32, base: Offset, position: u64) {
        let was_truncated = self.entries.last().is_some_and(|(_, last)| *last >= position);
        if was_truncated || generation != self.generation {
            *self = Self { generation, ..Self::default() };
        }
        self.entries.rotate_left(1);
        self.entries[ENTRIES - 1] = (base, position);
    }

    /// Returns the last known batch that begins at or before `offset`, in the file with this generation and length.
    pub(crate) fn lookup(&self, generation: u32, bytes: u64, offset: Offset) -> Option<(Offset, u64)> {
        let found = self
            .entries
            .iter()
            .rev()
            .find(|(base, position)| *base <= offset && (1..bytes).contains(position));
        found.copied().filter(|_| generation == self.generation)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_positions_of_the_current_file_are_returned() {
        let mut recent = RecentBatches::default();
        (0..20).for_each(|number| recent.record(1, Offset(2 * number), 100 * number.unsigned_abs()));
        assert_eq!(recent.lookup(1, 2000, Offset(31)), Some((Offset(30), 1500)));
        assert_eq!(recent.lookup(1, 2000, Offset(23)), None, "too old");
        assert_eq!(recent.lookup(2, 2000, Offset(31)), None, "another file");
        assert_eq!(recent.lookup(1, 1500, Offset(31)), Some((Offset(28), 1400)), "truncated");
        recent.record(1, Offset(30), 1500);
        assert_eq!(
            recent.lookup(1, 9000, Offset(39)),
            Some((Offset(30), 1500)),
            "appended after the truncation"
        );
    }
}
