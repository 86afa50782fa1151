//! Kafka topic settings, cluster-wide defaults and effective values.

use crate::fixture;
use anyhow::{Context as _, Result, ensure};
use cairn_client::{NewTopic, Record, TopicDefaultSource};
use cairn_proto::{
    kafka::{
        ErrorCode,
        create_topics::{CreatableTopic, CreatableTopicConfig, CreateTopicsRequest},
        delete_topics::{DeleteTopicState, DeleteTopicsRequest},
        describe_configs::{DescribeConfigsRequest, DescribeConfigsResource},
        incremental_alter_configs::{AlterConfigsResource, AlterableConfig, IncrementalAlterConfigsRequest},
    },
    record::BatchOptions,
};
use cairn_tests::{
    cluster::{Cluster, ClusterOptions},
    fixture::stop_cleanly,
    kafka::{KafkaConnection, expect_code},
    reading::read_all,
    waiting::eventually,
    wire,
};
use std::collections::BTreeMap;

/// A config resource: its type and name.
type Resource<'a> = (i8, &'a str);

const TOPIC: Resource<'_> = (2, "t");
const BROKER_1: Resource<'_> = (4, "1");
const ALL_BROKERS: Resource<'_> = (4, "");

const FROM_TOPIC: i8 = 1;
const FROM_CLUSTER: i8 = 3;
const FROM_CONFIGURATION: i8 = 4;
const BUILT_IN: i8 = 5;

async fn create(
    kafka: &mut KafkaConnection,
    name: &str,
    configs: &[(&str, &str)],
) -> Result<(ErrorCode, String)> {
    let config = |(name, value): &(&str, &str)| CreatableTopicConfig {
        name: (*name).into(),
        value: Some((*value).into()),
    };
    let topic = CreatableTopic {
        name: name.into(),
        num_partitions: 1,
        replication_factor: -1,
        configs: configs.iter().map(config).collect(),
        ..Default::default()
    };
    let request = CreateTopicsRequest { topics: vec![topic], timeout_ms: 60_000, ..Default::default() };
    let result = kafka.call(7, &request).await?.topics.pop().context("a result")?;
    Ok((result.error_code, result.error_message.unwrap_or_default()))
}

/// Returns the value and source of each setting that has a value.
async fn describe(
    kafka: &mut KafkaConnection,
    resource: Resource<'_>,
) -> Result<BTreeMap<String, (String, i8)>> {
    let (resource_type, name) = resource;
    let resource =
        DescribeConfigsResource { resource_type, resource_name: name.into(), configuration_keys: None };
    let request = DescribeConfigsRequest { resources: vec![resource], ..Default::default() };
    let result = kafka.call(4, &request).await?.results.pop().context("a result")?;
    expect_code(result.error_code, ErrorCode::NONE, "DescribeConfigs")?;
    let configs = result.configs.into_iter();
    Ok(configs.filter_map(|config| Some((config.name, (config.value?, config.config_source)))).collect())
}

async fn expect_values(
    kafka: &mut KafkaConnection,
    resource: Resource<'_>,
    expected: &[(&str, &str, i8)],
) -> Result<()> {
    let described = describe(kafka, resource).await?;
    for (name, value, source) in expected {
        let found = described.get(*name);
        ensure!(
            found == Some(&((*value).to_owned(), *source)),
            "{name}: {found:?}, not {value:?} from {source}"
        );
    }
    Ok(())
}

/// Sets one setting, or resets it if `value` is `None`.
async fn alter(
    kafka: &mut KafkaConnection,
    resource: Resource<'_>,
    name: &str,
    value: Option<&str>,
) -> Result<(ErrorCode, String)> {
    let (resource_type, resource) = resource;
    let config = AlterableConfig {
        name: name.into(),
        config_operation: value.is_none().into(),
        value: value.map(Into::into),
    };
    let resource =
        AlterConfigsResource { resource_type, resource_name: resource.into(), configs: vec![config] };
    let request = IncrementalAlterConfigsRequest { resources: vec![resource], validate_only: false };
    let result = kafka.call(1, &request).await?.responses.pop().context("a result")?;
    Ok((result.error_code, result.error_message.unwrap_or_default()))
}

fn expect_outcome(outcome: (ErrorCode, String), expected: ErrorCode, text: &str) -> Result<()> {
    let (code, message) = outcome;
    ensure!(
        code == expected && message.contains(text),
        "{code:?} {message:?}, not {expected:?} with {text:?}"
    );
    Ok(())
}

