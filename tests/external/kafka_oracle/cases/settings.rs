//! Describing and changing topic, broker and group settings.

use super::consumer_requests::{Consumer, reconcile};
use crate::kafka_oracle::side::Side;
use anyhow::{Context as _, Result, ensure};
use cairn_proto::kafka::{
    ApiKey,
    alter_configs::{self, AlterConfigsRequest, AlterConfigsResource},
    describe_configs::{DescribeConfigsRequest, DescribeConfigsResource, DescribeConfigsResponse},
    incremental_alter_configs::{self, AlterableConfig, IncrementalAlterConfigsRequest},
};
use cairn_tests::kafka::common_versions;
use std::time::{Duration, Instant};

/// A topic whose settings show which changes the broker has applied.
const MARKER: &str = "marker";
const VISIBLE_TIMEOUT: Duration = Duration::from_secs(20);

/// The protocol's config resource types.
const TOPIC: i8 = 2;
const BROKER: i8 = 4;
const LOGGERS: i8 = 8;
const METRICS: i8 = 16;
pub(super) const GROUP: i8 = 32;

pub(super) const SET: i8 = 0;
const RESET: i8 = 1;
const APPEND: i8 = 2;
const SUBTRACT: i8 = 3;

fn resource(resource_type: i8, name: &str, keys: Option<&[&str]>) -> DescribeConfigsResource {
    DescribeConfigsResource {
        resource_type,
        resource_name: name.into(),
        configuration_keys: keys.map(|keys| keys.iter().map(|key| (*key).into()).collect()),
    }
}

pub(super) fn describe(resource_type: i8, name: &str, keys: Option<&[&str]>) -> DescribeConfigsRequest {
    DescribeConfigsRequest { resources: vec![resource(resource_type, name, keys)], ..Default::default() }
}

pub(crate) async fn describing_settings(side: &mut Side) -> Result<()> {
    side.create_topic("set", 1, &[("retention.ms", "86400000"), ("cleanup.policy", "compact")]).await?;
    let some = ["retention.ms", "cleanup.policy", "message.timestamp.type", "compression.type"];
    let broker_keys = ["num.partitions", "log.retention.ms", "auto.create.topics.enable"];
    for version in common_versions(ApiKey::DescribeConfigs) {
        for (case, resource_type, name, keys) in [
            ("some of a topic", TOPIC, "set", Some(&some[..])),
            ("an unknown one", TOPIC, "set", Some(&["no.such"])),
            ("all of a topic, by no name", TOPIC, "set", Some(&[])),
            ("all of a topic", TOPIC, "set", None),
            ("of an unknown topic", TOPIC, "absent", None),
            ("of a bad name", TOPIC, "a/b", None),
            ("of an empty name", TOPIC, "", None),
            ("some of a broker", BROKER, "1", Some(&broker_keys)),
            ("of all brokers", BROKER, "", None),
            ("of an unknown broker", BROKER, "77", None),
            ("of a broker without a number", BROKER, "one", None),
            ("of a broker's loggers", LOGGERS, "1", Some(&["root"])),
            ("of a consumer's metrics", METRICS, "absent", None),
            ("of a group", GROUP, "absent", None),
            ("of what has none", 99, "set", None),
        ] {
            side.call(case, version, &describe(resource_type, name, keys)).await?;
        }
        let synonyms = DescribeConfigsRequest {
            include_synonyms: true,
            include_documentation: version >= 3,
            ..describe(TOPIC, "set", Some(&some[..2]))
        };
        side.call("with synonyms", version, &synonyms).await?;
        let topic = |name| resource(TOPIC, name, Some(&some[..1]));
        for (case, resources) in [
            ("good and bad together", vec![topic("set"), topic("absent")]),
            ("a topic twice", vec![topic("set"), topic("set")]),
            ("of nothing", vec![]),
        ] {
            side.call(case, version, &DescribeConfigsRequest { resources, ..Default::default() }).await?;
        }
    }
    Ok(())
}

pub(super) type Change<'a> = (&'a str, i8, Option<&'a str>);

pub(super) fn alter(
    resource_type: i8,
    name: &str,
    rows: &[Change<'_>],
) -> incremental_alter_configs::AlterConfigsResource {
    let entry = |(name, config_operation, value): &Change<'_>| AlterableConfig {
        name: (*name).into(),
        config_operation: *config_operation,
        value: value.map(Into::into),
    };
    let configs = rows.iter().map(entry).collect();
    incremental_alter_configs::AlterConfigsResource { resource_type, resource_name: name.into(), configs }
}

