//! Tests the controller loop and both sides of the heartbeats in real time, across a disconnect and a reconnect.

use super::*;
use crate::{Controller, Handle, MetadataOptions, MetadataSetup, PeerStreamKind};
use cairn_base::{
    clock::SystemClock,
    ids::{BrokerEpoch, BrokerId, ClusterId, DirectoryId, IncarnationId},
};
use cairn_disk::OsDisk;
use cairn_metadata::{Command, DiskCondition, LivenessOptions, Outcome, Registration, Timeouts};
use cairn_storage::CommitDriver;
use std::time::Duration;
use tokio::{sync::mpsc, time::timeout};
use tokio_stream::{StreamExt, wrappers::ReceiverStream};
use tokio_util::sync::CancellationToken;
use uuid::Uuid;

fn open(path: &std::path::Path) -> Handle {
    Handle::open(MetadataSetup {
        disk: OsDisk::shared(),
        path: path.join("metadata"),
        options: MetadataOptions::default(),
        clock: SystemClock::shared(),
        driver: CommitDriver::Thread,
        broker: BrokerId(1),
        address: String::new(),
        voters: Vec::new(),
        transport: None,
    })
    .expect("it opens")
}

async fn register(metadata: &Handle, broker: u32) -> BrokerEpoch {
    let id = Uuid::from_u128(u128::from(broker));
    let registration = Registration {
        broker: BrokerId(broker),
        follows: None,
        incarnation: IncarnationId(id),
        endpoints: cairn_metadata::Endpoints::default(),
        rack: None,
        directories: vec![DirectoryId(id)],
        clean_epoch: None,
        disk_epoch: None,
        boot_id: None,
        suspect_logs: Vec::new(),
        level_max: None,
    };
    let committed = metadata.propose(Command::RegisterBroker(registration)).await.expect("accepted");
    let Outcome::Registered { epoch } = committed.outcome else { panic!("{committed:?}") };
    epoch
}

async fn fenced(metadata: &Handle, broker: u32, fenced: bool) {
    let mut images = metadata.watch();
    let reached =
        images.wait_for(|image| image.broker(BrokerId(broker)).is_some_and(|record| record.fenced == fenced));
    timeout(Duration::from_secs(30), reached).await.expect("in time").expect("open");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn disconnect_fences_and_reconnect_unfences() {
    let directory = tempfile::tempdir().expect("a directory");
    let metadata = open(directory.path());
    // Broker 2 sends one heartbeat per connection, and its session must outlast a stall of this test.
    let timeouts = Timeouts { session: Duration::from_secs(10), ..Timeouts::default() };
    let options = LivenessOptions { timeouts, ..LivenessOptions::default() };
    let stop = CancellationToken::new();
    let controller = Controller::new(metadata.clone(), None, options, SystemClock::shared());
    let mut tasks = tokio::task::JoinSet::new();
    tasks.spawn(controller.run(stop.clone()));
    metadata
        .propose(Command::FormCluster { cluster: ClusterId(Uuid::from_u128(9)) })
        .await
        .expect("the first");
    let first_epoch = register(&metadata, 1).await;
    let second_epoch = register(&metadata, 2).await;
    let setup = HeartbeatsSetup {
        metadata: metadata.clone(),
        transport: None,
        broker: BrokerId(1),
        epoch: first_epoch,
        applied: metadata.watch(),
        links: tokio::sync::watch::channel(Default::default()).1,
        options,
    };
    let (heartbeats, task) = Heartbeats::new(setup, stop.clone());
    tasks.spawn(task);
    fenced(&metadata, 1, false).await;

    let applied = metadata.image().index;
    let heartbeat = Heartbeat {
        broker: BrokerId(2),
        epoch: second_epoch,
        applied,
        disk: DiskCondition::Healthy,
        level_max: cairn_base::levels::FeatureLevel::FIRST,
        load: Default::default(),
    };
    let connect = || {
        let (outgoing, incoming) = mpsc::channel(4);
        outgoing.try_send(PeerStreamKind::Heartbeats.first_message(&encode(&heartbeat))).expect("room");
        (outgoing, metadata.serve_peer_stream(Box::pin(ReceiverStream::new(incoming))))
    };
    let (outgoing, mut responses) = connect();
    responses.next().await.expect("an answer").expect("accepted");
    fenced(&metadata, 2, false).await;
    drop((outgoing, responses));
    fenced(&metadata, 2, true).await;
    let (outgoing, mut responses) = connect();
    responses.next().await.expect("an answer").expect("accepted");
    fenced(&metadata, 2, false).await;
    let stale = Heartbeat { epoch: BrokerEpoch(second_epoch.get() - 1), ..heartbeat };
    outgoing.send(encode(&stale)).await.expect("connected");
    let rejected = responses.next().await.expect("an answer").expect_err("a stale broker epoch");
    assert!(rejected.contains("stale"), "{rejected}");

    heartbeats.set_disk(DiskCondition::Full);
    let mut images = metadata.watch();
    let is_full = images
        .wait_for(|image| image.broker(BrokerId(1)).is_some_and(|record| record.disk == DiskCondition::Full));
    timeout(Duration::from_secs(30), is_full).await.expect("in time").expect("open");
    stop.cancel();
    while let Some(ended) = tasks.join_next().await {
        ended.expect("it ends");
    }
    tokio::task::spawn_blocking(move || metadata.close()).await.expect("it ends").expect("closed");
}
