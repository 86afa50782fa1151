//! Tracks which bytes of the ring's files may hold deleted records. Does no I/O.
//!
//! A *mark* selects everything that the files hold at that moment. A later generation that overwrites marked bytes reduces
//! the range, so a busy journal leaves little to [erase](super::erase).
//!
//! Invariant: a file has only zeros from `written_to` on, apart from the groups of the current generation.

use super::header::GenerationEnd;
use std::{collections::BTreeMap, ops::Range};

/// What is known about one file's contents.
#[derive(Clone, Copy, Debug)]
struct Contents {
    data_start: u64,
    written_to: u64,
    /// The marked bytes begin here and end at `written_to`.
    marked_from: u64,
    /// An earlier process wrote the file, so `written_to` is only an upper bound.
    is_estimate: bool,
}

/// A range of a free file to fill with zeros.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Piece {
    pub(super) range: Range<u64>,
    /// The range may have only zeros already.
    pub(super) may_be_zero: bool,
    /// The file has no other marked bytes.
    pub(super) is_last: bool,
}

/// The contents of the files that have held a generation, by file number.
#[derive(Debug)]
pub(super) struct Leftovers {
    files: BTreeMap<u32, Contents>,
    /// The latest mark includes the generations up to this one.
    marked_generation: u64,
    /// All frames below this sequence are marked or erased.
    marked_below: u64,
}

impl Leftovers {
    /// Marks all data of these files, because the process that wrote them may have stopped before it erased a deleted record.
    /// `generation` is the highest one in them, and `sequence` that of the next frame.
    pub(super) fn at_startup(
        files: impl Iterator<Item = (u32, Range<u64>)>,
        generation: u64,
        sequence: u64,
    ) -> Self {
        let contents = |data: Range<u64>| Contents {
            data_start: data.start,
            written_to: data.end,
            marked_from: data.start,
            is_estimate: true,
        };
        let files = files.map(|(number, data)| (number, contents(data))).collect();
        Self { files, marked_generation: generation, marked_below: sequence }
    }

    pub(super) fn marked_below(&self) -> u64 {
        self.marked_below
    }

    /// Records how far a generation has written a file. Call it when the generation ends, and before a query about the
    /// current file.
    pub(super) fn record_written(&mut self, number: u32, data_start: u64, end: GenerationEnd) {
        let blank =
            Contents { data_start, written_to: data_start, marked_from: u64::MAX, is_estimate: false };
        let contents = self.files.entry(number).or_insert(blank);
        contents.written_to = contents.written_to.max(end.position);
        if end.generation > self.marked_generation {
            contents.marked_from = contents.marked_from.max(end.position);
        }
    }

    /// Marks all frames up to `end`, the journal's current end.
    pub(super) fn mark(&mut self, end: GenerationEnd) {
        self.marked_generation = end.generation;
        self.marked_below = end.sequence;
        for contents in self.files.values_mut() {
            // A file without frames stays unmarked, whatever is written to it later.
            let has_frames = contents.written_to > contents.data_start;
            contents.marked_from = if has_frames { contents.data_start } else { u64::MAX };
        }
    }

    /// Whether any file has marked bytes.
    pub(super) fn has_marked(&self) -> bool {
        self.files.keys().any(|number| self.is_marked(*number))
    }

    pub(super) fn is_marked(&self, number: u32) -> bool {
        self.files.get(&number).is_some_and(|contents| contents.marked_from < contents.written_to)
    }

    /// Returns the last marked bytes of a file. Erasing from the end leaves the start to a generation that may reuse the file.
    pub(super) fn next_piece(&self, number: u32, bytes_max: u64) -> Option<Piece> {
        let contents = self.files.get(&number).filter(|_| self.is_marked(number))?;
        let start = contents.written_to.saturating_sub(bytes_max).max(contents.marked_from);
        Some(Piece {
            range: start..contents.written_to,
            may_be_zero: contents.is_estimate,
            is_last: start == contents.marked_from,
        })
    }

    /// Records that a piece has only zeros. No generation may have begun since [`Leftovers::next_piece`] returned it.
    pub(super) fn record_erased(&mut self, number: u32, piece: &Piece) {
        if let Some(contents) = self.files.get_mut(&number).filter(|file| file.written_to == piece.range.end)
        {
            contents.written_to = piece.range.start;
            contents.is_estimate &= !piece.is_last;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const START: u64 = 10;

    fn end(generation: u64, position: u64) -> GenerationEnd {
        GenerationEnd { generation, position, sequence: 100 * generation, chain: 0 }
    }

    /// Erases a file's marked bytes, and returns the pieces.
    fn erase(leftovers: &mut Leftovers, number: u32) -> Vec<(u64, u64)> {
        let mut pieces = Vec::new();
        while let Some(piece) = leftovers.next_piece(number, 40) {
            leftovers.record_erased(number, &piece);
            assert_eq!(piece.is_last, !leftovers.is_marked(number));
            pieces.push((piece.range.start, piece.range.end));
        }
        pieces
    }

    #[test]
    fn only_marked_bytes_that_no_later_generation_overwrote_are_erased() {
        let mut leftovers = Leftovers::at_startup(std::iter::empty(), 0, 0);
        leftovers.record_written(0, START, end(1, 100));
        leftovers.record_written(1, START, end(2, 50));
        assert!(!leftovers.has_marked());
        leftovers.mark(end(2, 50));
        // The marked generation continues, and then the first file is reused.
        leftovers.record_written(1, START, end(2, 70));
        leftovers.record_written(0, START, end(3, 90));
        leftovers.record_written(2, START, end(4, 100));
        assert_eq!(erase(&mut leftovers, 0), [(90, 100)]);
        assert_eq!(erase(&mut leftovers, 1), [(30, 70), (START, 30)]);
        assert!(!leftovers.has_marked());
        leftovers.mark(end(4, 100));
        assert_eq!(erase(&mut leftovers, 0), [(50, 90), (START, 50)]);
        assert_eq!(erase(&mut leftovers, 1), []);
    }

    #[test]
    fn files_of_an_earlier_process_are_marked_to_their_ends() {
        let mut leftovers = Leftovers::at_startup([(0, START..60), (1, START..60)].into_iter(), 5, 500);
        leftovers.record_written(1, START, end(6, 30));
        assert!(leftovers.next_piece(0, 40).is_some_and(|piece| piece.may_be_zero));
        assert_eq!(erase(&mut leftovers, 0), [(20, 60), (START, 20)]);
        assert_eq!(erase(&mut leftovers, 1), [(30, 60)]);
    }
}
