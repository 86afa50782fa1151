//! Walks one file frame by frame, while the lap, sequence and checksum chain continue. Then searches beyond that point
//! for intact groups. Only they can distinguish a torn write from corruption, and they hold what was written after the
//! corruption.
//!
//! A later group proves corruption only if it records that the missing frame was synced before the group was written.
//! Groups are written in order, but the blocks of unsynced groups may persist in any order.

use super::{
    file_bytes::FileBytes,
    frame_codec::{FRAME_HEADER_BYTES, FRAME_VERSION, FrameHead, FrameProblem, check_known},
    header::FileHeader,
};

/// A run of accepted frames, adjacent or separated by padding.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Span {
    pub(super) start: usize,
    pub(super) end: usize,
}

/// Why the walk ended.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Stop {
    /// It reached the end that the next lap's header records.
    Bound,
    /// No frame of this lap follows.
    Clean,
    /// A write was torn at this position.
    Torn(String),
    /// The frame at this position was synced and is now unreadable.
    Damaged(String),
    /// A newer build wrote a frame with this version or kind.
    Newer(u8),
}

/// The result of a walk.
#[derive(Debug)]
pub(super) struct Walked {
    pub(super) spans: Vec<Span>,
    /// The position after the last accepted group, or after the last frame if its group was torn.
    pub(super) position: usize,
    pub(super) sequence: u64,
    pub(super) chain: u32,
    pub(super) stop: Stop,
    pub(super) blemishes: Vec<(usize, String)>,
    pub(super) behind: Behind,
}

/// The intact groups found after a position.
#[derive(Debug, Default)]
pub(super) struct Behind {
    /// Their frames.
    pub(super) spans: Vec<Span>,
    /// One more than the highest sequence found.
    pub(super) sequence_end: u64,
    /// One of them was written after the missing frame had been synced.
    has_witness: bool,
    /// The first of their frames.
    first: Option<FirstBehind>,
}

/// The first intact frame after a position.
#[derive(Clone, Copy, Debug)]
struct FirstBehind {
    position: usize,
    sequence: u64,
    /// The checksum of the frame that it follows.
    chain: u32,
    begins_group: bool,
}

/// The expected end of a walk, and the checkpoint's coverage.
#[derive(Clone, Copy, Debug)]
pub(super) struct Limits {
    /// The position, sequence and last checksum at which this lap ended, according to the next lap's header.
    pub(super) bound: Option<(usize, u64, u32)>,
    /// The checkpoint covers the frames below this sequence, so corruption there loses nothing.
    pub(super) from: u64,
}

/// What was found at a position.
enum Found {
    Whole(FrameHead),
    Absent,
    Broken(&'static str),
}

fn find(bytes: &mut FileBytes, position: usize, lap: u64) -> Found {
    let Some(head) = bytes.get(position, FRAME_HEADER_BYTES).and_then(FrameHead::parse) else {
        return Found::Absent;
    };
    if head.place.lap != lap {
        return Found::Absent;
    }
    match bytes.get(position, head.length) {
        Some(frame) if head.checks(frame) => Found::Whole(head),
        Some(_) => Found::Broken("its checksum does not match"),
        None => Found::Broken("it is longer than the file"),
    }
}

/// The state of a walk.
struct Walker<'a> {
    bytes: &'a mut FileBytes,
    lap: u64,
    /// The file's size when the lap began.
    file_bytes: u64,
    block: usize,
    limits: Limits,
    in_group: bool,
    walked: Walked,
}

/// Walks a file from its first group.
pub(super) fn walk(bytes: &mut FileBytes, header: &FileHeader, limits: Limits) -> Walked {
    let position = usize::try_from(header.data_start()).unwrap_or(usize::MAX);
    let walked = Walked {
        spans: vec![Span { start: position, end: position }],
        position,
        sequence: header.first_sequence,
        chain: header.predecessor.chain,
        stop: Stop::Clean,
        blemishes: Vec::new(),
        behind: Behind::default(),
    };
    let block = header.block_bytes as usize;
    let (lap, file_bytes) = (header.lap, header.file_bytes);
    let mut walker = Walker { bytes, lap, file_bytes, block, limits, in_group: false, walked };
    while walker.step() {}
    walker.walked
}

