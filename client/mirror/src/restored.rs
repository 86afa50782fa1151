//! Corrects a topic's checkpoints once after the target or the source was restored.
//!
//! A restored target has each partition, and the state topic, as of a different moment. The records are what counts, so the
//! mirror moves each position to the original of the last restored copy. A restored source reuses the offsets that it has lost,
//! so the mirror moves back to the restored end and reports a loss.

mod legacy;
mod search;
pub(crate) mod truncated;

use crate::{
    Event, Loss, LossCause, MirrorError,
    Side::{Source, Target},
    checkpoint::Checkpoint,
    context::Context,
    entry::UNKNOWN_CLUSTER,
    error::{Interruption, OnSide as _},
    origin::Route,
    source::SourceTopic,
    state::{Changes, PartitionKey, State},
};
use cairn_client::Lineage;
use search::Search;
use std::sync::Arc;

/// Returns the checkpoints and losses to commit together with the topic's new cluster ids.
pub(crate) async fn correct(
    context: &Context,
    state: &State,
    topic: &SourceTopic,
    route: &Route,
) -> Result<Changes, Interruption> {
    let mut changes = Changes::default();
    let stored = state.topics.get(&*topic.name);
    let known = stored.filter(|known| known.source_id == topic.id && known.target_id == route.target_id);
    let keys = || (0..route.partitions).map(|partition| (Arc::clone(&topic.name), partition));
    if stored.is_none_or(|stored| stored.clusters.target != state.clusters.target)
        && let Some(lineage) = context.target.admin().lineage(Some(&route.target_topic)).await.on(Target)?
    {
        require_finished(&lineage, "target")?;
        // After two restores in a row, other records may have taken the offsets that a checkpoint names.
        let is_legacy = known.is_some_and(|known| known.clusters.target == UNKNOWN_CLUSTER);
        let is_usable = is_legacy || known.is_some_and(|known| known.clusters.target == lineage.source);
        for key in keys() {
            let end = lineage.restored_end(key.1);
            if is_legacy && legacy::has_copied_since(context, state, &key, route, end).await? {
                let checkpoint = changes.checkpoint(state, &key);
                let loss = legacy::close_gap(context, state, &key, end, checkpoint).await?;
                changes.losses.extend(loss);
                continue;
            }
            if !is_usable {
                changes.checkpoints.insert(key.clone(), Checkpoint::restarted());
            }
            if is_legacy {
                legacy::cap_groups(context, &key, route, end).await?;
            }
            context.translations.lock().cap(&key.0, key.1, end);
            let loss = follow_target(context, &key, route, end, changes.checkpoint(state, &key)).await?;
            let position = changes.checkpoint(state, &key).position;
            if loss.is_none() && position != state.position(&key) {
                context.report(Event::PositionRestored {
                    topic: key.0.to_string(),
                    partition: key.1,
                    position,
                });
            }
            changes.losses.extend(loss);
        }
    }
    if let Some(ancestor) =
        known.map(|known| &known.clusters.source).filter(|id| **id != state.clusters.source)
    {
        let lineage = context.source.admin().lineage(Some(&topic.name)).await.on(Source)?;
        let unknown =
            || Interruption::Retry("source: a broker does not report the restore: upgrade it".to_owned());
        let lineage = lineage.ok_or_else(unknown)?;
        require_finished(&lineage, "source")?;
        for key in keys() {
            let loss = follow_source(&key, &lineage, ancestor, changes.checkpoint(state, &key));
            changes.losses.extend(loss);
        }
    }
    Ok(changes)
}

fn require_finished(lineage: &Lineage, side: &str) -> Result<(), Interruption> {
    match lineage.is_finished {
        true => Ok(()),
        false => Err(Interruption::Retry(format!("{side}: the restore has not finished"))),
    }
}

/// Moves the checkpoint to the last copy below `end`. Returns a loss if the operator has accepted that records repeat instead.
async fn follow_target(
    context: &Context,
    key: &PartitionKey,
    route: &Route,
    end: i64,
    checkpoint: &mut Checkpoint,
) -> Result<Option<Loss>, Interruption> {
    checkpoint.limit_to_target(end);
    let search =
        Search { context, key, route, source_from: checkpoint.position, target_from: checkpoint.target_end };
    let tail = search.read_target(end).await?;
    if tail.has_other_records {
        checkpoint.mark_shared();
    }
    let Some(copy) = tail.last_copy else { return Ok(None) };
    if let Some(original) = search.find_original(&copy).await? {
        checkpoint.resume_after(original, copy.offset);
        return Ok(None);
    }
    let topic = key.0.to_string();
    let position = checkpoint.position;
    if !context.options.accept_repeats {
        return Err(MirrorError::PositionUnknown {
            topic,
            partition: key.1,
            target_offset: copy.offset,
            position,
        }
        .into());
    }
    checkpoint.target_end = copy.offset + 1;
    Ok(Some(Loss { topic, partition: key.1, cause: LossCause::StateLost, from: position, to: None }))
}

/// Moves the checkpoint back if the source has lost records that were copied from `ancestor`.
fn follow_source(
    key: &PartitionKey,
    lineage: &Lineage,
    ancestor: &str,
    checkpoint: &mut Checkpoint,
) -> Option<Loss> {
    if !lineage.keeps_epochs {
        checkpoint.forget_epochs();
    }
    let from = lineage.shared_end(ancestor, key.1);
    let to = Some(checkpoint.position).filter(|position| *position > from)?;
    checkpoint.rewind_to(from);
    Some(Loss {
        topic: key.0.to_string(),
        partition: key.1,
        cause: LossCause::SourceTruncated,
        from,
        to: Some(to),
    })
}
