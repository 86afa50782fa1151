//! Tests that a range read succeeds over a slow link, even if it takes longer than a keepalive normally does.

use super::{
    client::{batch, request},
    runtime, start,
};
use cairn_base::ids::{Offset, PartitionIndex, TopicId, TopicPartition};
use cairn_grpc::peers::GrpcRangeSource;
use cairn_metadata::ClusterState;
use cairn_replication::{RangeRequest, RangeSource as _};
use std::{net::SocketAddr, sync::Arc, time::Duration};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::{TcpListener, TcpStream},
    sync::watch,
};

/// Relays one connection, limiting data from the broker to 200 kB/s.
async fn relay(listener: TcpListener, broker: SocketAddr) -> ! {
    let (mut client, _) = listener.accept().await.expect("a connection");
    let mut server = TcpStream::connect(broker).await.expect("it listens");
    let (mut client_read, mut client_write) = client.split();
    let (mut server_read, mut server_write) = server.split();
    let throttled = async {
        let mut piece = vec![0; 20_000];
        while let Ok(length @ 1..) = server_read.read(&mut piece).await {
            if client_write.write_all(&piece[..length]).await.is_err() {
                return;
            }
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    };
    let _ = tokio::join!(tokio::io::copy(&mut client_read, &mut server_write), throttled);
    // The caller that waits for the response reports any failure.
    std::future::pending().await
}

#[test]
fn range_read_completes_over_a_slow_link() {
    let directory = tempfile::tempdir().expect("a directory");
    runtime().block_on(async {
        let (node, mut client) = start(&directory.path().join("data")).await;
        let topic = client.create("long", 1).await;
        let value = "x".repeat(900_000);
        let replies = client.produce(vec![request(1, &topic, 0, batch(&[&value]))]).await;
        assert_eq!((replies[0].error, replies[0].base_offset), (0, 0));
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
        let address = listener.local_addr().expect("bound").to_string();
        let topic = TopicId::from_slice(&topic).expect("an id");
        let broker = node.broker.id();
        let partition = TopicPartition { topic, partition: PartitionIndex(0) };
        let mut image = ClusterState::clone(&node.metadata.image());
        let mut record = image.broker(broker).expect("registered").clone();
        record.endpoints.internal = Some(address);
        image.brokers.insert(broker, record);
        let leader_epoch = image.partition(partition).expect("created").leader_epoch;
        let ranges = GrpcRangeSource::new(watch::channel(Arc::new(image)).1, Default::default());
        let all =
            RangeRequest { partition, leader_epoch, from: Offset(0), to: Offset(1), bytes_max: 1 << 20 };
        let internal = node.internal_address().expect("the internal listener is on");
        let response = tokio::select! {
            response = tokio::task::spawn_blocking(move || ranges.range(broker, all)) => response.expect("no panic"),
            never = relay(listener, internal) => match never {},
        };
        assert!(response.expect("it arrives").batches.len() > value.len());
    });
}
