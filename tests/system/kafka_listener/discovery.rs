//! A client's first requests: API versions, brokers and topics.

use super::TestServer;
use anyhow::{Context as _, Result, ensure};
use cairn_proto::kafka::{
    ApiKey, ErrorCode, Message as _, Reader, ResponseHeader,
    api_versions::{ApiVersionsRequest, ApiVersionsResponse},
    describe_cluster::DescribeClusterRequest,
    metadata::{MetadataRequest, MetadataRequestTopic},
};
use cairn_tests::kafka::{common_versions, expect_code, metadata_request};
use std::time::Duration;

const TIER_1: [ApiKey; 10] = [
    ApiKey::Produce,
    ApiKey::Fetch,
    ApiKey::ListOffsets,
    ApiKey::Metadata,
    ApiKey::ApiVersions,
    ApiKey::CreateTopics,
    ApiKey::DeleteTopics,
    ApiKey::InitProducerId,
    ApiKey::OffsetForLeaderEpoch,
    ApiKey::DescribeCluster,
];

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_api_versions_version_advertises_the_tier_1_apis() -> Result<()> {
    let mut server = TestServer::start().await?;
    for version in common_versions(ApiKey::ApiVersions) {
        let request = ApiVersionsRequest {
            client_software_name: "raw".into(),
            client_software_version: "1.0".into(),
            ..Default::default()
        };
        let response = server.kafka.call(version, &request).await?;
        expect_code(response.error_code, ErrorCode::NONE, "ApiVersions")?;
        for api in TIER_1 {
            let row = response.api_keys.iter().find(|row| row.api_key == api.number()).context(api)?;
            let expected = match api {
                ApiKey::Produce | ApiKey::Metadata => 0..=13,
                ApiKey::ListOffsets => 0..=11,
                ApiKey::DescribeCluster => 0..=2,
                ApiKey::ApiVersions => 0..=5,
                ApiKey::Fetch => api.served(),
                _ => 0..=*api.served().end(),
            };
            ensure!((row.min_version..=row.max_version) == expected, "{api}: {row:?}");
        }
        // Other tests call every advertised version of every API.
        ensure!(response.api_keys.len() >= TIER_1.len(), "{response:?}");
    }
    server.stop().await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn api_versions_5_rejects_a_misrouted_connection() -> Result<()> {
    let mut server = TestServer::start().await?;
    let described = server.kafka.call(0, &DescribeClusterRequest::default()).await?;
    let cluster = Some(described.cluster_id.as_str());
    let node = described.brokers[0].broker_id;
    for (cluster_id, node_id, expected) in [
        (None, -1, ErrorCode::NONE),
        (cluster, node, ErrorCode::NONE),
        (cluster, -1, ErrorCode::INVALID_REQUEST),
        (None, node, ErrorCode::INVALID_REQUEST),
        (cluster, node + 1, ErrorCode::REBOOTSTRAP_REQUIRED),
        (Some("other"), node, ErrorCode::REBOOTSTRAP_REQUIRED),
    ] {
        let request = ApiVersionsRequest {
            client_software_name: "raw".into(),
            client_software_version: "1.0".into(),
            cluster_id: cluster_id.map(str::to_owned),
            node_id,
        };
        let response = server.kafka.call(5, &request).await?;
        assert_eq!(response.error_code, expected, "{cluster_id:?} {node_id}");
        assert_eq!(response.api_keys.is_empty(), expected != ErrorCode::NONE);
    }
    server.stop().await
}

/// Trap 1.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn trap_01_an_unknown_version_of_api_versions_is_answered_in_version_0() -> Result<()> {
    let mut server = TestServer::start().await?;
    // For an unknown version, any bytes may follow the correlation id.
    let request = b"\0\0\0\x0c\0\x12\0\x63\0\0\0\x07\xff\xfe\xfd\xfc";
    server.kafka.send_bytes(request).await?;
    let mut reader = Reader::new(server.kafka.receive_bytes().await?, 1 << 20);
    let header = ResponseHeader::decode(&mut reader, ApiKey::ApiVersions, 0)?;
    let response = ApiVersionsResponse::decode_body(&mut reader, 0)?;
    ensure!(header.correlation_id == 7, "{header:?}");
    expect_code(response.error_code, ErrorCode::UNSUPPORTED_VERSION, "version 99")?;
    let entry = response.api_keys.iter().find(|row| row.api_key == ApiKey::ApiVersions.number());
    let entry = entry.context("the row of ApiVersions")?;
    ensure!((entry.min_version..=entry.max_version) == (0..=5), "{entry:?}");
    // The client retries on the same connection.
    let response = server.kafka.call(0, &ApiVersionsRequest::default()).await?;
    expect_code(response.error_code, ErrorCode::NONE, "version 0")?;
    server.stop().await
}