impl Walker<'_> {
    /// Processes one frame. Returns `false` at the end.
    fn step(&mut self) -> bool {
        if let Some((position, sequence, chain)) = self.limits.bound
            && self.walked.position >= position
        {
            let here = (self.walked.position, self.walked.sequence, self.walked.chain);
            if here == (position, sequence, chain) {
                self.walked.stop = Stop::Bound;
                return false;
            }
            return self.missing("the next file's header records different frames here");
        }
        match find(self.bytes, self.walked.position, self.lap) {
            Found::Whole(head) => self.take(&head),
            Found::Absent => self.missing("no frame at this position"),
            Found::Broken(what) => self.missing(what),
        }
    }

    fn take(&mut self, head: &FrameHead) -> bool {
        let place = head.place;
        if (place.sequence, place.chain) != (self.walked.sequence, self.walked.chain) {
            return self.missing("the frame at this position does not follow the previous one");
        }
        if place.first == self.in_group || place.synced > place.sequence {
            return self.missing("the frame at this position has inconsistent group flags or sync marker");
        }
        if let Err(FrameProblem::Newer { found }) = check_known(head) {
            self.walked.stop = Stop::Newer(found);
            return false;
        }
        let end = self.walked.position + head.length;
        let next = if place.last { end.next_multiple_of(self.block) } else { end };
        if place.last && self.bytes.get(end, next - end).is_none_or(|padding| padding.iter().any(|b| *b != 0))
        {
            self.walked.blemishes.push((end, "the padding after a group is not zero".to_string()));
        }
        self.in_group = !place.last;
        self.walked.position = next;
        self.walked.sequence += 1;
        self.walked.chain = head.checksum;
        if let Some(span) = self.walked.spans.last_mut() {
            span.end = next;
        }
        true
    }

    /// Returns the file's length if it has been truncated and the expected frame may have extended beyond that.
    fn cut_off_at(&mut self) -> Option<usize> {
        let (position, length) = (self.walked.position, self.bytes.len());
        if length as u64 >= self.file_bytes {
            return None;
        }
        let frame_bytes = self.bytes.get(position, FRAME_HEADER_BYTES).map(|bytes| {
            let head = FrameHead::parse(bytes).filter(|head| head.place.lap == self.lap);
            head.map_or(0, |head| head.length)
        });
        frame_bytes.is_none_or(|bytes| position.saturating_add(bytes) > length).then_some(length)
    }

    /// Handles a missing frame. Continues after the gap if the checkpoint covers all missing frames.
    fn missing(&mut self, what: &'static str) -> bool {
        let (position, sequence) = (self.walked.position, self.walked.sequence);
        let end = self.limits.bound.map_or(self.bytes.len(), |(end, _, _)| end);
        let mut behind = search(self.bytes, self.lap, self.block, (position, end), sequence);
        let cut_off_at = self.cut_off_at();
        let detail = match (self.bytes.unreadable_from(position), cut_off_at) {
            (Some(error), _) => format!("frame {sequence}: {what} ({error})"),
            (None, Some(end)) => {
                format!("frame {sequence}: the file ends at byte {end}, its size was {}", self.file_bytes)
            }
            (None, None) => format!("frame {sequence}: {what}"),
        };
        if let Some(next) = behind.first
            && next.sequence <= self.limits.from
            && next.sequence > sequence
        {
            self.walked
                .blemishes
                .push((position, format!("{detail}; the checkpoint covers what is missing")));
            self.walked.spans.push(Span { start: next.position, end: next.position });
            self.walked.position = next.position;
            (self.walked.sequence, self.walked.chain) = (next.sequence, next.chain);
            self.in_group = !next.begins_group;
            return true;
        }
        // Groups are written consecutively. A frame here that chains to a different predecessor contradicts the frames
        // before it.
        let contradicts = behind.first.is_some_and(|first| {
            (first.position, first.sequence) == (position, sequence) && first.chain != self.walked.chain
        });
        if contradicts {
            // That frame does not belong to this journal, and neither does anything after it.
            behind.spans.clear();
        }
        let was_synced = self.limits.bound.is_some()
            || behind.has_witness
            || contradicts
            || cut_off_at.is_some()
            || self.bytes.unreadable_from(position).is_some();
        self.walked.stop = if was_synced {
            Stop::Damaged(detail)
        } else if self.in_group || what != "no frame at this position" {
            Stop::Torn(detail)
        } else {
            Stop::Clean
        };
        self.walked.behind = behind;
        false
    }
}

