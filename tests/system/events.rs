//! The event timeline, the structured log and the log level of real brokers.

use crate::fixture;
use anyhow::{Context as _, Result, ensure};
use cairn_client::{Client, ClusterEvent, NewTopic};
use cairn_tests::{
    cluster::{Cluster, ClusterOptions},
    command_line::CommandLine,
    process::BrokerProcess,
    tree,
    waiting::eventually,
};
use rustix::process::Signal;
use serde_json::{Value, json};
use std::{fs, io::Write as _, time::Duration};
use tokio::task::block_in_place;

const TIMEOUT: Duration = Duration::from_secs(60);

fn cairn(address: &str) -> CommandLine {
    CommandLine::new(crate::programs::cairn(), address)
}

/// Parses a broker's whole output, which must consist of JSON lines with its id.
fn log_lines(output: &str, broker_id: &Value) -> Result<Vec<Value>> {
    let parse = |line: &str| {
        let value: Value = serde_json::from_str(line).with_context(|| format!("not JSON: {line}"))?;
        ensure!(value["broker_id"] == *broker_id && value["fields"]["message"].is_string(), "{line}");
        Ok(value)
    };
    output.lines().map(parse).collect()
}

/// The events of this kind that have all these fields.
fn matching<'a>(events: &'a [ClusterEvent], kind: &str, fields: &[(&str, &str)]) -> Vec<&'a ClusterEvent> {
    let has_fields = |event: &ClusterEvent| {
        fields.iter().all(|(name, value)| event.fields.get(*name).is_some_and(|own| own == value))
    };
    events.iter().filter(|event| event.kind == kind && has_fields(event)).collect()
}

