//! Whether readers of corrupt batches wait for their repair from the remote store.
//!
//! The group coordinator, queues and mirrors skip offsets that a read reports as corrupt. A read therefore fails with a retriable
//! error until a repair has found that the store cannot supply the batches.

use super::ReplicaTier;
use crate::partition::SharedState;
use cairn_base::ids::Offset;
use cairn_storage::Log;
use std::{ops::Range, sync::atomic::Ordering};

impl ReplicaTier {
    /// Whether these corrupt offsets are uploaded, and their repair has not failed for any reason but an unreadable store.
    pub(in crate::partition) fn awaits_store_repair(
        &self,
        shared: &SharedState,
        log: &Log,
        offsets: Range<Offset>,
    ) -> bool {
        let Some(tier) = &self.applied else { return false };
        shared.tiers.repairs_from_store.load(Ordering::Relaxed)
            && offsets.start < tier.uploaded_end()
            && self.unrepairable_from.is_none_or(|from| offsets.end <= from || from < log.start())
    }

    /// Records the first corrupt offset that the store could not repair, if any. Repairs run in the order of the offsets, so
    /// it also blocks those of later ranges, until it is deleted.
    pub(crate) fn set_unrepairable_from(&mut self, offset: Option<Offset>) {
        self.unrepairable_from = offset;
    }
}
