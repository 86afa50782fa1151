//! Describing and altering topic and broker settings.

use super::{TestServer, batch};
use anyhow::{Context as _, Result, ensure};
use cairn_client::{Client, NewTopic};
use cairn_proto::kafka::{
    ApiKey, ErrorCode,
    alter_configs::{AlterConfigsRequest, AlterConfigsResource as Replaced, AlterableConfig as NewConfig},
    create_topics::{CreatableTopic, CreatableTopicConfig, CreateTopicsRequest},
    describe_configs::{
        DescribeConfigsRequest, DescribeConfigsResource, DescribeConfigsResourceResult, DescribeConfigsResult,
    },
    incremental_alter_configs::{AlterConfigsResource, AlterableConfig, IncrementalAlterConfigsRequest},
};
use cairn_tests::kafka::{KafkaConnection, common_versions, expect_code};
use std::collections::{BTreeMap, BTreeSet};

const TOPIC: &str = "configured";
const TOPIC_RESOURCE: i8 = 2;
const BROKER_RESOURCE: i8 = 4;
const TOPIC_SOURCE: i8 = 1;
const BROKER_SOURCE: i8 = 4;
const DEFAULT_SOURCE: i8 = 5;
const SET: i8 = 0;
const DELETE: i8 = 1;
const APPEND: i8 = 2;
const SUBTRACT: i8 = 3;

async fn describe(
    kafka: &mut KafkaConnection,
    version: i16,
    resource_type: i8,
    name: &str,
    keys: Option<&[&str]>,
) -> Result<DescribeConfigsResult> {
    let resource = DescribeConfigsResource {
        resource_type,
        resource_name: name.into(),
        configuration_keys: keys.map(|keys| keys.iter().map(|key| (*key).to_owned()).collect()),
    };
    let request = DescribeConfigsRequest {
        resources: vec![resource],
        include_synonyms: true,
        include_documentation: version >= 3,
    };
    let response = kafka.call(version, &request).await?;
    response.results.into_iter().next().context("a result")
}

fn config<'a>(result: &'a DescribeConfigsResult, name: &str) -> Result<&'a DescribeConfigsResourceResult> {
    result.configs.iter().find(|config| config.name == name).with_context(|| format!("no {name}"))
}

/// Returns the value and source of one topic setting.
async fn value(kafka: &mut KafkaConnection, name: &str) -> Result<(String, i8)> {
    let result = describe(kafka, 4, TOPIC_RESOURCE, TOPIC, Some(&[name])).await?;
    let found = config(&result, name)?;
    Ok((found.value.clone().context("a value")?, found.config_source))
}