async fn wait_for_event(client: &Client, kind: &str, fields: &[(&str, &str)]) -> Result<ClusterEvent> {
    eventually(&format!("an event {kind} with {fields:?}"), async || {
        let events = client.admin().events(0).await?.events;
        Ok(matching(&events, kind, fields).pop().cloned())
    })
    .await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn failover_is_reported_once_with_its_cause_while_the_broker_is_down() -> Result<()> {
    let fixture = fixture()?;
    let mut cluster =
        block_in_place(|| Cluster::start(&fixture, &ClusterOptions::of(3).expecting_warnings()))?;
    let client = cluster.client().await?;
    cairn(&cluster.addresses()[0]).run(["cluster", "health", "--wait", "50s"])?.expect_code(0)?;
    client.admin().create_topic(NewTopic::named("orders").partitions(300).replication_factor(3)).await?;
    let victim = u8::try_from(client.admin().cluster_status().await?.controller.context("a controller")?)?;
    let survivor = victim % 3 + 1;
    let id = victim.to_string();
    cluster.kill(victim)?;

    let by_victim = [("cause", "broker_fenced"), ("broker", id.as_str())];
    let moved = wait_for_event(&client, "leader_changed", &by_victim).await?;
    assert!(moved.fields["examples"].starts_with("orders/"), "{moved:?}");
    let shrunk = wait_for_event(&client, "isr_shrunk", &by_victim).await?;
    assert_eq!((shrunk.level.as_str(), shrunk.fields["partitions"].as_str()), ("WARN", "300"));
    let batch = client.admin().events(0).await?;
    assert_eq!(batch.unreachable.iter().map(|(broker, _)| *broker).collect::<Vec<_>>(), [u32::from(victim)]);
    let fenced =
        matching(&batch.events, "broker_fenced", &[("broker", &id), ("cause", "heartbeats_stopped")]);
    assert_eq!(fenced.len(), 1, "{fenced:?}");
    assert!(
        matching(&batch.events, "controller_changed", &[]).iter().any(|event| event.fields["broker"] != id)
    );
    assert_eq!(wait_for_event(&client, "controller_lost", &[]).await?.level, "WARN");
    let lines = log_lines(&cluster.broker(survivor)?.output(), &json!(survivor))?;
    assert!(
        lines
            .iter()
            .any(|line| line["fields"]["event"] == "leader_changed" && line["fields"]["topic"] == "orders")
    );

    let listed =
        cairn(cluster.broker(survivor)?.grpc_address()).run(["cluster", "events", "--since", "2h"])?;
    let listed = listed.expect_code(0)?;
    assert!(
        listed.text()?.contains(&format!("cause=heartbeats_stopped broker={victim}")),
        "{}",
        listed.text()?
    );
    assert!(listed.errors.contains(&format!("only broker {victim} recorded")), "{}", listed.errors);

    block_in_place(|| cluster.start_one(victim))?;
    wait_for_event(&client, "broker_started", &[("broker", &id), ("previous_shutdown", "unclean")]).await?;
    wait_for_event(&client, "isr_expanded", &[("broker", &id), ("cause", "follower_caught_up")]).await?;
    let output = cluster.broker(victim)?.output();
    assert!(!output.contains("topic_created"), "the restarted broker logged replayed history: {output}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn changes_name_their_client_and_survive_restarts_and_a_torn_file() -> Result<()> {
    let fixture = fixture()?;
    let broker = block_in_place(|| fixture.small_broker().start())?;
    let admin = cairn(broker.grpc_address());
    admin.run(["topic", "create", "orders"])?.expect_code(0)?;
    delete_topic_over_kafka(&broker, "orders").await?;
    ensure!(block_in_place(|| broker.stop(Signal::TERM, TIMEOUT))?.success());
    let mut file = fs::OpenOptions::new().append(true).open(fixture.data().join("events.jsonl"))?;
    file.write_all(b"{\"time_ms\":17\xff")?;
    ensure!(tree::verify_directory(&fixture.data())?.damage.is_empty());

    let broker = block_in_place(|| fixture.small_broker().start())?;
    let events = Client::connect(broker.grpc_address()).await?.admin().events(0).await?.events;
    for (operation, protocol, client_id) in
        [("create_topic", "grpc", "cairn-cli"), ("delete_topic", "kafka", "janitor")]
    {
        let fields =
            [("operation", operation), ("topic", "orders"), ("protocol", protocol), ("outcome", "succeeded")];
        let [request] = matching(&events, "admin_request", &fields)[..] else {
            panic!("{operation}: {events:?}")
        };
        assert_eq!(request.fields["principal"], "anonymous");
        assert!(request.fields["client_id"].starts_with(client_id), "{request:?}");
        assert!(request.fields["client_address"].starts_with("127.0.0.1:"), "{request:?}");
    }
    assert_eq!(matching(&events, "topic_deleted", &[("topic", "orders")]).len(), 1, "{events:?}");
    assert_eq!(matching(&events, "broker_started", &[("previous_shutdown", "clean")]).len(), 1, "{events:?}");
    let recent =
        cairn(broker.grpc_address()).run(["cluster", "events", "--since", "2200-01-01"])?.expect_code(0)?;
    assert_eq!(recent.text()?, "");
    Ok(())
}

/// Sends `DeleteTopics` version 1 with the client id `janitor`.
async fn delete_topic_over_kafka(broker: &BrokerProcess, topic: &str) -> Result<()> {
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
    let string = |text: &str| {
        Ok::<_, anyhow::Error>([&i16::try_from(text.len())?.to_be_bytes(), text.as_bytes()].concat())
    };
    let header = [0, 20, 0, 1, 0, 0, 0, 1];
    let timeout_ms = 60_000_i32.to_be_bytes();
    let request =
        [&header[..], &string("janitor")?, &1_i32.to_be_bytes(), &string(topic)?, &timeout_ms].concat();
    let mut socket = tokio::net::TcpStream::connect(broker.kafka_address()).await?;
    socket.write_u32(request.len().try_into()?).await?;
    socket.write_all(&request).await?;
    let mut response = vec![0; socket.read_u32().await?.try_into()?];
    socket.read_exact(&mut response).await?;
    ensure!(response.ends_with(&[0, 0]), "an error code in {response:?}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn follow_prints_a_rebalance_even_if_logging_is_off() -> Result<()> {
    let fixture = fixture()?;
    let broker = block_in_place(|| fixture.small_broker().argument("--log-level").argument("off").start())?;
    let admin = cairn(broker.grpc_address());
    let printed = fixture.path().join("followed");
    let mut follow =
        tokio::process::Command::from(admin.command(["--output", "json", "cluster", "events", "--follow"]));
    let _follow = follow.stdout(fs::File::create(&printed)?).kill_on_drop(true).spawn()?;
    let wait_for = async |text: &str| {
        eventually(text, async || Ok(Some(fs::read_to_string(&printed)?).filter(|all| all.contains(text))))
            .await
    };
    wait_for("broker_started").await?;

    let client = Client::connect(broker.grpc_address()).await?;
    client.admin().create_topic(NewTopic::named("orders")).await?;
    let mut member =
        tokio::process::Command::from(admin.command(["consume", "orders", "--group", "billing"]));
    let _member = member.kill_on_drop(true).spawn()?;
    let all = wait_for("group_rebalance").await?;
    assert!(all.contains(r#""cause":"member_joined","group":"billing","members":"1""#), "{all}");
    assert_eq!(all.matches("broker_started").count(), 1, "{all}");
    assert_eq!(log_lines(&broker.output(), &json!(1))?.len(), 1, "only the ready line");
    Ok(())
}

#[test]
fn log_level_changes_at_run_time_and_can_be_reset() -> Result<()> {
    let fixture = fixture()?;
    let broker = fixture.small_broker().argument("--log-level").argument("warn").start()?;
    let admin = cairn(broker.grpc_address());
    let is_logged = |topic: &str| {
        admin.run(["topic", "create", topic])?.expect_code(0)?;
        Ok::<_, anyhow::Error>(broker.output().contains(topic))
    };
    assert!(!is_logged("first-topic")?);
    let levels = admin.run(["--output", "json", "cluster", "log-level", "info"])?.expect_code(0)?.json()?;
    assert_eq!(levels, json!({ "brokers": [{ "broker_id": 1, "level": "info", "configured": "warn" }] }));
    let rejected = admin.run(["cluster", "log-level", "verbose"])?.expect_code(1)?;
    assert!(rejected.errors.contains("not a level"), "{}", rejected.errors);
    admin.run(["cluster", "log-level", "off", "--broker-id", "9"])?.expect_code(4)?;
    assert!(is_logged("second-topic")?);
    admin.run(["cluster", "log-level", "--reset"])?.expect_code(0)?;
    assert!(!is_logged("third-topic")?);
    Ok(())
}

#[test]
fn startup_errors_are_json_lines() -> Result<()> {
    let fixture = fixture()?;
    fs::write(fixture.path().join("notes.txt"), "not broker data")?;
    let cases = [
        (fixture.broker().argument("--no-such-flag"), Value::Null, "--no-such-flag"),
        (fixture.broker().argument("--append-lanes=many"), Value::Null, "append-lanes"),
        (fixture.broker_on(fixture.path()).argument("--log-level=off"), json!(1), "notes.txt"),
    ];
    for (command, broker_id, text) in cases {
        let (status, output) = command.run_until_exit("127.0.0.1:0", TIMEOUT)?;
        let lines = log_lines(&output, &broker_id)?;
        ensure!(!status.success() && lines.len() == 1 && lines[0]["level"] == "ERROR", "{output}");
        ensure!(output.contains(text), "{output}");
    }
    Ok(())
}
