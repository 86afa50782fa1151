//! Stops a promotion if a copy has deleted, or is about to delete, records that are still within the source's retention.
//!
//! Retention deletes whole segments, so two clusters with equal settings have different log starts, which is no loss. The age of
//! the deleted records decides. It comes from the source's batches, which both protocols can read.

use crate::{
    context::Context,
    error::{LinkError, only},
    report::{distance, offset_of},
    route::Route,
    settings,
    source::{Bound, CONCURRENT_REQUESTS, Source, Wanted, bounds},
    status::now_ms,
};
use cairn_client::link::Arrival;
use cairn_mirror::settings::Settings;
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use std::{ops::Range, time::Duration};

/// Long enough for a read from the remote store.
const FETCH_TIMEOUT: Duration = Duration::from_secs(10);
/// The clusters' clocks may differ by a tenth of the retention time, up to this.
const CLOCK_MARGIN_MS_MAX: u64 = 600_000;
/// The positions of two fields in a batch's header.
const BASE_OFFSET_AT: usize = 0;
const MAX_TIMESTAMP_AT: usize = 35;

/// Fails if a copy lacks records that the source would keep. Changes nothing.
pub(super) async fn check(context: &Context, source: &dyn Source, routes: &[Route]) -> Result<(), LinkError> {
    let counts = stream::iter(routes).map(|route| Box::pin(lost_offsets(context, source, route)));
    let counts: Vec<u64> = counts.buffered(CONCURRENT_REQUESTS).try_collect().await?;
    let losses = routes.iter().zip(counts).filter(|(_, count)| *count > 0);
    let losses: Vec<String> =
        losses.map(|(route, count)| format!("{count} offsets of {}", route.name())).collect();
    if losses.is_empty() {
        return Ok(());
    }
    Err(LinkError::blocked(
        format!(
            "the target has deleted or will delete records that are within the source's retention: up to {}",
            losses.join(", ")
        ),
        "correct the link's --config or clear it with --reset-config KEY; delete a copy that lacks records, so that \
         `cairn link run --replace TOPIC` copies it again; to promote without those records, add --accept-data-loss",
    ))
}

/// Counts the offsets that only the source has, in the partitions where some of them have not expired. If the copy's next
/// retention pass would delete such records, all offsets of the partition count.
async fn lost_offsets(context: &Context, source: &dyn Source, route: &Route) -> Result<u64, LinkError> {
    if has_same_size_limit(&route.source.settings, &route.copy.settings) {
        return Ok(0);
    }
    let copy_starts = bounds(&context.target, &route.copy, Bound::Start).await?;
    let source_starts = bounds(source, &route.source, Bound::Start).await?;
    let source_ends = bounds(source, &route.source, Bound::Stable).await?;
    let now_ms = now_ms();
    let source_limit_ms = expiry_limit_ms(&route.source.settings, now_ms);
    let shorter_limit_ms =
        expiry_limit_ms(&route.copy.settings, now_ms).filter(|limit_ms| Some(*limit_ms) > source_limit_ms);
    let mut lost = 0;
    for (partition, start) in (0_u32..).zip(source_starts) {
        let copy_start = offset_of(&copy_starts, partition);
        let end = offset_of(&source_ends, partition);
        if start < copy_start
            && Box::pin(has_unexpired(source, route, partition, start..copy_start, source_limit_ms)).await?
        {
            lost += distance(start, copy_start);
        } else if let Some(limit_ms) = shorter_limit_ms
            && start < end
            && let Some(oldest) = Box::pin(batch_at(source, route, partition, start)).await?
            && is_older(oldest.timestamp_ms, oldest.arrival, limit_ms)
        {
            lost += distance(start, end);
        }
    }
    Ok(lost)
}

/// Judges the newest of the source's `offsets`, or the oldest batch if compaction has removed that one.
async fn has_unexpired(
    source: &dyn Source,
    route: &Route,
    partition: u32,
    offsets: Range<i64>,
    limit_ms: Option<i64>,
) -> Result<bool, LinkError> {
    for offset in [offsets.end - 1, offsets.start] {
        // An empty response proves nothing.
        let Some(batch) = batch_at(source, route, partition, offset).await? else { return Ok(true) };
        if batch.base_offset < offsets.end {
            return Ok(limit_ms.is_none_or(|limit_ms| !is_older(batch.timestamp_ms, batch.arrival, limit_ms)));
        }
    }
    Ok(false)
}

