//! I7, I22, I24: records below a leader's high watermark are permanently committed. A producer sent each of them, each
//! appears once, and all other leaders have the same records at those offsets.

use crate::simulator::view::View;
use anyhow::{Result, bail};

pub(super) fn check(view: &mut View<'_>) -> Result<()> {
    view.for_each_replica(|view, replica| {
        let from = view.oracle.high_watermark;
        let to = replica.status.high_watermark;
        if !replica.status.leading || to <= from {
            return Ok(());
        }
        let begin = from.max(replica.status.local_start);
        let Some(headers) = replica.headers(begin, to)? else {
            bail!("b{} commits {from} to {to}, and cannot read it", replica.broker);
        };
        for header in headers.iter().filter(|header| header.base_offset >= from.get()) {
            view.oracle.commit(header)?;
        }
        view.oracle.high_watermark = to;
        Ok(())
    })
}
