//! Detects that the quorum has forgotten entries that this broker has applied. That happens when a voter whose disk went back in
//! time forms a majority with a lagging one (decision 100). Applied entries cannot be undone, so the broker must exit. Does no I/O.
//!
//! Log ids reveal most cases. If the new majority has used a forgotten term again, equal ids name different entries, and only the
//! running checksums differ.

use super::codec::types::{Fingerprint, LogId};
use cairn_metadata::{Generation, MetadataFailure};
use std::cmp::Ordering;

/// Two committed entries that cannot be in one log.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "the quorum has forgotten metadata that this broker has applied, probably because a voter was restored from a snapshot: \
     the quorum's log at entry {received} contradicts this broker's at entry {own}. Restart this broker to discard that metadata. \
     If the error recurs on a majority of the voters, recover from another voter (docs/operate/lost-quorum.md). \
     If it recurs on fewer, remove the subdirectory \"metadata\" of this broker's data directory and start it again"
)]
pub(crate) struct Divergence {
    pub(crate) own: LogId,
    pub(crate) received: LogId,
}

impl Divergence {
    /// Checks that one log can hold both entries. A log has one entry at each index, and its terms never decrease.
    pub(crate) fn check(own: Option<LogId>, received: LogId) -> Result<(), Self> {
        let Some(own) = own else { return Ok(()) };
        let by_term = received.leader_id.term.cmp(&own.leader_id.term);
        if by_term == Ordering::Equal || by_term == received.index.cmp(&own.index) {
            return Ok(());
        }
        Err(Self { own, received })
    }

    /// Whether the received entry has the later term. Otherwise it is the sender that holds forgotten entries.
    pub(crate) fn is_own_outdated(&self) -> bool {
        self.received > self.own
    }
}

/// Returns the leader's entry that contradicts `other`, the state of another broker. `applied` is the leader's fingerprint at the
/// same entry, if it has one, and `log_last` is the last entry of its log.
pub(crate) fn find_contradiction(
    other: Fingerprint,
    applied: Option<Fingerprint>,
    log_last: LogId,
) -> Option<LogId> {
    if let Some(applied) = applied {
        return (applied != other).then_some(applied.last);
    }
    // A leader's log ends in its own term, and has every entry of that term.
    let is_same_term = other.last.leader_id == log_last.leader_id
        && Generation::of(other.last.index) == Generation::of(log_last.index);
    (is_same_term && other.last.index > log_last.index).then_some(log_last)
}

impl From<Divergence> for MetadataFailure {
    fn from(divergence: Divergence) -> Self {
        Self::Log(divergence.to_string())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::raft::codec::types::log_id;

    #[test]
    fn entries_diverge_if_terms_and_indexes_disagree() {
        let fits = |term, index| Divergence::check(Some(log_id(3, 20)), log_id(term, index)).is_ok();
        assert!(fits(3, 10) && fits(3, 20) && fits(3, 21) && fits(2, 19) && fits(5, 21));
        assert!(!fits(5, 10) && !fits(5, 20) && !fits(2, 20) && !fits(2, 21));
        assert_eq!(Divergence::check(None, log_id(1, 1)), Ok(()));
    }

    #[test]
    fn leader_contradicts_another_checksum_and_entries_of_its_term_that_it_lacks() {
        let at = |term, index, checksum| Fingerprint { last: log_id(term, index), checksum };
        let find = |other, applied| find_contradiction(other, applied, log_id(3, 20));
        assert_eq!(find(at(3, 10, 7), Some(at(3, 10, 8))), Some(log_id(3, 10)));
        assert_eq!(find(at(3, 21, 7), None), Some(log_id(3, 20)));
        assert_eq!(find(at(3, 10, 7), Some(at(3, 10, 7))), None);
        assert_eq!(find(at(3, 20, 7), None), None, "the leader has not applied it yet");
        assert_eq!(find(at(4, 21, 7), None), None, "the leader was deposed");
    }
}
