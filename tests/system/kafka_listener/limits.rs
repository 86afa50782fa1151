//! Limits on the number of items in one request. A request must use little more memory than its own size, and one with
//! too many items must get an error.

use super::TestServer;
use anyhow::{Result, ensure};
use cairn_proto::kafka::{
    ErrorCode, Request,
    alter_partition_reassignments::{
        AlterPartitionReassignmentsRequest, ReassignablePartition, ReassignableTopic,
    },
    create_partitions::{CreatePartitionsRequest, CreatePartitionsTopic},
    create_topics::{CreatableTopic, CreateTopicsRequest},
    delete_records::{DeleteRecordsPartition, DeleteRecordsRequest, DeleteRecordsTopic},
    delete_topics::DeleteTopicsRequest,
    describe_producers::{DescribeProducersRequest, PartitionResponse, TopicRequest},
    fetch::{FetchPartition, FetchRequest, FetchTopic},
    incremental_alter_configs::{AlterConfigsResource, IncrementalAlterConfigsRequest},
    init_producer_id::InitProducerIdRequest,
    list_offsets::{ListOffsetsPartition, ListOffsetsRequest, ListOffsetsTopic},
    offset_fetch::{OffsetFetchRequest, OffsetFetchRequestGroup, OffsetFetchRequestTopics},
};
use cairn_tests::{
    kafka::{expect_code, metadata_request},
    process_status::peak_bytes,
};
use std::time::Duration;

const TOPIC: &str = "named";
const TIMEOUT: Duration = Duration::from_secs(20);

/// Upper bound on the memory that one request may use while in flight.
const EXTRA_BYTES_MAX: u64 = 64 << 20;

/// Checks that the broker's peak memory stays within the limit while it handles `request`.
async fn check_peak_memory<R: Request>(server: &TestServer, version: i16, request: &R) -> Result<()> {
    let before = peak_bytes(server.broker.id())?;
    // A response and a closed connection are both acceptable.
    let _ = server.connect().await?.call(version, request).await;
    let extra = peak_bytes(server.broker.id())?.saturating_sub(before);
    println!("{}: {extra} bytes", R::API);
    ensure!(extra < EXTRA_BYTES_MAX, "{} takes {extra} bytes", R::API);
    Ok(())
}

/// Copying the name for each partition would take 300 MB.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_long_name_with_many_partitions_is_not_copied_for_each() -> Result<()> {
    let server = TestServer::start().await?;
    let name = "x".repeat(0x7fff);
    let indexes = 0..10_000;

    let entry = |partition| FetchPartition { partition, ..Default::default() };
    let partitions = indexes.clone().map(entry).collect();
    let topic = FetchTopic { topic: name.clone(), partitions, ..Default::default() };
    check_peak_memory(&server, 12, &FetchRequest { topics: vec![topic], ..Default::default() }).await?;

    let entry = |partition_index| ReassignablePartition { partition_index, replicas: None };
    let topic = ReassignableTopic { name: name.clone(), partitions: indexes.clone().map(entry).collect() };
    let request = AlterPartitionReassignmentsRequest { topics: vec![topic], ..Default::default() };
    check_peak_memory(&server, 0, &request).await?;

    let entry = |partition_index| DeleteRecordsPartition { partition_index, offset: -1 };
    let topic = DeleteRecordsTopic { name, partitions: indexes.map(entry).collect() };
    check_peak_memory(&server, 2, &DeleteRecordsRequest { topics: vec![topic], timeout_ms: 1000 }).await?;
    server.stop().await
}

