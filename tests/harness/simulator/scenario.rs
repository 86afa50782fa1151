//! What a world is made of besides its seed: nothing, but for bugs on purpose.

use crate::storage::planted::DiskPlant;
use cairn_broker::{metadata::ClusterState, replication::ReplicasOptions};

/// Bugs on purpose, each put in place where its kind lives.
#[derive(Clone, Copy, Debug, Default)]
pub struct Plants {
    /// Between the brokers and their disks.
    pub disk: Option<DiskPlant>,
    /// In the brokers' partitions or storage.
    pub replicas: Option<fn(&mut ReplicasOptions)>,
    /// In the application of commands.
    pub metadata: Option<fn(&mut ClusterState)>,
}

/// What breaks in a world.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Storm {
    /// Anything.
    #[default]
    Everything,
    /// Disks and their power, again and again, while records are deleted all the time.
    Disks,
}

/// How a seed is run.
#[derive(Clone, Copy, Debug, Default)]
pub struct Scenario {
    /// A failure shows the whole trace, not only its last lines.
    pub whole_trace: bool,
    /// What breaks.
    pub storm: Storm,
    /// Every topic is compacted, not one in five.
    pub only_compacted: bool,
    /// What is wrong on purpose.
    pub plants: Plants,
}
