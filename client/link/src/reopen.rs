//! Abandons a revert for `promote --force`. A revert never changes the copy's records, so the copy can open again at any step.
//!
//! The promotion's ends and the revert's positions stay, so the next revert continues this one and repeats no record.

use crate::{
    context::Context,
    error::LinkError,
    phases,
    report::offset_of,
    route::copy_of,
    source::{Bound, bounds, cairn::topic_of},
};
use cairn_link_state::{Binding, Cutover, Phase, SourceKind};
use std::time::Duration;
use tokio::time::timeout;

/// How long a forced promotion waits for a partition without a leader.
pub(crate) const FORCED_LOOKUP_TIMEOUT: Duration = Duration::from_secs(5);

/// Stores the phase `promoted`, which also stops a revert that still runs. The caller then unlinks the copy.
pub(crate) async fn abandon_revert(
    context: &Context,
    binding: &Binding,
    cutover: &Cutover,
) -> Result<(), LinkError> {
    let copy = topic_of(&copy_of(context, binding).await?);
    let returned_ends = match context.definition()?.source_kind {
        SourceKind::Cairn => {
            let ends = timeout(FORCED_LOOKUP_TIMEOUT, bounds(&context.target, &copy, Bound::End)).await;
            ends.ok().and_then(Result::ok).unwrap_or_else(|| cutover.ends.clone())
        }
        SourceKind::Kafka => context.store.with(|state| {
            let end = |partition| match state.returned(&binding.copy_id, partition) {
                Some(at) => at.source_end + at.in_flight.map_or(0, |request| i64::from(request.count)),
                None => offset_of(&cutover.ends, partition),
            };
            (0..copy.partitions()).map(end).collect()
        }),
    };
    let next = Cutover {
        phase: Phase::Promoted,
        is_forced: true,
        may_be_unfenced: true,
        returned_ends: Some(returned_ends),
        ..cutover.clone()
    };
    Box::pin(context.store.update(|state| phases::advance(state, binding, cutover.phase, &next))).await
}
