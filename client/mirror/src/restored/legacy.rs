//! Checks the checkpoints that an earlier release may have used on a restored target.
//!
//! Such a mirror continues at its stored position, whatever the restore has lost. Until it copies another record, the usual
//! correction still works. Afterwards the missing records can only be appended out of order, so the operator must decide.

use crate::{
    Loss, LossCause, MirrorError,
    Side::{self, Source, Target},
    checkpoint::Checkpoint,
    context::Context,
    error::{Interruption, OnSide as _},
    origin::Route,
    state::{PartitionKey, State},
};
use cairn_client::{GroupError, OffsetAt};
use std::ops::Range;

/// Returns whether the checkpoint's last copy was written after the restored `end`.
pub(super) async fn has_copied_since(
    context: &Context,
    state: &State,
    key: &PartitionKey,
    route: &Route,
    end: i64,
) -> Result<bool, Interruption> {
    let target_end = state.checkpoints.get(key).map_or(0, |checkpoint| checkpoint.target_end);
    if target_end <= end {
        return Ok(false);
    }
    // A deposed leader's log would look too short.
    context.require_current_routes(Target, &route.target_topic).await?;
    Ok(target_end <= look_up(context, Target, &route.target_topic, key.1, OffsetAt::Latest).await?)
}

/// Moves back to `end` each group that an outdated offset map has moved past it. The group would skip the records that get those
/// offsets.
pub(super) async fn cap_groups(
    context: &Context,
    key: &PartitionKey,
    route: &Route,
    end: i64,
) -> Result<(), Interruption> {
    let admin = context.target.admin();
    let translated = context.translations.lock().above(&key.0, key.1, end);
    for (group, translation) in translated {
        let offsets = match admin.describe_group(&group).await {
            Err(GroupError::Unknown { .. }) => continue,
            described => described.on(Target)?.offsets,
        };
        let topic = route.target_topic.to_string();
        if offsets.iter().any(|at| at.topic == topic && at.partition == key.1 && at.offset == translation) {
            match admin.set_group_offsets(&group, vec![(topic, key.1, end)]).await {
                // Members find the offset out of range while the partition is this short.
                Err(GroupError::NotEmpty { .. } | GroupError::OtherKind { .. }) => {}
                result => result.on(Target)?,
            }
        }
    }
    Ok(())
}

/// Fails if the target lacks records that the source still has. Returns a loss if the operator has accepted that records repeat
/// instead, and moves the checkpoint back.
pub(super) async fn close_gap(
    context: &Context,
    state: &State,
    key: &PartitionKey,
    end: i64,
    checkpoint: &mut Checkpoint,
) -> Result<Option<Loss>, Interruption> {
    let Some(gap) = gap(&state.target_truncations, key, checkpoint, end) else { return Ok(None) };
    let from = gap.start.max(look_up(context, Source, &key.0, key.1, OffsetAt::Earliest).await?);
    if from >= gap.end {
        return Ok(None);
    }
    let topic = key.0.to_string();
    if !context.options.accept_repeats {
        return Err(MirrorError::SkippedAfterRestore { topic, partition: key.1, from, to: gap.end }.into());
    }
    checkpoint.rewind_to(from);
    Ok(Some(Loss { topic, partition: key.1, cause: LossCause::StateLost, from, to: None }))
}

/// Returns the source offsets that the earlier release skipped. That release stores a loss when its first copy gets a lower offset
/// than it expects, and starts a new offset map with that copy.
fn gap(truncations: &[Loss], key: &PartitionKey, checkpoint: &Checkpoint, end: i64) -> Option<Range<i64>> {
    let first = checkpoint.map.first().filter(|first| first.target >= end)?;
    let losses = truncations.iter().filter(|loss| *loss.topic == *key.0 && loss.partition == key.1);
    let ranges = losses.filter_map(|loss| Some(loss.from..loss.to?));
    ranges.filter(|range| range.end <= first.source).max_by_key(|range| range.end)
}

async fn look_up(
    context: &Context,
    side: Side,
    topic: &str,
    partition: u32,
    at: OffsetAt,
) -> Result<i64, Interruption> {
    let found =
        Box::pin(context.client(side).admin().list_offsets(topic, &[partition], at)).await.on(side)?;
    let offset = found.first().and_then(|found| found.offset);
    offset.ok_or_else(|| {
        Interruption::Retry(format!("{side}: the leader of {topic}/{partition} reported no offset"))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_truncation_after_the_restore_that_was_not_copied_again_is_a_gap() {
        let cause = LossCause::TargetTruncated;
        let losses = [Loss { topic: "t".to_owned(), partition: 0, cause, from: 10, to: Some(60) }];
        let find = |partition, source: i64, target| {
            let mut checkpoint = Checkpoint::default();
            checkpoint.add_copy(source..source + 1, target);
            gap(&losses, &("t".into(), partition), &checkpoint, 20)
        };
        assert_eq!(find(0, 60, 20), Some(10..60));
        assert_eq!(find(1, 60, 20), None);
        assert_eq!(find(0, 60, 15), None, "the truncation preceded the restore");
        assert_eq!(find(0, 0, 20), None, "the mirror has started over since");
    }
}
