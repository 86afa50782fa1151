//! The balancer's settings and the rebalance in progress.

use cairn_base::ids::{ClusterId, MetadataIndex};
use serde::{Deserialize, Serialize};
use uuid::{Builder, Uuid, Version};

/// The traffic that one broker is assumed to carry unless the operator sets another value: about 1 Gbit/s.
pub(crate) const BROKER_BYTES_PER_SECOND_DEFAULT: u64 = 100 << 20;

/// The balancer's part of the cluster state.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct BalancerState {
    /// The operator's choice, if any. Read it with [`ClusterState::balances_continuously`](crate::ClusterState).
    pub continuous: Option<bool>,
    /// The operator's choice, if any. Read it with [`ClusterState::broker_bytes_per_second`](crate::ClusterState).
    pub broker_bytes_per_second: Option<u64>,
    /// The rebalance in progress.
    pub rebalance: Option<Rebalance>,
    /// Whether the last rebalance was cancelled.
    pub cancelled: bool,
}

/// A rebalance in progress. Its plan is not stored: a new controller makes its own.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Rebalance {
    /// The index of the command that started it.
    pub since: MetadataIndex,
    /// Whether continuous balancing started it, and no operator has requested it since.
    pub automatic: bool,
}

impl BalancerState {
    pub(crate) fn is_unused(&self) -> bool {
        *self == Self::default()
    }
}

/// Makes the id of a new cluster from a random UUID. The id has UUID version 8, whereas the first release used version 4.
/// A cluster forms at feature level 1, where no other field can record which release formed it.
pub fn new_cluster_id(random: Uuid) -> ClusterId {
    ClusterId(Builder::from_bytes(random.into_bytes()).with_version(Version::Custom).into_uuid())
}

/// Whether the id comes from [`new_cluster_id`].
pub(crate) fn is_new_cluster(cluster: ClusterId) -> bool {
    cluster.0.get_version() == Some(Version::Custom)
}
