//! The three-broker cluster as Kafka clients see it.

use super::{create_replicated, eventually, fixture, start_three};
use anyhow::{Context as _, Result, ensure};
use cairn_proto::kafka::{
    ErrorCode,
    alter_partition_reassignments::{
        AlterPartitionReassignmentsRequest, ReassignablePartition, ReassignableTopic,
    },
    delete_records::{DeleteRecordsPartition, DeleteRecordsRequest, DeleteRecordsTopic},
    describe_cluster::DescribeClusterRequest,
    describe_quorum::{self, DescribeQuorumRequest},
    elect_leaders::ElectLeadersRequest,
    list_partition_reassignments::ListPartitionReassignmentsRequest,
    metadata::{MetadataRequest, MetadataRequestTopic},
    produce::{PartitionProduceData, ProduceRequest, TopicProduceData},
};
use cairn_proto::record::{BatchBuilder, BatchOptions};
use cairn_tests::{
    cluster::{Cluster, ClusterOptions},
    kafka::{Fetch, KafkaConnection},
};
use std::time::{Duration, Instant};
use uuid::Uuid;

pub(super) async fn connect(cluster: &Cluster, broker: usize) -> Result<KafkaConnection> {
    let addresses = cluster.kafka_addresses();
    KafkaConnection::open(addresses.get(broker - 1).context("there is such a broker")?).await
}

fn metadata_request(topic: &str) -> MetadataRequest {
    let topic = MetadataRequestTopic { name: Some(topic.into()), ..Default::default() };
    MetadataRequest { topics: Some(vec![topic]), ..Default::default() }
}

fn produce_request() -> Result<ProduceRequest> {
    let mut builder = BatchBuilder::new(BatchOptions::default());
    builder.append(1, None, Some(b"value"), &[])?;
    let partition_data = vec![PartitionProduceData { index: 0, records: Some(builder.finish()?) }];
    let topic_data = vec![TopicProduceData { name: "t".into(), partition_data, ..Default::default() }];
    Ok(ProduceRequest { acks: -1, timeout_ms: 10_000, topic_data, ..Default::default() })
}

