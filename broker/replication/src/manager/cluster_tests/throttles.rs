//! Replication throttles, in virtual time.

use super::{reassignment::reassign, *};
use cairn_base::levels::FeatureLevel;
use cairn_metadata::throttles::{FOLLOWER_RATE, FOLLOWER_REPLICAS, LEADER_RATE, LEADER_REPLICAS};

fn set_rate(cluster: &mut Cluster, broker: u32, name: &str, rate: Option<usize>) {
    let set = rate.map(|rate| (name.to_owned(), rate.to_string())).into_iter().collect();
    cluster
        .propose(Command::AlterThrottles { broker: Some(BrokerId(broker)), set, reset: vec![name.into()] })
        .expect("valid");
    cluster.apply_images();
}

#[test]
fn copies_share_the_rate_of_a_broker_until_it_is_removed() {
    for (rate, list, copies) in [
        (LEADER_RATE, LEADER_REPLICAS, [[1, 2], [1, 3]]),
        (FOLLOWER_RATE, FOLLOWER_REPLICAS, [[2, 1], [3, 1]]),
    ] {
        let mut cluster = Cluster::start(3);
        cluster.state.feature_level = FeatureLevel::LATEST;
        let partitions = [5, 6].map(|number| cluster.create(number, 1, &[(list, "*")]));
        for (partition, [from, _]) in partitions.into_iter().zip(copies) {
            if cluster.leader(partition) != from {
                reassign(&mut cluster, partition, &[from]);
            }
            for _ in 0..50 {
                cluster.produce(partition, Acks::All, batch(&["a"]));
                cluster.run_until_idle();
            }
        }
        set_rate(&mut cluster, 1, rate, Some(20 * batch(&["a"]).len()));
        for (partition, replicas) in partitions.into_iter().zip(copies) {
            reassign(&mut cluster, partition, &replicas);
        }
        cluster.advance_time(Duration::from_secs(2));
        for (partition, [_, to]) in partitions.into_iter().zip(copies) {
            let copied = cluster.ends(to, partition).into_iter().max();
            assert!(matches!(copied, Some(18..=21)), "{rate}: {copied:?}");
        }
        set_rate(&mut cluster, 1, rate, None);
        cluster.advance_time(Duration::from_millis(200));
        assert_eq!(partitions.map(|partition| cluster.record(partition).isr.len()), [2, 2]);
    }
}

#[test]
fn standby_replica_is_not_throttled() {
    let mut cluster = Cluster::start(3);
    cluster.state.feature_level = FeatureLevel::LATEST;
    let partition = cluster.create(5, 3, &[(FOLLOWER_REPLICAS, "*")]);
    let demoted = cluster.followers(partition)[0];
    let to = Some(cairn_metadata::Demotion::Slow);
    cluster.propose(Command::SetDemotion { broker: BrokerId(demoted), from: None, to }).expect("valid");
    set_rate(&mut cluster, demoted, FOLLOWER_RATE, Some(0));
    assert!(cluster.record(partition).standby.contains(BrokerId(demoted)));
    cluster.produce(partition, Acks::All, batch(&["a"]));
    cluster.run_until_idle();
    assert_eq!(cluster.ends(demoted, partition).into_iter().max(), Some(1));
}
