//! Tests a fetch while one partition is blocked on the disk: it returns the other partitions immediately, and reads the
//! blocked one as soon as the disk resumes, even if it asks for no wait.

use super::{
    client::{TIMEOUT, TestClient, batch, request, values_of},
    config, runtime,
};
use crate::node::Node;
use cairn_base::ids::{Offset, PartitionIndex, TopicId, TopicPartition};
use cairn_disk::{
    OsDisk,
    testing::{DiskOp, Stall},
};
use cairn_replication::{Acks, ProduceRequest, ReadRequest};
use cairn_service::{Context, FetchOnce, ListenerKind, Principal};
use std::{sync::Arc, time::Duration};

/// A fetch from offset 0 with a minimum of one byte.
fn fetch_request(partitions: &[TopicPartition]) -> FetchOnce {
    let from_start = |partition: &TopicPartition| ReadRequest {
        partition: *partition,
        offset: Offset(0),
        leader_epoch: None,
        last_epoch: None,
        bytes_max: 1,
        from_follower: false,
        isolation: cairn_replication::Isolation::ReadUncommitted,
    };
    let partitions = partitions.iter().map(from_start).collect();
    FetchOnce { partitions, bytes_max: 1 << 20, bytes_min: 1, wait_max: TIMEOUT }
}

#[test]
fn partition_blocked_on_disk_does_not_block_others_in_a_fetch() {
    let directory = tempfile::tempdir().expect("a directory");
    let data = directory.path().join("data");
    let stall = Arc::new(Stall::default());
    runtime().block_on(async {
        let node = Node::start_on(stall.disk(OsDisk::shared()), config(&data)).await.expect("starts");
        let mut client = TestClient::connect(&node).await;
        let topic = client.create("held-up", 2).await;
        client.produce((0..2_u32).map(|n| request(n.into(), &topic, n, batch(&["there"]))).collect()).await;
        let topic = TopicId::from_slice(&topic).expect("an id");
        let [blocked, other] =
            [0, 1].map(|partition| TopicPartition { topic, partition: PartitionIndex(partition) });
        let context = Context::new(Principal::Anonymous, "a consumer", ListenerKind::Kafka);
        // Larger than the segment's allocated space.
        let long = batch(&["x".repeat(900_000).as_str()]);
        let produce = ProduceRequest { partition: blocked, leader_epoch: None, acks: Acks::All, batch: long };
        stall.begin(DiskOp::Allocate, &data.join("data/logs"));
        let mut produced =
            node.broker.partitions().produce_batches(&context, vec![produce]).expect("admitted");
        stall.wait_until_stalled();

        let reads = node
            .broker
            .partitions()
            .fetch_once(&context, fetch_request(&[blocked, other]))
            .await
            .expect("admitted");
        let values: Vec<_> =
            reads.into_iter().map(|read| values_of(read.expect("no error").batches)).collect();
        assert_eq!(values, [vec![], vec!["there".to_owned()]]);

        let resume = async {
            tokio::time::sleep(Duration::from_millis(50)).await;
            stall.end()
        };
        let waiting = fetch_request(&[blocked]);
        let without_wait = FetchOnce { wait_max: Duration::ZERO, ..waiting.clone() };
        let without_minimum = FetchOnce { bytes_min: 0, ..waiting.clone() };
        let fetch = async |params| {
            let reads =
                tokio::time::timeout(TIMEOUT / 2, node.broker.partitions().fetch_once(&context, params))
                    .await;
            let read = reads.expect("as soon as the disk resumes").expect("admitted").remove(0);
            assert_eq!(values_of(read.expect("no error").batches), ["there"]);
        };
        let ((), (), (), was_blocked) =
            tokio::join!(fetch(waiting), fetch(without_wait), fetch(without_minimum), resume);
        assert!(was_blocked, "a fetch waited for the disk");
        produced.wait(TIMEOUT).await;
        assert!(produced.is_complete());
        node.shutdown().await.expect("a clean shutdown");
    });
}
