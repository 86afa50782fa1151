//! Finds where a partition's copy continues, and stops its topic if the source no longer has what was copied.

use crate::{
    context::Context,
    error::{LinkError, OnSide as _},
    route::{self, Route, is_recreated, recreation, source_deleted, stopped},
    source::{Bound, EpochEnd, Source, Wanted, bound_of, describe_one, fetch_one},
    status::now_ms,
    verify,
};
use cairn_link_state::{Change, Entry, Epoch, Stop, StopCause, Verified};
use cairn_proto::record::BatchHeader;

/// A partition whose copy is a prefix of its source.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Located {
    /// The end of the copy.
    pub(crate) end: i64,
    /// The source's log start.
    pub(crate) source_start: i64,
    /// The result holds for fetches from the source's leader of this epoch.
    pub(crate) leader_epoch: i32,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Comparison {
    Continues,
    /// The source lacks the copy's records from this offset on, if not from an earlier one.
    Diverges(i64),
    /// The leader does not know the epoch. It also forgets one whose batches were all compacted.
    Unknown,
}

/// Returns the source's leader epoch of the last record before `end`.
fn last_epoch(epochs: &[Epoch], end: i64) -> Option<i32> {
    epochs.iter().filter(|known| known.start < end).map(|known| known.epoch).max()
}

/// Compares a copy that ends at `end`, in the source's epoch `last`, with the leader's end of that epoch.
fn compare(end: i64, last: i32, found: Option<EpochEnd>) -> Comparison {
    match found {
        Some(found) if found.end < end => Comparison::Diverges(found.end),
        Some(found) if found.epoch == last => Comparison::Continues,
        _ => Comparison::Unknown,
    }
}

pub(crate) async fn locate(
    context: &Context,
    source: &dyn Source,
    route: &Route,
    partition: u32,
) -> Result<Located, LinkError> {
    let name = route.name();
    let end = bound_of(&context.target, name, partition, Bound::End).await?;
    // Every copier stores an epoch before it imports, so this state covers `end`.
    context.store.refresh().await?;
    if let Some(stop) = context.store.with(|state| state.stop(route.id()).cloned()) {
        return Err(stopped(name, stop));
    }
    if !context.store.with(|state| state.follows_source(route.id())) {
        return Err(route::promoted(name));
    }
    let verified = context.store.with(|state| state.verified(route.id(), partition));
    if verified.offset > end {
        // The target has lost verified records, and their next import needs a comparison of its own.
        let lowered = Entry::Verified(Verified { offset: end, ..verified });
        context.store.write(vec![Change::set(route.id(), lowered)]).await?;
    }
    // This comes first, so that a later change of the leader repeats the check.
    let leader_epoch = source.leader_epoch(name, partition).await?;
    let source_start = bound_of(source, name, partition, Bound::Start).await?;
    let located = Located { end, source_start, leader_epoch };
    if source_start >= end {
        return Ok(located);
    }
    let Some(offset) = Box::pin(divergence(context, source, route, partition, located)).await? else {
        return Ok(located);
    };
    if Box::pin(recover_epoch(context, source, route, partition, end)).await? {
        return Ok(located);
    }
    // The lookups name the topic without its id.
    let current = describe_one(source, name).await?.ok_or_else(|| source_deleted(name))?;
    let reason =
        format!("the source was truncated: {name}/{partition} has lost offset {offset}, which was copied");
    let stop = match is_recreated(&route.binding, &current) {
        true => recreation(),
        false => Stop { cause: StopCause::SourceTruncated, reason, time_ms: now_ms() },
    };
    Err(Box::pin(route::stop(context, route, stop)).await?)
}

