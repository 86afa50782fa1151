//! R1: a replica deletes its copy of a record only after the committed pointer has covered or deleted that record.

use crate::simulator::view::View;
use anyhow::{Result, ensure};

pub(super) fn check(view: &mut View<'_>) -> Result<()> {
    view.for_each_replica(|view, replica| {
        let start = replica.status.local_start;
        let covered = view.oracle.tier.end().max(view.oracle.deleted_to());
        ensure!(
            start <= covered,
            "b{} has deleted offsets {covered} to {start}, which the store lacks",
            replica.broker
        );
        view.oracle.tier.local_start_max = view.oracle.tier.local_start_max.max(start);
        Ok(())
    })
}
