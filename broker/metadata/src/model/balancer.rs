//! The balancer's settings and the rebalance in progress.

use crate::{Outcome, Rejection};
use cairn_base::ids::{ClusterId, MetadataIndex};
use serde::{Deserialize, Serialize};
use uuid::{Builder, Uuid, Version};

/// The traffic that one broker is assumed to carry unless the operator sets another value: about 1 Gbit/s.
const BROKER_BYTES_PER_SECOND_DEFAULT: u64 = 100 << 20;

/// The balancer's part of the cluster state. An automatic rebalance runs only while continuous balancing is on.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct BalancerState {
    /// The operator's choice, if any.
    pub continuous: Option<bool>,
    /// The operator's choice, if any.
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
    /// Whether the controller starts rebalances by itself. The default is off for a `cluster` that the first release formed.
    pub fn is_continuous(&self, cluster: Option<ClusterId>) -> bool {
        self.continuous.unwrap_or_else(|| cluster.is_some_and(is_new_cluster))
    }

    /// The traffic that one broker can carry, for the recommended number of brokers.
    pub fn broker_bytes_per_second(&self) -> u64 {
        self.broker_bytes_per_second.unwrap_or(BROKER_BYTES_PER_SECOND_DEFAULT)
    }

    pub(crate) fn alter(
        &mut self,
        continuous: Option<bool>,
        broker_bytes_per_second: Option<u64>,
    ) -> Result<Outcome, Rejection> {
        if broker_bytes_per_second == Some(0) {
            return Err(Rejection::Invalid(
                "a broker's throughput must be at least 1 byte per second".into(),
            ));
        }
        self.continuous = continuous.or(self.continuous);
        self.broker_bytes_per_second = broker_bytes_per_second.or(self.broker_bytes_per_second);
        if continuous == Some(false) && self.rebalance.is_some_and(|rebalance| rebalance.automatic) {
            return Ok(self.cancel_rebalance());
        }
        Ok(Outcome::Done)
    }

    /// Starts a rebalance at the command's `index`, unless one is in progress.
    pub(crate) fn start_rebalance(
        &mut self,
        automatic: bool,
        cluster: Option<ClusterId>,
        index: MetadataIndex,
    ) -> Result<Outcome, Rejection> {
        if automatic && !self.is_continuous(cluster) {
            return Err(Rejection::Invalid("continuous balancing is off".into()));
        }
        let rebalance = self.rebalance.get_or_insert(Rebalance { since: index, automatic });
        rebalance.automatic &= automatic;
        self.cancelled = false;
        Ok(Outcome::Done)
    }

    pub(crate) fn finish_rebalance(&mut self, since: MetadataIndex) -> Outcome {
        self.rebalance.take_if(|rebalance| rebalance.since == since);
        Outcome::Done
    }

    pub(crate) fn cancel_rebalance(&mut self) -> Outcome {
        self.cancelled |= self.rebalance.take().is_some();
        Outcome::Done
    }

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
fn is_new_cluster(cluster: ClusterId) -> bool {
    cluster.0.get_version() == Some(Version::Custom)
}
