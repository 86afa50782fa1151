//! I4: below its own high watermark, every replica has exactly the committed records, whichever leader it follows.

use crate::simulator::view::View;
use anyhow::Result;

pub(super) fn check(view: &mut View<'_>) -> Result<()> {
    view.for_each_replica(|view, replica| {
        let to = replica.status.high_watermark.min(view.oracle.high_watermark);
        view.compare(replica, to)
    })
}
