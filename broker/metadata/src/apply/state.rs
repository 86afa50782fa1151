//! The cluster state as a value. Only [`ClusterState::apply`] changes it, and the same commands always produce the same
//! state. Clones share unchanged data.

pub(crate) mod feature_level;

use super::reported_defaults::ReportedDefaults;
use crate::{
    BalancerState, BrokerRecord, Command, DeletedTopic, Erasure, Outcome, PartitionRecord, Rejection,
    SchemaIds, SecurityState, TieringState, Topic,
    model::{command::Rules, topic_name},
    throttles::Throttles,
    topic_config::{TopicDefaults, Values},
};
use cairn_base::{
    ids::{BrokerId, ClusterId, DirectoryId, LogId, MetadataIndex, ProducerId, TopicId, TopicPartition},
    levels::FeatureLevel,
};
use imbl::OrdMap;
use std::sync::Arc;

/// The maximum number of partitions in a topic.
pub(crate) const TOPIC_PARTITIONS_MAX: u32 = 100_000;
/// The maximum number of partitions in the cluster.
pub(crate) const CLUSTER_PARTITIONS_MAX: usize = 200_000;

/// The committed cluster metadata.
#[derive(Clone, Debug, PartialEq)]
pub struct ClusterState {
    /// The cluster's identity, once formed.
    pub cluster: Option<ClusterId>,
    /// The last command applied; 0 before the first.
    pub index: MetadataIndex,
    /// Every broker that ever registered.
    pub brokers: OrdMap<BrokerId, BrokerRecord>,
    /// Topics by id.
    pub topics: OrdMap<TopicId, Arc<Topic>>,
    /// Topics by name.
    pub names: OrdMap<String, TopicId>,
    /// Deleted topics whose logs are not removed everywhere yet.
    pub deleted: OrdMap<TopicId, Arc<DeletedTopic>>,
    /// The next log id to assign.
    pub next_log: LogId,
    /// The next producer id to assign.
    pub next_producer: ProducerId,
    /// The allocator of schema ids.
    pub schema_ids: SchemaIds,
    /// Which features every broker supports. Test one with [`FeatureLevel::allows`].
    pub feature_level: FeatureLevel,
    /// The cluster-wide defaults of topic settings.
    pub topic_defaults: Arc<TopicDefaults>,
    /// The topic defaults in each broker's configuration, as last reported.
    pub reported_defaults: ReportedDefaults,
    /// The settings of each consumer group that has any.
    pub group_configs: OrdMap<String, Values>,
    /// The rates of replication throttles.
    pub throttles: Arc<Throttles>,
    /// Users, ACLs and quotas.
    pub security: Arc<SecurityState>,
    /// The balancer's settings, and the rebalance in progress.
    pub balancer: BalancerState,
    /// The data directories of each decommissioned broker, until a new broker registers with its id.
    pub decommissioned: OrdMap<BrokerId, Vec<DirectoryId>>,
    /// What the remote store holds.
    pub tiering: Arc<TieringState>,
    /// The latest erasure of each topic that has had one.
    pub erasures: OrdMap<TopicId, Erasure>,
    /// The number of partitions in all topics.
    pub partition_count: usize,
    /// Topics by their name as it appears in metrics, which must be unique.
    pub(crate) collisions: OrdMap<String, TopicId>,
    /// The rules for the command being applied; not part of any snapshot.
    pub(crate) rules: Rules,
    /// A deliberately planted bug; not part of any snapshot.
    #[cfg(feature = "planted-bugs")]
    pub plant: Option<crate::MetadataPlant>,
}

impl Default for ClusterState {
    fn default() -> Self {
        Self::new()
    }
}

impl ClusterState {
    /// Returns the state before the first command.
    pub fn new() -> Self {
        Self {
            cluster: None,
            index: MetadataIndex(0),
            brokers: OrdMap::new(),
            topics: OrdMap::new(),
            names: OrdMap::new(),
            deleted: OrdMap::new(),
            next_log: LogId(1),
            next_producer: ProducerId(0),
            schema_ids: SchemaIds::default(),
            feature_level: FeatureLevel::FIRST,
            topic_defaults: Arc::default(),
            reported_defaults: ReportedDefaults::default(),
            group_configs: OrdMap::new(),
            throttles: Arc::default(),
            security: Arc::default(),
            balancer: BalancerState::default(),
            decommissioned: OrdMap::new(),
            tiering: Arc::default(),
            erasures: OrdMap::new(),
            partition_count: 0,
            collisions: OrdMap::new(),
            rules: Rules::default(),
            #[cfg(feature = "planted-bugs")]
            plant: None,
        }
    }