/// Traps 6, 13 and 15.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn metadata_in_every_version() -> Result<()> {
    let mut server = TestServer::start().await?;
    let id = server.kafka.create_topic("known", 3).await?;
    ensure!(!id.is_nil(), "a topic id of zero");
    let port = server.broker.kafka_address().rsplit_once(':').context("a port")?.1.to_owned();
    for version in common_versions(ApiKey::Metadata) {
        let all = MetadataRequest { topics: (version == 0).then(Vec::new), ..Default::default() };
        for request in [all, metadata_request("known", true)] {
            let response = server.kafka.call(version, &request).await?;
            let broker = response.brokers.first().context("a broker")?;
            ensure!(broker.host == "127.0.0.1" && broker.port.to_string() == port, "{broker:?}");
            ensure!(version < 1 || response.controller_id == broker.node_id, "{response:?}");
            ensure!(version < 2 || response.cluster_id.is_some_and(|id| !id.is_empty()), "no cluster id");
            let [topic] = response.topics.as_slice() else { anyhow::bail!("{:?}", response.topics) };
            expect_code(topic.error_code, ErrorCode::NONE, "the topic")?;
            ensure!(topic.name.as_deref() == Some("known") && topic.partitions.len() == 3, "{topic:?}");
            ensure!(version < 10 || topic.topic_id == id, "{topic:?}");
            for partition in &topic.partitions {
                ensure!(partition.leader_id == broker.node_id, "{partition:?}");
                ensure!(version < 7 || partition.leader_epoch >= 0, "{partition:?}");
            }
        }
    }
    let request_for = |name: Option<&str>, topic_id| {
        let topic = MetadataRequestTopic { name: name.map(Into::into), topic_id };
        MetadataRequest { topics: Some(vec![topic]), allow_auto_topic_creation: false, ..Default::default() }
    };
    for (version, name, topic_id, expected) in [
        (12, None, id, ErrorCode::NONE),
        // The topic id takes precedence over the name.
        (12, Some("another"), id, ErrorCode::NONE),
        (12, Some("known"), uuid::Uuid::from_u128(7), ErrorCode::UNKNOWN_TOPIC_ID),
        (12, None, uuid::Uuid::nil(), ErrorCode::INVALID_REQUEST),
        (11, Some("known"), id, ErrorCode::INVALID_REQUEST),
    ] {
        let response = server.kafka.call(version, &request_for(name, topic_id)).await?;
        let [topic] = response.topics.as_slice() else { anyhow::bail!("{:?}", response.topics) };
        expect_code(topic.error_code, expected, &format!("{name:?} {topic_id}"))?;
        let expected_name = (expected == ErrorCode::NONE).then_some("known");
        ensure!(version < 12 || topic.name.as_deref() == expected_name, "{topic:?}");
    }
    let none = MetadataRequest { topics: Some(Vec::new()), ..Default::default() };
    ensure!(server.kafka.call(12, &none).await?.topics.is_empty(), "no topic was asked for");
    server.stop().await
}

/// librdkafka writes a four-byte topic count when it requests all topics in a flexible version.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn metadata_accepts_librdkafkas_four_byte_topic_count() -> Result<()> {
    let mut server = TestServer::start().await?;
    server.kafka.create_topic("known", 3).await?;
    for version in 9..=12 {
        let mut request = b"\0\0\0\x19\0\x03\0\x0c\0\0\0\x07\0\x07rdkafka\0\0\0\0\0\x01\0\0".to_vec();
        request[7] = version;
        if version < 11 {
            // These versions have one more flag.
            request.insert(26, 0);
            request[3] += 1;
        }
        server.kafka.send_bytes(&request).await?;
        let (number, response) = server.kafka.receive::<MetadataRequest>(version.into()).await?;
        ensure!(number == 7 && response.topics.len() == 1, "{version}: {response:?}");
    }
    server.stop().await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn trailing_bytes_are_ignored() -> Result<()> {
    let mut server = TestServer::start().await?;
    server.kafka.send_bytes(b"\0\0\0\x13\0\x03\0\x01\0\0\0\x07\xff\xff\xff\xff\xff\xffspare").await?;
    ensure!(server.kafka.receive::<MetadataRequest>(1).await?.0 == 7);
    server.kafka.call(12, &MetadataRequest::default()).await?;
    server.stop().await
}

