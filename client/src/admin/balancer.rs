//! Configures the balancer, plans and starts rebalances, and removes decommissioned brokers.

use super::{Admin, call_error, check_code};
use crate::{AdminError, BrokerChannel, response::Answer};
use cairn_proto::v1::{self, balancer_client::BalancerClient};
use tonic::{Response, Status};

/// The balancer's settings and progress.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct BalancerStatus {
    /// The metadata index of the broker that responded.
    pub metadata_index: u64,
    /// Whether the controller starts rebalances by itself.
    pub continuous: bool,
    /// The traffic that one broker can carry, on which `recommended_brokers` is based.
    pub broker_bytes_per_second: u64,
    /// Whether a rebalance is in progress.
    pub rebalancing: bool,
    /// Whether the last rebalance was cancelled.
    pub cancelled: bool,
    /// Why the balancer starts no moves at present.
    pub paused: Option<String>,
    /// The moves of the current or last rebalance. A new controller counts from 0.
    pub moves_planned: u64,
    /// How many of them are complete.
    pub moves_done: u64,
    /// The number of brokers that the load needs. `None` until the controller has measured the cluster.
    pub recommended_brokers: Option<u32>,
}

/// What a rebalance would do now.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct RebalancePlan {
    /// Why no plan can be made. The other fields are then empty.
    pub paused: Option<String>,
    /// The brokers that take part.
    pub brokers: Vec<PlannedBroker>,
    /// The first 1,000 moves.
    pub moves: Vec<PlannedMove>,
    /// The number of all moves.
    pub move_count: u64,
    /// The bytes that all moves copy.
    pub copy_bytes: u64,
}

/// A broker's usage before and after a rebalance.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct PlannedBroker {
    /// The broker id.
    pub broker_id: u32,
    /// Its usage now.
    pub before: BrokerUsage,
    /// Its usage after all moves.
    pub after: BrokerUsage,
}

/// The quantities that the balancer evens out.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct BrokerUsage {
    /// The size of the broker's replicas.
    pub disk_bytes: u64,
    /// The bytes that it receives and sends per second, including replication.
    pub bytes_per_second: u64,
    /// The number of its replicas.
    pub replicas: u64,
    /// The number of partitions that prefer it as their leader.
    pub leaders: u64,
}

/// A planned change of one partition's replicas or preferred leader.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct PlannedMove {
    /// The topic name.
    pub topic: String,
    /// The partition.
    pub partition: u32,
    /// The current replicas, preferred leader first.
    pub from: Vec<u32>,
    /// The planned replicas, preferred leader first.
    pub to: Vec<u32>,
    /// The bytes to copy; 0 if only the preferred leader changes.
    pub copy_bytes: u64,
}

impl Admin {
    /// Returns the balancer's settings and progress.
    ///
    /// # Errors
    /// See [`AdminError`].
    pub async fn balancer_status(&self) -> Result<BalancerStatus, AdminError> {
        let request = v1::DescribeBalancerRequest {};
        let reply = self
            .call_balancer(true, |mut client| async move { client.describe_balancer(request).await })
            .await?;
        Ok(BalancerStatus {
            metadata_index: reply.metadata_index,
            continuous: reply.continuous,
            broker_bytes_per_second: reply.broker_bytes_per_second,
            rebalancing: reply.rebalancing,
            cancelled: reply.cancelled,
            paused: Some(reply.paused).filter(|reason| !reason.is_empty()),
            moves_planned: reply.moves_planned,
            moves_done: reply.moves_done,
            recommended_brokers: reply.recommended_brokers,
        })
    }

    /// Turns continuous balancing on or off. Turning it off cancels a rebalance that it started.
    ///
    /// # Errors
    /// See [`AdminError`].
    pub async fn set_continuous_balancing(&self, on: bool) -> Result<(), AdminError> {
        self.alter_balancer(v1::AlterBalancerRequest { continuous: Some(on), ..Default::default() }).await
    }

    /// Sets the traffic that one broker can carry, on which the recommended number of brokers is based.
    ///
    /// # Errors
    /// See [`AdminError`].
    pub async fn set_broker_throughput(&self, bytes_per_second: u64) -> Result<(), AdminError> {
        let broker_bytes_per_second = Some(bytes_per_second);
        self.alter_balancer(v1::AlterBalancerRequest { broker_bytes_per_second, ..Default::default() }).await
    }

