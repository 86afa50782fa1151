//! Distinguishes a wrong advertised address from a broker that restarts. Producers and consumers retry in both cases.

use super::Admin;
use crate::{
    AdminError, clock,
    connection::{cluster_client, describe, never_connected},
    socket::ADVERTISED_ADVICE,
};
use cairn_proto::{identity::is_misrouted, v1::StatusRequest};
use futures_util::future::join_all;
use std::{collections::BTreeSet, time::Duration};

/// With the brokers' default timeouts, this is twice as long as electing a controller and fencing a dead broker take.
const FENCING_TIME_MAX: Duration = Duration::from_secs(8);
const PROBE_INTERVAL: Duration = Duration::from_millis(250);

impl Admin {
    /// Checks that this client can connect to the leader of a partition, or of each partition of the topic.
    ///
    /// Producers and consumers retry an unreachable leader, and only log the reason. Call this first to fail early on a wrong
    /// `advertise-grpc`. A leader that is down or restarts passes the check, as does an unknown topic.
    ///
    /// # Errors
    /// [`AdminError::Unreachable`] if no connection to a leader succeeds for 8 s while the cluster reports it as running.
    pub async fn check_leader_addresses(
        &self,
        topic: &str,
        partition: Option<u32>,
    ) -> Result<(), AdminError> {
        let core = &self.handle.core;
        let Ok(route) = core.route(topic).await else { return Ok(()) };
        if core.routing.table().broker_count() == 1 {
            return Ok(());
        }
        let partitions = partition.map_or(0..route.partition_count(), |only| only..only.saturating_add(1));
        let mut suspects: BTreeSet<u32> =
            partitions.filter_map(|index| route.partition(index)?.leader).collect();
        let deadline = clock::after(FENCING_TIME_MAX);
        loop {
            let probes = suspects
                .iter()
                .map(|&leader| async move { Some((leader, self.connect_failure(leader).await?)) });
            let mut failures: Vec<(u32, String)> = join_all(probes).await.into_iter().flatten().collect();
            if !failures.is_empty() {
                let running = self.running_brokers().await.unwrap_or_default();
                failures.retain(|(leader, _)| running.contains(leader));
            }
            let Some((leader, reason)) = failures.first() else { return Ok(()) };
            if clock::now() >= deadline {
                let reason = reason.trim_end_matches(ADVERTISED_ADVICE);
                return Err(AdminError::Unreachable(format!(
                    "broker {leader} is running, but its advertised address cannot be reached from here: {reason}. \
                     Set its advertise-grpc (CAIRN_ADVERTISE_GRPC) to an address that leads clients to it"
                )));
            }
            suspects = failures.into_iter().map(|(leader, _)| leader).collect();
            tokio::time::sleep(PROBE_INTERVAL).await;
        }
    }

    /// Returns the reason if the broker's address accepts no connection, or leads to another broker.
    async fn connect_failure(&self, broker: u32) -> Option<String> {
        let core = &self.handle.core;
        let address = core.routing.table().address(broker).cloned()?;
        let mut client = cluster_client(core.connections.channel_to(broker, &address).ok()?);
        let response = Box::pin(client.status(StatusRequest {}));
        let status = tokio::time::timeout(core.options.request_timeout, response).await.ok()?.err()?;
        (never_connected(&status) || is_misrouted(&status)).then(|| describe(&address, &status))
    }
}
