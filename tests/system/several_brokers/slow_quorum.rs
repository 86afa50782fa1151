//! The metadata quorum on slow links, with the default timeouts: 400 ms of round trip, and 10 Mbit/s to a lagging voter.

use super::{TIMEOUT, create_replicated, eventually, fixture};
use anyhow::{Context as _, Result, ensure};
use cairn_broker::{
    clock::SystemClock,
    disk::OsDisk,
    ids::BrokerId,
    listener::grpc::internal::{self, InternalServices, PeerLimits},
    metadata::{Command, Handle, MetadataOptions, MetadataSetup, Voter},
    peers::GrpcTransport,
    storage::CommitDriver,
    telemetry::metrics::Metrics,
};
use cairn_client::{Client, Record};
use cairn_tests::{
    cluster::{Cluster, ClusterOptions},
    fixture::Fixture,
    relay::Relay,
};
use serde_json::json;
use std::{
    sync::Arc,
    time::{Duration, Instant},
};
use tokio::{
    net::TcpListener,
    task::{JoinSet, block_in_place},
    time::timeout,
};

const ROUND_TRIP: Duration = Duration::from_millis(400);
const KILOBITS_PER_SECOND: u32 = 10_000;

async fn write(client: &Client, topic: &str) -> Result<()> {
    let producer = client.producer().build().await?;
    for partition in 0..3 {
        timeout(TIMEOUT, producer.send(Record::to(topic).partition(partition).value("x")).await?).await??;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn cluster_forms_commits_and_fails_over_with_400_ms_of_round_trip() -> Result<()> {
    let fixture = fixture()?;
    let options =
        ClusterOptions { round_trip: Some(ROUND_TRIP), ..ClusterOptions::of(3).expecting_warnings() };
    let mut cluster = block_in_place(|| Cluster::start(&fixture, &options))?;
    let client = cluster.client().await?;
    let formed = client.admin().describe_quorum().await?;
    create_replicated(&client, "t", 3).await?;
    write(&client, "t").await?;
    let status = client.admin().cluster_status().await?;
    ensure!(status.quorum.term == formed.term, "the quorum elected again: {status:?}");
    ensure!(status.brokers.iter().all(|broker| !broker.fenced), "{status:?}");

    let leader = formed.leader.context("a leader")?;
    cluster.kill(u8::try_from(leader)?)?;
    let killed = Instant::now();
    eventually("a new controller", async || {
        Ok(client.admin().describe_quorum().await?.leader.filter(|elected| *elected != leader))
    })
    .await?;
    println!("a new controller was elected after {:?}", killed.elapsed());
    write(&client, "t").await?;
    client.close().await;
    Ok(())
}

/// Three voters without partitions, each behind a relay. A test can propose any command and choose when snapshots are taken.
struct Quorum {
    voters: Vec<(Handle, Relay)>,
    _listeners: JoinSet<Result<(), String>>,
}

impl Quorum {
    async fn start(fixture: &Fixture, options: &MetadataOptions) -> Result<Self> {
        let relays = [Relay::start()?, Relay::start()?, Relay::start()?];
        let voter =
            |(id, relay): (u32, &Relay)| Voter { broker: BrokerId(id), address: relay.address().to_string() };
        let listed: Vec<Voter> = (1..).zip(&relays).map(voter).collect();
        let mut voters = Vec::new();
        let mut listeners = JoinSet::new();
        for (Voter { broker, address }, relay) in listed.iter().cloned().zip(relays) {
            let setup = MetadataSetup {
                disk: OsDisk::shared(),
                path: fixture.path().join(format!("metadata-{broker}")),
                options: options.clone(),
                clock: SystemClock::shared(),
                driver: CommitDriver::Thread,
                broker,
                address,
                voters: listed.clone(),
                transport: Some(Arc::new(GrpcTransport::default())),
            };
            let metadata = block_in_place(|| Handle::open(setup))?;
            let listener = TcpListener::bind("127.0.0.1:0").await?;
            relay.set_target(&listener.local_addr()?.to_string())?;
            let services = InternalServices {
                broker,
                metadata: metadata.clone(),
                replicas: Arc::default(),
                forwarded: Default::default(),
                certificates: Default::default(),
                streams: Default::default(),
            };
            let limits = PeerLimits {
                connections_max: 100,
                open_files_max: usize::MAX,
                ping_timeout: Duration::from_secs(6),
            };
            listeners.spawn(internal::serve(listener, services, limits, Metrics::new(), Default::default()));
            voters.push((metadata, relay));
        }
        let quorum = Self { voters, _listeners: listeners };
        let form = json!({"form_cluster": {"cluster": "00000000-0000-0000-0000-000000000001"}});
        quorum.voters[0].0.propose(serde_json::from_value(form)?).await?;
        Ok(quorum)
    }

    fn close(&self) -> Result<()> {
        block_in_place(|| self.voters.iter().try_for_each(|(metadata, _)| Ok(metadata.close()?)))
    }
}

/// A command of about `bytes` bytes that grows the state by as much.
fn large_command(broker: u32, bytes: usize) -> Result<Command> {
    Ok(serde_json::from_value(json!({"register_broker": {
        "broker": broker,
        "incarnation": format!("00000000-0000-0000-0000-{broker:012}"),
        "endpoints": {},
        "directories": [],
        "rack": "r".repeat(bytes),
    }}))?)
}

/// One voter misses 4 MB of metadata, including one command of nearly the maximum size, and gets it over a slow link.
async fn catch_up(options: &MetadataOptions) -> Result<()> {
    let fixture = fixture()?;
    let quorum = Quorum::start(&fixture, options).await?;
    let find = |is_leader: bool| {
        quorum.voters.iter().position(|(voter, _)| voter.quorum().borrow().is_leader == is_leader)
    };
    let leader = find(true).context("a leader")?;
    let lagging = find(false).context("a follower")?;
    let other = 3 - leader - lagging;
    let [(leader, to_leader), (lagging, to_lagging), (other, _)] =
        [leader, lagging, other].map(|index| &quorum.voters[index]);

    to_lagging.set_silent(true);
    // A voter that has no contact with a leader also reads the metadata over separate connections.
    for relay in [to_leader, to_lagging] {
        relay.set_rate(Some(KILOBITS_PER_SECOND));
    }
    leader.propose(large_command(100, 2_000_000)?).await?;
    for broker in 101..121 {
        leader.propose(large_command(broker, 100_000)?).await?;
    }
    to_lagging.set_round_trip(ROUND_TRIP);
    to_lagging.set_silent(false);
    // From here on nothing commits before the lagging voter has the whole log.
    block_in_place(|| other.close())?;
    let started = Instant::now();
    let committed = eventually("a commit by the lagging voter", async || {
        Ok(Some(leader.propose(Command::AllocateProducerIds { count: 1 }).await?))
    })
    .await?;
    println!("the lagging voter caught up in {:?}", started.elapsed());
    timeout(TIMEOUT, lagging.watch().wait_for(|image| image.index >= committed.index)).await??;
    ensure!(lagging.image().brokers == leader.image().brokers);
    quorum.close()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn lagging_voter_catches_up_from_the_log_at_10_mbit() -> Result<()> {
    catch_up(&MetadataOptions::default()).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn lagging_voter_catches_up_from_a_snapshot_at_10_mbit() -> Result<()> {
    catch_up(&MetadataOptions {
        snapshot_after_commands: 20,
        retained_entries: 0,
        ..MetadataOptions::default()
    })
    .await
}
