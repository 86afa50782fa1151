//! Planted bugs, which show that the simulator detects them. Without the feature `planted-bugs`, [`Planted`] is empty and
//! every check is constant `false`.

/// A deliberate bug. Only a build with the feature `planted-bugs` can enable one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CoordinatorBug {
    /// The transaction coordinator sends markers before its decision is durable.
    MarkerBeforeDecision,
    /// The transaction coordinator has a leader abort a transaction without proving that it is still the coordinator.
    AbortWithoutProof,
    /// The transaction coordinator acknowledges a repeated request without proving that it is still the coordinator.
    RepeatWithoutProof,
    /// A repeated request to end a transaction returns the current identity, even to a fenced producer.
    FencedToldEpoch,
    /// The group coordinator responds from memory without proving that it is still the coordinator.
    GroupWithoutProof,
    /// Transactional offsets take effect in the order of their markers instead of their records.
    OffsetsInMarkerOrder,
    /// A fetch of stable offsets ignores transactional offsets whose write is in flight.
    StableIgnoresInFlight,
    /// A KIP-848 member confirms its assignment by sending the new epoch.
    EchoConfirms,
    /// A member's confirmation is not written.
    ConfirmationNotPersisted,
    /// The members of a converted classic group own no partitions.
    MigrationForgetsHoldings,
    /// A share group's accept is confirmed before it is durable.
    AcceptBeforeDurable,
    /// A share group's durable start offset passes delayed records.
    StartPassesDelayed,
    /// A record is stored as archived before its dead letter is durable.
    ArchiveBeforeDeadLetter,
    /// The deadline of a record's previous lock ends its new lock.
    OldTimerReleasesLock,
    /// The coordinator accepts a share group's state from a leader whose token is void.
    StaleTokenAccepted,
    /// A share group redelivers failed records together, however often they have failed.
    RedeliveriesNotNarrowed,
    /// A share group locks the offsets that compaction has removed from inside a batch.
    RemovedOffsetsLocked,
    /// Every member of a share group gets all partitions.
    AllPartitionsAssigned,
}

/// The planted bug that a coordinator has enabled, if any.
#[derive(Clone, Copy, Debug, Default)]
pub struct Planted {
    #[cfg(feature = "planted-bugs")]
    bug: Option<CoordinatorBug>,
}

#[cfg(feature = "planted-bugs")]
impl Planted {
    /// Enables a bug.
    pub fn new(bug: Option<CoordinatorBug>) -> Self {
        Self { bug }
    }

    pub(crate) fn is(self, bug: CoordinatorBug) -> bool {
        self.bug == Some(bug)
    }
}

#[cfg(not(feature = "planted-bugs"))]
impl Planted {
    pub(crate) const fn is(self, _bug: CoordinatorBug) -> bool {
        false
    }
}