/// Waits until every broker reports a full ISR for all partitions of "t" and has opened partition 0, and its leader
/// serves reads.
async fn wait_until_served(cluster: &Cluster) -> Result<()> {
    let fetch =
        Fetch { topic: "t", topic_id: Uuid::nil(), offset: 0, min_bytes: 0, max_wait_ms: 0, max_bytes: 1024 };
    for broker in cluster.ids() {
        eventually("the topic is served", async || {
            let mut connection = connect(cluster, broker.into()).await?;
            let code = connection.fetch(12, &fetch).await?.error_code;
            ensure!(code != ErrorCode::UNKNOWN_TOPIC_OR_PARTITION, "broker {broker} does not know the topic");
            let metadata = connection.call(12, &metadata_request("t")).await?;
            let partitions = &metadata.topics[0].partitions;
            let leads = partitions.first().context("a partition")?.leader_id == i32::from(broker);
            let in_sync = partitions.iter().all(|partition| partition.isr_nodes.len() == 3);
            Ok((in_sync && (!leads || code == ErrorCode::NONE)).then_some(()))
        })
        .await?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn all_brokers_return_the_same_metadata_and_redirect_to_the_leader() -> Result<()> {
    let fixture = fixture()?;
    let cluster = start_three(&fixture)?;
    let client = cluster.client().await?;
    create_replicated(&client, "t", 1).await?;
    wait_until_served(&cluster).await?;
    let mut leaders = Vec::new();
    for broker in 1..=3 {
        let mut connection = connect(&cluster, broker).await?;
        let metadata = eventually("all brokers and replicas", async || {
            let metadata = connect(&cluster, broker).await?.call(12, &metadata_request("t")).await?;
            let partition = metadata.topics.first().and_then(|topic| topic.partitions.first());
            let in_sync = partition.is_some_and(|partition| partition.isr_nodes.len() == 3);
            Ok(Some(metadata).filter(|metadata| in_sync && metadata.brokers.len() == 3))
        });
        let metadata = metadata.await?;
        ensure!(metadata.brokers.iter().any(|entry| entry.node_id == metadata.controller_id), "{metadata:?}");
        let partition = &metadata.topics[0].partitions[0];
        ensure!(partition.offline_replicas.is_empty() && partition.leader_epoch >= 0, "{partition:?}");
        leaders.push(partition.leader_id);
        let described = connection.call(1, &DescribeClusterRequest::default()).await?;
        ensure!(described.brokers.len() == 3, "{described:?}");

        let produced = connection.call(11, &produce_request()?).await?;
        let result = &produced.responses[0].partition_responses[0];
        if i32::try_from(broker)? == partition.leader_id {
            ensure!(result.error_code == ErrorCode::NONE, "{result:?}");
        } else {
            ensure!(result.error_code == ErrorCode::NOT_LEADER_OR_FOLLOWER, "{result:?}");
            ensure!(result.current_leader.leader_id == partition.leader_id, "{result:?}");
            ensure!(produced.node_endpoints[0].node_id == partition.leader_id, "{produced:?}");
        }
        let data = vec![describe_quorum::PartitionData { partition_index: 0 }];
        let topic = describe_quorum::TopicData { topic_name: "__cluster_metadata".into(), partitions: data };
        let quorum = connection.call(2, &DescribeQuorumRequest { topics: vec![topic] }).await?;
        let quorum = &quorum.topics[0].partitions[0];
        ensure!(quorum.current_voters.len() == 3 && quorum.leader_id > 0, "{quorum:?}");
    }
    leaders.dedup();
    ensure!(leaders.len() == 1, "{leaders:?}");
    client.close().await;
    Ok(())
}

/// Many clients refresh metadata once when they lose a leader, and then not for another second.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn metadata_request_right_after_a_leader_dies_returns_the_new_leader() -> Result<()> {
    // A broker delays the response only if it notices the loss within 10 ms, which a busy machine can prevent.
    for _ in 0..5 {
        if first_response_after_a_kill_has_the_new_leader().await? {
            return Ok(());
        }
    }
    anyhow::bail!("every response named the killed leader")
}

async fn first_response_after_a_kill_has_the_new_leader() -> Result<bool> {
    let fixture = fixture()?;
    let mut cluster = start_three(&fixture)?;
    let client = cluster.client().await?;
    create_replicated(&client, "t", 3).await?;
    wait_until_served(&cluster).await?;
    let metadata = connect(&cluster, 1).await?.call(12, &metadata_request("t")).await?;
    // Avoid the controller, whose death would first require a quorum election.
    let partitions = metadata.topics[0].partitions.iter();
    let mut led = partitions.map(|partition| (partition.partition_index, partition.leader_id));
    let (partition, leader) =
        led.find(|(_, leader)| *leader != metadata.controller_id).context("not the controller")?;
    // A follower notices the loss through its replication stream, which is open once it has acknowledged a record.
    let record = cairn_client::Record::to("t").partition(u32::try_from(partition)?).value("v");
    client.producer().build().await?.send_and_wait(record).await?;
    let survivor = cluster.ids().into_iter().find(|id| i32::from(*id) != leader).context("another one")?;
    let mut connection = connect(&cluster, usize::from(survivor)).await?;
    cluster.kill(u8::try_from(leader)?)?;
    let metadata = connection.call(12, &metadata_request("t")).await?;
    let entry = metadata.topics[0].partitions.iter().find(|entry| entry.partition_index == partition);
    let entry = entry.context("the partition")?;
    ensure!(entry.leader_id > 0, "{leader} was killed: {entry:?}");
    // librdkafka would drop the partition if its broker were no longer listed.
    ensure!(metadata.brokers.iter().any(|broker| broker.node_id == leader), "{metadata:?}");
    if entry.leader_id != leader {
        // An admin client sends this request before it lists the groups of every broker.
        for topics in [Some(Vec::new()), None] {
            let brokers =
                connection.call(12, &MetadataRequest { topics, ..Default::default() }).await?.brokers;
            ensure!(brokers.iter().all(|broker| broker.node_id != leader), "{brokers:?}");
        }
        let failed_over = Instant::now();
        while connection.call(12, &metadata_request("t")).await?.brokers.len() > 2 {
            ensure!(failed_over.elapsed() < Duration::from_secs(15), "broker {leader} is still listed");
        }
    }
    client.close().await;
    Ok(entry.leader_id != leader)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn partitions_move_and_preferred_leaders_lead_again() -> Result<()> {
    let fixture = fixture()?;
    let cluster = start_three(&fixture)?;
    let client = cluster.client().await?;
    client.admin().create_topic(cairn_client::NewTopic::named("t").replication_factor(1)).await?;
    eventually("broker 2 knows the topic", async || {
        let all = MetadataRequest { topics: None, ..Default::default() };
        Ok(connect(&cluster, 2).await?.call(12, &all).await?.topics.pop())
    })
    .await?;
    let mut connection = connect(&cluster, 2).await?;
    let partition = ReassignablePartition { partition_index: 0, replicas: Some(vec![3, 1]) };
    let topic = ReassignableTopic { name: "t".into(), partitions: vec![partition] };
    let request = AlterPartitionReassignmentsRequest { topics: vec![topic], ..Default::default() };
    let response = connection.call(0, &request).await?;
    let outcome = &response.responses[0].partitions[0];
    ensure!(outcome.error_code == ErrorCode::NONE, "{outcome:?}");
    eventually("the end of the move", async || {
        let request = ListPartitionReassignmentsRequest::default();
        Ok(connect(&cluster, 1).await?.call(0, &request).await?.topics.is_empty().then_some(()))
    })
    .await?;
    eventually("the preferred leader", async || {
        let elected = connect(&cluster, 3).await?.call(2, &ElectLeadersRequest::default()).await?;
        ensure!(elected.error_code == ErrorCode::NONE, "{elected:?}");
        let metadata = connect(&cluster, 1).await?.call(12, &metadata_request("t")).await?;
        let partition = &metadata.topics[0].partitions[0];
        Ok((partition.leader_id == 3 && partition.replica_nodes == [3, 1]).then_some(()))
    })
    .await?;
    client.close().await;
    Ok(())
}

/// KIP-392. A client periodically forgets its preferred read replica and fetches from the leader again.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn leader_always_redirects_consumers_to_their_rack_but_only_for_valid_offsets() -> Result<()> {
    let fixture = fixture()?;
    let options = ClusterOptions { racks: true, ..ClusterOptions::of(3).expecting_warnings() };
    let cluster = Cluster::start(&fixture, &options)?;
    let client = cluster.client().await?;
    create_replicated(&client, "t", 1).await?;
    wait_until_served(&cluster).await?;
    let metadata = connect(&cluster, 1).await?.call(12, &metadata_request("t")).await?;
    let leader = metadata.topics[0].partitions[0].leader_id;
    let nearby = (1..=3).find(|id| *id != leader).context("a follower")?;
    let mut connection = connect(&cluster, usize::try_from(leader)?).await?;
    for _ in 0..3 {
        let produced = connection.call(11, &produce_request()?).await?;
        ensure!(produced.responses[0].partition_responses[0].error_code == ErrorCode::NONE, "{produced:?}");
    }
    let fetch = Fetch {
        topic: "t",
        topic_id: Uuid::nil(),
        offset: 2,
        min_bytes: 1,
        max_wait_ms: 100,
        max_bytes: 1 << 20,
    };
    let from = |offset| {
        let mut request = Fetch { offset, ..fetch }.request();
        request.rack_id = format!("rack-{nearby}");
        request
    };
    let mut session = from(2);
    session.session_epoch = 0;
    for epoch in 1..4 {
        let response = connection.call(11, &session).await?;
        let entry = response.responses.first().and_then(|topic| topic.partitions.first());
        ensure!(
            entry.is_some_and(|entry| entry.preferred_read_replica == nearby),
            "epoch {epoch}: {response:?}"
        );
        session.topics.clear();
        session.session_id = response.session_id;
        session.session_epoch = epoch;
    }

    let partitions = vec![DeleteRecordsPartition { partition_index: 0, offset: 2 }];
    let topics = vec![DeleteRecordsTopic { name: "t".into(), partitions }];
    let deleted = connection.call(2, &DeleteRecordsRequest { topics, timeout_ms: 10_000 }).await?;
    ensure!(deleted.topics[0].partitions[0].low_watermark == 2, "{deleted:?}");
    for (offset, code, replica) in [
        (1, ErrorCode::OFFSET_OUT_OF_RANGE, -1),
        (2, ErrorCode::NONE, nearby),
        (3, ErrorCode::NONE, nearby),
        (4, ErrorCode::OFFSET_OUT_OF_RANGE, -1),
    ] {
        let response = connection.call(11, &from(offset)).await?;
        let entry = &response.responses[0].partitions[0];
        let found = (entry.error_code, entry.preferred_read_replica);
        ensure!(found == (code, replica), "offset {offset}: {entry:?}");
    }

    // A follower may merely be lagging. The Java client retries as soon as it gets this response.
    let mut follower = connect(&cluster, usize::try_from(nearby)?).await?;
    for (version, code) in [(12, ErrorCode::OFFSET_NOT_AVAILABLE), (11, ErrorCode::NOT_LEADER_OR_FOLLOWER)] {
        let started = Instant::now();
        let response = follower.call(version, &from(4)).await?;
        let entry = &response.responses[0].partitions[0];
        ensure!(entry.error_code == code, "version {version}: {entry:?}");
        ensure!(started.elapsed() >= Duration::from_millis(100), "told after {:?}", started.elapsed());
    }
    client.close().await;
    Ok(())
}

/// A client does not retry a permanent error soon, and times out on a slow response.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn topics_that_cannot_be_created_yet_get_retriable_errors_in_one_response() -> Result<()> {
    let fixture = fixture()?;
    let mut cluster = start_three(&fixture)?;
    let mut connection = connect(&cluster, 1).await?;
    connection.call(12, &MetadataRequest::default()).await?;
    cluster.kill(2)?;
    cluster.kill(3)?;
    let named = |number| MetadataRequestTopic { name: Some(format!("new-{number}")), ..Default::default() };
    let topics = Some((0..4).map(named).collect());
    let request = MetadataRequest { topics, allow_auto_topic_creation: true, ..Default::default() };
    // The connection has the same request timeout as the Java client.
    let response = connection.call(12, &request).await?;
    ensure!(response.topics.len() == 4, "{response:?}");
    for topic in &response.topics {
        ensure!(topic.error_code == ErrorCode::LEADER_NOT_AVAILABLE, "{topic:?}");
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn stopped_broker_is_not_listed_once_its_process_has_ended() -> Result<()> {
    let fixture = fixture()?;
    let mut cluster = start_three(&fixture)?;
    let client = cluster.client().await?;
    create_replicated(&client, "t", 6).await?;
    wait_until_served(&cluster).await?;
    // The controller is the hard case: no other broker can fence it until the next one is elected.
    let stopped = client.admin().cluster_status().await?.controller.context("a controller")?;
    cluster.stop(stopped.try_into()?)?;
    let others: Vec<i32> = (1..=3).filter(|other| i64::from(*other) != i64::from(stopped)).collect();
    for other in &others {
        let mut connection = connect(&cluster, usize::try_from(*other)?).await?;
        // The last commit may reach this broker only with the next leader of the quorum.
        let started = Instant::now();
        while connection.call(12, &metadata_request("t")).await?.brokers.len() > 2
            && started.elapsed() < Duration::from_secs(10)
        {}
        let described = connection.call(1, &DescribeClusterRequest::default()).await?;
        assert_eq!(described.brokers.iter().map(|broker| broker.broker_id).collect::<Vec<_>>(), others);
        let metadata = connection.call(12, &metadata_request("t")).await?;
        assert_eq!(metadata.brokers.iter().map(|broker| broker.node_id).collect::<Vec<_>>(), others);
        assert!(others.contains(&metadata.controller_id), "{metadata:?}");
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn stopping_leader_redirects_a_consumer_before_it_closes_the_connection() -> Result<()> {
    let fixture = fixture()?;
    let cluster = start_three(&fixture)?;
    let client = cluster.client().await?;
    create_replicated(&client, "t", 1).await?;
    wait_until_served(&cluster).await?;
    let leader = super::failover::wait_for_leader(&client, "t").await?;
    let mut consumer = connect(&cluster, leader.into()).await?;
    let fetch = Fetch {
        topic: "t",
        topic_id: Uuid::nil(),
        offset: 0,
        min_bytes: 1,
        max_wait_ms: 50,
        max_bytes: 1024,
    };
    consumer.fetch(12, &fetch).await?;

    cluster.broker(leader)?.signal(rustix::process::Signal::TERM)?;
    while consumer.fetch(12, &fetch).await?.error_code != ErrorCode::NOT_LEADER_OR_FOLLOWER {}
    // A consumer that was between two requests during the handover.
    tokio::time::sleep(Duration::from_secs(1)).await;
    let late = consumer.fetch(12, &fetch).await?;
    assert_eq!(late.error_code, ErrorCode::NOT_LEADER_OR_FOLLOWER);
    assert!(
        late.current_leader.leader_id > 0 && late.current_leader.leader_id != i32::from(leader),
        "{late:?}"
    );
    Ok(())
}

/// The requests of a connection share one timer, so each timeout here follows a longer or a shorter one.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn each_produce_request_expires_after_its_own_timeout() -> Result<()> {
    let fixture = fixture()?;
    // A paused follower stays in the ISR, and no timeout of the broker ends a request.
    let options = ClusterOptions::of(3)
        .expecting_warnings()
        .argument("--session-timeout-ms", "10m")
        .argument("--reconnect-grace-ms", "10m")
        .argument("--replica-lag-time-ms", "1h")
        .argument("--request-timeout-ms", "1h");
    let cluster = Cluster::start(&fixture, &options)?;
    let client = cluster.client().await?;
    let topic = cairn_client::NewTopic::named("t").partitions(1).replication_factor(3);
    client.admin().create_topic(topic.config("min.insync.replicas", "3")).await?;
    client.close().await;
    wait_until_served(&cluster).await?;
    let metadata = connect(&cluster, 1).await?.call(12, &metadata_request("t")).await?;
    let leader = metadata.topics[0].partitions[0].leader_id;
    // A leader that loses the quorum fails its requests early, so the controller keeps running.
    let needed = [leader, metadata.controller_id];
    let follower =
        cluster.ids().into_iter().find(|id| !needed.contains(&i32::from(*id))).context("a follower")?;
    let mut connection = connect(&cluster, usize::try_from(leader)?).await?;
    let hour = Duration::from_secs(3600);
    assert_eq!(produce_within(&mut connection, hour).await?, ErrorCode::NONE);

    cluster.pause(follower, true)?;
    let paused = Instant::now();
    for timeout in [200, 1000, 200].map(Duration::from_millis) {
        let mut code = ErrorCode::NONE;
        // The follower may acknowledge batches until the signal has stopped all its threads.
        while code == ErrorCode::NONE && paused.elapsed() < super::TIMEOUT {
            code = produce_within(&mut connection, timeout).await?;
        }
        assert_eq!(code, ErrorCode::REQUEST_TIMED_OUT, "with a timeout of {timeout:?}");
    }
    cluster.pause(follower, false)?;
    assert_eq!(produce_within(&mut connection, hour).await?, ErrorCode::NONE);
    Ok(())
}

/// Produces one record and returns the error code. Fails if the request times out early.
async fn produce_within(connection: &mut KafkaConnection, timeout: Duration) -> Result<ErrorCode> {
    let request = ProduceRequest { timeout_ms: i32::try_from(timeout.as_millis())?, ..produce_request()? };
    let started = Instant::now();
    let response = connection.call(11, &request).await?;
    let code = response.responses[0].partition_responses[0].error_code;
    let elapsed = started.elapsed();
    ensure!(
        code != ErrorCode::REQUEST_TIMED_OUT || elapsed >= timeout,
        "a timeout of {timeout:?} expired after {elapsed:?}"
    );
    Ok(code)
}
