//! Planted bugs, which show that the simulator detects them. Without the feature `planted-bugs`, [`Planted`] is empty and
//! every check is constant `false`.

/// A deliberate bug. Only a build with the feature `planted-bugs` can enable one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ServiceBug {
    /// `Partitions` returns the latest offset without proving that the broker still leads.
    LookupWithoutProof,
    /// `Partitions` ignores the expected offset of a conditional append.
    ConditionIgnored,
    /// `Queues` lowers a stored end to that of its log without proving that the broker still leads.
    ClampWithoutProof,
    /// `Queues` counts all dead letters as written when only some fit into the batch.
    AllLettersCounted,
    /// `Queues` chooses a start by the settings in the image that the broker happens to have.
    StartByStaleSettings,
    /// `Queues` confirms a join before the start is stored, and leaves the start to the first fetch.
    JoinBeforeStart,
    /// `Queues` applies the setting for a new topic to a partition that was added later.
    AddedPartitionStartsAtEnd,
    /// `Queues` searches for a start by time before every open, although the state is stored.
    StartSearchedOnEveryOpen,
    /// `Queues` delivers no local record while a redelivery waits for the remote store.
    TieredRedeliveryNotPostponed,
    /// A Kafka member's share session serves only the connection that opened it.
    SessionBoundToConnection,
    /// A broker never routes its calls around a link that is down.
    NoRelay,
    /// `Transactions` commits a group's offsets at once, outside the transaction.
    OffsetsOutsideTransaction,
    /// `Transactions` counts a marker as written when its call has failed.
    FailedMarkerCounted,
    /// `Groups` returns offsets without proving that the broker still coordinates the group.
    OffsetsWithoutProof,
    /// `Groups` does not report the offsets that an open transaction may change.
    UnstableOffsetsOmitted,
    /// A broker does not fence itself while its reconciler is blocked.
    BlockedReconcilerIgnored,
}

/// The planted bug that a broker has enabled, if any.
#[derive(Clone, Copy, Debug, Default)]
pub struct Planted {
    #[cfg(feature = "planted-bugs")]
    bug: Option<ServiceBug>,
}

#[cfg(feature = "planted-bugs")]
impl Planted {
    /// Enables a bug.
    pub fn new(bug: ServiceBug) -> Self {
        Self { bug: Some(bug) }
    }

    pub(crate) fn is(self, bug: ServiceBug) -> bool {
        self.bug == Some(bug)
    }
}

#[cfg(not(feature = "planted-bugs"))]
impl Planted {
    pub(crate) const fn is(self, _bug: ServiceBug) -> bool {
        false
    }
}
