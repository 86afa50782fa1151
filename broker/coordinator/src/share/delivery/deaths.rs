//! Counts dead records, and keeps the latest ones for an event until their state is durable.

use super::spans::{Cause, Span};
use cairn_base::ids::Offset;

/// Records that a queue has given up on.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Deaths {
    /// How many a member rejected.
    pub rejected: u64,
    /// How many reached the delivery limit.
    pub at_limit: u64,
    /// The offsets of the first [`Self::OFFSETS_MAX`] of them.
    pub offsets: Vec<Offset>,
}

impl Deaths {
    /// How many records an event names.
    pub const OFFSETS_MAX: usize = 10;

    fn add_offsets(&mut self, offsets: impl Iterator<Item = Offset>) {
        let room = Self::OFFSETS_MAX.saturating_sub(self.offsets.len());
        self.offsets.extend(offsets.take(room));
    }
}

/// The dead records of one partition.
#[derive(Clone, Debug, Default)]
pub(super) struct DeadRecords {
    pub(super) total: u64,
    /// Those that no write has included yet.
    unsent: Deaths,
    /// Those that the write in flight, or a failed one, has included.
    sent: Deaths,
}

impl DeadRecords {
    pub(super) fn new(total: u64) -> Self {
        Self { total, ..Self::default() }
    }

    /// Adds records to the next event.
    pub(super) fn report(&mut self, span: &Span, cause: Cause) {
        match cause {
            Cause::Rejected => self.unsent.rejected += span.records(),
            Cause::DeliveryLimit => self.unsent.at_limit += span.records(),
        }
        self.unsent.add_offsets((span.first.get()..span.end.get()).map(Offset));
    }

    pub(super) fn on_write_sent(&mut self) {
        let Deaths { rejected, at_limit, offsets } = std::mem::take(&mut self.unsent);
        self.sent.rejected += rejected;
        self.sent.at_limit += at_limit;
        self.sent.add_offsets(offsets.into_iter());
    }

    /// Returns the deaths that the write has made durable.
    pub(super) fn on_written(&mut self) -> Deaths {
        std::mem::take(&mut self.sent)
    }
}
