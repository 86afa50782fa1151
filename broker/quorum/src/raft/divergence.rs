//! Detects that the quorum has forgotten entries that this broker has applied. That happens when a voter whose disk went back in
//! time forms a majority with a lagging one (decision 100). Applied entries cannot be undone, so the broker must exit. Does no I/O.

use super::codec::types::LogId;
use cairn_metadata::MetadataFailure;
use std::cmp::Ordering;

/// Two committed entries that cannot be in one log.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "the quorum has forgotten metadata that this broker has applied, probably because a voter was restored from a snapshot: \
     the quorum's entry {received} contradicts this broker's entry {own}. Restart this broker to discard that metadata. \
     If the error recurs, start it with an empty data directory"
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
}
