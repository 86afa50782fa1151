//! Tests startup and shutdown: exclusive directories and ports, readiness, and responses to requests in flight.

use super::{
    StartError,
    client::{TestClient, batch, get, request, subscribe},
    config, runtime, start,
};
use crate::{config::Listen, node::Node};
use cairn_proto::v1;
use tonic::Code;

#[test]
fn second_broker_on_the_same_directory_is_rejected() {
    let directory = tempfile::tempdir().expect("a directory");
    let data = directory.path().join("data");
    runtime().block_on(async {
        let (node, _client) = start(&data).await;
        let error = Node::start(config(&data)).await.err().expect("is refused");
        assert!(matches!(error, StartError::Locked { .. }), "{error:?}");
        let message = error.to_string();
        assert!(message.contains(&*data.to_string_lossy()) && message.contains("--data-dir"), "{message}");
        node.shutdown().await.expect("a clean shutdown");
    });
}

#[test]
fn port_in_use_error_names_the_listener() {
    let directory = tempfile::tempdir().expect("a directory");
    runtime().block_on(async {
        let taken = std::net::TcpListener::bind("127.0.0.1:0").expect("a port");
        let address = taken.local_addr().expect("bound").to_string();
        let mut config = config(&directory.path().join("data"));
        config.listen_http = Listen::At(address.clone());
        let message = Node::start(config).await.err().expect("is refused").to_string();
        assert!(
            message.contains("listen-http") && message.contains(&address) && message.contains("off"),
            "{message}"
        );
    });
}

#[test]
fn non_loopback_listener_requires_insecure_and_an_advertised_address() {
    let directory = tempfile::tempdir().expect("a directory");
    runtime().block_on(async {
        let mut config = config(&directory.path().join("data"));
        config.listen_grpc = Listen::At("0.0.0.0:0".into());
        let message = Node::start(config.clone()).await.err().expect("is refused").to_string();
        assert!(message.contains("--insecure"), "{message}");
        config.insecure = true;
        let message = Node::start(config.clone()).await.err().expect("is refused").to_string();
        assert!(message.contains("--advertise-grpc"), "{message}");
        assert!(!directory.path().join("data").exists(), "a refused start leaves nothing behind");
    });
}

#[test]
fn health_metrics_and_status_show_a_serving_broker() {
    let directory = tempfile::tempdir().expect("a directory");
    runtime().block_on(async {
        let (node, mut client) = start(&directory.path().join("data")).await;
        assert_eq!(get(&node, "/livez").await.0, "HTTP/1.1 200 OK");
        assert_eq!(get(&node, "/readyz").await, ("HTTP/1.1 200 OK".to_owned(), "ready\n".to_owned()));
        let topic = client.create("measured", 1).await;
        client.produce(vec![request(1, &topic, 0, batch(&["one", "two"]))]).await;
        let metrics = get(&node, "/metrics").await.1;
        assert!(
            metrics.contains("cairn_partition_high_watermark{topic=\"measured\",partition=\"0\"} 2"),
            "{metrics}"
        );
        assert!(metrics.contains("cairn_produce_requests_total 1"), "{metrics}");
        assert!(metrics.contains("cairn_quorum_contact 1"), "a broker alone is its own majority: {metrics}");
        let status = client.cluster.status(v1::StatusRequest {}).await.expect("answers").into_inner();
        assert_eq!((status.topics, status.partitions, status.partitions_without_leader), (1, 1, 0));
        assert_eq!(status.brokers.len(), 1);
        assert!(status.brokers[0].directories[0].healthy && !status.brokers[0].fenced);
        node.shutdown().await.expect("a clean shutdown");
    });
}

#[test]
fn problem_repaired_at_startup_is_not_reported_in_status() {
    let directory = tempfile::tempdir().expect("a directory");
    let data = directory.path().join("data");
    runtime().block_on(async {
        let (node, _client) = start(&data).await;
        node.shutdown().await.expect("a clean shutdown");
        std::fs::create_dir(data.join("data/logs/stray")).expect("made");
        let (node, mut client) = start(&data).await;
        assert!(data.join("data/quarantine/logs-stray").exists(), "the start moved it away");
        let status = client.cluster.status(v1::StatusRequest {}).await.expect("answers").into_inner();
        assert!(!status.problems.iter().any(|problem| problem.contains("stray")), "{:?}", status.problems);
        node.shutdown().await.expect("a clean shutdown");
    });
}

#[test]
fn watch_reports_a_new_topic_and_ends_at_shutdown() {
    let directory = tempfile::tempdir().expect("a directory");
    runtime().block_on(async {
        let (node, mut client) = start(&directory.path().join("data")).await;
        let watch = v1::WatchRequest { topics: vec!["late".into()], ..v1::WatchRequest::default() };
        let mut updates = client.cluster.watch(watch).await.expect("a stream").into_inner();
        let first = updates.message().await.expect("no error").expect("news");
        assert_eq!(first.missing, ["late"]);
        assert_eq!(first.brokers[0].grpc_address, node.grpc_address().expect("on").to_string());
        let topic = client.create("late", 3).await;
        let second = updates.message().await.expect("no error").expect("news");
        assert_eq!((second.topics[0].topic_id.clone(), second.topics[0].partitions.len()), (topic, 3));
        assert!(second.topics[0].partitions.iter().all(|partition| partition.leader == 1));
        node.shutdown().await.expect("a clean shutdown");
        let end = updates.message().await.expect_err("the end has a reason");
        assert_eq!(end.code(), Code::Unavailable);
    });
}

#[test]
fn open_streams_do_not_block_shutdown() {
    let directory = tempfile::tempdir().expect("a directory");
    runtime().block_on(async {
        let (node, mut client) = start(&directory.path().join("data")).await;
        let topic = client.create("open", 1).await;
        let mut fetch = client.fetch(subscribe(&topic, 0, 0, 1 << 20)).await;
        fetch.next().await;
        let (requests, stream) = tokio::sync::mpsc::channel(4);
        requests.send(request(1, &topic, 0, batch(&["in flight"]))).await.expect("room");
        let stream = tokio_stream::wrappers::ReceiverStream::new(stream);
        let mut replies = client.log.produce(stream).await.expect("a stream").into_inner();
        assert_eq!(replies.message().await.expect("no error").expect("a reply").error, 0);
        node.shutdown().await.expect("a clean shutdown");
        assert_eq!(replies.message().await.expect_err("ends").code(), Code::Unavailable);
    });
}

#[test]
fn dropped_node_loses_no_acknowledged_records() {
    let directory = tempfile::tempdir().expect("a directory");
    let data = directory.path().join("data");
    let topic = runtime().block_on(async {
        let (node, mut client) = start(&data).await;
        let topic = client.create("kept", 1).await;
        let replies = client.produce(vec![request(1, &topic, 0, batch(&["acknowledged"]))]).await;
        assert_eq!(replies[0].error, 0);
        drop(node);
        topic
    });
    runtime().block_on(async {
        let node = Node::start(config(&data)).await.expect("starts again");
        let mut client = TestClient::connect(&node).await;
        let mut stream = client.fetch(subscribe(&topic, 0, 0, 1 << 20)).await;
        assert_eq!(stream.values(1).await, ["acknowledged"]);
        node.shutdown().await.expect("a clean shutdown");
    });
}