async fn produce_bytes(kafka: &mut KafkaConnection, bytes: usize) -> Result<ErrorCode> {
    let batch = wire::batch(BatchOptions::default(), &[&vec![7; bytes]])?;
    Ok(kafka.produce(11, TOPIC.1, batch.into()).await?.error_code)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn kafka_settings_are_stored_and_survive_a_restart() -> Result<()> {
    let fixture = fixture()?;
    let broker = fixture.small_broker().start()?;
    let kafka = &mut KafkaConnection::open(broker.kafka_address()).await?;
    let settings = [
        ("retention.ms", " 100000", "100000"),
        ("cleanup.policy", "", ""),
        ("max.message.bytes", "2147483647", "2147483647"),
        ("preallocate", "TRUE", "true"),
        ("segment.jitter.ms", "5", "5"),
        ("leader.replication.throttled.replicas", "0:1, 0:2", "0:1,0:2"),
        ("message.format.version", "2.8-IV1", "2.8-IV1"),
        ("message.timestamp.difference.max.ms", "7", "7"),
    ];
    let given = settings.map(|(name, given, _)| (name, given));
    expect_outcome(create(kafka, TOPIC.1, &given).await?, ErrorCode::NONE, "")?;
    let tiered = create(kafka, "tiered", &[("remote.storage.enable", "true")]).await?;
    expect_outcome(tiered, ErrorCode::INVALID_CONFIG, "no tiered storage")?;
    stop_cleanly(broker)?;

    let broker = fixture.small_broker().start()?;
    let kafka = &mut KafkaConnection::open(broker.kafka_address()).await?;
    expect_values(kafka, TOPIC, &settings.map(|(name, _, stored)| (name, stored, FROM_TOPIC))).await?;
    let derived =
        [("message.timestamp.before.max.ms", "7", FROM_TOPIC), ("min.insync.replicas", "1", BUILT_IN)];
    expect_values(kafka, TOPIC, &derived).await?;
    stop_cleanly(broker)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn defaults_apply_to_existing_topics_in_order_of_precedence() -> Result<()> {
    let fixture = fixture()?;
    let defaults = "--topic-defaults=message.max.bytes=2KB,log.retention.hours=2";
    let broker = fixture.small_broker().argument(defaults).start()?;
    let cairn = fixture.cairn(&broker);
    let kafka = &mut KafkaConnection::open(broker.kafka_address()).await?;
    kafka.create_topic(TOPIC.1, 1).await?;
    expect_values(kafka, TOPIC, &[("retention.ms", "7200000", FROM_CONFIGURATION)]).await?;
    expect_code(produce_bytes(kafka, 3000).await?, ErrorCode::MESSAGE_TOO_LARGE, "the configured default")?;

    expect_outcome(alter(kafka, ALL_BROKERS, "message.max.bytes", Some("4000")).await?, ErrorCode::NONE, "")?;
    expect_code(produce_bytes(kafka, 3000).await?, ErrorCode::NONE, "the default set at run time")?;
    cairn.run(["cluster", "config", "set", "retention.ms=1d"])?.expect_code(0)?;
    let dynamic =
        [("message.max.bytes", "4000", FROM_CLUSTER), ("log.retention.ms", "86400000", FROM_CLUSTER)];
    expect_values(kafka, ALL_BROKERS, &dynamic).await?;
    expect_values(kafka, BROKER_1, &dynamic).await?;
    ensure!(describe(kafka, ALL_BROKERS).await?.len() == dynamic.len(), "only what is set at run time");

    cairn.run(["cluster", "config", "reset", "max.message.bytes"])?.expect_code(0)?;
    expect_code(
        produce_bytes(kafka, 3000).await?,
        ErrorCode::MESSAGE_TOO_LARGE,
        "the configured default again",
    )?;
    expect_outcome(alter(kafka, TOPIC, "max.message.bytes", Some("5000")).await?, ErrorCode::NONE, "")?;
    expect_code(produce_bytes(kafka, 3000).await?, ErrorCode::NONE, "the topic's own limit")?;
    let typo = cairn.run(["cluster", "config", "reset", "retention.m"])?.expect_code(1)?.errors;
    ensure!(typo.contains("did you mean \"retention.ms\""), "{typo}");
    stop_cleanly(broker)?;

    // Without the key, only the default that was set at run time remains.
    let broker = fixture.small_broker().start()?;
    let shown =
        fixture.cairn(&broker).run(["--output", "json", "cluster", "config"])?.expect_code(0)?.json()?;
    let all = shown["defaults"].as_array().context("defaults")?.iter();
    let set: Vec<_> = all.filter(|default| default["source"] != "default").collect();
    ensure!(set.len() == 1 && set[0]["name"] == "retention.ms" && set[0]["value"] == "86400000", "{set:?}");
    stop_cleanly(broker)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn protected_topic_is_not_deleted_through_any_api() -> Result<()> {
    let fixture = fixture()?;
    let broker = fixture.small_broker().start()?;
    let cairn = fixture.cairn(&broker);
    let kafka = &mut KafkaConnection::open(broker.kafka_address()).await?;
    let topic_id = kafka.create_topic(TOPIC.1, 1).await?;
    expect_outcome(alter(kafka, TOPIC, "deletion.protection", Some("true")).await?, ErrorCode::NONE, "")?;
    let advice = "topic alter t --config deletion.protection=false";
    let by_name = DeleteTopicState { name: Some(TOPIC.1.into()), ..Default::default() };
    for topic in [by_name, DeleteTopicState { name: None, topic_id }] {
        let request = DeleteTopicsRequest { topics: vec![topic], timeout_ms: 60_000, ..Default::default() };
        let result = kafka.call(6, &request).await?.responses.pop().context("a result")?;
        let outcome = (result.error_code, result.error_message.unwrap_or_default());
        expect_outcome(outcome, ErrorCode::TOPIC_DELETION_DISABLED, advice)?;
    }
    let over_grpc = cairn.run(["topic", "delete", "t"])?.expect_code(1)?.errors;
    ensure!(over_grpc.contains(advice), "{over_grpc}");
    cairn.run(advice.split(' '))?.expect_code(0)?;
    cairn.run(["topic", "delete", "t"])?.expect_code(0)?;
    stop_cleanly(broker)
}

async fn check_effective_broker_values(cluster: &Cluster) -> Result<()> {
    let address = cluster.broker(1)?.kafka_address();
    let kafka = &mut KafkaConnection::open(address).await?;
    let described = describe(kafka, BROKER_1).await?;
    let value = |name: &str| described.get(name).map_or("", |(value, _)| value.as_str());
    let listener = format!("PLAINTEXT://{address}");
    for (name, expected) in [
        ("default.replication.factor", "3"),
        ("min.insync.replicas", "2"),
        ("listeners", &listener),
        ("advertised.listeners", &listener),
        ("broker.rack", "rack-1"),
        ("process.roles", "broker,controller"),
    ] {
        ensure!(value(name) == expected, "{name} is {:?}, not {expected:?}", value(name));
    }
    ensure!(value("controller.quorum.voters").split(',').count() == 3, "{described:?}");
    let one_broker = alter(kafka, BROKER_1, "log.retention.ms", Some("1")).await?;
    expect_outcome(one_broker, ErrorCode::INVALID_REQUEST, "--entity-default")
}

/// The brokers' configuration allows unclean elections, and the controller holds one without an operator.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn cluster_adopts_configured_defaults_and_elects_uncleanly() -> Result<()> {
    let fixture = fixture()?;
    let options = ClusterOptions { racks: true, ..ClusterOptions::of(3) };
    let options = options.argument("--topic-defaults", "unclean.leader.election.enable=true");
    let mut cluster = Cluster::start(&fixture, &options.expecting_warnings())?;
    let client = cluster.client().await?;
    eventually("the configured default", async || {
        let mut defaults = client.admin().topic_defaults().await?.defaults.into_iter();
        Ok(defaults.find(|default| default.source == TopicDefaultSource::Configuration))
    })
    .await?;
    check_effective_broker_values(&cluster).await?;

    let topic = NewTopic::named("t").replication_factor(2).config("min.insync.replicas", "1");
    client.admin().create_topic(topic).await?;
    let partition =
        async || client.admin().describe_topic("t").await?.partitions.pop().context("a partition");
    let producer = client.producer().build().await?;
    producer.send(Record::to("t").value("kept")).await?.await?;
    let before = partition().await?;
    let leader = before.leader.context("a leader")?;
    let follower = before.replicas.into_iter().find(|replica| *replica != leader).context("a follower")?;
    cluster.kill(u8::try_from(follower)?)?;
    producer.send(Record::to("t").value("lost")).await?.await?;
    cluster.kill(u8::try_from(leader)?)?;
    cluster.start_one(u8::try_from(follower)?)?;
    let after = eventually("an unclean election", async || {
        Ok(partition().await.ok().filter(|partition| partition.leader == Some(follower)))
    })
    .await?;
    ensure!(after.loss_events.len() == 1, "{after:?}");
    let records = read_all(&client, "t").await?;
    ensure!(records.len() == 1 && records[0].value.as_deref() == Some(b"kept"), "{records:?}");
    Ok(())
}