    async fn alter_balancer(&self, request: v1::AlterBalancerRequest) -> Result<(), AdminError> {
        self.call_balancer(false, |mut client| async move { client.alter_balancer(request).await })
            .await
            .map(drop)
    }

    /// Measures all brokers and returns what a rebalance would do now. Changes nothing.
    ///
    /// # Errors
    /// See [`AdminError`].
    ///
    /// # Examples
    /// ```no_run
    /// # async fn example(admin: cairn_client::Admin) -> Result<(), cairn_client::Error> {
    /// // Rebalance only if the moves copy less than 10 GB.
    /// let plan = admin.plan_rebalance().await?;
    /// if plan.move_count > 0 && plan.copy_bytes < 10_000_000_000 {
    ///     admin.start_rebalance().await?;
    /// }
    /// # Ok(())
    /// # }
    /// ```
    pub async fn plan_rebalance(&self) -> Result<RebalancePlan, AdminError> {
        let request = v1::PlanRebalanceRequest {};
        // Not hedged: a second broker would repeat all measurements.
        let reply = self
            .call_balancer(false, |mut client| async move { client.plan_rebalance(request).await })
            .await?;
        let broker = |broker: v1::PlannedBroker| PlannedBroker {
            broker_id: broker.broker_id,
            before: usage(broker.before),
            after: usage(broker.after),
        };
        let planned = |v1::PlannedMove { topic, partition, from, to, copy_bytes }| PlannedMove {
            topic,
            partition,
            from,
            to,
            copy_bytes,
        };
        Ok(RebalancePlan {
            paused: Some(reply.paused).filter(|reason| !reason.is_empty()),
            brokers: reply.brokers.into_iter().map(broker).collect(),
            moves: reply.moves.into_iter().map(planned).collect(),
            move_count: reply.move_count,
            copy_bytes: reply.copy_bytes,
        })
    }

    /// Starts a rebalance, unless one is in progress, and returns the metadata index of the request. The rebalance has
    /// ended once a [`BalancerStatus`] with at least that index is not `rebalancing`.
    ///
    /// # Errors
    /// See [`AdminError`].
    pub async fn start_rebalance(&self) -> Result<u64, AdminError> {
        self.rebalance(v1::RebalanceRequest { cancel: false }).await
    }

    /// Cancels the rebalance in progress, if any. Moves that have started still complete.
    ///
    /// # Errors
    /// See [`AdminError`].
    pub async fn cancel_rebalance(&self) -> Result<(), AdminError> {
        self.rebalance(v1::RebalanceRequest { cancel: true }).await.map(drop)
    }

    async fn rebalance(&self, request: v1::RebalanceRequest) -> Result<u64, AdminError> {
        let reply =
            self.call_balancer(false, |mut client| async move { client.rebalance(request).await }).await?;
        Ok(reply.metadata_index)
    }

    /// Removes a broker that is [drained](Self::drain_broker) and is not a voter. If the broker is running, it exits. Its
    /// data directory cannot join the cluster again. Repeating the call succeeds.
    ///
    /// # Errors
    /// See [`AdminError`].
    pub async fn decommission_broker(&self, broker_id: u32) -> Result<(), AdminError> {
        let request = v1::DecommissionBrokerRequest { broker_id };
        // Idempotent, which matters here: the broker that handles the call may be the one that exits.
        self.call_balancer(true, |mut client| async move { client.decommission_broker(request).await })
            .await
            .map(drop)
    }

    async fn call_balancer<T, F>(
        &self,
        idempotent: bool,
        mut request: impl FnMut(BalancerClient<BrokerChannel>) -> F,
    ) -> Result<T, AdminError>
    where
        T: Answer,
        F: Future<Output = Result<Response<T>, Status>>,
    {
        let core = &self.handle.core;
        let call = core.request_any(idempotent, |channel| request(BalancerClient::new(channel)));
        let reply = core.stop.run_until_cancelled(Box::pin(call)).await.ok_or(AdminError::Closed)?;
        let reply = reply.map_err(|error| call_error(&error))?;
        let (code, message) = reply.error();
        check_code("", code.into(), message.to_owned())?;
        Ok(reply)
    }
}

fn usage(usage: Option<v1::BrokerUsage>) -> BrokerUsage {
    let v1::BrokerUsage { disk_bytes, bytes_per_second, replicas, leaders } = usage.unwrap_or_default();
    BrokerUsage { disk_bytes, bytes_per_second, replicas, leaders }
}