    /// Looks up a topic by id.
    pub fn topic(&self, id: TopicId) -> Option<&Arc<Topic>> {
        self.topics.get(&id)
    }

    /// A topic, by its name.
    pub fn topic_by_name(&self, name: &str) -> Option<&Arc<Topic>> {
        self.topics.get(self.names.get(name)?)
    }

    /// A partition's record.
    pub fn partition(&self, partition: TopicPartition) -> Option<&PartitionRecord> {
        self.topic(partition.topic)?.partition(partition.partition)
    }

    /// A broker's record.
    pub fn broker(&self, broker: BrokerId) -> Option<&BrokerRecord> {
        self.brokers.get(&broker)
    }

    /// Applies the command at `index`. Pure, deterministic and atomic.
    ///
    /// # Errors
    /// The command is rejected; the state is unchanged.
    pub fn apply(&mut self, index: MetadataIndex, command: &Command) -> Result<Outcome, Rejection> {
        self.apply_with_rules(Rules::default(), index, command)
    }

    /// Like [`ClusterState::apply`], with the rules that the command was logged under.
    pub fn apply_with_rules(
        &mut self,
        rules: Rules,
        index: MetadataIndex,
        command: &Command,
    ) -> Result<Outcome, Rejection> {
        assert!(index > self.index, "command {index:?} after {:?}", self.index);
        let mut next = self.clone();
        next.index = index;
        next.rules = rules;
        let outcome = next.execute(command)?;
        next.rules = Rules::default();
        *self = next;
        Ok(outcome)
    }

    /// Returns what [`ClusterState::apply`] would return now, without changing the state.
    ///
    /// # Errors
    /// The command would be rejected.
    pub fn check(&self, command: &Command) -> Result<Outcome, Rejection> {
        let mut trial = self.clone();
        trial.index = self.index.next();
        trial.execute(command)
    }

    fn execute(&mut self, command: &Command) -> Result<Outcome, Rejection> {
        if let Command::FormCluster { cluster } = command {
            return self.form_cluster(*cluster);
        }
        if self.cluster.is_none() {
            return Err(Rejection::NotFormed);
        }
        self.check_level(command)?;
        if matches!(
            command,
            Command::CreateTopic { .. } | Command::AlterTopic { .. } | Command::DeleteTopic { .. }
        ) {
            self.tiering.check_not_restoring()?;
        }
        match command {
            Command::FormCluster { .. } => Err(Rejection::AlreadyFormed),
            Command::RegisterBroker(registration) => self.register_broker(registration),
            Command::UnfenceBroker { broker, epoch } => self.unfence_broker(*broker, *epoch),
            Command::FenceBroker { broker, epoch } => self.fence_broker(*broker, *epoch),
            Command::ConfirmLogs { broker, epoch, below } => self.confirm_logs(*broker, *epoch, *below),
            Command::CreateTopic { .. } => self.create_topic(command),
            Command::AlterTopic { .. } => self.alter_topic(command),
            Command::AlterTopicDefaults { set, reset } => self.alter_topic_defaults(set, reset),
            Command::ReportTopicDefaults { broker, epoch, values } => {
                self.report_topic_defaults(*broker, *epoch, values)
            }
            Command::DeleteTopic { topic } => self.delete_topic(*topic),
            Command::ConfirmDeletion { broker, epoch, topics } => {
                self.confirm_deletion(*broker, *epoch, topics)
            }
            Command::AllocateProducerIds { count } => self.allocate_producer_ids(*count),
            Command::RaiseProducerIds { floor } => self.raise_producer_ids(*floor),
            Command::ChangePartition { .. } => self.change_partition(command),
            Command::ConfirmDurability { .. } => self.confirm_durability(command),
            Command::AlterThrottles { broker, set, reset } => self.alter_throttles(*broker, set, reset),
            Command::AlterGroup { group, set, reset } => self.alter_group(group, set, reset),
            Command::AlterSecurity(change) => self.alter_security(change),
            Command::ReportListeners { broker, epoch, named } => {
                self.report_listeners(*broker, *epoch, named)
            }
            Command::CommitTiers { broker, commits } => Ok(self.commit_tiers(*broker, commits)),
            Command::RaiseTierStarts { broker, starts } => Ok(self.raise_tier_starts(*broker, starts)),
            Command::AlterTiering(change) => self.alter_tiering(change),
            Command::AlterErasure(change) => self.alter_erasure(change),
            Command::Restore(step) => self.restore(step),
            Command::AllocateSchemaId { above } => self.schema_ids.allocate(*above, self.next_producer),
            Command::ReserveSchemaId { id } => Ok(self.schema_ids.reserve(*id)),
            Command::AdoptSchemas { topic } => self.adopt_schemas(*topic),
            Command::CreateLinkedTopic { link, create } => self.create_linked_topic(link, create),
            Command::LinkTopic { topic, link } => self.link_topic(*topic, link),
            Command::PromoteTopic { topic, link } => self.promote_topic(*topic, link),
            Command::RaiseLevel { level, brokers } => self.raise_level(*level, brokers),
            _ => self.execute_multi_broker(command),
        }
    }

