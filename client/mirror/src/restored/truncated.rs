//! Copies again the records that a target partition has lost in an election.
//!
//! The log's end cannot show such a loss, because aborted records reuse the lost offsets. The mirror therefore looks for its last
//! copy. If that is gone, it steps back through its offset map to a copy that exists, and continues as after a restore.

use super::{follow_target, legacy::cap_groups, search::Search};
use crate::{
    Activity::CopyTopic,
    Event,
    Side::Target,
    checkpoint::Checkpoint,
    context::Context,
    error::{Interruption, OnSide as _},
    origin::Route,
    source::{CONCURRENT_REQUESTS, SourceTopic},
    state::{Changes, PartitionKey, State},
};
use cairn_client::OffsetAt;
use futures_util::{StreamExt as _, stream};
use std::sync::Arc;
use tokio::time::sleep;

/// The target's topics are polled once in this many refresh intervals. A partition that gets records shows a loss at once.
const POLL_REFRESHES: u32 = 6;

/// Notices the loss events of partitions that get no records.
pub(crate) async fn watch(context: &Context) -> ! {
    loop {
        sleep(context.options.refresh_interval.saturating_mul(POLL_REFRESHES)).await;
        let topics = context.status.state().unwrap_or_default().topics;
        // The retry of a failing topic checks it anyway.
        let problems = context.status.problems();
        let is_failing = |topic: &str| {
            problems.iter().any(|problem| problem.activity == CopyTopic && problem.name == topic)
        };
        let copied = topics.iter().filter(|(topic, known)| !known.is_dropped && !is_failing(topic));
        let polls: Vec<_> = copied.map(|(topic, known)| is_due(context, topic, known.partitions)).collect();
        let results: Vec<bool> = stream::iter(polls).buffer_unordered(CONCURRENT_REQUESTS).collect().await;
        if results.contains(&true) {
            context.truncations.notify();
        }
    }
}

/// Returns false after an error, because the copier reports an unavailable target.
async fn is_due(context: &Context, topic: &str, partitions: u32) -> bool {
    let described = context.target.admin().describe_topic(&context.options.target_name(topic)).await;
    let topic: Arc<str> = topic.into();
    described.is_ok_and(|copy| {
        let mut copied = (0..partitions).zip(&copy.partitions);
        copied.any(|(number, found)| {
            context.truncations.is_due(&(Arc::clone(&topic), number), found.loss_events.len())
        })
    })
}

/// Adds to `changes` the checkpoints of the topic's partitions that have lost copies.
pub(crate) async fn correct(
    context: &Context,
    state: &State,
    topic: &SourceTopic,
    route: &Route,
    changes: &mut Changes,
) -> Result<(), Interruption> {
    // The checkpoints of a recreated topic are about to be replaced.
    let known = state.topics.get(&*topic.name);
    if known.is_none_or(|known| known.source_id != topic.id || known.target_id != route.target_id) {
        return Ok(());
    }
    for (partition, loss_events) in (0..route.partitions).zip(&route.loss_events) {
        let key = (Arc::clone(&topic.name), partition);
        if !context.truncations.is_due(&key, *loss_events) {
            continue;
        }
        let checkpoint = changes.checkpoint(state, &key);
        let Some(end) = Box::pin(step_back(context, &key, route, checkpoint)).await? else {
            context.truncations.on_intact(&key, *loss_events);
            continue;
        };
        let loss = Box::pin(follow_target(context, &key, route, end, checkpoint)).await?;
        Box::pin(cap_groups(context, &key, route, checkpoint.target_end)).await?;
        context.translations.lock().cap(&key.0, partition, checkpoint.target_end);
        if loss.is_none() {
            let position = checkpoint.position;
            context.report(Event::PositionRestored { topic: key.0.to_string(), partition, position });
        }
        changes.losses.extend(loss);
    }
    Ok(())
}

/// Returns `None` if the target has the checkpoint's last copy. Otherwise moves the checkpoint back to a copy that the target has,
/// and returns the partition's last stable offset.
async fn step_back(
    context: &Context,
    key: &PartitionKey,
    route: &Route,
    checkpoint: &mut Checkpoint,
) -> Result<Option<i64>, Interruption> {
    let copied_end = checkpoint.target_end;
    if copied_end == 0 {
        return Ok(None);
    }
    let topic = &*route.target_topic;
    // A deposed leader's log would look too short.
    context.require_current_routes(Target, topic).await?;
    let search = Search { context, key, route, source_from: 0, target_from: 0 };
    let end = search.look_up(Target, OffsetAt::Latest).await?.unwrap_or(0);
    let stable = context.target.admin().last_stable_offsets(topic, &[key.1]).await.on(Target)?;
    let stable = stable.first().and_then(|found| found.offset).unwrap_or(0);
    // The target may have lost the marker of committed copies. It then usually aborts them, so wait for their outcome.
    if stable < copied_end.min(end) {
        return Err(Interruption::Retry(format!(
            "target: {topic}/{} may have lost copies, and the open transaction at offset {stable} hides which; \
             the copy continues when it has ended",
            key.1
        )));
    }
    checkpoint.limit_to_target(stable);
    while checkpoint.target_end > 0 && !search.has_copy_at(checkpoint.target_end - 1).await? {
        let span_start = checkpoint.map.last().map_or(0, |span| span.target);
        checkpoint.limit_to_target(span_start.min(checkpoint.target_end - 1));
    }
    Ok((checkpoint.target_end < copied_end).then_some(stable))
}
