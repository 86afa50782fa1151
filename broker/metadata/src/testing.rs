//! A cluster state fixture for tests: starts and stops brokers, creates topics and applies commands in order.

#![allow(clippy::expect_used, clippy::indexing_slicing, reason = "only tests use these fixtures")]

use crate::{BrokerSet, ClusterState, Command, Endpoints, Outcome, PartitionRecord, Registration, Rejection};
use cairn_base::ids::{
    BrokerEpoch, BrokerId, ClusterId, DirectoryId, IncarnationId, PartitionIndex, TopicId, TopicPartition,
};
use std::collections::BTreeMap;
use uuid::Uuid;

/// A UUID with this value.
pub fn uuid(number: u128) -> Uuid {
    Uuid::from_u128(number)
}

/// The id of the topic with this number.
pub fn topic_id(number: u128) -> TopicId {
    TopicId(uuid(number))
}

/// A partition of the topic with this number.
pub fn partition(topic: u128, index: u32) -> TopicPartition {
    TopicPartition { topic: topic_id(topic), partition: PartitionIndex(index) }
}

/// Topic settings from name-value pairs.
pub fn map(pairs: &[(&str, &str)]) -> BTreeMap<String, String> {
    pairs.iter().map(|(name, value)| ((*name).to_string(), (*value).to_string())).collect()
}

/// The brokers with these ids.
pub fn set(brokers: &[u32]) -> BrokerSet {
    brokers.iter().copied().map(BrokerId).collect()
}

/// A cluster state that tests change command by command.
pub struct Cluster {
    /// The state after the last command.
    pub state: ClusterState,
    incarnations: u128,
}

impl Cluster {
    /// A formed cluster without brokers.
    pub fn formed() -> Self {
        let mut cluster = Self { state: ClusterState::new(), incarnations: 0 };
        cluster.apply(Command::FormCluster { cluster: ClusterId(uuid(7)) }).expect("the first command");
        cluster
    }

    /// Applies a command at the next index.
    pub fn apply(&mut self, command: Command) -> Result<Outcome, Rejection> {
        let index = self.state.index.next();
        self.state.apply(index, &command)
    }

    /// A registration for a new incarnation of the broker.
    pub fn registration(&mut self, broker: u32) -> Registration {
        self.incarnations += 1;
        let known = self.state.broker(BrokerId(broker));
        Registration {
            broker: BrokerId(broker),
            follows: None,
            incarnation: IncarnationId(uuid(1000 + self.incarnations)),
            endpoints: Endpoints::default(),
            rack: None,
            directories: vec![DirectoryId(uuid(u128::from(broker)))],
            clean_epoch: None,
            disk_epoch: known.and_then(|known| known.disk_epoch),
            boot_id: Some("boot".into()),
            suspect_logs: Vec::new(),
            level_max: None,
        }
    }

    /// Fences the broker if it is registered, then registers and unfences a new incarnation.
    pub fn start(&mut self, registration: Registration) {
        let broker = registration.broker;
        if self.state.broker(broker).is_some() {
            self.fence(broker.get());
        }
        let Ok(Outcome::Registered { epoch }) = self.apply(Command::RegisterBroker(registration)) else {
            panic!("a registration is accepted");
        };
        self.apply(Command::UnfenceBroker { broker, epoch }).expect("registered just now");
    }

    /// Fences the broker.
    pub fn fence(&mut self, broker: u32) {
        let epoch = self.epoch(broker);
        self.apply(Command::FenceBroker { broker: BrokerId(broker), epoch }).expect("registered");
    }

    /// Unfences the broker.
    pub fn unfence(&mut self, broker: u32) {
        let epoch = self.epoch(broker);
        self.apply(Command::UnfenceBroker { broker: BrokerId(broker), epoch }).expect("registered");
    }

    /// A cluster with this many live brokers.
    pub fn with_brokers(count: u32) -> Self {
        let mut cluster = Self::formed();
        for broker in 1..=count {
            let registration = cluster.registration(broker);
            cluster.start(registration);
        }
        cluster
    }

    /// Creates a topic with two partitions.
    pub fn create(
        &mut self,
        number: u128,
        configs: &[(&str, &str)],
        factor: u32,
    ) -> Result<Outcome, Rejection> {
        self.create_with(number, configs, factor, &[])
    }

    /// Creates a topic with two partitions, both on these replicas.
    pub fn create_on(&mut self, number: u128, configs: &[(&str, &str)], replicas: &[u32]) {
        let assignment = [set(replicas), set(replicas)];
        self.create_with(number, configs, 0, &assignment).expect("valid");
    }

    fn create_with(
        &mut self,
        number: u128,
        configs: &[(&str, &str)],
        factor: u32,
        assignment: &[BrokerSet],
    ) -> Result<Outcome, Rejection> {
        self.apply(Command::CreateTopic {
            topic: topic_id(number),
            name: format!("topic-{number}"),
            partitions: 2,
            replication_factor: factor,
            assignment: assignment.to_vec(),
            configs: map(configs),
            internal: false,
        })
    }

    /// The partition's current record.
    pub fn record(&self, topic: u128, index: u32) -> &PartitionRecord {
        self.state.partition(partition(topic, index)).expect("it exists")
    }

    /// The broker's current epoch.
    pub fn epoch(&self, broker: u32) -> BrokerEpoch {
        self.state.broker(BrokerId(broker)).expect("registered").epoch
    }

    /// Changes the ISR of the topic's first partition, as its leader would.
    pub fn change_isr(&mut self, topic: u128, isr: &[u32]) -> Result<Outcome, Rejection> {
        let record = self.record(topic, 0).clone();
        let leader = record.leader.expect("led");
        self.apply(Command::ChangePartition {
            partition: partition(topic, 0),
            broker: leader,
            broker_epoch: self.epoch(leader.get()),
            leader_epoch: record.leader_epoch,
            partition_epoch: record.partition_epoch,
            isr: isr.iter().map(|broker| (BrokerId(*broker), self.epoch(*broker))).collect(),
        })
    }
}
