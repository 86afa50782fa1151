//! I21, I25: when a broker acknowledges an acks=all batch, the batch is committed at the reported offset. The other
//! invariants then ensure that it is never lost.

use crate::simulator::view::View;
use anyhow::{Result, ensure};

pub(super) fn check(view: &mut View<'_>) -> Result<()> {
    for (batch, produced) in std::mem::take(&mut view.oracle.unchecked_acks) {
        let committed_at = view.oracle.offsets.get(&batch);
        let base = produced.base_offset.get();
        ensure!(
            committed_at == Some(&base) && produced.end_offset <= view.oracle.high_watermark,
            "{batch:?} was acknowledged at {base}; committed is {committed_at:?}, up to {}",
            view.oracle.high_watermark
        );
    }
    Ok(())
}
