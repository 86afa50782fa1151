//! Tests when the feature level rises, and which brokers hold it back.

use super::*;
use crate::{DiskCondition, DiskLoad, Heartbeat, LivenessOptions, testing::Cluster};
use cairn_base::ids::MetadataIndex;

const VOTERS: [BrokerId; 3] = [BrokerId(1), BrokerId(2), BrokerId(3)];

/// Returns the holders once broker N has reported the N-th level.
fn holders(cluster: &Cluster, levels: &[u32]) -> LevelHolders {
    let now = Monotonic::default();
    let mut liveness = Liveness::new(LivenessOptions::default(), now);
    for (broker, level) in (1_u32..).zip(levels) {
        let heartbeat = Heartbeat {
            broker: BrokerId(broker),
            epoch: cluster.epoch(broker),
            applied: MetadataIndex(0),
            disk: DiskCondition::Healthy,
            level_max: FeatureLevel(*level),
            load: DiskLoad::default(),
        };
        liveness.record_heartbeat(u64::from(broker), heartbeat, now);
    }
    LevelHolders::find(&cluster.state, &VOTERS, &liveness, now)
}

#[test]
fn missing_and_outdated_brokers_are_named_with_their_remedies() {
    // Broker 3 is a voter that has not registered, and then one that is not connected.
    for registered in [2, 3] {
        let found = holders(&Cluster::with_brokers(registered), &[5, 4]);
        let expected =
            LevelHolders { missing: BrokerSet::one(BrokerId(3)), outdated: BrokerSet::one(BrokerId(2)) };
        assert_eq!(found, expected);
        let advice = found.advice();
        assert!(advice.starts_with("broker 3 is not connected: start it"), "{advice}");
        assert!(advice.ends_with("broker 2 runs an older version: restart it with this one"), "{advice}");
    }
}

#[test]
fn no_broker_holds_a_cluster_that_may_serve() {
    let mut cluster = Cluster::with_brokers(3);
    cluster.state.feature_level = FeatureLevel::LOWEST_SERVING;
    assert_eq!(holders(&cluster, &[6]), LevelHolders::default());
}