/// The response for each group may contain all of its committed offsets.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn offset_fetch_deduplicates_and_limits_groups() -> Result<()> {
    let arguments = ["--subscriptions-per-stream-max", "4", "--offsets-topic-partitions", "1"];
    let mut server = TestServer::start_with(&arguments).await?;
    let all_offsets =
        |group: &str| OffsetFetchRequestGroup { group_id: group.into(), topics: None, ..Default::default() };
    let groups = ["a", "b", "a", "a"].map(all_offsets).to_vec();
    let response = server.kafka.call(8, &OffsetFetchRequest { groups, ..Default::default() }).await?;
    let returned: Vec<_> = response.groups.iter().map(|group| group.group_id.as_str()).collect();
    ensure!(returned == ["a", "b"], "{returned:?}");
    let topic_entry = |name: &str, partition_indexes| OffsetFetchRequestTopics {
        name: name.into(),
        partition_indexes,
        ..Default::default()
    };
    let topics = Some(vec![topic_entry("t", vec![1, 0, 1]), topic_entry("t", vec![0])]);
    let groups = vec![OffsetFetchRequestGroup { group_id: "a".into(), topics, ..Default::default() }];
    let response = server.kafka.call(8, &OffsetFetchRequest { groups, ..Default::default() }).await?;
    let returned = response.groups[0].topics.iter().flat_map(|topic| &topic.partitions);
    let returned: Vec<_> = returned.map(|partition| partition.partition_index).collect();
    ensure!(returned == [1, 0], "{returned:?}");
    server.broker.expect_warning("subscriptions-per-stream-max");
    let mut other = server.connect().await?;
    let groups = vec![all_offsets("a"); 5];
    other.send(8, &OffsetFetchRequest { groups, ..Default::default() }).await?;
    ensure!(
        other.wait_for_close(TIMEOUT).await?.1.is_empty(),
        "a request with too many groups must close the connection"
    );
    server.stop().await
}

/// Clients show error messages to users. A closed connection explains nothing, and clients just retry.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn request_with_too_many_items_gets_an_error_naming_the_limit() -> Result<()> {
    let mut server = TestServer::start_with(&["--offset-queries-max", "2"]).await?;
    let kafka = &mut server.kafka;
    kafka.create_topic(TOPIC, 3).await?;
    let is_limit_error = |code: ErrorCode, message: &Option<String>| {
        let names_limit = message.as_ref().is_some_and(|message| message.contains("(offset-queries-max)"));
        code == ErrorCode::INVALID_REQUEST && names_limit
    };
    let three = ["a", "b", "c"].map(str::to_owned);

    let topic =
        |name| CreatableTopic { name, num_partitions: 1, replication_factor: 1, ..Default::default() };
    let topics = three.clone().map(topic).to_vec();
    let created = kafka.call(7, &CreateTopicsRequest { topics, ..Default::default() }).await?.topics;
    let all_rejected = created.iter().all(|result| is_limit_error(result.error_code, &result.error_message));
    ensure!(created.len() == 3 && all_rejected, "{created:?}");

    let topic =
        |resource_name| AlterConfigsResource { resource_type: 2, resource_name, ..Default::default() };
    let resources = three.map(topic).to_vec();
    let request = IncrementalAlterConfigsRequest { resources, ..Default::default() };
    let altered = kafka.call(1, &request).await?.responses;
    let all_rejected = altered.iter().all(|result| is_limit_error(result.error_code, &result.error_message));
    ensure!(altered.len() == 3 && all_rejected, "{altered:?}");

    let entry = |partition_index| ReassignablePartition { partition_index, replicas: None };
    let topics = vec![ReassignableTopic { name: TOPIC.into(), partitions: (0..3).map(entry).collect() }];
    let request = AlterPartitionReassignmentsRequest { topics, ..Default::default() };
    let reassigned = kafka.call(0, &request).await?;
    ensure!(is_limit_error(reassigned.error_code, &reassigned.error_message), "{reassigned:?}");
    ensure!(reassigned.responses[0].partitions.len() == 3, "{reassigned:?}");

    let topics = vec![TopicRequest { name: TOPIC.into(), partition_indexes: vec![0, 1, 2] }];
    let described = kafka.call(0, &DescribeProducersRequest { topics }).await?;
    let is_rejected =
        |partition: &PartitionResponse| is_limit_error(partition.error_code, &partition.error_message);
    ensure!(
        described.topics[0].partitions.iter().filter(|entry| is_rejected(entry)).count() == 3,
        "{described:?}"
    );

    let entry = |partition_index| DeleteRecordsPartition { partition_index, offset: -1 };
    let topics = vec![DeleteRecordsTopic { name: TOPIC.into(), partitions: (0..3).map(entry).collect() }];
    let deleted = kafka.call(2, &DeleteRecordsRequest { topics, timeout_ms: 1000 }).await?;
    let codes: Vec<_> = deleted.topics[0].partitions.iter().map(|result| result.error_code).collect();
    ensure!(codes == [ErrorCode::INVALID_REQUEST; 3], "{codes:?}");
    server.stop().await
}

