//! I38, I39: no replica's log start exceeds the highest requested deletion, and no leader's log start is below an
//! acknowledged deletion.

use crate::simulator::view::View;
use anyhow::{Result, ensure};

pub(super) fn check(view: &mut View<'_>) -> Result<()> {
    view.for_each_replica(|view, replica| {
        let status = &replica.status;
        let start = status.log_start;
        let allowed = view.oracle.delete_requested_to;
        // A follower may adopt a local start before it learns of the pointer. `local_start` checks that one.
        let is_local_only = view.oracle.has_store && !status.leading;
        ensure!(
            start <= allowed || is_local_only,
            "b{} starts at {start}, but deletion was requested only up to {allowed}",
            replica.broker
        );
        let is_elected = view.record.leader == Some(replica.broker);
        // After a recorded data loss, the leader may still have records that other replicas deleted.
        if is_elected
            && status.leading
            && status.leader_epoch == view.record.leader_epoch
            && view.record.loss_events.is_empty()
        {
            let acknowledged = view.oracle.delete_acked_to;
            ensure!(
                start >= acknowledged,
                "b{} leads with log start {start}, but deletion was acknowledged up to {acknowledged}",
                replica.broker
            );
        }
        Ok(())
    })
}