/// Returns successive changes to one topic. The resulting settings are compared after each.
fn changes() -> Vec<(&'static str, Vec<Change<'static>>)> {
    vec![
        ("set", vec![("retention.ms", SET, Some("90000000"))]),
        ("appended to a list", vec![("cleanup.policy", APPEND, Some("compact"))]),
        ("appended to a list again", vec![("cleanup.policy", APPEND, Some("compact"))]),
        ("taken out of a list", vec![("cleanup.policy", SUBTRACT, Some("delete"))]),
        ("taken out of a list again", vec![("cleanup.policy", SUBTRACT, Some("delete"))]),
        ("appended to what is no list", vec![("retention.ms", APPEND, Some("1"))]),
        ("taken out of what is no list", vec![("retention.ms", SUBTRACT, Some("1"))]),
        ("an unknown word in a list", vec![("cleanup.policy", APPEND, Some("shred"))]),
        ("an unknown operation", vec![("retention.ms", 9, Some("1"))]),
        ("an unknown setting", vec![("no.such", SET, Some("1"))]),
        ("one that only Apache Kafka has", vec![("unclean.leader.election.enable", SET, Some("false"))]),
        ("an unknown setting back to its default", vec![("no.such", RESET, None)]),
        ("a value out of range", vec![("retention.ms", SET, Some("-5"))]),
        ("a value of the wrong type", vec![("retention.ms", SET, Some("yes"))]),
        ("an empty value", vec![("retention.ms", SET, Some(""))]),
        ("no value", vec![("retention.ms", SET, None)]),
        ("one twice", vec![("retention.ms", SET, Some("1")), ("retention.ms", SET, Some("2"))]),
        ("a good one and a bad one", vec![("segment.ms", SET, Some("70000")), ("no.such", SET, Some("1"))]),
        ("back to the default", vec![("retention.ms", RESET, None), ("cleanup.policy", RESET, None)]),
        ("back to the default again", vec![("retention.ms", RESET, None)]),
        ("nothing", vec![]),
    ]
}

/// The settings of KIP-848 groups.
pub(crate) async fn consumer_group_settings(side: &mut Side) -> Result<()> {
    const SESSION: &str = "consumer.session.timeout.ms";
    const INTERVAL: &str = "consumer.heartbeat.interval.ms";
    for (case, group, rows) in [
        ("both", "configured", &[(SESSION, SET, Some("50000")), (INTERVAL, SET, Some("6000"))][..]),
        ("a reset", "configured", &[(SESSION, RESET, None)]),
        ("an assignment interval", "assigning", &[("consumer.assignment.interval.ms", SET, Some("0"))]),
        ("no offloading", "assigning", &[("consumer.assignor.offload.enable", SET, Some("false"))]),
        ("a short session", "misconfigured", &[(SESSION, SET, Some("10000"))]),
        ("a short interval", "misconfigured", &[(INTERVAL, SET, Some("500"))]),
        (
            "an interval above the session",
            "misconfigured",
            &[(SESSION, SET, Some("50000")), (INTERVAL, SET, Some("55000"))],
        ),
        ("zero", "misconfigured", &[(INTERVAL, SET, Some("0"))]),
        ("no number", "misconfigured", &[(SESSION, SET, Some("long"))]),
        ("an unknown setting", "misconfigured", &[("no.such", SET, Some("1"))]),
        ("an empty group id", "", &[(SESSION, SET, Some("50000"))]),
    ] {
        let resources = vec![alter(GROUP, group, rows)];
        side.call(case, 1, &IncrementalAlterConfigsRequest { resources, validate_only: false }).await?;
    }
    // Changes become visible in order, so the settings have been applied once this topic exists.
    side.create_topic("after-group-settings", 1, &[]).await?;
    side.call("a changed group", 4, &describe(GROUP, "configured", Some(&[SESSION, INTERVAL]))).await?;
    let mut member = Consumer::new(1, "configured", "a");
    member.send_unrecorded(side, member.join(&["after-group-settings"])).await?;
    reconcile(side, &mut [&mut member], 1).await?;
    member.send(side, "a changed interval", member.heartbeat()).await
}

