//! Compares a replica's log with its partition's committed pointer. Does no I/O.
//!
//! The tiered prefix is final. Consumers may read it at any time, so no leader may put other records at its offsets.

use cairn_base::ids::{LeaderEpoch, Offset};
use cairn_metadata::{TierKind, TierPointer};

/// Where a new leader must continue, because its log does not continue the pointer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Reset {
    pub(crate) start: Offset,
    /// Whether the remote store has the producer state at `start`.
    pub(crate) has_snapshot: bool,
}

/// What is known about a new leader's log.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ElectedLog {
    pub(crate) end: Offset,
    /// The leader epoch of its record before the pointer's end, if it has that offset.
    pub(crate) epoch: Option<LeaderEpoch>,
    /// Whether the partition has a loss event. Without one, committed records cannot differ.
    pub(crate) has_loss: bool,
    /// Whether it is still to be loaded from a backup.
    pub(crate) is_restoring: bool,
}

/// Whether a log with `epoch` before the pointer's end has other records there than the store.
pub(crate) fn diverges(pointer: &TierPointer, epoch: Option<LeaderEpoch>) -> bool {
    !pointer.is_empty() && pointer.last_epoch.zip(epoch).is_some_and(|(remote, local)| remote != local)
}

/// Returns the reset that a log needs before it may lead. A compacted log is never reset to the end of its backup, which
/// consumers cannot read.
pub(crate) fn required_reset(pointer: &TierPointer, log: ElectedLog) -> Option<Reset> {
    match pointer.kind {
        TierKind::Tier => (log.end < pointer.end || (log.has_loss && diverges(pointer, log.epoch)))
            .then_some(Reset { start: pointer.end, has_snapshot: !pointer.is_empty() }),
        TierKind::Backup => (log.is_restoring && log.end < pointer.start)
            .then_some(Reset { start: pointer.start, has_snapshot: false }),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const POINTER: TierPointer = TierPointer {
        kind: TierKind::Tier,
        manifest: None,
        start: Offset(10),
        end: Offset(20),
        last_epoch: Some(LeaderEpoch(3)),
        bytes: 1,
        oldest_timestamp_ms: None,
        newest_timestamp_ms: None,
    };

    fn log(end: i64, epoch: Option<i32>) -> ElectedLog {
        ElectedLog { end: Offset(end), epoch: epoch.map(LeaderEpoch), has_loss: true, is_restoring: false }
    }

    #[test]
    fn short_or_diverged_log_is_reset_to_the_end_of_a_tier() {
        let reset = Some(Reset { start: Offset(20), has_snapshot: true });
        assert_eq!(required_reset(&POINTER, log(19, None)), reset);
        assert_eq!(required_reset(&POINTER, log(25, Some(2))), reset);
        assert_eq!(required_reset(&POINTER, log(20, Some(3))), None);
        assert_eq!(required_reset(&POINTER, log(25, None)), None, "the log starts at the pointer's end");
        assert_eq!(required_reset(&POINTER, ElectedLog { has_loss: false, ..log(25, Some(2)) }), None);
    }

    #[test]
    fn empty_tier_needs_no_snapshot_and_contradicts_no_log() {
        let empty = POINTER.starting_at(Offset(20));
        assert_eq!(
            required_reset(&empty, log(5, None)),
            Some(Reset { start: Offset(20), has_snapshot: false })
        );
        assert_eq!(required_reset(&empty, log(25, Some(2))), None);
    }

    #[test]
    fn compacted_log_is_reset_only_to_the_start_of_a_restore() {
        let backup = TierPointer { kind: TierKind::Backup, ..POINTER };
        let restoring = |end| required_reset(&backup, ElectedLog { is_restoring: true, ..log(end, None) });
        assert_eq!(required_reset(&backup, log(5, None)), None);
        assert_eq!(required_reset(&backup, log(25, Some(2))), None);
        assert_eq!(restoring(0), Some(Reset { start: Offset(10), has_snapshot: false }));
        assert_eq!(restoring(15), None);
    }
}
