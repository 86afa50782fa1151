//! Serves the leaders whose logs lack uploaded records, after a loss event or a restore. A tiered log gets the producer snapshot
//! at the pointer's end, and a backed-up log gets the records. The partition serves nothing until then.

mod reports;

pub(crate) use reports::has_lost_records;

use crate::{context::Context, error::TierError, restore::CatchUp, status::PendingUpload};
use bytes::Bytes;
use cairn_base::{
    clock::Monotonic,
    ids::{LeaderEpoch, TopicPartition},
};
use cairn_metadata::{LossConsent, TierKind, TierPointer};
use futures_util::{
    FutureExt, StreamExt,
    future::{BoxFuture, join},
    stream::FuturesUnordered,
};
use std::{
    collections::{BTreeMap, VecDeque},
    sync::Arc,
};

/// How often to download a corrupt snapshot before the partition continues without it.
const DOWNLOADS_MAX: u32 = 3;
/// How often to read the marker before the store counts as failed.
const MARKER_READS_MAX: u32 = 3;

type Leadership = (TopicPartition, LeaderEpoch);

/// A leader that waits.
#[derive(Default)]
struct Waiting {
    since: Monotonic,
    /// When to queue the next attempt. `None` while one is queued or in flight.
    due_at: Option<Monotonic>,
    failures: u32,
    error: Option<String>,
    catch_up: CatchUp,
}

enum Event {
    /// The waiting leaders, and why the store cannot be used.
    Polled(Vec<Leadership>, Option<String>),
    Finished(Leadership, CatchUp, Result<(), String>),
}

pub(crate) async fn run(context: Arc<Context>) {
    join(run_attempts(&context), reports::run(&context)).await;
}

/// A download can take long, so no attempt waits for the end of another unless `uploads_max` are in flight.
async fn run_attempts(context: &Arc<Context>) {
    let mut waiting = BTreeMap::<Leadership, Waiting>::new();
    let mut queue = VecDeque::new();
    let mut store_error = None;
    let mut events = FuturesUnordered::<BoxFuture<'_, Event>>::new();
    events.push(poll(context).boxed());
    while let Some(event) = events.next().await {
        let now = context.clock.now();
        match event {
            Event::Polled(pending, error) => {
                store_error = error;
                let mut earlier = std::mem::take(&mut waiting);
                let mut resets = Vec::new();
                for id in pending {
                    let new = || Waiting { since: now, due_at: Some(now), ..Waiting::default() };
                    let mut leader = earlier.remove(&id).unwrap_or_else(new);
                    queue.extend(leader.due_at.take_if(|at| *at <= now).map(|_| id));
                    let error = leader.error.clone();
                    resets.push(PendingUpload {
                        partition: id.0,
                        due_for: now.since(leader.since),
                        error,
                        is_diverged: false,
                    });
                    waiting.insert(id, leader);
                }
                context.status.lock().resets = resets;
                events.push(poll(context).boxed());
            }
            Event::Finished(id, catch_up, result) => {
                if let Some(leader) = waiting.get_mut(&id) {
                    // Attempts without a store cost no request, and the partition must return as soon as the store does.
                    leader.failures =
                        if store_error.is_some() { 0 } else { leader.failures.saturating_add(1) };
                    leader.due_at = Some(Monotonic(now.0 + context.options.backoff(leader.failures)));
                    leader.error = result.err();
                    leader.catch_up = catch_up;
                }
            }
        }
        while events.len() <= context.options.uploads_max
            && let Some(id) = queue.pop_front()
        {
            let Some(mut catch_up) = waiting.get(&id).map(|leader| leader.catch_up) else { continue };
            let store_error = store_error.clone();
            let attempt = async move {
                let result = reset(context, id, &mut catch_up, store_error).await;
                Event::Finished(id, catch_up, result)
            };
            events.push(attempt.boxed());
        }
    }
}

/// One check finds a failed store, however many partitions wait.
async fn poll(context: &Context) -> Event {
    context.host.sleep(context.options.poll_interval).await;
    let pending = context.replicas.pending_resets();
    let mut error = None;
    for _ in 0..MARKER_READS_MAX {
        error = if pending.is_empty() { None } else { context.check_marker().await.err() };
        if error.is_none() {
            break;
        }
    }
    Event::Polled(pending, error.map(|error| error.to_string()))
}

async fn reset(
    context: &Arc<Context>,
    id: Leadership,
    catch_up: &mut CatchUp,
    store_error: Option<String>,
) -> Result<(), String> {
    let (partition, epoch) = id;
    let image = context.host.image();
    let Some(pointer) = image.tiering.pointer(partition).copied() else { return Ok(()) };
    let skips = image.tiering.loss_consent(partition) == Some(LossConsent::SkipUnreadable);
    let producers = match (pointer.kind, store_error) {
        // Such a reset needs no store, and has failed on the disk.
        _ if pointer.is_empty() || image.tiering.is_downloading(partition) => None,
        (_, Some(error)) if !skips => return Err(error),
        (TierKind::Tier, Some(_)) => None,
        (TierKind::Tier, None) => match snapshot(context, partition, pointer).await {
            Err(error) if !skips => return Err(error.to_string()),
            result => result.ok().flatten(),
        },
        (TierKind::Backup, error) => {
            let attempt = catch_up.attempt(context, partition, epoch, error.is_none());
            attempt.await.map_err(|error| error.to_string())?;
            None
        }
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
