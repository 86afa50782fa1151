//! Removes from the expected state the records that the cluster itself recorded as possibly lost. No other records may
//! be missing.

use crate::simulator::view::View;
use anyhow::{Result, ensure};

pub(super) fn check(view: &mut View<'_>) -> Result<()> {
    let events = &view.record.loss_events;
    let Some(event) = events.last().filter(|_| events.len() > view.oracle.losses) else { return Ok(()) };
    let elected = view.replicas.iter().find(|replica| replica.broker == event.replica);
    if let Some(end) = elected.map(|replica| replica.status.log_end) {
        let committed = view.oracle.high_watermark;
        ensure!(
            !view.oracle.is_lossless || end >= committed,
            "the election loses offsets {end} to {committed}"
        );
        view.oracle.losses = events.len();
        view.oracle.lose_from(end);
    }
    Ok(())
}
