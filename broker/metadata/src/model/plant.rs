//! Planted bugs, which exist only with the feature `planted-bugs`.

/// Deliberate bugs that prove the checkers detect them. Never in a release build.
#[cfg(feature = "planted-bugs")]
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MetadataPlant {
    /// The ELR is not cleared when the ISR reaches its minimum again.
    EligibleKept,
    /// A restarted ELR member is elected without a comparison of the logs.
    RestartedReplicaTrusted,
    /// After a quorum recovery, the election does not wait for all intact brokers.
    RecoveryElectsEarly,
    /// A reassignment drops the old replicas before the new ones are in sync.
    MoveCompletesEarly,
    /// A rebuild drops a dead broker's replica without replacing it.
    RebuildAddsNoReplica,
    /// A replica joins the ISR regardless of the broker epoch in which it caught up.
    BrokerEpochUnchecked,
    /// The controller does not replace a leader that its followers cannot connect to.
    UnreachableLeaderKept,
    /// A preferred leader is elected although its followers cannot connect to it.
    UnreachableLeaderPreferred,
    /// The feature level rises without a report from a fenced broker.
    FencedNotCounted,
    /// Commands get the newest format, whatever the cluster's level.
    NewestFormatStamped,
    /// A topic setting is accepted below its feature level.
    SettingNotGated,
    /// The store may write a level's formats before `cairn.meta` records that level.
    DirectoryMarkedLate,
    /// A tier pointer moves although the proposer no longer leads in that epoch.
    TierEpochUnchecked,
    /// Followers stay electable when tiering is turned off, wherever their logs start.
    StartsNotCompared,
    /// A demoted broker leaves an ISR that then falls below its minimum.
    StandbyBelowMinIsr,
}

/// Whether `$holder.plant` enables this variant of `MetadataPlant`. Constant `false` without the feature
/// `planted-bugs`, where neither the field nor the enum exists.
#[cfg(feature = "planted-bugs")]
macro_rules! is_planted {
    ($holder:expr, $bug:ident) => {
        $holder.plant == Some($crate::MetadataPlant::$bug)
    };
}

#[cfg(not(feature = "planted-bugs"))]
macro_rules! is_planted {
    ($holder:expr, $bug:ident) => {{
        let _ = $holder;
        false
    }};
}

pub(crate) use is_planted;