/// Searches `[range.0, range.1)` for intact groups of this lap whose frames have a sequence of at least `missing`. If a
/// corrupt frame's length leads to the next frame, the rest of its group is searched too.
pub(super) fn search(
    bytes: &mut FileBytes,
    lap: u64,
    block: usize,
    range: (usize, usize),
    missing: u64,
) -> Behind {
    let mut behind = Behind::default();
    let mut position = range.0;
    if let Some(next) = behind_broken(bytes, lap, position, missing) {
        position = rest_at(bytes, lap, next, Expected::After(missing), &mut behind).unwrap_or(position);
    }
    position = position.next_multiple_of(block);
    while position < range.1 {
        let group = rest_at(bytes, lap, position, Expected::Group { from: missing }, &mut behind);
        position = group.map_or(position + block, |end| end.next_multiple_of(block));
    }
    behind
}

/// Returns the position of the frame after a corrupt one. The corrupt frame's length is trusted only if the expected
/// frame is found there.
fn behind_broken(bytes: &mut FileBytes, lap: u64, position: usize, missing: u64) -> Option<usize> {
    let head = bytes.get(position, FRAME_HEADER_BYTES).and_then(FrameHead::parse)?;
    let next = position.checked_add(head.length)?;
    match find(bytes, next, lap) {
        Found::Whole(found) if found.place.sequence == missing + 1 && !found.place.first => Some(next),
        _ => None,
    }
}

/// What the next frame must be.
#[derive(Clone, Copy)]
enum Expected {
    /// The first frame of a group, with at least this sequence.
    Group { from: u64 },
    /// A frame within a group, directly after the frame with this sequence.
    After(u64),
    /// The frame with this sequence, chained to this checksum.
    Exactly(u64, u32),
}

impl Expected {
    fn is(self, head: &FrameHead) -> bool {
        let place = head.place;
        let fits = match self {
            Expected::Group { from } => place.first && place.sequence >= from,
            Expected::After(missing) => !place.first && place.sequence == missing + 1,
            Expected::Exactly(sequence, chain) => {
                !place.first && (place.sequence, place.chain) == (sequence, chain)
            }
        };
        fits && place.synced <= place.sequence && head.version == FRAME_VERSION
    }
}

/// Records a group's frames for as long as they are intact. Returns their end position.
fn rest_at(
    bytes: &mut FileBytes,
    lap: u64,
    position: usize,
    mut expected: Expected,
    behind: &mut Behind,
) -> Option<usize> {
    let mut at = position;
    let missing = match expected {
        Expected::Group { from } => from,
        Expected::After(missing) | Expected::Exactly(missing, _) => missing,
    };
    while let Found::Whole(head) = find(bytes, at, lap) {
        let place = head.place;
        if !expected.is(&head) {
            break;
        }
        let (sequence, chain, begins_group) = (place.sequence, place.chain, place.first);
        behind.first.get_or_insert(FirstBehind { position, sequence, chain, begins_group });
        behind.has_witness |= place.synced > missing;
        behind.sequence_end = behind.sequence_end.max(place.sequence + 1);
        expected = Expected::Exactly(place.sequence + 1, head.checksum);
        at += head.length;
        if place.last {
            break;
        }
    }
    if at == position {
        return None;
    }
    behind.spans.push(Span { start: position, end: at });
    Some(at)
}