/// Trap 15.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn trap_15_metadata_auto_creates_topics_only_when_allowed() -> Result<()> {
    let mut server = TestServer::start().await?;
    for (version, allow, name, expected) in [
        (12, false, "absent", ErrorCode::UNKNOWN_TOPIC_OR_PARTITION),
        (12, true, "made", ErrorCode::NONE),
        (1, true, "made-by-an-old-client", ErrorCode::NONE),
        (12, true, "not a name", ErrorCode::INVALID_TOPIC_EXCEPTION),
        (12, false, "not/a/name", ErrorCode::INVALID_TOPIC_EXCEPTION),
    ] {
        let response = server.kafka.call(version, &metadata_request(name, allow)).await?;
        let topic = response.topics.first().context("a topic")?;
        expect_code(topic.error_code, expected, name)?;
        ensure!(topic.partitions.is_empty() == (expected != ErrorCode::NONE), "{topic:?}");
    }
    server.stop().await?;

    let mut server = TestServer::start_with(&["--auto-create-topics=false"]).await?;
    let response = server.kafka.call(12, &metadata_request("absent", true)).await?;
    let topic = response.topics.first().context("a topic")?;
    expect_code(topic.error_code, ErrorCode::UNKNOWN_TOPIC_OR_PARTITION, "auto-create-topics is off")?;
    server.stop().await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_cluster_is_described() -> Result<()> {
    let mut server = TestServer::start().await?;
    let cluster_id = server.kafka.call(12, &MetadataRequest::default()).await?.cluster_id;
    for version in common_versions(ApiKey::DescribeCluster) {
        let response = server.kafka.call(version, &DescribeClusterRequest::default()).await?;
        expect_code(response.error_code, ErrorCode::NONE, "DescribeCluster")?;
        ensure!(Some(&response.cluster_id) == cluster_id.as_ref(), "{response:?}");
        let broker = response.brokers.first().context("a broker")?;
        ensure!(response.controller_id == broker.broker_id && broker.port > 0, "{response:?}");
    }
    for (endpoint_type, expected) in [
        (2, ErrorCode::MISMATCHED_ENDPOINT_TYPE),
        (0, ErrorCode::UNSUPPORTED_ENDPOINT_TYPE),
        (9, ErrorCode::UNSUPPORTED_ENDPOINT_TYPE),
    ] {
        let request = DescribeClusterRequest { endpoint_type, ..Default::default() };
        let response = server.kafka.call(1, &request).await?;
        expect_code(response.error_code, expected, &format!("endpoints of type {endpoint_type}"))?;
    }
    server.stop().await
}

/// Trap 18.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn trap_18_localhost_binds_all_of_its_addresses() -> Result<()> {
    let fixture = crate::fixture()?;
    let command = fixture.small_broker().kafka_address("localhost:0");
    let broker = tokio::task::block_in_place(|| command.start())?;
    let port: u16 = broker.kafka_address().rsplit_once(':').context("a port")?.1.parse()?;
    let addresses: Vec<_> = tokio::net::lookup_host(("localhost", port)).await?.collect();
    ensure!(!addresses.is_empty(), "localhost has no address");
    let mut reached = 0;
    for address in &addresses {
        // `localhost` may resolve to an IPv6 address on a machine without IPv6.
        if tokio::net::TcpListener::bind((address.ip(), 0)).await.is_err() {
            continue;
        }
        let mut kafka = cairn_tests::kafka::KafkaConnection::open(&address.to_string()).await?;
        let response = kafka.call(1, &MetadataRequest::default()).await?;
        let advertised = response.brokers.first().context("a broker")?;
        ensure!(advertised.host == "localhost" && advertised.port == i32::from(port), "{advertised:?}");
        reached += 1;
    }
    ensure!(reached > 0, "none of {addresses:?} is this machine's");
    tokio::task::block_in_place(|| cairn_tests::fixture::stop_cleanly(broker))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn unsupported_api_is_logged_once_with_the_client_id() -> Result<()> {
    let server = TestServer::start().await?;
    for _ in 0..2 {
        let mut client = server.connect().await?;
        client.send_bytes(b"\0\0\0\x0f\x03\xe7\0\x02\0\0\0\x07\0\x05my\nid").await?;
        client.wait_for_close(Duration::from_secs(20)).await?;
    }
    // The broker escapes the client id, and the JSON log format escapes it again.
    let warning = r#"API 999 version 2 is not supported; the client id is \"my\\nid\""#;
    let logged =
        async || Ok(Some(server.broker.output().matches(warning).count()).filter(|count| *count > 0));
    let count = cairn_tests::waiting::eventually("a warning", logged).await?;
    ensure!(count == 1, "logged {count} times");
    server.stop().await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn undecodable_request_and_foreign_protocol_are_each_logged_once() -> Result<()> {
    let server = TestServer::start().await?;
    let truncated = b"\0\0\0\x0d\0\x03\0\x01\0\0\0\x07\0\x02id\0";
    for bytes in [&truncated[..], truncated, b"GET / HTTP/1.1\r\n\r\n"] {
        let mut client = server.connect().await?;
        client.send_bytes(bytes).await?;
        client.wait_for_close(Duration::from_secs(20)).await?;
    }
    for warning in ["invalid frame length", "cannot decode a request of Metadata version 1"] {
        let logged =
            async || Ok(Some(server.broker.output().matches(warning).count()).filter(|count| *count > 0));
        assert_eq!(cairn_tests::waiting::eventually(warning, logged).await?, 1);
    }
    server.stop().await
}
