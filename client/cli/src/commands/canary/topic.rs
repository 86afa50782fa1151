//! Maintains the canary's topic: creates it, keeps one partition per broker, and publishes the partitions to probe.

use super::{
    metrics::Metrics,
    placement::{self, Broker, Partition, Plan},
    probe::{TOPIC, Target},
};
use crate::support::{failure::Failure, global_args::GlobalArgs, session};
use cairn_client::{
    Admin, AdminError, Client, NewTopic, PartitionDescription, Placement, PlacementLimits, Producer,
    Reassignment, TopicAlteration,
};
use std::{sync::Arc, time::Duration};
use tokio::sync::watch;

/// The partitions to probe, one per broker.
pub(super) type Targets = Vec<Arc<Target>>;

/// The connection to the cluster, and the brokers that were last seen in it.
pub(super) struct CanaryTopic<'a> {
    global: &'a GlobalArgs,
    probe_timeout: Duration,
    connection: Option<(Client, Producer)>,
    brokers: Vec<Broker>,
}

impl<'a> CanaryTopic<'a> {
    pub(super) fn new(global: &'a GlobalArgs, probe_timeout: Duration) -> Self {
        Self { global, probe_timeout, connection: None, brokers: Vec::new() }
    }

    /// Publishes the current targets, and starts the changes that cover the remaining brokers.
    pub(super) async fn refresh(
        &mut self,
        metrics: &Metrics,
        publish: &watch::Sender<Targets>,
    ) -> Result<(), Failure> {
        let (client, producer) = self.connect().await?;
        let admin = client.admin();
        let (brokers, partitions) = describe(&admin).await.inspect_err(|_| {
            self.brokers.iter().for_each(|broker| metrics.set_leads(broker.id, false));
        })?;
        let plan = placement::plan(&brokers, &partitions.iter().map(convert).collect::<Vec<_>>());
        for gone in self.brokers.iter().filter(|old| brokers.iter().all(|broker| broker.id != old.id)) {
            metrics.remove_leads(gone.id);
        }
        for Broker { id, .. } in &brokers {
            let own = partitions.iter().find(|partition| plan.assigned.get(id) == Some(&partition.partition));
            metrics.add_broker(*id);
            metrics.set_leads(*id, own.is_some_and(|partition| partition.leader == Some(*id)));
        }
        self.brokers = brokers;
        publish.send_modify(|targets| {
            let keep_or_start = |(broker, partition): (&u32, &u32)| {
                let old = targets.iter().find(|old| (old.broker, old.partition) == (*broker, *partition));
                old.cloned()
                    .unwrap_or_else(|| Arc::new(Target::start(&client, &producer, *broker, *partition)))
            };
            *targets = plan.assigned.iter().map(keep_or_start).collect();
        });
        Ok(apply(&admin, plan, count(&partitions)).await?)
    }

    async fn connect(&mut self) -> Result<(Client, Producer), Failure> {
        if let Some(connection) = &self.connection {
            return Ok(connection.clone());
        }
        let client = session::connect(self.global).await?;
        // A repeated probe record is harmless, and without idempotence one failed probe cannot affect the next.
        let producer =
            client.producer().idempotent(false).delivery_timeout(self.probe_timeout).build().await?;
        Ok(self.connection.insert((client, producer)).clone())
    }
}

fn count<T>(items: &[T]) -> u32 {
    u32::try_from(items.len()).unwrap_or(u32::MAX)
}

fn convert(partition: &PartitionDescription) -> Partition {
    let is_moving = !partition.adding.is_empty() || !partition.removing.is_empty();
    Partition { number: partition.partition, replicas: partition.replicas.clone(), is_moving }
}

/// Returns the brokers to probe and the topic's partitions. Creates the topic if it is missing.
async fn describe(admin: &Admin) -> Result<(Vec<Broker>, Vec<PartitionDescription>), AdminError> {
    let status = admin.cluster_status().await?;
    // The canary must not move a partition back to a broker that is being drained.
    let staying = status.brokers.iter().filter(|broker| !broker.draining);
    let brokers: Vec<_> = staying
        .map(|broker| Broker { id: broker.broker_id, is_up: !broker.fenced && !broker.shutting_down })
        .collect();
    let topic = match admin.describe_topic(TOPIC).await {
        Err(AdminError::UnknownTopic { .. }) => {
            let topic = NewTopic::named(TOPIC).partitions(count(&brokers).max(1));
            let topic = topic.config("retention.ms", "3600000").config("segment.bytes", "1048576");
            match admin.create_topic(topic).await {
                Ok(_) | Err(AdminError::TopicExists { .. }) => admin.describe_topic(TOPIC).await?,
                Err(error) => return Err(error),
            }
        }
        described => described?,
    };
    Ok((brokers, topic.partitions))
}

/// Starts the plan's changes. The controller then moves each leadership to the preferred replica by itself.
async fn apply(admin: &Admin, plan: Plan, partitions: u32) -> Result<(), AdminError> {
    if plan.missing > 0 {
        admin.alter_topic(TopicAlteration::of(TOPIC).partitions(partitions + plan.missing)).await?;
    }
    let reassignment =
        |(partition, replicas)| Reassignment { topic: TOPIC.into(), partition, to: Placement::On(replicas) };
    let moves: Vec<_> = plan.moves.into_iter().map(reassignment).collect();
    if moves.is_empty() {
        return Ok(());
    }
    let outcomes = admin.reassign(&moves, &PlacementLimits::default()).await?;
    outcomes.into_iter().find_map(|outcome| outcome.refused).map_or(Ok(()), Err)
}