    /// Applies the commands that only multi-broker clusters need.
    fn execute_multi_broker(&mut self, command: &Command) -> Result<Outcome, Rejection> {
        match command {
            Command::BeginShutdown { broker, epoch } => self.begin_shutdown(*broker, *epoch),
            Command::ReportDisk { broker, epoch, disk } => self.report_disk(*broker, *epoch, *disk),
            Command::RetireBroker { broker, retiring } => self.set_draining(*broker, *retiring),
            Command::SetDemotion { broker, from, to } => self.set_demotion(*broker, *from, *to),
            Command::RemoveBroker { broker } => self.remove_broker(*broker),
            Command::DecommissionBroker { broker } => self.decommission_broker(*broker),
            Command::AlterBalancer { continuous, broker_bytes_per_second } => {
                self.balancer.alter(*continuous, *broker_bytes_per_second)
            }
            Command::StartRebalance { automatic } => {
                self.balancer.start_rebalance(*automatic, self.cluster, self.index)
            }
            Command::FinishRebalance { since } => Ok(self.balancer.finish_rebalance(*since)),
            Command::CancelRebalance => Ok(self.balancer.cancel_rebalance()),
            Command::ResignLeadership { .. } => self.resign_leadership(command),
            Command::ReportFitness { .. } => self.report_fitness(command),
            Command::MoveLeader { partition, partition_epoch, to } => {
                self.move_leader(*partition, *partition_epoch, *to)
            }
            Command::ReassignPartition { partition, partition_epoch, replicas } => {
                self.reassign_partition(*partition, *partition_epoch, replicas)
            }
            Command::CancelReassignment { partition, partition_epoch } => {
                self.cancel_reassignment(*partition, *partition_epoch)
            }
            Command::ReportLogEnds { broker, epoch, ends } => self.report_log_ends(*broker, *epoch, ends),
            Command::DisputeLeaders { broker, epoch, partitions } => {
                self.dispute_leaders(*broker, *epoch, partitions)
            }
            Command::ElectUnclean { partition, partition_epoch, replica, accept_data_loss } => {
                self.elect_unclean(*partition, *partition_epoch, *replica, *accept_data_loss)
            }
            _ => Err(Rejection::Invalid("not a command of a cluster".into())),
        }
    }

    fn form_cluster(&mut self, cluster: ClusterId) -> Result<Outcome, Rejection> {
        if self.cluster.is_some() {
            return Err(Rejection::AlreadyFormed);
        }
        self.cluster = Some(cluster);
        Ok(Outcome::Formed { cluster })
    }

    /// Returns the topic whose name equals or collides with `name`.
    pub(crate) fn colliding_topic(&self, name: &str) -> Option<&Arc<Topic>> {
        self.topics.get(self.collisions.get(&topic_name::collision_key(name))?)
    }

    /// Inserts or replaces a topic in all maps.
    pub fn put_topic(&mut self, topic: Arc<Topic>) {
        let before = self.topics.get(&topic.id).map_or(0, |before| before.partitions.len());
        self.partition_count = self.partition_count.saturating_sub(before) + topic.partitions.len();
        self.names.insert(topic.name.clone(), topic.id);
        self.collisions.insert(topic_name::collision_key(&topic.name), topic.id);
        self.topics.insert(topic.id, topic);
    }

    /// Removes a topic from all maps.
    pub(crate) fn take_topic(&mut self, id: TopicId) -> Option<Arc<Topic>> {
        let topic = self.topics.remove(&id)?;
        self.names.remove(&topic.name);
        self.erasures.remove(&id);
        self.collisions.remove(&topic_name::collision_key(&topic.name));
        self.partition_count = self.partition_count.saturating_sub(topic.partitions.len());
        Some(topic)
    }
}

#[cfg(test)]
mod balancer_tests;
#[cfg(test)]
mod cluster_tests;
#[cfg(test)]
mod model_tests;
#[cfg(test)]
mod random_tests;
#[cfg(test)]
mod tests;
