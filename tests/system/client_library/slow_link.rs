//! Clients behind a slow or silent link: a connection that delivers bytes stays open, and a silent one is closed.

use super::fixture;
use anyhow::{Context as _, Result, bail, ensure};
use cairn_client::{Client, GroupEvent, NewTopic, Record};
use cairn_proto::record::BatchOptions;
use cairn_tests::{
    command_line::CommandLine,
    fixture::{Fixture, stop_cleanly},
    kafka::KafkaConnection,
    process::BrokerProcess,
    relay::Relay,
    wire,
};
use std::{
    io::{BufRead as _, BufReader},
    time::Duration,
};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::TcpStream,
    time::timeout,
};

/// With its framing, a batch just below the default `max.message.bytes`.
const LARGE_VALUE_BYTES: usize = (1 << 20) - 100;

/// A broker that advertises a relay to its gRPC clients.
struct Remote {
    relay: Relay,
    broker: BrokerProcess,
    _fixture: Fixture,
}

impl Remote {
    fn start(arguments: &[&str]) -> Result<Self> {
        let fixture = fixture()?;
        let relay = Relay::start()?;
        let command = fixture.broker().argument("--advertise-grpc").argument(relay.address().to_string());
        let command = arguments.iter().fold(command, |command, argument| command.argument(*argument));
        let broker = command.start()?;
        relay.set_target(broker.grpc_address())?;
        Ok(Self { relay, broker, _fixture: fixture })
    }

    fn address(&self) -> String {
        self.relay.address().to_string()
    }

    fn stop(self) -> Result<()> {
        drop(self.relay);
        stop_cleanly(self.broker)
    }
}

/// Each batch takes 33 s. The group's session and the broker's keepalive are much shorter, so neither may wait behind a batch.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn one_mib_batches_cross_256_kbit_with_600_ms_in_both_directions() -> Result<()> {
    let remote = Remote::start(&["--keepalive-interval-ms", "5000", "--keepalive-timeout-ms", "5000"])?;
    let large = |topic| Record::to(topic).value(vec![7; LARGE_VALUE_BYTES]);
    let nearby = Client::connect(remote.address()).await?;
    for topic in ["down", "up"] {
        nearby.admin().create_topic(NewTopic::named(topic)).await?;
    }
    let producer = nearby.producer().build().await?;
    for _ in 0..8 {
        producer.send(large("down")).await?.await?;
    }
    nearby.close().await;
    remote.relay.set_round_trip(Duration::from_millis(600));
    remote.relay.set_rate(Some(256));

    let client = Client::connect(remote.address()).await?;
    let upload = async {
        let producer = client.producer().build().await?;
        ensure!(producer.send(large("up")).await?.await?.offset == 0);
        Ok(())
    };
    let download = async {
        let builder = client.consumer().group("far").topics(["down"]).manual_commit();
        let mut consumer = builder.session_timeout(Duration::from_secs(15)).build().await?;
        let record = loop {
            match consumer.next_event().await.context("the consumer ended")?? {
                GroupEvent::Record(record) => break record,
                GroupEvent::Assigned(_) => {}
                other => bail!("the member did not keep its partition: {other:?}"),
            }
        };
        ensure!(record.offset == 0 && record.value.is_some_and(|value| value.len() == LARGE_VALUE_BYTES));
        // Seven more batches are queued on the link.
        consumer.commit().await?;
        Ok(())
    };
    let both = Box::pin(async { tokio::try_join!(upload, download) });
    timeout(Duration::from_secs(120), both).await.context("the batches did not arrive")??;
    client.close().await;
    remote.stop()
}

#[test]
fn command_line_reports_a_silent_link_and_continues_after_it() -> Result<()> {
    let remote = Remote::start(&[])?;
    let cairn = CommandLine::new(crate::programs::cairn(), remote.address());
    cairn.run(["topic", "create", "far"])?.expect_code(0)?;
    cairn.run_with_input(["produce", "far"], b"before\n")?.expect_code(0)?;
    let args = ["consume", "far", "--from", "beginning", "--silence-timeout", "2s"];
    let mut consumer = cairn.command(args).spawn()?;
    let mut records = BufReader::new(consumer.stdout.take().context("stdout")?).lines();
    let warnings = BufReader::new(consumer.stderr.take().context("stderr")?).lines();
    let (finished, watchdog) = std::sync::mpsc::channel::<()>();
    let watchdog = std::thread::spawn(move || {
        let _ = watchdog.recv_timeout(Duration::from_secs(30));
        consumer.kill().and_then(|()| consumer.wait())
    });
    let outcome = (|| {
        ensure!(records.next().transpose()?.as_deref() == Some("before"));
        remote.relay.set_silent(true);
        let mut warnings = warnings.map_while(Result::ok);
        let warning = warnings.find(|line| line.contains("fetch stream")).context("no warning")?;
        let expected =
            format!("warning: fetch stream failed, reconnecting: {}: no data received", remote.address());
        ensure!(warning.starts_with(&expected), "{warning}");
        remote.relay.set_silent(false);
        cairn.run_with_input(["produce", "far"], b"after\n")?.expect_code(0)?;
        ensure!(records.next().transpose()?.as_deref() == Some("after"));
        Ok(())
    })();
    drop(finished);
    watchdog.join().ok().context("the watchdog panicked")??;
    outcome?;
    remote.stop()
}

/// The input takes 12 s, longer than the delivery timeout, so the command must not buffer all of it at once.
#[test]
fn command_line_produces_more_than_the_link_carries_in_one_delivery_timeout() -> Result<()> {
    let remote = Remote::start(&[])?;
    let cairn = CommandLine::new(crate::programs::cairn(), remote.address());
    cairn.run(["topic", "create", "far"])?.expect_code(0)?;
    remote.relay.set_rate(Some(16_000));
    let input = format!("{}\n", "x".repeat(9_999)).repeat(2400);
    cairn.run_with_input(["produce", "far", "--delivery-timeout", "8s"], input.as_bytes())?.expect_code(0)?;
    remote.stop()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn broker_closes_a_connection_that_ignores_pings() -> Result<()> {
    const PREFACE_AND_SETTINGS: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0";
    let remote = Remote::start(&["--keepalive-interval-ms", "200", "--keepalive-timeout-ms", "200"])?;
    let mut connection = TcpStream::connect(remote.broker.grpc_address()).await?;
    connection.write_all(PREFACE_AND_SETTINGS).await?;
    let closed = timeout(Duration::from_secs(20), connection.read_to_end(&mut Vec::new())).await;
    closed.context("the connection stayed open")??;
    remote.stop()
}

/// The ratio of 1 MiB at 256 kbit/s to the default timeout, at a tenth of the time.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn kafka_request_may_take_longer_than_the_request_timeout_while_it_progresses() -> Result<()> {
    let remote = Remote::start(&["--request-timeout-ms", "3000"])?;
    remote.relay.set_target(remote.broker.kafka_address())?;
    let mut kafka = KafkaConnection::open(&remote.address()).await?;
    kafka.create_topic("far", 1).await?;
    remote.relay.set_rate(Some(2560));
    let batch = wire::batch(BatchOptions::default(), &[&vec![7; LARGE_VALUE_BYTES]])?;
    let result = kafka.produce(11, "far", batch.into()).await?;
    ensure!(result.error_code.is_none(), "{result:?}");
    remote.stop()
}
