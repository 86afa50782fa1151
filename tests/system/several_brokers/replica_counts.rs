//! The replication factors that topics get, and the requests that followers serve for their replicas.

use super::{create_replicated, eventually, fixture, kafka::connect, start_three};
use anyhow::{Context as _, Result, ensure};
use cairn_client::{Change, NewTopic};
use cairn_proto::{
    kafka::{
        ErrorCode,
        alter_partition_reassignments::{
            AlterPartitionReassignmentsRequest, ReassignablePartition, ReassignableTopic,
        },
        create_topics::{CreatableReplicaAssignment, CreatableTopic, CreateTopicsRequest},
        describe_producers::{DescribeProducersRequest, TopicRequest},
        find_coordinator::FindCoordinatorRequest,
        init_producer_id::InitProducerIdRequest,
    },
    record::BatchOptions,
};
use cairn_tests::{
    cluster::{Cluster, ClusterOptions},
    kafka::{expect_code, metadata_request},
    wire,
};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn minimum_factor_raises_new_topics_and_rejects_shorter_broker_lists() -> Result<()> {
    let fixture = fixture()?;
    let options = ClusterOptions::of(3).expecting_warnings().argument("--replication-factor-min", "2");
    let cluster = Cluster::start(&fixture, &options)?;
    let client = cluster.client().await?;
    create_replicated(&client, "t", 1).await?;
    let native = client.admin().create_topic(NewTopic::named("native").replication_factor(1)).await?;
    ensure!(native.replication_factor == 2, "{native:?}");
    // `cairn apply` must not create a topic that differs from its declaration.
    let declared = [1, 2].map(|factor| {
        Change::CreateTopic(NewTopic::named(format!("declared-{factor}")).replication_factor(factor))
    });
    let rejected = client.admin().validate_changes(&declared).await?.rejected;
    ensure!(rejected.keys().eq([&0]) && rejected[&0].contains("replication-factor-min"), "{rejected:?}");

    let mut kafka = connect(&cluster, 1).await?;
    let counted = CreatableTopic {
        name: "counted".into(),
        num_partitions: 1,
        replication_factor: 1,
        ..Default::default()
    };
    let listed = CreatableTopic {
        name: "listed".into(),
        num_partitions: -1,
        replication_factor: -1,
        assignments: vec![CreatableReplicaAssignment { partition_index: 0, broker_ids: vec![1] }],
        ..Default::default()
    };
    let request = CreateTopicsRequest { topics: vec![counted, listed], ..Default::default() };
    let created = kafka.call(7, &request).await?.topics;
    ensure!(created[0].error_code.is_none() && created[0].replication_factor == 2, "{created:?}");
    expect_code(created[1].error_code, ErrorCode::INVALID_REPLICATION_FACTOR, "a list of one broker")?;

    for (replicas, expected) in
        [(vec![1], ErrorCode::INVALID_REPLICATION_FACTOR), (vec![1, 2], ErrorCode::NONE)]
    {
        let partitions = vec![ReassignablePartition { partition_index: 0, replicas: Some(replicas) }];
        let topics = vec![ReassignableTopic { name: "t".into(), partitions }];
        let response =
            kafka.call(0, &AlterPartitionReassignmentsRequest { topics, ..Default::default() }).await?;
        expect_code(response.responses[0].partitions[0].error_code, expected, "a reassignment")?;
    }
    client.close().await;
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn default_factor_and_partition_limit_do_not_block_groups_or_transactions() -> Result<()> {
    let fixture = fixture()?;
    let options =
        ClusterOptions::of(1).argument("--offsets-topic-partitions", "2").argument("--partitions-max", "1");
    let cluster = Cluster::start(&fixture, &options.argument("--default-replication-factor", "3"))?;
    for key_type in [0, 1] {
        eventually("a coordinator", async || {
            let request = FindCoordinatorRequest { key: "billing".into(), key_type, ..Default::default() };
            let found = connect(&cluster, 1).await?.call(3, &request).await?;
            ensure!(found.error_code.is_none(), "{found:?}");
            Ok(Some(()))
        })
        .await?;
    }
    Ok(())
}

/// `kafka-transactions find-hanging` requests every partition of which a broker has a replica.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_replica_describes_its_producers() -> Result<()> {
    let fixture = fixture()?;
    let cluster = start_three(&fixture)?;
    let client = cluster.client().await?;
    create_replicated(&client, "t", 1).await?;
    let producer_id = eventually("a record of an idempotent producer", async || {
        let mut any = connect(&cluster, 1).await?;
        let producer_id = any.call(5, &InitProducerIdRequest::default()).await?.producer_id;
        let metadata = any.call(12, &metadata_request("t", false)).await?;
        let leader = metadata.topics[0].partitions.first().context("a partition")?.leader_id;
        let options =
            BatchOptions { producer_id, producer_epoch: 0, base_sequence: 0, ..BatchOptions::default() };
        let mut leader = connect(&cluster, leader.try_into()?).await?;
        let produced = leader.produce(11, "t", wire::batch(options, &[b"1"])?.into()).await?;
        Ok(produced.error_code.is_none().then_some(producer_id))
    })
    .await?;
    for broker in 1..=3 {
        eventually("the replica's producer", async || {
            let topics = vec![TopicRequest { name: "t".into(), partition_indexes: vec![0] }];
            let response =
                connect(&cluster, broker).await?.call(0, &DescribeProducersRequest { topics }).await?;
            let described = &response.topics[0].partitions[0];
            ensure!(described.error_code.is_none(), "broker {broker}: {described:?}");
            Ok(described.active_producers.iter().any(|found| found.producer_id == producer_id).then_some(()))
        })
        .await?;
    }
    client.close().await;
    Ok(())
}