/// Makes a change and waits until the broker has applied it, and therefore all earlier changes. Apache Kafka responds
/// to a change before its broker has applied it.
async fn wait_until_applied(side: &mut Side) -> Result<()> {
    let query = describe(TOPIC, MARKER, Some(&["retention.ms"]));
    let value = |response: &DescribeConfigsResponse| {
        let config = response.results.first().and_then(|result| result.configs.first());
        config.and_then(|config| config.value.as_ref()?.parse::<i64>().ok()).context("a number")
    };
    let next = value(&side.kafka.call(4, &query).await?)? + 1;
    let next_text = next.to_string();
    let name = "retention.ms";
    let resources = vec![alter(TOPIC, MARKER, &[(name, SET, Some(&next_text))])];
    side.kafka.call(1, &IncrementalAlterConfigsRequest { resources, validate_only: false }).await?;
    let deadline = Instant::now() + VISIBLE_TIMEOUT;
    while value(&side.kafka.call(4, &query).await?)? != next {
        ensure!(Instant::now() < deadline, "the last change is not known");
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    Ok(())
}

/// Records the current values of the topic settings that the scenarios change.
async fn record_configs(side: &mut Side, case: &str, topic: &str) -> Result<()> {
    wait_until_applied(side).await?;
    let keys = ["retention.ms", "cleanup.policy", "segment.ms"];
    side.call(&format!("after {case}"), 4, &describe(TOPIC, topic, Some(&keys))).await?;
    Ok(())
}

pub(crate) async fn changing_settings(side: &mut Side) -> Result<()> {
    side.create_topic(MARKER, 1, &[]).await?;
    side.create_topic("changed", 1, &[]).await?;
    for version in ApiKey::IncrementalAlterConfigs.served() {
        let request = |resources| IncrementalAlterConfigsRequest { resources, validate_only: false };
        for (case, rows) in changes() {
            let query = request(vec![alter(TOPIC, "changed", &rows)]);
            let checked = IncrementalAlterConfigsRequest { validate_only: true, ..query.clone() };
            side.call(&format!("{case}, only to check"), version, &checked).await?;
            side.call(case, version, &query).await?;
            record_configs(side, &format!("{case} in version {version}"), "changed").await?;
        }
        for (case, name, row) in [
            ("of a running broker", "1", ("log.retention.ms", SET, Some("80000000"))),
            ("of all running brokers", "", ("log.retention.ms", SET, Some("80000000"))),
            ("back to a broker's default", "1", ("log.retention.ms", RESET, None)),
            ("an unknown one of a broker", "1", ("no.such", SET, Some("1"))),
            ("a broker's number", "1", ("broker.id", SET, Some("7"))),
        ] {
            let resources = vec![alter(BROKER, name, &[row])];
            let request = IncrementalAlterConfigsRequest { resources, validate_only: true };
            side.call(&format!("{case}, only to check"), version, &request).await?;
        }
        let good = [("retention.ms", SET, Some("80000000"))];
        for (case, resources) in [
            ("of an unknown topic", vec![alter(TOPIC, "absent", &good)]),
            ("of a bad name", vec![alter(TOPIC, "a/b", &good)]),
            ("of an unknown broker", vec![alter(BROKER, "77", &[("num.partitions", SET, Some("2"))])]),
            ("of what only a start takes", vec![alter(BROKER, "1", &[("num.partitions", SET, Some("2"))])]),
            ("of what has none", vec![alter(99, "changed", &good)]),
            ("good and bad together", vec![alter(TOPIC, "changed", &good), alter(TOPIC, "absent", &good)]),
            ("a topic twice", vec![alter(TOPIC, "changed", &good), alter(TOPIC, "changed", &good)]),
            ("no resources", vec![]),
        ] {
            side.call(case, version, &request(resources)).await?;
        }
    }
    Ok(())
}

/// `AlterConfigs` replaces all settings: those that the request omits return to their defaults.
pub(crate) async fn replacing_settings(side: &mut Side) -> Result<()> {
    side.create_topic("replaced", 1, &[("segment.ms", "70000")]).await?;
    for version in ApiKey::AlterConfigs.served() {
        for (case, resource_type, name, rows) in [
            ("all of a topic", TOPIC, "replaced", &[("retention.ms", Some("95000000"))][..]),
            ("others", TOPIC, "replaced", &[("segment.ms", Some("80000"))]),
            ("one twice", TOPIC, "replaced", &[("segment.ms", Some("1")), ("segment.ms", Some("2"))]),
            ("an unknown setting", TOPIC, "replaced", &[("no.such", Some("1"))]),
            ("a value out of range", TOPIC, "replaced", &[("retention.ms", Some("-5"))]),
            ("no value", TOPIC, "replaced", &[("retention.ms", None)]),
            ("of an unknown topic", TOPIC, "absent", &[("retention.ms", Some("1"))]),
            ("of a bad name", TOPIC, "a/b", &[("retention.ms", Some("1"))]),
            ("of what only a start takes", BROKER, "1", &[("num.partitions", Some("2"))]),
            ("of what has none", 99, "replaced", &[("retention.ms", Some("1"))]),
            ("nothing", TOPIC, "replaced", &[]),
        ] {
            let config = |(name, value): &(&str, Option<&str>)| alter_configs::AlterableConfig {
                name: (*name).into(),
                value: value.map(Into::into),
            };
            let configs = rows.iter().map(config).collect();
            let resource = AlterConfigsResource { resource_type, resource_name: name.into(), configs };
            for (validate_only, suffix) in [(true, ", only to check"), (false, "")] {
                let request = AlterConfigsRequest { resources: vec![resource.clone()], validate_only };
                side.call(&format!("{case}{suffix}"), version, &request).await?;
            }
            record_configs(side, &format!("{case} in version {version}"), "replaced").await?;
        }
    }
    Ok(())
}
