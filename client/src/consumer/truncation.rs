//! Recovery from log truncation below the consumer's position. Records that the consumer has read are gone, and others
//! may have taken their offsets. Unless the policy is to fail, the consumer resumes where the log diverges from what it
//! read.

use super::{Shared, position::EpochHistory};
use crate::{OffsetAt, OutOfRange, admin::leader_offsets, clock};
use std::sync::Arc;

/// A consumer position that no longer exists in the log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Truncation {
    pub(super) index: usize,
    pub(super) topic: Arc<str>,
    pub(super) partition: u32,
    /// The offset that the consumer was about to read.
    pub(super) offset: i64,
    /// The leader epochs of the records read before `offset`.
    pub(super) epochs: EpochHistory,
}

/// Gets the divergence point from the leader and resumes there.
pub(super) async fn recover(shared: Arc<Shared>, truncation: Truncation, policy: OutOfRange) {
    let stop = shared.stop.clone();
    let found = tokio::select! {
        () = stop.cancelled() => return,
        found = find_resume_offset(&shared, &truncation, policy) => found,
    };
    if let Some((offset, _)) = found {
        let Truncation { topic, partition, offset: read_to, .. } = &truncation;
        tracing::warn!(%topic, partition, read_to, offset, "log truncated: resuming where it diverges");
    }
    shared.state.lock().resolve_divergence(&truncation, found, clock::now());
    shared.notify_all();
}

/// Returns the offset to resume at and the epochs that remain valid before it, or `None` if the lookup failed.
async fn find_resume_offset(
    shared: &Shared,
    truncation: &Truncation,
    policy: OutOfRange,
) -> Option<(i64, EpochHistory)> {
    let fallback = match policy {
        OutOfRange::Latest => OffsetAt::Latest,
        OutOfRange::Earliest | OutOfRange::Error => OffsetAt::Earliest,
    };
    let queries = [
        (truncation.partition, OffsetAt::EpochEnd(truncation.epochs.last())),
        (truncation.partition, fallback),
    ];
    let results = leader_offsets(&shared.core, &truncation.topic, &queries).await.ok()?;
    let mut results = results.into_iter();
    let epoch_end = results.next()?;
    let fallback = results.next()?.offset?;
    let diverges_at = divergence(truncation, epoch_end.leader_epoch?, epoch_end.offset?);
    // The log may diverge in an even earlier epoch. The next subscription detects that.
    Some(
        diverges_at
            .map_or((fallback, EpochHistory::default()), |offset| (offset, truncation.epochs.before(offset))),
    )
}

/// Returns the divergence point, given that the leader's records of `epoch` end at `end`. The log has none of the
/// consumed records from `end` on, and none of those from later epochs. Returns `None` if the divergence point is
/// unknown.
fn divergence(truncation: &Truncation, epoch: i32, end: i64) -> Option<i64> {
    match truncation.epochs.first_offset_after(epoch) {
        Some(first) => Some(first.min(end)),
        None => (end < truncation.offset).then_some(end),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::consumer::position::Position;

    #[test]
    fn divergence_point_is_first_consumed_record_missing_from_log() {
        let mut epochs = EpochHistory::default();
        [(30, 4), (50, 6), (60, 7)].into_iter().for_each(|(base, epoch)| epochs.record_batch(base, epoch));
        let truncation = Truncation { index: 0, topic: "t".into(), partition: 0, offset: 80, epochs };
        assert_eq!(divergence(&truncation, 7, 70), Some(70), "the last epoch was truncated");
        assert_eq!(divergence(&truncation, 6, 55), Some(55), "an earlier epoch that ended sooner");
        assert_eq!(divergence(&truncation, 4, 75), Some(50), "an earlier epoch that another leader extended");
        assert_eq!(divergence(&truncation, 3, 90), Some(30), "no consumed record remains");

        let epochs = EpochHistory::from_position(Position { offset: 80, last_epoch: 7 });
        let truncation = Truncation { epochs, ..truncation };
        assert_eq!(divergence(&truncation, 7, 70), Some(70));
        assert_eq!(divergence(&truncation, 4, 75), Some(75), "only the committed epoch is known");
        assert_eq!(divergence(&truncation, 4, 90), None);
    }
}
