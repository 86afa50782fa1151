//! I38, I39: no replica's log start exceeds the highest requested deletion, and no leader's log start is below an
//! acknowledged deletion.

use crate::simulator::view::View;
use anyhow::{Result, ensure};

pub(super) fn check(view: &mut View<'_>) -> Result<()> {
    view.each(|view, replica| {
        let status = &replica.status;
        let (start, allowed) = (status.log_start, view.truth.deleted_below);
        ensure!(
            start <= allowed,
            "b{} starts at {start}, but deletion was requested only up to {allowed}",
            replica.broker
        );
        let is_named = view.record.leader == Some(replica.broker);
        // After a recorded data loss, the leader may still have records that other replicas deleted.
        if is_named
            && status.leading
            && status.leader_epoch == view.record.leader_epoch
            && view.record.loss_events.is_empty()
        {
            let told = view.truth.deleted_to;
            ensure!(
                start >= told,
                "b{} leads with log start {start}, but deletion was acknowledged up to {told}",
                replica.broker
            );
        }
        Ok(())
    })
}