/// A restore can bring back a state that is older than the copy, and so lacks the copy's last epochs. This stores the source's
/// epoch at `end` if the records after the last stored epoch are equal. Returns whether it did.
async fn recover_epoch(
    context: &Context,
    source: &dyn Source,
    route: &Route,
    partition: u32,
    end: i64,
) -> Result<bool, LinkError> {
    let name = route.name();
    let lineage =
        Box::pin(context.target.client.admin().lineage(Some(name))).await.on(context.target.side)?;
    // The first import after the restore stores its epoch.
    if lineage.is_none_or(|lineage| lineage.restored_end(partition) < end) {
        return Ok(false);
    }
    let epochs = context.store.with(|state| state.epochs(route.id(), partition));
    let Some(last) = epochs.into_iter().rfind(|known| known.start < end) else { return Ok(false) };
    if bound_of(source, name, partition, Bound::Stable).await? < end {
        return Ok(false);
    }
    let fetched = fetch_one(source, Wanted { topic: &route.source, partition, offset: end - 1 }, 1).await?;
    let Ok(header) = BatchHeader::parse(&fetched.batches.batches) else {
        return Err(LinkError::unavailable(source.side(), format!("{name}/{partition} returned no batch")));
    };
    let found = source.epoch_end(name, partition, last.epoch).await?;
    let from = found.filter(|found| found.epoch == last.epoch).map_or(last.start, |found| found.end);
    if header.leader_epoch <= last.epoch
        || !Box::pin(verify::is_equal_from(context, source, route, partition, from)).await?
    {
        return Ok(false);
    }
    let epoch = Epoch { partition, epoch: header.leader_epoch, start: header.base_offset.min(end - 1) };
    context.store.write(vec![Change::set(route.id(), Entry::Epoch(epoch))]).await.map(|()| true)
}

/// Returns a copied offset that the source has lost, if there is one.
async fn divergence(
    context: &Context,
    source: &dyn Source,
    route: &Route,
    partition: u32,
    located: Located,
) -> Result<Option<i64>, LinkError> {
    let Located { end, leader_epoch, .. } = located;
    let name = route.name();
    let last = last_epoch(&context.store.with(|state| state.epochs(route.id(), partition)), end);
    if let Some(last) = last.filter(|last| (0..*last).contains(&leader_epoch)) {
        let reason =
            format!("the leader of {name}/{partition} has epoch {leader_epoch}, but epoch {last} was copied");
        return Err(LinkError::unavailable(source.side(), reason));
    }
    if let Some(last) = last {
        match compare(end, last, source.epoch_end(name, partition, last).await?) {
            Comparison::Continues => return Ok(None),
            Comparison::Diverges(offset) => return Ok(Some(offset)),
            Comparison::Unknown => {}
        }
    }
    let source_end = bound_of(source, name, partition, Bound::End).await?;
    if source_end < end {
        return Ok(Some(source_end));
    }
    // The source's batch at the last copied offset decides.
    let fetched = fetch_one(source, Wanted { topic: &route.source, partition, offset: end - 1 }, 1).await?;
    let Ok(header) = BatchHeader::parse(&fetched.batches.batches) else {
        // The copy had only stable records.
        if fetched.stable < end && last.is_some() {
            return Ok(Some(end - 1));
        }
        return Err(LinkError::unavailable(source.side(), format!("{name}/{partition} returned no batch")));
    };
    let has_offset = header.base_offset < end;
    match last {
        Some(last) if header.leader_epoch < last || (has_offset && header.leader_epoch > last) => {
            Ok(Some(end - 1))
        }
        // The copy continues records that it did not import, as after a revert. Later checks use this epoch.
        None if has_offset && header.leader_epoch >= 0 => {
            let epoch = Epoch { partition, epoch: header.leader_epoch, start: header.base_offset };
            context.store.write(vec![Change::set(route.id(), Entry::Epoch(epoch))]).await.map(|()| None)
        }
        _ => Ok(None),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn epoch_that_starts_at_the_end_was_not_copied() {
        let epochs = [(4, 30), (6, 50), (8, 80)].map(|(epoch, start)| Epoch { partition: 0, epoch, start });
        assert_eq!([30, 50, 80, 81].map(|end| last_epoch(&epochs, end)), [None, Some(4), Some(6), Some(8)]);
    }

    #[test]
    fn source_diverges_if_the_last_copied_epoch_ends_before_the_copy() {
        let compared = |epoch, end| compare(80, 6, Some(EpochEnd { epoch, end }));
        assert_eq!([compared(6, 80), compared(6, 99)], [Comparison::Continues; 2]);
        assert_eq!([compared(6, 70), compared(4, 50)], [Comparison::Diverges(70), Comparison::Diverges(50)]);
        assert_eq!([compared(4, 99), compare(80, 6, None)], [Comparison::Unknown; 2]);
    }
}
