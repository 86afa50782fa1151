//! I3: a leader waits for at least every replica in the quorum's ISR and ELR. Otherwise it could commit records that
//! the next leader lacks.

use crate::simulator::view::View;
use anyhow::{Result, ensure};

pub(super) fn check(view: &mut View<'_>) -> Result<()> {
    view.for_each_replica(|view, replica| {
        let record = &view.record;
        let status = &replica.status;
        let is_current = record.leader == Some(replica.broker) && status.leader_epoch == record.leader_epoch;
        let minimum = usize::try_from(record.min_isr)?;
        if !status.leading || !is_current || record.isr.len() < minimum {
            return Ok(());
        }
        let complete = record.isr.union(&record.elr);
        ensure!(
            complete.is_subset(&status.maximal_isr),
            "b{} leads and waits for {:?} only",
            replica.broker,
            status.maximal_isr
        );
        Ok(())
    })
}
