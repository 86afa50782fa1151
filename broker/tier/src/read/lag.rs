//! Completes the lag of a group whose next record is only in the store.

use super::{
    batches::batches_from,
    items::{Prefix, Source},
    loader::{Loader, Result},
};
use cairn_base::ids::Offset;
use cairn_replication::{Unread, first_unread_timestamp};
use parking_lot::Mutex;
use std::collections::BTreeMap;

/// The most positions whose next batch is remembered.
const POSITIONS_MAX: usize = 16_384;

/// What follows a group's position.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Next {
    /// A record with this timestamp.
    Records(i64),
    /// Only transaction markers, up to this offset.
    Markers(Offset),
}

impl Next {
    pub(super) fn apply(self, position: Offset, unread: &mut Unread) {
        match self {
            Self::Records(timestamp_ms) => unread.timestamp_ms = (timestamp_ms >= 0).then_some(timestamp_ms),
            Self::Markers(end) if end >= unread.high_watermark => unread.high_watermark = position,
            Self::Markers(_) => {}
        }
    }
}

/// Remembers what follows each position, so that an idle group causes no further downloads.
#[derive(Default)]
pub(super) struct Positions(Mutex<BTreeMap<(Source, Offset), Next>>);

impl Positions {
    pub(super) fn get(&self, prefix: &Prefix, position: Offset) -> Option<Next> {
        let next = self.0.lock().get(&(prefix.source, position)).copied();
        next.filter(|next| !matches!(next, Next::Markers(end) if *end < prefix.end))
    }

    pub(super) async fn load(&self, loader: &Loader, prefix: &Prefix, position: Offset) -> Result<()> {
        let mut offset = position;
        let mut next = Next::Markers(prefix.end);
        while let Some(located) = loader.locate(prefix, offset, i64::MIN).await? {
            offset = located.chunk.end;
            let chunk = loader.chunk(prefix, located, None).await?;
            if let Some((header, bytes)) =
                batches_from(&chunk.value.batches, position).find(|(header, _)| !header.is_control())
            {
                let batch = chunk.value.batches.slice(bytes);
                next = Next::Records(first_unread_timestamp(&header, batch, position).0);
                break;
            }
        }
        let mut positions = self.0.lock();
        if positions.len() >= POSITIONS_MAX {
            positions.clear();
        }
        positions.insert((prefix.source, position), next);
        Ok(())
    }
}
