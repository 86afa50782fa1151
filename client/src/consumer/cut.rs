//! Recovery from log truncation below the consumer's position. Records that the consumer has read are gone, and others
//! may have taken their offsets. Unless the policy is to fail, the consumer resumes where the log diverges from what it
//! read.

use super::{Shared, position::Epochs};
use crate::{OffsetAt, OutOfRange, admin::leader_offsets, clock};
use std::sync::Arc;

/// A consumer position that no longer exists in the log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Cut {
    pub(super) index: usize,
    pub(super) topic: Arc<str>,
    pub(super) partition: u32,
    /// The offset that the consumer was about to read.
    pub(super) offset: i64,
    /// The leader epochs of the records read before `offset`.
    pub(super) epochs: Epochs,
}

/// Gets the divergence point from the leader and resumes there.
pub(super) async fn go_on(shared: Arc<Shared>, cut: Cut, policy: OutOfRange) {
    let stop = shared.stop.clone();
    let found = tokio::select! {
        () = stop.cancelled() => return,
        found = find(&shared, &cut, policy) => found,
    };
    if let Some((offset, _)) = found {
        let Cut { topic, partition, offset: read_to, .. } = &cut;
        tracing::warn!(%topic, partition, read_to, offset, "log truncated: resuming where it diverges");
    }
    shared.state.lock().parted(&cut, found, clock::now());
    shared.notify_all();
}

/// Returns the offset to resume at and the epochs that remain valid before it, or `None` if the lookup failed.
async fn find(shared: &Shared, cut: &Cut, policy: OutOfRange) -> Option<(i64, Epochs)> {
    let otherwise = match policy {
        OutOfRange::Latest => OffsetAt::Latest,
        OutOfRange::Earliest | OutOfRange::Error => OffsetAt::Earliest,
    };
    let queries = [(cut.partition, OffsetAt::EpochEnd(cut.epochs.last())), (cut.partition, otherwise)];
    let answers = leader_offsets(&shared.core, &cut.topic, &queries).await.ok()?;
    let mut answers = answers.into_iter();
    let (kept, otherwise) = (answers.next()?, answers.next()?.offset?);
    let parts_at = parting(cut, kept.leader_epoch?, kept.offset?);
    // The log may diverge in an even earlier epoch. The next subscription detects that.
    Some(parts_at.map_or((otherwise, Epochs::default()), |offset| (offset, cut.epochs.before(offset))))
}

/// Returns the divergence point, given that the leader's records of `epoch` end at `end`. The log has none of the
/// consumed records from `end` on, and none of those from later epochs. Returns `None` if the divergence point is
/// unknown.
fn parting(cut: &Cut, epoch: i32, end: i64) -> Option<i64> {
    match cut.epochs.first_behind(epoch) {
        Some(first) => Some(first.min(end)),
        None => (end < cut.offset).then_some(end),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::consumer::position::Position;

    #[test]
    fn divergence_point_is_first_consumed_record_missing_from_log() {
        let mut epochs = Epochs::default();
        [(30, 4), (50, 6), (60, 7)].into_iter().for_each(|(base, epoch)| epochs.reads(base, epoch));
        let cut = Cut { index: 0, topic: "t".into(), partition: 0, offset: 80, epochs };
        assert_eq!(parting(&cut, 7, 70), Some(70), "the last epoch was truncated");
        assert_eq!(parting(&cut, 6, 55), Some(55), "an earlier epoch that ended sooner");
        assert_eq!(parting(&cut, 4, 75), Some(50), "an earlier epoch that another leader extended");
        assert_eq!(parting(&cut, 3, 90), Some(30), "no consumed record remains");

        let epochs = Epochs::behind(Position { offset: 80, last_epoch: 7 });
        let cut = Cut { epochs, ..cut };
        assert_eq!(parting(&cut, 7, 70), Some(70));
        assert_eq!(parting(&cut, 4, 75), Some(75), "only the committed epoch is known");
        assert_eq!(parting(&cut, 4, 90), None);
    }
}