/// A consumer without committed offsets queries all its partitions at once, and retries indefinitely if rejected.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn list_offsets_limit_applies_only_to_timestamp_lookups() -> Result<()> {
    let mut server = TestServer::start_with(&["--offset-queries-max", "2"]).await?;
    server.kafka.create_topic(TOPIC, 3).await?;
    let entry =
        |partition_index| ListOffsetsPartition { partition_index, timestamp: -2, ..Default::default() };
    let topics = vec![ListOffsetsTopic { name: TOPIC.into(), partitions: (0..3).map(entry).collect() }];
    let request = ListOffsetsRequest { replica_id: -1, topics, ..Default::default() };
    let listed = server.kafka.call(7, &request).await?;
    let codes: Vec<_> = listed.topics[0].partitions.iter().map(|result| result.error_code).collect();
    ensure!(codes == [ErrorCode::NONE; 3], "{codes:?}");

    // Lookups by timestamp read the log, so the normal limit applies.
    let mut by_time = request;
    by_time.topics[0].partitions.iter_mut().for_each(|partition| partition.timestamp = 1);
    let listed = server.kafka.call(7, &by_time).await?;
    let codes: Vec<_> = listed.topics[0].partitions.iter().map(|result| result.error_code).collect();
    ensure!(codes == [ErrorCode::INVALID_REQUEST; 3], "{codes:?}");
    server.stop().await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn deleting_or_extending_too_many_topics_changes_nothing() -> Result<()> {
    let mut server = TestServer::start_with(&["--offset-queries-max", "1"]).await?;
    let names = vec![TOPIC.to_owned(), "other".to_owned()];
    for name in &names {
        server.kafka.create_topic(name, 1).await?;
    }
    let extend = |name: &String| CreatePartitionsTopic { name: name.clone(), count: 2, assignments: None };
    let request =
        CreatePartitionsRequest { topics: names.iter().map(extend).collect(), ..Default::default() };
    let extended = server.kafka.call(1, &request).await?.results;
    ensure!(
        extended.iter().map(|topic| topic.error_code).eq([ErrorCode::INVALID_REQUEST; 2]),
        "{extended:?}"
    );
    let request = DeleteTopicsRequest { topic_names: names, ..Default::default() };
    let deleted = server.kafka.call(3, &request).await?.responses;
    ensure!(deleted.iter().map(|topic| topic.error_code).eq([ErrorCode::INVALID_REQUEST; 2]), "{deleted:?}");
    let kept = server.kafka.call(9, &metadata_request(TOPIC, false)).await?.topics;
    ensure!(kept[0].partitions.len() == 1, "{kept:?}");
    server.stop().await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn concurrent_creations_stay_within_the_partition_limit() -> Result<()> {
    let mut server = TestServer::start_with(&["--partitions-max", "10"]).await?;
    let topic = |number| CreatableTopic {
        name: format!("topic-{number}"),
        num_partitions: 3,
        replication_factor: 1,
        ..Default::default()
    };
    // The broker creates the topics of one request concurrently.
    let request = CreateTopicsRequest { topics: (0..8).map(topic).collect(), ..Default::default() };
    let results = server.kafka.call(7, &request).await?.topics;
    let count = |code| results.iter().filter(|result| result.error_code == code).count();
    ensure!(count(ErrorCode::NONE) == 3 && count(ErrorCode::INVALID_PARTITIONS) == 5, "{results:?}");
    server.stop().await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn transaction_timeout_limit_can_be_raised() -> Result<()> {
    let arguments = ["--transaction-timeout-max-ms", "2h", "--offsets-topic-partitions", "1"];
    let mut server = TestServer::start_with(&arguments).await?;
    for (transaction_timeout_ms, expected) in
        [(7_200_001, ErrorCode::INVALID_TRANSACTION_TIMEOUT), (7_200_000, ErrorCode::NONE)]
    {
        let transactional_id = Some("sink".to_owned());
        let request =
            InitProducerIdRequest { transactional_id, transaction_timeout_ms, ..Default::default() };
        expect_code(server.kafka.call(5, &request).await?.error_code, expected, "InitProducerId")?;
    }
    server.stop().await
}
