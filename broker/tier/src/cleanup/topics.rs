//! The controller's part: deletes the objects of topics that were deleted or are no longer tiered, and reports prefixes
//! that the metadata does not explain. It never deletes those, since a quorum recovery may have lost their topics.

use super::deletions::{PARALLEL, delete, list, owned_clusters};
use crate::{context::Context, error::TierError, format::topic_prefix};
use cairn_base::{clock::Monotonic, ids::TopicId};
use cairn_metadata::{ClusterState, Command, TierCleanup, TieringChange};
use std::{collections::BTreeMap, time::Duration};

/// The progress of one topic's cleanup.
struct Progress {
    cleanup: TierCleanup,
    next_at: Monotonic,
    /// Whether the previous pass found no garbage. An upload that was in flight may still arrive after it.
    was_empty: bool,
}

pub(super) async fn run(context: &Context) {
    let Context { host, clock, options, .. } = context;
    let after = |delay: Duration| Monotonic(clock.now().0 + delay);
    let mut topics = BTreeMap::<TopicId, Progress>::new();
    let mut list_at = Monotonic::default();
    loop {
        host.sleep(options.poll_interval).await;
        if !host.is_controller() {
            topics.clear();
            list_at = Monotonic::default();
            context.status.lock().unknown_prefixes.clear();
            continue;
        }
        let image = host.image();
        topics.retain(|topic, progress| image.tiering.cleanups.get(topic) == Some(&progress.cleanup));
        for (&topic, &cleanup) in &image.tiering.cleanups {
            // Let a backup of the metadata without these objects be written first.
            let next_at = after(2 * options.backup_interval);
            topics.entry(topic).or_insert(Progress { cleanup, next_at, was_empty: false });
        }
        for (&topic, progress) in &mut topics {
            if image.awaits_alignment(topic) {
                continue;
            }
            if clock.now() >= progress.next_at && context.is_store_usable() && !image.tiering.is_recovered {
                let delay = clean(context, &image, topic, progress).await.unwrap_or_else(|error| {
                    tracing::debug!(%topic, "cannot delete the topic's objects: {error}");
                    options.retry_max
                });
                progress.next_at = after(delay);
            }
        }
        if clock.now() >= list_at && context.is_store_usable() {
            let is_listed = report_unknown_prefixes(context).await.is_ok();
            list_at = after(if is_listed { options.empty_prefix_gap } else { options.retry_max });
        }
    }
}

/// Makes one pass over a topic's objects, and returns the delay until the next.
async fn clean(
    context: &Context,
    image: &ClusterState,
    topic: TopicId,
    progress: &mut Progress,
) -> Result<Duration, TierError> {
    let cleanup = progress.cleanup;
    let mut is_empty = true;
    for cluster in owned_clusters(image) {
        let prefix = topic_prefix(cluster, topic);
        // One listing for each partition keeps a large topic's names out of memory.
        for partition in context.store.list_prefixes(&prefix).await? {
            let mut garbage = list(context, &format!("{prefix}{partition}/")).await?;
            garbage.retain(|name| name.partition.topic == topic && cleanup.covers(name.id.epoch));
            for names in garbage.chunks(PARALLEL) {
                is_empty = false;
                progress.was_empty = false;
                delete(context, names).await?;
            }
        }
    }
    // An unmounted folder looks empty too.
    context.check_marker().await?;
    if !is_empty {
        return Ok(context.options.retry_max);
    }
    if !std::mem::replace(&mut progress.was_empty, true) || image.tiering.needs_adoption() {
        return Ok(context.options.empty_prefix_gap);
    }
    let finish = Command::AlterTiering(TieringChange::FinishCleanup { topic, cleanup });
    if let Err(error) = context.host.propose(finish).await {
        tracing::debug!(%topic, "cannot record that the topic's objects are deleted: {error}");
    }
    Ok(context.options.retry_max)
}

async fn report_unknown_prefixes(context: &Context) -> Result<(), TierError> {
    let image = context.host.image();
    let mut unknown = Vec::new();
    for cluster in image.cluster.iter().chain(&image.tiering.adopted) {
        let segments = context.store.list_prefixes(&cluster.to_string()).await?;
        // A topic may have been created during the listing.
        let image = context.host.image();
        // A restore copies the manifests before it creates their topics.
        if image.tiering.restore.as_ref().is_some_and(|restore| !restore.is_created) {
            return Ok(());
        }
        let is_known = |topic| {
            image.tiering.cleanups.contains_key(&topic)
                || image.topic(topic).is_some_and(|topic| image.tier_kind(topic).is_some())
        };
        let topics = segments.iter().filter_map(|segment| segment.parse().ok()).map(TopicId);
        unknown.extend(topics.filter(|topic| !is_known(*topic)).map(|topic| topic_prefix(*cluster, topic)));
    }
    unknown.sort_unstable();
    let reported = std::mem::replace(&mut context.status.lock().unknown_prefixes, unknown.clone());
    if let Some(prefix) = unknown.iter().find(|prefix| reported.binary_search(prefix).is_err()) {
        tracing::warn!(
            event = "store_prefix_unknown",
            prefix,
            count = unknown.len(),
            "the store has objects of no tiered topic: `cairn tier status` lists their prefixes; delete those that you do not need"
        );
    }
    Ok(())
}
