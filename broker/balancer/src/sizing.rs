//! Recommends a number of brokers for a cluster's data and traffic.

use crate::{BrokerState, Cluster, Usage};

/// More brokers are recommended once the mean use of disk or throughput exceeds this.
const GROW_ABOVE_PERCENT: u128 = 70;
/// Fewer brokers are recommended only if their mean use stays within this. The gap prevents flapping.
const SHRINK_TO_PERCENT: u128 = 50;

/// Returns the number of brokers that a measured cluster should have, if each can carry `broker_bytes_per_second`. It is never
/// below the number of voters or the largest replication factor, nor below the current number while the cluster is
/// unhealthy. Draining brokers do not count. Returns `None` if no broker reported its disk.
pub fn recommended_brokers(cluster: &Cluster, voters: usize, broker_bytes_per_second: u64) -> Option<u32> {
    let total = cluster
        .partitions
        .iter()
        .map(|partition| partition.total_usage())
        .fold(Usage::default(), Usage::plus);
    let staying = || cluster.brokers.iter().filter(|broker| broker.state != BrokerState::Draining);
    let current = staying().count() as u128;
    let free: Vec<u128> = staying().filter_map(|broker| Some(broker.disk?.free_bytes.into())).collect();
    // Other programs may use the same file systems, so a broker's capacity is its logs and its free space.
    let mean_free = free.iter().sum::<u128>().checked_div(free.len() as u128)?;
    let disk_capacity = mean_free + u128::from(total.disk_bytes) / current;
    let needed = |percent: u128| {
        let brokers =
            |used: u64, capacity: u128| (u128::from(used) * 100).div_ceil(capacity.max(1) * percent);
        brokers(total.disk_bytes, disk_capacity)
            .max(brokers(total.bytes_per_second, broker_bytes_per_second.into()))
    };
    let at_most = if cluster.pause().is_some() { current } else { current.min(needed(SHRINK_TO_PERCENT)) };
    let replicas = cluster.partitions.iter().map(|partition| partition.replicas.len()).max().unwrap_or(1);
    let recommended = at_most.max(needed(GROW_ABOVE_PERCENT)).max(replicas.max(voters) as u128);
    Some(u32::try_from(recommended).unwrap_or(u32::MAX))
}
