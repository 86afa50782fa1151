//! Gives the producer snapshot at the pointer's end to a leader whose log does not reach that end or diverges before it.
//! This follows a loss event or a restore, and the partition serves nothing until then.

use crate::{context::Context, error::TierError, status::PendingUpload};
use bytes::Bytes;
use cairn_base::{
    clock::Monotonic,
    ids::{LeaderEpoch, TopicPartition},
};
use cairn_metadata::TierPointer;
use futures_util::{StreamExt, stream};
use std::{collections::BTreeMap, sync::Arc};

/// How often to download a corrupt snapshot before the partition continues without it.
const DOWNLOADS_MAX: u32 = 3;

pub(crate) async fn run(context: Arc<Context>) {
    let Context { replicas, clock, options, .. } = &*context;
    let mut failing_since = BTreeMap::<TopicPartition, Monotonic>::new();
    loop {
        let started = clock.now();
        let pending = replicas.pending_resets();
        // One request finds a failed store, however many partitions wait.
        let store_error = if pending.is_empty() { None } else { context.check_marker().await.err() };
        let context = &context;
        let store_error = store_error.as_ref();
        let attempts = stream::iter(pending).map(|(partition, epoch)| async move {
            (partition, reset(context, partition, epoch, store_error).await)
        });
        let results: Vec<_> = attempts.buffer_unordered(options.uploads_max).collect().await;
        let earlier = std::mem::take(&mut failing_since);
        let mut resets = Vec::new();
        for (partition, result) in results {
            let Err(error) = result else { continue };
            let since = earlier.get(&partition).copied().unwrap_or(started);
            failing_since.insert(partition, since);
            resets.push(PendingUpload {
                partition,
                due_for: clock.now().since(since),
                error: Some(error),
                is_diverged: false,
            });
        }
        context.status.lock().resets = resets;
        context.host.sleep(options.poll_interval).await;
    }
}

async fn reset(
    context: &Context,
    partition: TopicPartition,
    epoch: LeaderEpoch,
    store_error: Option<&TierError>,
) -> Result<(), String> {
    let Some(pointer) = context.host.image().tier_pointer(partition).copied() else { return Ok(()) };
    let producers = match store_error {
        None => snapshot(context, partition, pointer).await.map_err(|error| error.to_string())?,
        Some(_) if pointer.is_empty() => None,
        Some(error) => return Err(error.to_string()),
    };
    let replicas = context.replicas.clone();
    let reset = move || replicas.reset_to_tier(partition, epoch, pointer.end, producers);
    context.blocking(reset).await.map_err(|error| TierError::Log(error).to_string())
}

/// Returns `None` if the store has no usable snapshot.
async fn snapshot(
    context: &Context,
    partition: TopicPartition,
    pointer: TierPointer,
) -> Result<Option<Bytes>, TierError> {
    for attempt in 1..=DOWNLOADS_MAX {
        match download(context, partition, pointer).await {
            Err(error @ TierError::Corrupt { .. }) => {
                // Check the marker before giving the snapshot up, because it also looks missing in an unmounted folder.
                context.check_marker().await?;
                context.report(&error);
            }
            result => return result,
        }
        context.host.sleep(context.options.backoff(attempt)).await;
    }
    tracing::warn!(
        event = "tier_snapshot_lost",
        topic_id = %partition.topic,
        partition = partition.partition.get(),
        "the store has no intact producer snapshot, so the leader cannot detect retries of earlier batches: run `cairn tier verify`"
    );
    Ok(None)
}

async fn download(
    context: &Context,
    partition: TopicPartition,
    pointer: TierPointer,
) -> Result<Option<Bytes>, TierError> {
    let Some(id) = pointer.manifest else { return Ok(None) };
    let manifest = context.manifest(partition, id).await?;
    let Some(last) = manifest.objects.last().filter(|last| last.end == pointer.end) else { return Ok(None) };
    Ok(Some(context.index(partition, last).await?.producers))
}
