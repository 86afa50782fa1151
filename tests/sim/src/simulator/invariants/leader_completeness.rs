//! I1: once the elected leader takes over, it has all committed records.

use crate::simulator::view::View;
use anyhow::{Result, ensure};

pub(super) fn check(view: &mut View<'_>) -> Result<()> {
    view.for_each_replica(|view, replica| {
        let status = &replica.status;
        let is_elected = view.record.leader == Some(replica.broker);
        if !is_elected || !status.leading || status.leader_epoch != view.record.leader_epoch {
            return Ok(());
        }
        let committed = view.oracle.high_watermark;
        ensure!(
            status.log_end >= committed,
            "b{} leads and ends at {}, committed is {committed}",
            replica.broker,
            status.log_end
        );
        view.compare(replica, committed)
    })
}
