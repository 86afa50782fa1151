//! A cluster state fixture for tests: starts and stops brokers, creates topics and applies commands in order.

use super::super::{
    BrokerSet, ClusterState, Command, Endpoints, Outcome, PartitionRecord, Registration, Rejection,
};
use crate::ids::{
    BrokerEpoch, BrokerId, ClusterId, DirectoryId, IncarnationId, PartitionIndex, TopicId, TopicPartition,
};
use std::collections::BTreeMap;
use uuid::Uuid;

pub(in super::super) fn uuid(number: u128) -> Uuid {
    Uuid::from_u128(number)
}

pub(in super::super) fn topic_id(number: u128) -> TopicId {
    TopicId(uuid(number))
}

pub(in super::super) fn partition(topic: u128, index: u32) -> TopicPartition {
    TopicPartition { topic: topic_id(topic), partition: PartitionIndex(index) }
}

pub(in super::super) fn map(pairs: &[(&str, &str)]) -> BTreeMap<String, String> {
    pairs.iter().map(|(name, value)| ((*name).to_string(), (*value).to_string())).collect()
}

pub(in super::super) fn set(brokers: &[u32]) -> BrokerSet {
    brokers.iter().copied().map(BrokerId).collect()
}

pub(in super::super) struct Cluster {
    pub(in super::super) state: ClusterState,
    lives: u128,
}

impl Cluster {
    pub(in super::super) fn formed() -> Self {
        let mut cluster = Self { state: ClusterState::new(), lives: 0 };
        cluster.apply(Command::FormCluster { cluster: ClusterId(uuid(7)) }).expect("the first command");
        cluster
    }

    pub(in super::super) fn apply(&mut self, command: Command) -> Result<Outcome, Rejection> {
        let index = self.state.index.next();
        self.state.apply(index, &command)
    }

    pub(in super::super) fn registration(&mut self, broker: u32) -> Registration {
        self.lives += 1;
        let known = self.state.broker(BrokerId(broker));
        Registration {
            broker: BrokerId(broker),
            follows: None,
            incarnation: IncarnationId(uuid(1000 + self.lives)),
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
    pub(in super::super) fn start(&mut self, registration: Registration) {
        let broker = registration.broker;
        if self.state.broker(broker).is_some() {
            self.fence(broker.get());
        }
        let Ok(Outcome::Registered { epoch }) = self.apply(Command::RegisterBroker(registration)) else {
            panic!("a registration is accepted");
        };
        self.apply(Command::UnfenceBroker { broker, epoch }).expect("registered just now");
    }

    pub(in super::super) fn fence(&mut self, broker: u32) {
        let epoch = self.epoch(broker);
        self.apply(Command::FenceBroker { broker: BrokerId(broker), epoch }).expect("registered");
    }

    pub(in super::super) fn unfence(&mut self, broker: u32) {
        let epoch = self.epoch(broker);
        self.apply(Command::UnfenceBroker { broker: BrokerId(broker), epoch }).expect("registered");
    }

    pub(in super::super) fn with_brokers(count: u32) -> Self {
        let mut cluster = Self::formed();
        for broker in 1..=count {
            let registration = cluster.registration(broker);
            cluster.start(registration);
        }
        cluster
    }

    /// Creates a topic with two partitions.
    pub(in super::super) fn create(
        &mut self,
        number: u128,
        configs: &[(&str, &str)],
        factor: u32,
    ) -> Result<Outcome, Rejection> {
        self.create_with(number, configs, factor, &[])
    }

    /// Creates a topic with two partitions, both on these replicas.
    pub(in super::super) fn create_on(&mut self, number: u128, configs: &[(&str, &str)], replicas: &[u32]) {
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

    pub(in super::super) fn record(&self, topic: u128, index: u32) -> &PartitionRecord {
        self.state.partition(partition(topic, index)).expect("it exists")
    }

    pub(in super::super) fn epoch(&self, broker: u32) -> BrokerEpoch {
        self.state.broker(BrokerId(broker)).expect("registered").epoch
    }

    /// Changes the ISR of the topic's first partition, as its leader would.
    pub(in super::super) fn change_isr(&mut self, topic: u128, isr: &[u32]) -> Result<Outcome, Rejection> {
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
