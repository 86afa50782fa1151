//! The inputs of a simulation other than its seed, such as planted bugs.

use crate::storage::planted::DiskPlant;
use cairn_coordinator::GroupOptions;
use cairn_metadata::ClusterState;
use cairn_replication::ReplicasOptions;
use cairn_tier::TierOptions;

/// Planted bugs, by the layer that they affect.
#[derive(Clone, Copy, Debug, Default)]
pub struct Plants {
    /// Between the brokers and their disks.
    pub disk: Option<DiskPlant>,
    /// In the brokers' partitions or storage.
    pub replicas: Option<fn(&mut ReplicasOptions)>,
    /// In the brokers' use of their clocks.
    pub clock: Option<ClockPlant>,
    /// In the coordinators.
    pub coordinators: Option<fn(&mut GroupOptions)>,
    /// In the service layer.
    pub service: cairn_service::Planted,
    /// In tiered storage.
    pub tier: Option<fn(&mut TierOptions)>,
    /// In the application of commands.
    pub metadata: Option<fn(&mut ClusterState)>,
    /// In the controller: it fences brokers unless a majority reports that it cannot connect back.
    pub fences_without_majority: bool,
    /// In the timeouts: an observer waits three election timeouts for its voter, and gets no more time than a voter to connect.
    pub has_unrelated_timeouts: bool,
    /// In the conditional writers, which stand for the listener: they identify a stored write without the request's digest.
    pub ignores_append_digests: bool,
}

/// A use of the machine's clock in place of the cluster's time.
#[derive(Clone, Copy, Debug)]
pub enum ClockPlant {
    /// For ages.
    DeletesByOwnClock,
    /// For append times.
    StampsByOwnClock,
}

/// Which faults a simulation injects.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum FaultProfile {
    /// All kinds of faults.
    #[default]
    Everything,
    /// Repeated disk and power failures, while records are deleted continuously.
    Disks,
    /// Frequent bit flips, also in compacted segments and aimed at base offsets, while brokers stop or are cut off.
    Corruption,
}

/// How a seed is run.
#[derive(Clone, Copy, Debug, Default)]
pub struct Scenario {
    /// Whether a failure shows the whole trace, instead of only its last lines.
    pub full_trace: bool,
    /// If set, the run starts with an automatic rebuild and this sequel.
    pub after_rebuild: Option<super::AfterRebuild>,
    /// Whether each broker has three data directories. The only faults are then crashes, after which directories are
    /// missing, outdated or replaced.
    pub several_directories: bool,
    /// Whether conditional writers race on each partition, beside the plain producers. With `stale_resolvers` they write alone.
    pub conditional: bool,
    /// Whether one machine's disk also goes back to earlier moments.
    pub disk_rollback: bool,
    /// Which faults to inject.
    pub faults: FaultProfile,
    /// Whether the only fault is that disks fill up and stay full. Requires `transactions`.
    pub full_disks: bool,
    /// A single fault that replaces the random ones. The cluster must make progress while it lasts.
    pub lasting_fault: Option<super::LastingFault>,
    /// Whether the only topic is linked, and is promoted during the run. Combines only with `tiering` and `unclean_election`.
    pub link: bool,
    /// Whether most brokers have no vote.
    pub observers: bool,
    /// Whether every topic is compacted, instead of one in five.
    pub only_compacted: bool,
    /// Whether copies of a broker run with the same store, and the cluster is finally replaced and returns. Requires `tiering`.
    pub copies: bool,
    /// Whether the clients are transactional group members, instead of plain producers and consumers.
    pub transactions: bool,
    /// Whether the clients are the producers and workers of a share group instead. Requires `transactions`. It combines
    /// with `tiering` only in [`QueueFault::StoreOutage`](super::QueueFault::StoreOutage).
    pub queues: bool,
    /// A single fault that replaces the random ones, with its own workers. Requires `queues`.
    pub queue_fault: Option<super::QueueFault>,
    /// Whether users also create new queues, on a topic that grows. Requires `queues`.
    pub queue_starts: bool,
    /// Whether one machine is slow while another fails, and the controller demotes slow brokers. Combines with no other option.
    pub slow_machine: bool,
    /// Whether leaders check every open transaction with every broker, including replaced coordinators. The only fault
    /// is then the long isolation of a broker, which never notices that it is cut off.
    pub stale_resolvers: bool,
    /// Whether the only fault is that a queue's leader applies no metadata for seconds, while the operator moves its leadership
    /// and resets the queue. Requires `queues`.
    pub stalled_metadata: bool,
    /// Whether topics use a faulty object store. Does not combine with `lasting_fault`.
    pub tiering: bool,
    /// Whether followers' disks often fill, so that they free segments, and the operator then turns tiering off and on
    /// again. Requires `tiering`.
    pub tiering_switches: bool,
    /// Whether the store also loses and corrupts objects, and disappears for a time. Requires `tiering`.
    pub lossy_store: bool,
    /// Whether the run starts with elections that lose committed records. Requires `tiering` or `link`. With
    /// `after_rebuild`, they follow a quorum recovery from the only broker that is left.
    pub unclean_election: bool,
    /// Whether one broker's clock is often wrong, while records expire within seconds. Combines only with `tiering`.
    pub wrong_clock: bool,
    /// Whether producers also send wrong timestamps, and replicas often move to other brokers. Requires `wrong_clock`.
    pub wrong_timestamps: bool,
    /// The planted bugs.
    pub plants: Plants,
}

impl Scenario {
    /// Whether the faults follow a plan instead of chance.
    pub(super) fn is_scripted(&self) -> bool {
        self.after_rebuild.is_some()
            || self.lasting_fault.is_some()
            || self.queue_fault.is_some()
            || self.full_disks
            || self.slow_machine
            || self.unclean_election
    }
}
