//! Adjusts a cutover to a restored target. The link's state, the metadata and the copy's records then come from different moments,
//! and new records reuse the offsets that the restore has lost.

use crate::{
    context::Context,
    error::{LinkError, OnSide as _},
    report::{capped, total_distance},
};
use cairn_link_state::{Binding, Change, Cutover, Entry, Phase};
use cairn_proto::schemas::TOPIC as SCHEMAS_TOPIC;

/// Returns the cutover that describes a restored copy, which `is_linked` in the metadata and ends at `restored_ends`.
fn after_restore(stored: &Cutover, is_linked: bool, restored_ends: &[i64]) -> Cutover {
    let phase = match stored.phase {
        // The copy has only imported records, so the link can complete it before the next promotion.
        Phase::Promoted if is_linked && total_distance(&stored.ends, restored_ends) == 0 => {
            return Cutover { fence: stored.fence.clone(), ..Cutover::default() };
        }
        // The copy accepts producers again.
        Phase::Reverted if !is_linked => Phase::Reverting,
        phase => phase,
    };
    Cutover {
        phase,
        ends: capped(&stored.ends, restored_ends),
        // Only a promoted topic's epochs reveal the exact ends.
        has_estimated_ends: stored.has_estimated_ends && !is_linked,
        ..stored.clone()
    }
}

/// Adjusts a copy's cutover once after each restore. Usually sends no request.
pub(crate) async fn adjust(context: &Context, binding: &Binding, is_dry_run: bool) -> Result<(), LinkError> {
    let name = binding.topic.as_str();
    let id = &binding.copy_id;
    let has_ends = |stored: &Cutover| match stored.phase {
        Phase::Promoting | Phase::Resumed => false,
        Phase::Promoted | Phase::Reverting => true,
        // The registry's topic stays promoted after its revert.
        Phase::Reverted => name != SCHEMAS_TOPIC,
    };
    let Some(stored) = context.cutover(binding).filter(has_ends) else { return Ok(()) };
    let cluster = context.cluster_id().await?;
    if stored.cluster == cluster {
        return Ok(());
    }
    let admin = context.target.client.admin();
    let lineage = Box::pin(admin.lineage(None)).await.on(context.target.side)?;
    let Some(lineage) = lineage.filter(|lineage| lineage.descends_from(&stored.cluster)) else {
        return Ok(());
    };
    let unfinished = || LinkError::unavailable(context.target.side, "the restore has not finished");
    if !lineage.is_finished {
        return Err(unfinished());
    }
    let linked = context.linked_topics().await?;
    let Some(found) = linked.get(name).filter(|found| found.topic_id == *id) else { return Ok(()) };
    if is_dry_run {
        let reason =
            format!("the target was restored, and the link has not adjusted the state of {name} yet");
        return Err(LinkError::blocked(reason, "start `cairn link run`, or omit --dry-run"));
    }
    let lineage = Box::pin(admin.lineage(Some(name))).await.on(context.target.side)?;
    let lineage = lineage.filter(|lineage| lineage.is_finished).ok_or_else(unfinished)?;
    let ends: Vec<i64> =
        (0..found.partitions).map(|partition| lineage.shared_end(&stored.cluster, partition)).collect();
    let adjusted = Cutover { cluster, ..after_restore(&stored, !found.is_promoted, &ends) };
    let update = context.store.update(|state| {
        if state.cutover(id) != Some(&stored) {
            // Another process has adjusted it.
            return Ok(Vec::new());
        }
        // A revert's position may lie before Kafka's end or after the copy's. The next revert finds it in the records.
        let mut changes = state.removals(id, |entry| matches!(entry, Entry::Returned(_)));
        changes.push(Change::set(id, Entry::Cutover(adjusted.clone())));
        Ok(changes)
    });
    Box::pin(update).await
}

#[cfg(test)]
mod tests {
    use super::*;
    use cairn_client::{Acl, Operation, Pattern};

    /// Restores a fenced topic that was promoted at the offsets 10 and 20.
    fn restored(phase: Phase, is_linked: bool, restored_ends: &[i64]) -> (Phase, Vec<i64>) {
        let fence = vec![Acl::deny("User:*", Operation::Write, Pattern::topic("t"))];
        let stored = Cutover { phase, fence, ends: vec![10, 20], ..Cutover::default() };
        let adjusted = after_restore(&stored, is_linked, restored_ends);
        assert_eq!(adjusted.fence, stored.fence);
        (adjusted.phase, adjusted.ends)
    }

    #[test]
    fn new_records_begin_at_the_restored_end_if_imported_ones_are_lost() {
        assert_eq!(restored(Phase::Promoted, false, &[7, 25]), (Phase::Promoted, vec![7, 20]));
        assert_eq!(restored(Phase::Reverting, true, &[7, 25]), (Phase::Reverting, vec![7, 20]));
    }

    #[test]
    fn linked_copy_follows_its_source_again_unless_it_has_records_of_its_own() {
        assert_eq!(restored(Phase::Promoted, true, &[7, 20]), (Phase::Promoting, vec![]));
        assert_eq!(restored(Phase::Promoted, true, &[7, 21]), (Phase::Promoted, vec![7, 20]));
        assert_eq!(restored(Phase::Promoted, true, &[10, 20, 1]), (Phase::Promoted, vec![10, 20]));
    }

    #[test]
    fn revert_is_unfinished_if_the_copy_is_writable() {
        assert_eq!(restored(Phase::Reverted, false, &[15, 25]).0, Phase::Reverting);
        assert_eq!(restored(Phase::Reverted, true, &[15, 25]).0, Phase::Reverted);
    }
}
