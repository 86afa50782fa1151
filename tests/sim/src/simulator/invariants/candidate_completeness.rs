//! I2: every running member of the ISR or ELR has replicated all committed records, because any of them may become
//! leader.

use crate::simulator::view::View;
use anyhow::{Result, ensure};

pub(super) fn check(view: &mut View<'_>) -> Result<()> {
    view.each(|view, replica| {
        let record = &view.record;
        let is_candidate = record.isr.contains(replica.broker) || record.elr.contains(replica.broker);
        if !is_candidate || !replica.is_registered {
            return Ok(());
        }
        let (counted, committed) =
            (replica.counted(record.durability_of(replica.broker)), view.truth.high_watermark);
        ensure!(
            counted >= committed,
            "b{} may lead but has replicated only {counted}, the committed offset is {committed}",
            replica.broker
        );
        view.compare(replica, committed)
    })
}
