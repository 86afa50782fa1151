//! Tests that only one process acts as a broker: a replaced process exits with a reason, and its replication streams
//! end.

use super::{client::TIMEOUT, runtime, start};
use crate::node::{Node, NodeFailure};
use bytes::Bytes;
use cairn_base::ids::{BrokerEpoch, DirectoryId, IncarnationId};
use cairn_metadata::{Command, Endpoints, Registration};
use cairn_proto::internal_v1::{self as wire, replica_client::ReplicaClient};
use std::time::Duration;
use tokio::{sync::mpsc, time::timeout};
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Code, Status, Streaming, transport::Channel};
use uuid::Uuid;

#[test]
fn process_fails_when_another_registers_with_its_broker_id() {
    let directory = tempfile::tempdir().expect("a directory");
    runtime().block_on(async {
        let (mut node, _client) = start(&directory.path().join("data")).await;
        let broker = node.broker.id();
        let epoch = node.epoch;
        let fence = Command::FenceBroker { broker, epoch };
        node.metadata.propose(fence).await.expect("its session is over");
        let registration = Registration {
            broker,
            follows: None,
            incarnation: IncarnationId(Uuid::from_u128(1)),
            endpoints: Endpoints { internal: Some("elsewhere:9096".into()), ..Endpoints::default() },
            rack: None,
            directories: vec![DirectoryId(Uuid::from_u128(1))],
            clean_epoch: None,
            disk_epoch: None,
            boot_id: None,
            suspect_logs: Vec::new(),
            level_max: Some(cairn_base::levels::FeatureLevel::LATEST),
        };
        let registration = Command::RegisterBroker(registration);
        node.metadata.propose(registration).await.expect("another one is this broker now");
        let failure = timeout(TIMEOUT, node.failed()).await.expect("it hears of it");
        let NodeFailure::Replaced(message) = failure else { panic!("{failure:?}") };
        assert!(message.contains("elsewhere:9096") && message.contains("--broker-id"), "{message}");
    });
}

#[test]
fn process_fails_when_its_broker_is_removed() {
    let directory = tempfile::tempdir().expect("a directory");
    runtime().block_on(async {
        let (mut node, _client) = start(&directory.path().join("data")).await;
        let broker = node.broker.id();
        let epoch = node.epoch;
        for command in [Command::FenceBroker { broker, epoch }, Command::RemoveBroker { broker }] {
            node.metadata.propose(command).await.expect("it holds nothing");
        }
        let failure = timeout(TIMEOUT, node.failed()).await.expect("it hears of it");
        let NodeFailure::Replaced(message) = failure else { panic!("{failure:?}") };
        assert!(message.contains("was removed from the cluster"), "{message}");
    });
}

/// A follower's replication stream to this broker. It ends when the sender is dropped.
struct FollowerStream {
    _reports: mpsc::Sender<wire::Report>,
    pushes: Streaming<wire::Push>,
}

impl FollowerStream {
    async fn open(node: &Node, follower_epoch: BrokerEpoch) -> Result<Self, Status> {
        let address = node.internal_address().expect("the internal listener is on");
        let endpoint = Channel::from_shared(format!("http://{address}")).expect("a URI");
        let mut client = ReplicaClient::new(endpoint.connect().await.expect("connects"));
        let cluster = node.metadata.image().cluster.expect("formed");
        let opening = wire::Opening {
            cluster_id: Bytes::copy_from_slice(cluster.as_bytes()),
            follower: 2,
            follower_epoch: follower_epoch.get(),
            leader: node.broker.id().get(),
        };
        let (reports, outgoing) = mpsc::channel(1);
        let first = wire::Report { opening: Some(opening), ..wire::Report::default() };
        reports.send(first).await.expect("room");
        let pushes = client.replicate(ReceiverStream::new(outgoing)).await?.into_inner();
        Ok(Self { _reports: reports, pushes })
    }

    async fn end(&mut self) -> Status {
        timeout(TIMEOUT, self.pushes.message()).await.expect("it ends").expect_err("with a reason")
    }
}

#[test]
fn newer_follower_epoch_ends_the_old_stream_and_rejects_reopening() {
    let directory = tempfile::tempdir().expect("a directory");
    runtime().block_on(async {
        let (node, _client) = start(&directory.path().join("data")).await;
        let mut replaced = FollowerStream::open(&node, BrokerEpoch(100)).await.expect("a stream");
        let mut successor = FollowerStream::open(&node, BrokerEpoch(101)).await.expect("a stream");
        replaced.end().await;
        let Err(rejected) = FollowerStream::open(&node, BrokerEpoch(100)).await else {
            panic!("the response headers tell the follower that its stream is open");
        };
        assert_eq!(rejected.code(), Code::FailedPrecondition);
        assert!(rejected.message().contains("broker 2"), "{rejected}");
        let quiet = timeout(Duration::from_millis(100), successor.pushes.message()).await;
        assert!(quiet.is_err(), "the newer stream stays open: {quiet:?}");
        node.shutdown().await.expect("a clean shutdown");
    });
}
