//! A test fixture for this layer: three brokers in separate racks, and one topic replicated on all of them.

use cairn_base::ids::{
    BrokerEpoch, BrokerId, ClusterId, DirectoryId, IncarnationId, PartitionIndex, TopicId, TopicPartition,
};
use cairn_metadata::{ClusterState, Command, Demotion, Endpoints, Outcome, Registration};
use std::collections::BTreeMap;
use uuid::Uuid;

pub(super) const PARTITION: TopicPartition =
    TopicPartition { topic: TopicId(Uuid::from_u128(9)), partition: PartitionIndex(0) };

pub(super) fn apply(state: &mut ClusterState, command: &Command) -> Outcome {
    let index = state.index.next();
    state.apply(index, command).expect("accepted")
}

pub(super) fn epoch(state: &ClusterState, broker: u32) -> BrokerEpoch {
    state.broker(BrokerId(broker)).expect("registered").epoch
}

/// The registration of the broker's first incarnation.
pub(super) fn registration(broker: u32) -> Registration {
    let number = u128::from(broker);
    let address = |port: u32| Some(format!("host-{broker}:{port}"));
    Registration {
        broker: BrokerId(broker),
        follows: None,
        incarnation: IncarnationId(Uuid::from_u128(number)),
        endpoints: Endpoints {
            grpc: address(1),
            kafka: address(2),
            internal: address(3),
            ..Endpoints::default()
        },
        rack: Some(format!("rack-{broker}")),
        directories: vec![DirectoryId(Uuid::from_u128(number))],
        clean_epoch: None,
        disk_epoch: None,
        boot_id: None,
        suspect_logs: Vec::new(),
        level_max: None,
    }
}

pub(super) fn three_brokers() -> ClusterState {
    let mut state = ClusterState::new();
    apply(&mut state, &Command::FormCluster { cluster: ClusterId(Uuid::from_u128(1)) });
    for broker in 1..=3_u32 {
        apply(&mut state, &Command::RegisterBroker(registration(broker)));
        let epoch = epoch(&state, broker);
        apply(&mut state, &Command::UnfenceBroker { broker: BrokerId(broker), epoch });
    }
    let topic = Command::CreateTopic {
        topic: PARTITION.topic,
        name: "t".into(),
        partitions: 1,
        replication_factor: 3,
        assignment: vec![[1, 2, 3].map(BrokerId).into_iter().collect()],
        configs: BTreeMap::new(),
        internal: false,
    };
    apply(&mut state, &topic);
    state
}

/// Demotes the broker, at the latest feature level.
pub(super) fn demote(state: &mut ClusterState, broker: u32, demotion: Demotion) {
    state.feature_level = cairn_base::levels::FeatureLevel::LATEST;
    apply(state, &Command::SetDemotion { broker: BrokerId(broker), from: None, to: Some(demotion) });
}

pub(super) fn fence(state: &mut ClusterState, broker: u32) {
    let epoch = epoch(state, broker);
    apply(state, &Command::FenceBroker { broker: BrokerId(broker), epoch });
}
