//! I11: no two brokers ever lead a partition in the same leader epoch.

use crate::simulator::view::View;
use anyhow::{Result, ensure};

pub(super) fn check(view: &mut View<'_>) -> Result<()> {
    view.for_each_replica(|view, replica| {
        if !replica.status.leading {
            return Ok(());
        }
        let epoch = replica.status.leader_epoch;
        let first = *view.oracle.leaders.entry(epoch).or_insert(replica.broker);
        ensure!(first == replica.broker, "b{first} and b{} both lead in epoch {epoch}", replica.broker);
        Ok(())
    })
}
