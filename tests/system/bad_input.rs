//! Bad client input must produce a proper error or a closed connection, in bounded time and memory. Nothing may be
//! appended, and a well-behaved client on another connection must be unaffected.

mod batches;
mod compression;
mod connections;
mod floods;
mod groups;
mod idle;
mod limits;
mod open_files;
mod overload;
mod requests;
mod stalled_clients;

use anyhow::Result;
use bytes::Bytes;
use cairn_client::{Client, NewTopic};
use cairn_tests::{
    canary::Canary,
    fixture::{Fixture, stop_cleanly},
    process::BrokerProcess,
    wire,
};
use tonic::transport::Channel;

const TOPIC: &str = "target";

/// A broker, a target topic, and a well-behaved client that monitors the broker.
struct TestServer {
    fixture: Fixture,
    broker: BrokerProcess,
    witness: Canary,
    channel: Channel,
    topic_id: Bytes,
}

impl TestServer {
    async fn start() -> Result<Self> {
        Self::start_with(&[]).await
    }

    async fn start_with(arguments: &[&str]) -> Result<Self> {
        let fixture = crate::fixture()?;
        // A flag in `arguments` overrides the variable.
        let command = fixture.small_broker().environment("CAIRN_HANDSHAKE_TIMEOUT_MS", "4000");
        let command = arguments.iter().fold(command, |command, argument| command.argument(*argument));
        let broker = tokio::task::block_in_place(|| command.start())?;
        let client = Client::connect(broker.grpc_address()).await?;
        client.admin().create_topic(NewTopic::named(TOPIC).partitions(2)).await?;
        let witness = Canary::start(broker.grpc_address(), broker.id()).await?;
        let channel = wire::channel(broker.grpc_address()).await?;
        let topic_id = wire::topic_id(&channel, TOPIC).await?;
        Ok(Self { fixture, broker, witness, channel, topic_id })
    }

    fn address(&self) -> &str {
        self.broker.grpc_address()
    }

    async fn stop(self) -> Result<()> {
        let Self { fixture, broker, witness, channel, .. } = self;
        drop(channel);
        let observed = witness.finish().await?;
        println!("the witness: {observed:?}");
        tokio::task::block_in_place(|| {
            stop_cleanly(broker)?;
            fixture.verify_clean()
        })
    }
}
