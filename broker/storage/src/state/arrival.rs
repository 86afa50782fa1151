//! The times that an append stores. A segment's append times are those at which its records first reached a broker, so a copy
//! takes them from its source and not from the clock.

use cairn_base::{clock::Clock, ids::Offset};
use cairn_record::Arrival;

/// The times of one append, by this broker's wall clock.
#[derive(Clone, Copy, Debug)]
pub(crate) struct AppendTime {
    /// When the append happens.
    pub(crate) now_ms: i64,
    /// The first append time of a segment that the append begins.
    pub(crate) first_ms: i64,
    /// The batches arrived no later than this.
    pub(crate) last_ms: i64,
    /// Where the source of copied batches began their segment; otherwise 0.
    pub(crate) segment_base: Offset,
    /// Whether a link's leader appends the batches. Their source has its own `segment.ms`.
    pub(crate) is_import: bool,
}

impl AppendTime {
    /// For batches that arrive at `now_ms`.
    pub(crate) fn at(now_ms: i64) -> Self {
        Self { now_ms, first_ms: now_ms, last_ms: now_ms, segment_base: Offset::ZERO, is_import: false }
    }

    /// For batches that are copied at `now_ms`. Without `arrival` they count as new.
    pub(crate) fn of_copy(arrival: Option<Arrival>, now_ms: i64) -> Self {
        let Some(arrival) = arrival else { return Self::at(now_ms) };
        let Arrival { segment_base, first_ms, last_ms, .. } = arrival.received_at(now_ms);
        Self { now_ms, first_ms, last_ms, segment_base: Offset(segment_base), is_import: false }
    }
}

/// Describes stored append times for a copy. It applies this clock's corrections, which the receiver does not know.
pub fn arrival_of_stored(clock: &dyn Clock, segment_base: Offset, first_ms: i64, last_ms: i64) -> Arrival {
    // Read first: after a jump between the readings, the times must seem too young rather than too old.
    let read_ms = clock.wall_ms();
    Arrival::new(segment_base.get(), clock.corrected_ms(first_ms), clock.corrected_ms(last_ms), read_ms)
}
