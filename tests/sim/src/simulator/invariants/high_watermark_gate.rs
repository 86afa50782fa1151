//! I13, checked externally: log start ≤ high watermark ≤ log end, and durable end ≤ log end.

use crate::simulator::view::View;
use anyhow::{Result, ensure};
use cairn_base::ids::Offset;

pub(super) fn check(view: &mut View<'_>) -> Result<()> {
    view.for_each_replica(|_, replica| {
        let status = &replica.status;
        let is_ordered = status.high_watermark <= status.log_end && status.durable_end <= status.log_end;
        // A replica that is neither leader nor follower reports a high watermark of zero.
        let start_is_valid =
            status.local_start <= status.high_watermark || status.high_watermark == Offset::ZERO;
        ensure!(is_ordered && start_is_valid, "b{}: {status:?}", replica.broker);
        Ok(())
    })
}