/// Changes one setting. Returns the error code and message.
async fn alter(
    kafka: &mut KafkaConnection,
    resource_type: i8,
    resource: &str,
    operation: i8,
    name: &str,
    value: Option<&str>,
) -> Result<(ErrorCode, String)> {
    let mut last = None;
    for version in ApiKey::IncrementalAlterConfigs.served() {
        let change = AlterableConfig {
            name: name.into(),
            config_operation: operation,
            value: value.map(str::to_owned),
        };
        let resource =
            AlterConfigsResource { resource_type, resource_name: resource.into(), configs: vec![change] };
        let request = IncrementalAlterConfigsRequest { resources: vec![resource], validate_only: false };
        let response = kafka.call(version, &request).await?;
        let result = response.responses.into_iter().next().context("a response")?;
        let found = (result.error_code, result.error_message.unwrap_or_default());
        ensure!(
            last.as_ref().is_none_or(|last| *last == found),
            "version {version}: {found:?}, not {last:?}"
        );
        last = Some(found);
    }
    last.context("a version")
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_setting_of_a_topic_is_described() -> Result<()> {
    let mut server = TestServer::start().await?;
    let client = Client::connect(server.broker.grpc_address()).await?;
    client.admin().create_topic(NewTopic::named(TOPIC).config("retention.ms", "5000")).await?;
    let via_grpc = client.admin().describe_topic(TOPIC).await?;
    for version in common_versions(ApiKey::DescribeConfigs) {
        let result = describe(&mut server.kafka, version, TOPIC_RESOURCE, TOPIC, None).await?;
        expect_code(result.error_code, ErrorCode::NONE, "DescribeConfigs")?;
        ensure!(
            (result.resource_type, result.resource_name.as_str()) == (TOPIC_RESOURCE, TOPIC),
            "{result:?}"
        );
        // Both listeners must report the same settings.
        let found: BTreeMap<_, _> = result
            .configs
            .iter()
            .map(|entry| (entry.name.clone(), entry.value.clone().unwrap_or_default()))
            .collect();
        let expected: BTreeMap<_, _> =
            via_grpc.configs.iter().map(|entry| (entry.name.clone(), entry.value.clone())).collect();
        ensure!(found == expected && found.len() >= 11, "{found:?}, not {expected:?}");
        for entry in &result.configs {
            ensure!(!entry.is_sensitive && !entry.read_only && entry.value.is_some(), "{entry:?}");
            ensure!(!entry.synonyms.is_empty(), "{entry:?}");
            ensure!(version < 3 || entry.config_type > 0, "{entry:?}");
            let documented = entry.documentation.as_ref().is_some_and(|text| text.len() > 10);
            ensure!(documented == (version >= 3), "{entry:?}");
        }
        let retention = config(&result, "retention.ms")?;
        ensure!(retention.config_source == TOPIC_SOURCE, "{retention:?}");
        let synonyms: Vec<_> =
            retention.synonyms.iter().map(|entry| (entry.name.as_str(), entry.source)).collect();
        ensure!(
            synonyms == [("retention.ms", TOPIC_SOURCE), ("log.retention.ms", DEFAULT_SOURCE)],
            "{synonyms:?}"
        );
        let bytes = config(&result, "segment.bytes")?;
        ensure!(
            (bytes.config_source, bytes.value.as_deref()) == (DEFAULT_SOURCE, Some("268435456")),
            "{bytes:?}"
        );

        let some =
            describe(&mut server.kafka, version, TOPIC_RESOURCE, TOPIC, Some(&["segment.ms", "no"])).await?;
        let names: Vec<_> = some.configs.iter().map(|entry| entry.name.as_str()).collect();
        ensure!(names == ["segment.ms"], "{names:?}");
        for ((resource_type, name), expected) in [
            ((TOPIC_RESOURCE, "absent"), ErrorCode::UNKNOWN_TOPIC_OR_PARTITION),
            ((TOPIC_RESOURCE, "no name"), ErrorCode::INVALID_TOPIC_EXCEPTION),
            ((BROKER_RESOURCE, "2"), ErrorCode::INVALID_REQUEST),
            ((BROKER_RESOURCE, "one"), ErrorCode::INVALID_REQUEST),
            ((8, "1"), ErrorCode::INVALID_REQUEST),
            ((0, ""), ErrorCode::INVALID_REQUEST),
        ] {
            let rejected = describe(&mut server.kafka, version, resource_type, name, None).await?;
            expect_code(rejected.error_code, expected, &format!("{resource_type} {name:?}"))?;
            ensure!(rejected.error_message.is_some() && rejected.configs.is_empty(), "{rejected:?}");
            ensure!(rejected.resource_name == name, "{rejected:?}");
        }
    }
    server.stop().await
}

/// A repeated resource is described once, because a description is hundreds of times larger than its request.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn repeated_resource_is_described_once() -> Result<()> {
    let mut server = TestServer::start().await?;
    server.kafka.create_topic(TOPIC, 1).await?;
    let resource = |name: &str| DescribeConfigsResource {
        resource_type: TOPIC_RESOURCE,
        resource_name: name.into(),
        configuration_keys: None,
    };
    let resources =
        [vec![resource(TOPIC); 5000], vec![resource("absent")], vec![resource(TOPIC); 4000]].concat();
    let request = DescribeConfigsRequest { resources, include_documentation: true, ..Default::default() };
    let response = server.kafka.call(4, &request).await?;
    let codes: Vec<_> = response.results.iter().map(|result| result.error_code).collect();
    ensure!(codes == [ErrorCode::NONE, ErrorCode::UNKNOWN_TOPIC_OR_PARTITION], "{codes:?}");
    // More resources than one request may contain.
    let resources = [vec![resource(TOPIC); 10_000], vec![resource("absent")]].concat();
    let request = DescribeConfigsRequest { resources, ..Default::default() };
    let response = server.kafka.call(4, &request).await?;
    let codes: Vec<_> = response.results.iter().map(|result| result.error_code).collect();
    ensure!(codes == [ErrorCode::INVALID_REQUEST; 2], "{codes:?}");
    server.stop().await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn broker_settings_are_described_under_cairn_and_kafka_names() -> Result<()> {
    let arguments = ["--default-partitions", "6", "--auto-create-topics=false"];
    let mut server = TestServer::start_with(&arguments).await?;
    for version in common_versions(ApiKey::DescribeConfigs) {
        let result = describe(&mut server.kafka, version, BROKER_RESOURCE, "1", None).await?;
        expect_code(result.error_code, ErrorCode::NONE, "DescribeConfigs")?;
        ensure!(result.configs.iter().all(|entry| !entry.is_sensitive), "{result:?}");
        let read_only = |name| config(&result, name).map(|entry| entry.read_only);
        ensure!(read_only("num.partitions")? && !read_only("log.retention.ms")?, "{result:?}");
        ensure!(config(&result, "broker.rack")?.value.is_none(), "{result:?}");
        let names: BTreeSet<_> = result.configs.iter().map(|entry| entry.name.as_str()).collect();
        ensure!(names.len() == result.configs.len() && names.len() > 60, "{} names", names.len());
        for (name, expected, source) in [
            ("default-partitions", "6", BROKER_SOURCE),
            ("num.partitions", "6", BROKER_SOURCE),
            ("auto.create.topics.enable", "false", BROKER_SOURCE),
            ("default.replication.factor", "1", DEFAULT_SOURCE),
            ("offsets.topic.replication.factor", "1", DEFAULT_SOURCE),
            ("log.retention.ms", "604800000", DEFAULT_SOURCE),
            ("message.max.bytes", "1048588", DEFAULT_SOURCE),
            ("broker.id", "1", DEFAULT_SOURCE),
            ("inter.broker.protocol.version", "4.4", DEFAULT_SOURCE),
            ("connections.max.reauth.ms", "0", DEFAULT_SOURCE),
            ("transaction.max.timeout.ms", "3600000", DEFAULT_SOURCE),
            ("journal-ring-bytes-max", "8388608", BROKER_SOURCE),
        ] {
            let found = config(&result, name)?;
            let actual = (found.value.as_deref(), found.config_source);
            ensure!(actual == (Some(expected), source), "{name}: {found:?}");
        }
    }
    let all = describe(&mut server.kafka, 4, BROKER_RESOURCE, "", None).await?;
    ensure!(all.error_code.is_none() && all.configs.is_empty(), "expected no cluster-wide settings: {all:?}");

    // The described default is in effect: a new topic gets six partitions.
    server.kafka.create_topic(TOPIC, -1).await?;
    let described =
        Client::connect(server.broker.grpc_address()).await?.admin().describe_topic(TOPIC).await?;
    ensure!(described.partitions.len() == 6, "{} partitions", described.partitions.len());

    for (name, expected, text) in [
        ("num.partitions", ErrorCode::INVALID_REQUEST, "default-partitions"),
        ("data-dir", ErrorCode::INVALID_REQUEST, "restart"),
        ("delete.topic.enable", ErrorCode::INVALID_REQUEST, "only reports it"),
        ("log.roll.jitter.m", ErrorCode::INVALID_CONFIG, "did you mean \"log.roll.jitter.ms\""),
        ("num.partition", ErrorCode::INVALID_CONFIG, "did you mean \"num.partitions\""),
    ] {
        for broker in ["1", ""] {
            let (code, message) =
                alter(&mut server.kafka, BROKER_RESOURCE, broker, SET, name, Some("7")).await?;
            expect_code(code, expected, name)?;
            ensure!(message.contains(text), "{name}: {message}");
        }
    }
    server.stop().await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn incremental_alter_configs_changes_single_settings() -> Result<()> {
    let mut server = TestServer::start().await?;
    server.kafka.create_topic(TOPIC, 1).await?;
    let kafka = &mut server.kafka;
    for (operation, name, given, expected) in [
        (SET, "retention.ms", Some("5000"), ErrorCode::NONE),
        (SET, "segment.ms", Some("6000"), ErrorCode::NONE),
        (DELETE, "segment.ms", None, ErrorCode::NONE),
        (SET, "retention.ms", Some("soon"), ErrorCode::INVALID_CONFIG),
        (SET, "retention.m", Some("5000"), ErrorCode::INVALID_CONFIG),
        (DELETE, "retention.m", None, ErrorCode::NONE),
        (APPEND, "retention.ms", Some("1"), ErrorCode::INVALID_CONFIG),
        (APPEND, "retention.m", Some("1"), ErrorCode::INVALID_CONFIG),
        (SET, "retention.ms", None, ErrorCode::INVALID_REQUEST),
        (9, "retention.ms", Some("1"), ErrorCode::INVALID_REQUEST),
        (APPEND, "cleanup.policy", Some("delete"), ErrorCode::NONE),
        (SUBTRACT, "cleanup.policy", Some("nothing"), ErrorCode::NONE),
        (APPEND, "cleanup.policy", Some("nothing"), ErrorCode::INVALID_CONFIG),
    ] {
        let (code, message) = alter(kafka, TOPIC_RESOURCE, TOPIC, operation, name, given).await?;
        expect_code(code, expected, &format!("{operation} {name} {given:?}: {message}"))?;
        ensure!(message.is_empty() == expected.is_none(), "{name}: {message}");
        if name == "retention.m" && !expected.is_none() {
            ensure!(
                message.contains("\"retention.ms\""),
                "the message does not suggest the closest name: {message}"
            );
        }
    }
    ensure!(value(kafka, "retention.ms").await? == ("5000".into(), TOPIC_SOURCE), "retention.ms");
    ensure!(value(kafka, "segment.ms").await? == ("604800000".into(), DEFAULT_SOURCE), "segment.ms");
    for ((resource_type, name), expected) in [
        ((TOPIC_RESOURCE, "absent"), ErrorCode::UNKNOWN_TOPIC_OR_PARTITION),
        ((TOPIC_RESOURCE, "no name"), ErrorCode::INVALID_TOPIC_EXCEPTION),
        ((BROKER_RESOURCE, "2"), ErrorCode::INVALID_REQUEST),
        ((16, TOPIC), ErrorCode::INVALID_REQUEST),
    ] {
        let (code, message) = alter(kafka, resource_type, name, SET, "retention.ms", Some("1")).await?;
        expect_code(code, expected, &message)?;
    }
    server.stop().await
}

/// A request's changes to one topic apply atomically. An error for one topic does not affect another.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn changes_to_one_topic_are_atomic() -> Result<()> {
    let mut server = TestServer::start().await?;
    server.kafka.create_topic(TOPIC, 1).await?;
    server.kafka.create_topic("other", 1).await?;
    let kafka = &mut server.kafka;
    let set = |name: &str, value: &str| AlterableConfig {
        name: name.into(),
        config_operation: SET,
        value: Some(value.into()),
    };
    let resource = |name: &str, configs| AlterConfigsResource {
        resource_type: TOPIC_RESOURCE,
        resource_name: name.into(),
        configs,
    };
    let good_and_bad = vec![set("retention.ms", "1"), set("segment.bytes", "1")];
    let request = |resources, validate_only| IncrementalAlterConfigsRequest { resources, validate_only };
    let resources = vec![resource(TOPIC, good_and_bad), resource("other", vec![set("retention.ms", "7")])];
    let response = kafka.call(1, &request(resources, false)).await?;
    let codes: Vec<_> = response.responses.iter().map(|result| result.error_code).collect();
    ensure!(codes == [ErrorCode::INVALID_CONFIG, ErrorCode::NONE], "{codes:?}");
    ensure!(value(kafka, "retention.ms").await?.1 == DEFAULT_SOURCE, "half of the changes were made");

    let twice = resource(TOPIC, vec![set("retention.ms", "1"), set("retention.ms", "2")]);
    let nothing = resource(TOPIC, Vec::new());
    let good = resource(TOPIC, vec![set("retention.ms", "1")]);
    for (resources, validate_only, expected) in [
        (vec![twice], false, vec![ErrorCode::INVALID_REQUEST]),
        (vec![nothing], false, vec![ErrorCode::NONE]),
        (vec![good.clone()], true, vec![ErrorCode::NONE]),
        (vec![resource(TOPIC, vec![set("segment.bytes", "1")])], true, vec![ErrorCode::INVALID_CONFIG]),
        (vec![good.clone(), good], false, vec![ErrorCode::INVALID_REQUEST; 2]),
        (Vec::new(), false, Vec::new()),
    ] {
        let response = kafka.call(1, &request(resources, validate_only)).await?;
        let codes: Vec<_> = response.responses.iter().map(|result| result.error_code).collect();
        ensure!(codes == expected, "{codes:?}, not {expected:?}");
        ensure!(value(kafka, "retention.ms").await?.1 == DEFAULT_SOURCE, "the setting changed");
    }
    server.stop().await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn alter_configs_replaces_all_settings() -> Result<()> {
    let mut server = TestServer::start().await?;
    server.kafka.create_topic(TOPIC, 1).await?;
    let kafka = &mut server.kafka;
    for version in ApiKey::AlterConfigs.served() {
        let replace = async |kafka: &mut KafkaConnection, values: &[(&str, Option<&str>)], validate_only| {
            let config = |(name, value): &(&str, Option<&str>)| NewConfig {
                name: (*name).into(),
                value: value.map(Into::into),
            };
            let resource = Replaced {
                resource_type: TOPIC_RESOURCE,
                resource_name: TOPIC.into(),
                configs: values.iter().map(config).collect(),
            };
            let request = AlterConfigsRequest { resources: vec![resource], validate_only };
            let response = kafka.call(version, &request).await?;
            anyhow::Ok(response.responses.first().context("a response")?.error_code)
        };
        let both = [("retention.ms", Some("5000")), ("segment.ms", Some("6000"))];
        let single = [("segment.ms", Some("7000"))];
        expect_code(replace(kafka, &both, false).await?, ErrorCode::NONE, "both")?;
        expect_code(replace(kafka, &single, true).await?, ErrorCode::NONE, "only checked")?;
        ensure!(value(kafka, "retention.ms").await? == ("5000".into(), TOPIC_SOURCE), "retention.ms");
        expect_code(replace(kafka, &single, false).await?, ErrorCode::NONE, "one")?;
        ensure!(value(kafka, "retention.ms").await?.1 == DEFAULT_SOURCE, "an omitted setting was not reset");
        ensure!(value(kafka, "segment.ms").await? == ("7000".into(), TOPIC_SOURCE), "segment.ms");
        for (values, expected) in [
            (&[("segment.ms", Some("0"))][..], ErrorCode::INVALID_CONFIG),
            (&[("segment.m", Some("1"))][..], ErrorCode::INVALID_CONFIG),
            (&[("segment.ms", None)][..], ErrorCode::INVALID_REQUEST),
            (&[("segment.ms", Some("1")), ("segment.ms", Some("2"))][..], ErrorCode::INVALID_REQUEST),
        ] {
            expect_code(replace(kafka, values, false).await?, expected, &format!("{values:?}"))?;
        }
        ensure!(
            value(kafka, "segment.ms").await? == ("7000".into(), TOPIC_SOURCE),
            "a rejected request changed the setting"
        );
        expect_code(replace(kafka, &[], false).await?, ErrorCode::NONE, "nothing")?;
        ensure!(
            value(kafka, "segment.ms").await?.1 == DEFAULT_SOURCE,
            "an empty request did not reset the setting"
        );
    }
    server.stop().await
}

/// A changed limit applies to the next batch, and CreateTopics returns the same settings as DescribeConfigs.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn changed_setting_takes_effect() -> Result<()> {
    let mut server = TestServer::start().await?;
    let set = CreatableTopicConfig { name: "max.message.bytes".into(), value: Some("2000".into()) };
    for version in 5..=7 {
        let name = format!("{TOPIC}-{version}");
        let topic = CreatableTopic {
            name: name.clone(),
            num_partitions: 1,
            replication_factor: 1,
            configs: vec![set.clone()],
            ..Default::default()
        };
        let request = CreateTopicsRequest { topics: vec![topic], ..Default::default() };
        let response = server.kafka.call(version, &request).await?;
        let created = response.topics.into_iter().next().context("a result")?;
        let returned: Vec<_> = created
            .configs
            .context("configs")?
            .into_iter()
            .map(|entry| (entry.name, entry.value, entry.config_source, entry.read_only))
            .collect();
        let result = describe(&mut server.kafka, 4, TOPIC_RESOURCE, &name, None).await?;
        let described: Vec<_> = result
            .configs
            .into_iter()
            .map(|entry| (entry.name, entry.value, entry.config_source, entry.read_only))
            .collect();
        ensure!(returned == described, "{returned:?}, not {described:?}");
        let large = batch(&[&[7; 3000]])?;
        let rejected = server.kafka.produce(11, &name, large.clone()).await?;
        expect_code(rejected.error_code, ErrorCode::MESSAGE_TOO_LARGE, "beyond the limit")?;
        let (code, message) =
            alter(&mut server.kafka, TOPIC_RESOURCE, &name, SET, "max.message.bytes", Some("4000")).await?;
        expect_code(code, ErrorCode::NONE, &message)?;
        let accepted = server.kafka.produce(11, &name, large).await?;
        expect_code(accepted.error_code, ErrorCode::NONE, "within the new limit")?;
    }
    server.stop().await
}
