//! Applies the commands that configure the balancer and that start and end a rebalance.

use crate::{
    ClusterState, Outcome, Rebalance, Rejection,
    model::balancer::{BROKER_BYTES_PER_SECOND_DEFAULT, is_new_cluster},
};
use cairn_base::ids::MetadataIndex;

impl ClusterState {
    /// Whether the controller starts rebalances by itself. The default is off for a cluster that the first release formed.
    pub fn balances_continuously(&self) -> bool {
        self.balancer.continuous.unwrap_or_else(|| self.cluster.is_some_and(is_new_cluster))
    }

    /// The traffic that one broker can carry, for the recommended number of brokers.
    pub fn broker_bytes_per_second(&self) -> u64 {
        self.balancer.broker_bytes_per_second.unwrap_or(BROKER_BYTES_PER_SECOND_DEFAULT)
    }

    pub(crate) fn alter_balancer(
        &mut self,
        continuous: Option<bool>,
        broker_bytes_per_second: Option<u64>,
    ) -> Result<Outcome, Rejection> {
        if broker_bytes_per_second == Some(0) {
            return Err(Rejection::Invalid(
                "a broker's throughput must be at least 1 byte per second".into(),
            ));
        }
        let balancer = &mut self.balancer;
        balancer.continuous = continuous.or(balancer.continuous);
        balancer.broker_bytes_per_second = broker_bytes_per_second.or(balancer.broker_bytes_per_second);
        if continuous == Some(false) && balancer.rebalance.is_some_and(|rebalance| rebalance.automatic) {
            return Ok(self.cancel_rebalance());
        }
        Ok(Outcome::Done)
    }

    pub(crate) fn start_rebalance(&mut self, automatic: bool) -> Result<Outcome, Rejection> {
        if automatic && !self.balances_continuously() {
            return Err(Rejection::Invalid("continuous balancing is off".into()));
        }
        let rebalance = self.balancer.rebalance.get_or_insert(Rebalance { since: self.index, automatic });
        rebalance.automatic &= automatic;
        self.balancer.cancelled = false;
        Ok(Outcome::Done)
    }

    pub(crate) fn finish_rebalance(&mut self, since: MetadataIndex) -> Outcome {
        self.balancer.rebalance.take_if(|rebalance| rebalance.since == since);
        Outcome::Done
    }

    pub(crate) fn cancel_rebalance(&mut self) -> Outcome {
        self.balancer.cancelled |= self.balancer.rebalance.take().is_some();
        Outcome::Done
    }
}

#[cfg(test)]
mod tests;
