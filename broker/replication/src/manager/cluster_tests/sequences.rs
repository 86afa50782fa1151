//! No batch of a producer is appended after an earlier one was rejected, also where the log does not know the producer.

use super::*;

/// Sends the batch of producer 7 with this sequence to `broker`, and returns the result.
fn send(
    cluster: &mut Cluster,
    broker: u32,
    partition: TopicPartition,
    sequence: i32,
) -> Result<Produced, ProduceError> {
    let responses =
        cluster.produce_to(broker, partition, Acks::All, sequenced(&["a"], Some((7, 0, sequence))));
    cluster.run_until_idle();
    responses.lock().pop().expect("a response")
}

/// A topic created after another was deleted, and after producer 7 got its id.
fn recreated(cluster: &mut Cluster, replicas: u32) -> TopicPartition {
    let first = cluster.create(5, replicas, &[]);
    cluster.propose(Command::AllocateProducerIds { count: 10 }).expect("accepted");
    cluster.propose(Command::DeleteTopic { topic: first.topic }).expect("accepted");
    cluster.create(6, replicas, &[])
}

#[test]
fn new_producer_must_start_at_zero_after_deletion_and_leader_change() {
    let mut cluster = Cluster::start(3);
    let partition = cluster.create(5, 3, &[]);
    let old_leader = cluster.leader(partition);
    cluster.produce(partition, Acks::All, batch(&["a", "b"]));
    cluster.run_until_idle();
    cluster.member(old_leader).replicas.delete_records(partition, None, Box::new(drop));
    cluster.advance_time(Duration::from_secs(1));
    cluster.kill(old_leader);
    cluster.fence(old_leader);
    cluster.run_until_idle();
    let leader = cluster.leader(partition);
    assert_eq!(cluster.status(leader, partition).log_start, Offset(2));
    for _retry in 0..2 {
        let second = send(&mut cluster, leader, partition, 1);
        assert!(matches!(second, Err(ProduceError::OutOfOrderSequence { expected: 0, .. })), "{second:?}");
    }
    for sequence in 0..2 {
        send(&mut cluster, leader, partition, sequence).expect("appended");
    }
}

#[test]
fn producer_that_outlived_its_topic_continues_at_its_oldest_batch() {
    let mut cluster = Cluster::start(3);
    let partition = recreated(&mut cluster, 3);
    let leader = cluster.leader(partition);
    let follower = cluster.followers(partition)[0];
    assert!(matches!(send(&mut cluster, follower, partition, 40), Err(ProduceError::NotLeader)));
    // The leader cannot know that a batch was rejected elsewhere.
    for sequence in [41, 40] {
        let result = send(&mut cluster, leader, partition, sequence);
        assert!(matches!(result, Err(ProduceError::SequenceUnconfirmed { .. })), "{result:?}");
    }
    let early = send(&mut cluster, leader, partition, 41);
    assert!(matches!(early, Err(ProduceError::OutOfOrderSequence { expected: 40, is_known: true, .. })));
    for (sequence, offset) in [(40, 0), (41, 1), (40, 0)] {
        assert_eq!(
            send(&mut cluster, leader, partition, sequence).expect("appended").base_offset,
            Offset(offset)
        );
    }
}

#[test]
fn only_broker_accepts_a_producer_that_outlived_its_topic_at_once() {
    let mut cluster = Cluster::start(1);
    let partition = recreated(&mut cluster, 1);
    let leader = cluster.leader(partition);
    send(&mut cluster, leader, partition, 40).expect("appended");
}

#[test]
fn topic_recreated_at_level_1_still_accepts_its_earlier_producers_after_the_raise() {
    let mut cluster = Cluster::start(1);
    cluster.state.feature_level = FeatureLevel::FIRST;
    let partition = recreated(&mut cluster, 1);
    let brokers = cluster.state.brokers.iter().map(|(broker, record)| (*broker, record.epoch)).collect();
    cluster.propose(Command::RaiseLevel { level: FeatureLevel::LOWEST_SERVING, brokers }).expect("accepted");
    cluster.apply_images();
    let leader = cluster.leader(partition);
    let new_producer = cluster.produce(partition, Acks::All, sequenced(&["a"], Some((10, 0, 40))));
    assert!(matches!(new_producer.lock()[..], [Err(ProduceError::OutOfOrderSequence { expected: 0, .. })]));
    send(&mut cluster, leader, partition, 40).expect("appended");
}
