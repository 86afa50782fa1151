//! One attempt to copy a partition: its state, its part of a fetch, and its imports.

use crate::{
    chunk::Chunk,
    context::{Context, PartitionKey},
    error::{LinkError, OnSide as _, only},
    route::{self, Route},
    settings,
    source::{Bound, Fetched, Source, Wanted, bound_of, describe_one},
    status::now_ms,
};
use cairn_client::link::{Import, Partition};
use cairn_link_state::{Change, Entry, Stop, StopCause};
use std::{rc::Rc, time::Duration};

/// Names one attempt to copy a partition. The copier ignores the results of earlier attempts.
#[derive(Clone)]
pub(super) struct Ticket {
    pub(super) key: PartitionKey,
    pub(super) attempt: u64,
}

pub(super) struct Slot {
    pub(super) route: Rc<Route>,
    pub(super) attempt: u64,
    /// `None` until the attempt has located the partition.
    pub(super) cursor: Option<Cursor>,
    /// Failures since the copy last grew.
    pub(super) failures: u32,
    /// Where the previous attempt found the copy's end.
    pub(super) located_end: i64,
    /// When the partition last got batches. A fetch lists the longest waiting partitions first.
    pub(super) served: u64,
}

pub(super) struct Cursor {
    pub(super) leader_epoch: i32,
    /// The end of the copy after all fetched chunks.
    pub(super) end: i64,
    /// The next offset to fetch. It is after `end` if the source has deleted the records in between.
    pub(super) next: i64,
    /// The source's start in the last chunk.
    pub(super) start: Option<i64>,
    pub(super) is_importing: bool,
    pub(super) waiting: Option<Chunk>,
}

/// One partition of a fetch.
pub(super) struct Request {
    pub(super) ticket: Ticket,
    pub(super) route: Rc<Route>,
    pub(super) offset: i64,
}

pub(super) async fn fetch(
    source: &dyn Source,
    requests: &[Request],
    bytes_max: usize,
    wait: Duration,
) -> Vec<Result<Option<Fetched>, LinkError>> {
    let wanted: Vec<Wanted<'_>> = requests
        .iter()
        .map(|request| Wanted {
            topic: &request.route.source,
            partition: request.ticket.key.1,
            offset: request.offset,
        })
        .collect();
    source.fetch(&wanted, bytes_max, wait).await
}

/// Stores the chunk's epochs and losses, and then imports it. Returns the copy's new end.
pub(super) async fn import(
    context: &Context,
    source: &dyn Source,
    route: &Route,
    partition: u32,
    chunk: Chunk,
) -> Result<i64, LinkError> {
    let id = route.id();
    let losses = context.store.with(|state| chunk.losses(state, route, partition, now_ms()));
    let mut changes =
        context.store.with(|state| chunk.epoch_changes(id, partition, &state.epochs(id, partition)));
    changes.extend(losses.iter().map(|loss| Change::set(id, Entry::Loss(loss.clone()))));
    context.store.write(changes).await?;
    losses.into_iter().for_each(|loss| context.status.on_loss(loss));
    let bytes = chunk.bytes() as u64;
    let Chunk { from, records, fetched, intact_bytes, .. } = chunk;
    let mut import =
        Import::new(Partition::new(route.name(), id, partition), from, fetched.start, fetched.batches);
    // An empty log has nothing to keep.
    if route::is_reversed(context) && from > 0 {
        Box::pin(keep_log_start(context, route, &mut import)).await?;
    }
    if let Some(intact_bytes) = intact_bytes {
        Box::pin(close_transactions(context, source, route, &mut import, intact_bytes)).await?;
    }
    let end = send(context, import).await?;
    context.status.update(|snapshot| {
        snapshot.totals.records += records;
        snapshot.totals.bytes += bytes;
    });
    Ok(end)
}

/// Makes a revert's import delete nothing. Offsets that were deleted before they could return become a gap in the log.
async fn keep_log_start(context: &Context, route: &Route, import: &mut Import) -> Result<(), LinkError> {
    let start = std::mem::take(&mut import.log_start);
    if start <= import.expected_end {
        return Ok(());
    }
    let name = route.name();
    let partition = import.partition.partition;
    let stable = bound_of(&context.target, name, partition, Bound::Stable).await?;
    if stable >= import.expected_end {
        // The gap goes first, because the first batch may still contain deleted records.
        let mut gap = import.clone();
        gap.source.batches.clear();
        gap.source.gap_end = start;
        import.expected_end = send(context, gap).await?;
        return Ok(());
    }
    let reason = format!(
        "the marker of the transaction at offset {stable} of {name}/{partition} may have been deleted before it could return"
    );
    Err(route::stop(context, route, Stop { cause: StopCause::SourceTruncated, reason, time_ms: now_ms() })
        .await?)
}

async fn send(context: &Context, import: Import) -> Result<i64, LinkError> {
    only(context.link.import(&[import]).await, context.target.side)?.on(context.target.side)
}

/// Makes sure that no transaction of the copy is open where compaction has removed a batch, and stops the topic otherwise.
/// Without its marker, the transaction would block consumers, until a later marker or a promotion ended it in the wrong way.
///
/// Only batches from before the source became compacted open a transaction, so this rarely needs more than one lookup.
async fn close_transactions(
    context: &Context,
    source: &dyn Source,
    route: &Route,
    import: &mut Import,
    intact_bytes: usize,
) -> Result<(), LinkError> {
    let name = route.name();
    let partition = import.partition.partition;
    if bound_of(&context.target, name, partition, Bound::Stable).await? >= import.expected_end {
        return Ok(());
    }
    // The route's settings may be older than the change.
    let topic = describe_one(source, name).await?.ok_or_else(|| route::source_deleted(name))?;
    import.source.is_compacted |= settings::is_compacted(&topic.settings);
    if !import.source.is_compacted {
        return Ok(());
    }
    let mut intact = import.clone();
    intact.source.batches.truncate(intact_bytes);
    import.expected_end = send(context, intact).await?;
    let stable = bound_of(&context.target, name, partition, Bound::Stable).await?;
    if stable >= import.expected_end {
        return Ok(());
    }
    let reason = format!(
        "the source became compacted, and may have removed the marker of the transaction at offset {stable} of \
         {name}/{partition}, which a forced promotion would abort"
    );
    let stop = Stop { cause: StopCause::SourceCompacted, reason, time_ms: now_ms() };
    Err(route::stop(context, route, stop).await?)
}
