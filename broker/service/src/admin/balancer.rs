//! The operator's requests to the balancer, and the last step of decommissioning a broker.

use crate::{
    Access, Admin, AdmissionError, BalancerProgress, Context, TopicError,
    audit::Audit,
    balancer::{cluster_view, partitions_by_log},
    host, with_timeout,
};
use cairn_access::Operation;
use cairn_balancer::{Pause, Plan, Progress};
use cairn_base::ids::{BrokerId, MetadataIndex, PartitionIndex};
use cairn_metadata::{ClusterState, Command, ProposeError, Rejection};
use std::{sync::Arc, time::Duration};

/// The number of moves whose partitions a plan names.
const MOVES_NAMED_MAX: usize = 1000;

/// The balancer's settings and progress.
#[derive(Debug)]
pub struct BalancerStatus {
    /// Holds the settings and the rebalance in progress.
    pub image: Arc<ClusterState>,
    /// The progress of the moves, and the result of the last measurement.
    pub progress: BalancerProgress,
    /// Why no move may start.
    pub paused: Option<String>,
}

/// A plan, and the topic and partition of each of its first moves.
#[derive(Debug)]
pub struct NamedPlan {
    /// The planned moves.
    pub plan: Plan,
    /// The topic name and partition of each of the plan's first moves.
    pub names: Vec<(String, PartitionIndex)>,
}

impl Admin {
    /// Returns the balancer's settings and progress.
    pub async fn describe_balancer(&self, context: &Context) -> Result<BalancerStatus, AdmissionError> {
        self.base.admission.admit(context, Access::cluster(Operation::Describe))?;
        // The image comes first, so that a finished rebalance is reported with its final counts.
        let image = self.metadata.image();
        let mut progress = self.balancer.controller_progress().await;
        if image.balancer.rebalance.is_some_and(|rebalance| rebalance.since.get() != progress.moves.rebalance)
        {
            progress.moves = Progress::default();
        }
        let viewed = Arc::clone(&image);
        let unmeasured = progress.unmeasured_broker.map(Pause::Unmeasured);
        let balancer = Arc::clone(&self.balancer);
        let pause = tokio::task::spawn_blocking(move || balancer.pause(&viewed)).await.ok().flatten();
        let paused = pause.or(unmeasured).map(|pause| pause.to_string());
        Ok(BalancerStatus { image, progress, paused })
    }

    /// Measures the cluster and plans a rebalance. The inner error says why no plan can be made.
    pub async fn plan_rebalance(
        &self,
        context: &Context,
    ) -> Result<Result<NamedPlan, String>, AdmissionError> {
        self.base.admission.admit(context, Access::cluster(Operation::Describe))?;
        let reports = self.balancer.collect_loads().await;
        let image = self.metadata.image();
        let planned = tokio::task::spawn_blocking(move || {
            let plan = cairn_balancer::plan(&cluster_view(&image, Some(&reports)))
                .map_err(|pause| pause.to_string())?;
            let partitions = partitions_by_log(&image);
            let names = plan.moves.iter().take(MOVES_NAMED_MAX).map_while(|planned| {
                let partition = partitions.get(&planned.partition)?;
                Some((image.topic(partition.topic)?.name.clone(), partition.partition))
            });
            let names = names.collect();
            Ok(NamedPlan { plan, names })
        });
        planned.await.or(Err(AdmissionError::ShuttingDown))
    }

    /// Changes the balancer's settings.
    pub async fn alter_balancer(
        &self,
        context: &Context,
        continuous: Option<bool>,
        broker_bytes_per_second: Option<u64>,
    ) -> Result<MetadataIndex, TopicError> {
        let timeout = self.base.admission.admit(context, Access::cluster(Operation::Alter))?;
        let command = Command::AlterBalancer { continuous, broker_bytes_per_second };
        let audit = Audit::begin("alter_balancer")
            .setting("continuous", continuous)
            .setting("broker_bytes_per_second", broker_bytes_per_second);
        self.propose_audited(command, audit, timeout).await
    }

    /// Starts a rebalance, or cancels the one in progress.
    pub async fn rebalance(&self, context: &Context, cancel: bool) -> Result<MetadataIndex, TopicError> {
        let timeout = self.base.admission.admit(context, Access::cluster(Operation::Alter))?;
        let (command, operation) = match cancel {
            true => (Command::CancelRebalance, "cancel_rebalance"),
            false => (Command::StartRebalance { automatic: false }, "rebalance"),
        };
        self.propose_audited(command, Audit::begin(operation), timeout).await
    }

    /// Removes a drained broker that is not a voter.
    pub async fn decommission_broker(
        &self,
        context: &Context,
        broker: BrokerId,
    ) -> Result<MetadataIndex, TopicError> {
        let timeout = self.base.admission.admit(context, Access::cluster(Operation::Alter))?;
        self.check_not_voter(broker)?;
        let command = Command::DecommissionBroker { broker };
        match self.propose_audited(command, Audit::begin("decommission_broker").broker(broker), timeout).await
        {
            // The listener reports this rejection as an internal error, but here the operator named the broker.
            Err(TopicError::Propose(ProposeError::Rejected(unknown @ Rejection::UnknownBroker { .. }))) => {
                Err(ProposeError::Rejected(Rejection::Invalid(unknown.to_string())).into())
            }
            result => result,
        }
    }

    async fn propose_audited(
        &self,
        command: Command,
        audit: Audit,
        timeout: Duration,
    ) -> Result<MetadataIndex, TopicError> {
        let committed = with_timeout(timeout, audit.run(host::propose(&self.metadata, command))).await;
        Ok(committed.ok_or(TopicError::TimedOut)??.index)
    }
}