/// The position and the age of a batch.
struct Batch {
    base_offset: i64,
    timestamp_ms: i64,
    arrival: Option<Arrival>,
}

/// Reads the source's first batch from `offset` on.
async fn batch_at(
    source: &dyn Source,
    route: &Route,
    partition: u32,
    offset: i64,
) -> Result<Option<Batch>, LinkError> {
    let wanted = [Wanted { topic: &route.source, partition, offset }];
    let fetched = only(source.fetch(&wanted, 1, FETCH_TIMEOUT).await, source.side())??;
    let read = fetched.unwrap_or_default().batches;
    let field = |at: usize| read.batches.get(at..)?.first_chunk().copied().map(i64::from_be_bytes);
    let fields = field(BASE_OFFSET_AT).zip(field(MAX_TIMESTAMP_AT));
    Ok(fields.map(|(base_offset, timestamp_ms)| Batch { base_offset, timestamp_ms, arrival: read.arrival }))
}

fn has_retention(topic: &Settings) -> bool {
    topic.get("cleanup.policy").is_none_or(|policy| policy.contains("delete"))
}

/// Whether both sides delete by size under the same limits. Such records can have any age.
fn has_same_size_limit(source: &Settings, copy: &Settings) -> bool {
    has_retention(source)
        && settings::number(source, "retention.bytes").is_some()
        && ["retention.bytes", "retention.ms"].iter().all(|key| source.get(*key) == copy.get(*key))
}

/// Returns the time before which the topic's records count as expired, or `None` if they never do.
fn expiry_limit_ms(topic: &Settings, now_ms: u64) -> Option<i64> {
    let retention_ms = settings::number(topic, "retention.ms").filter(|_| has_retention(topic))?;
    let margin_ms = CLOCK_MARGIN_MS_MAX.min(retention_ms / 10);
    i64::try_from(now_ms.saturating_sub(retention_ms - margin_ms)).ok()
}

/// Cairn's retention counts from the arrival, which is known only for a whole segment. Within that, the timestamp decides.
fn is_older(timestamp_ms: i64, arrival: Option<Arrival>, limit_ms: i64) -> bool {
    match arrival {
        Some(arrival) if arrival.last_ms < limit_ms => true,
        Some(arrival) if arrival.first_ms >= limit_ms => false,
        _ => (0..limit_ms).contains(&timestamp_ms),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn topic(policy: &str, retention_ms: &str, retention_bytes: &str) -> Settings {
        let entries = [
            ("cleanup.policy", policy),
            ("retention.ms", retention_ms),
            ("retention.bytes", retention_bytes),
        ];
        entries.into_iter().map(|(name, value)| (name.to_owned(), value.to_owned())).collect()
    }

    #[test]
    fn copy_may_run_the_same_retention_a_little_earlier() {
        assert_eq!(expiry_limit_ms(&topic("delete", "1000", "-1"), 5000), Some(4100));
        assert_eq!(expiry_limit_ms(&topic("delete", "-1", "-1"), 5000), None);
        assert_eq!(expiry_limit_ms(&topic("compact", "1000", "-1"), 5000), None);
        let limited = topic("delete", "1000", "7");
        assert!(has_same_size_limit(&limited, &limited));
        assert!(!has_same_size_limit(&limited, &topic("delete", "1", "7")));
        assert!(!has_same_size_limit(&topic("delete", "1000", "-1"), &topic("delete", "1000", "-1")));
    }

    #[test]
    fn arrival_outranks_the_timestamp() {
        let arrival = |first_ms, last_ms| Some(Arrival::new(0, first_ms, last_ms, 200));
        assert!(is_older(150, arrival(10, 20), 100) && !is_older(50, arrival(110, 120), 100));
        assert!(is_older(50, arrival(10, 120), 100) && !is_older(110, arrival(10, 120), 100));
        assert_eq!([-1, 50, 100].map(|timestamp_ms| is_older(timestamp_ms, None, 100)), [false, true, false]);
    }
}
