//! Formats a topic description as text or JSON.

use super::config::with_units;
use crate::support::table::{self, Align, Table};
use cairn_client::{
    ConfigEntry, ConfigSource, LossEvent, PartitionDescription, TopicDescription, TopicSummary,
};
use serde_json::{Value, json};
use std::fmt::Write;

/// The full description as JSON.
pub(super) fn json(description: &TopicDescription) -> Value {
    let mut value = summary_json(&description.summary);
    let configs: Vec<Value> = description.configs.iter().map(config_json).collect();
    let partitions: Vec<Value> = description.partitions.iter().map(partition_json).collect();
    if let Value::Object(object) = &mut value {
        object.insert("configs".into(), configs.into());
        object.insert("partition_details".into(), partitions.into());
    }
    value
}

/// The topic's summary as JSON.
pub(super) fn summary_json(summary: &TopicSummary) -> Value {
    json!({
        "topic": summary.name,
        "topic_id": summary.topic_id,
        "partitions": summary.partitions,
        "replication_factor": summary.replication_factor,
        "internal": summary.internal,
    })
}

pub(super) fn config_json(config: &ConfigEntry) -> Value {
    json!({
        "name": config.name,
        "value": config.value,
        "default": config.default_value,
        "source": source(config.source),
        "documentation": config.documentation,
    })
}

fn partition_json(partition: &PartitionDescription) -> Value {
    json!({
        "partition": partition.partition,
        "leader": partition.leader,
        "leader_epoch": partition.leader_epoch,
        "partition_epoch": partition.partition_epoch,
        "replicas": partition.replicas,
        "isr": partition.isr,
        "elr": partition.elr,
        "adding": partition.adding,
        "removing": partition.removing,
        "log_start_offset": partition.log_start_offset,
        "high_watermark": partition.high_watermark,
        "log_end_offset": partition.log_end_offset,
        "size_bytes": partition.size_bytes,
        "loss_events": partition.loss_events.iter().map(loss_json).collect::<Vec<_>>(),
        "problems": partition.problems,
    })
}

fn loss_json(event: &LossEvent) -> Value {
    json!({ "leader_epoch": event.leader_epoch, "replica": event.replica, "cause": event.cause })
}

fn source(source: ConfigSource) -> &'static str {
    match source {
        ConfigSource::Default => "default",
        ConfigSource::Broker => "broker",
        ConfigSource::Topic => "topic",
    }
}

/// The sum of the partitions' sizes.
pub(super) fn size_bytes(description: &TopicDescription) -> u64 {
    description.partitions.iter().map(|partition| partition.size_bytes).sum()
}

/// The description as text. Settings with their built-in default appear only with `all_settings`.
pub(super) fn text(description: &TopicDescription, all_settings: bool) -> String {
    let summary = &description.summary;
    let mut text = format!(
        "topic {}   id {}   partitions {}   replicas {}   {}\n\n",
        table::printable(&summary.name),
        summary.topic_id,
        summary.partitions,
        summary.replication_factor,
        table::bytes(size_bytes(description))
    );
    text.push_str(&partitions_text(&description.partitions));
    text.push('\n');
    text.push_str(&configs_text(&description.configs, all_settings));
    for partition in &description.partitions {
        for event in &partition.loss_events {
            let LossEvent { leader_epoch, replica, cause } = event;
            let _ = writeln!(
                text,
                "\npartition {}: acknowledged records may be missing since leader epoch {leader_epoch}, when broker {replica} was elected: {}",
                partition.partition,
                table::printable(cause)
            );
        }
        for problem in &partition.problems {
            // Writing into a String cannot fail.
            let _ = writeln!(text, "\npartition {}: {}", partition.partition, table::printable(problem));
        }
    }
    text
}

pub(super) fn configs_text(configs: &[ConfigEntry], all_settings: bool) -> String {
    let shown: Vec<_> =
        configs.iter().filter(|config| all_settings || config.source != ConfigSource::Default).collect();
    let footer = match (shown.len(), configs.len() - shown.len()) {
        (0, 0) => return "reading the settings needs the operation describe-configs\n".into(),
        (0, _) => return "all settings have their defaults; --all lists them\n".into(),
        (_, 0) => "",
        _ => "the other settings have their defaults; --all lists them\n",
    };
    let left = |name| (name, Align::Left);
    let mut table = Table::new(&[left("CONFIG"), left("VALUE"), left("SOURCE"), left("DEFAULT")]);
    for config in shown {
        table.row([
            config.name.clone(),
            with_units(&config.name, &config.value),
            source(config.source).into(),
            with_units(&config.name, &config.default_value),
        ]);
    }
    table.render() + footer
}

fn partitions_text(partitions: &[PartitionDescription]) -> String {
    let right = |name| (name, Align::Right);
    let left = |name| (name, Align::Left);
    let mut table = Table::new(&[
        right("PARTITION"),
        right("LEADER"),
        right("EPOCH"),
        left("REPLICAS"),
        left("ISR"),
        left("ELR"),
        right("START"),
        right("HIGH WATERMARK"),
        right("END"),
        right("SIZE"),
        left("HEALTH"),
    ]);
    for partition in partitions {
        let health = if partition.problems.is_empty() { "ok" } else { "see below" };
        table.row([
            partition.partition.to_string(),
            or_dash(partition.leader),
            partition.leader_epoch.to_string(),
            ids(&partition.replicas),
            ids(&partition.isr),
            if partition.elr.is_empty() { "-".into() } else { ids(&partition.elr) },
            or_dash(partition.log_start_offset),
            or_dash(partition.high_watermark),
            or_dash(partition.log_end_offset),
            table::bytes(partition.size_bytes),
            health.into(),
        ]);
    }
    table.render()
}

fn or_dash(value: Option<impl ToString>) -> String {
    value.map_or_else(|| "-".into(), |value| value.to_string())
}

fn ids(brokers: &[u32]) -> String {
    brokers.iter().map(u32::to_string).collect::<Vec<_>>().join(",")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sample() -> TopicDescription {
        let summary = TopicSummary {
            name: "orders".into(),
            topic_id: "1-2".into(),
            partitions: 2,
            replication_factor: 1,
            internal: false,
        };
        let config = ConfigEntry {
            name: "retention.ms".into(),
            value: "5".into(),
            default_value: "604800000".into(),
            source: ConfigSource::Topic,
            documentation: "how long".into(),
        };
        let healthy = PartitionDescription {
            partition: 0,
            leader: Some(1),
            leader_epoch: 3,
            partition_epoch: 4,
            replicas: vec![1, 2],
            isr: vec![1],
            elr: vec![2],
            adding: vec![],
            removing: vec![],
            log_start_offset: Some(0),
            high_watermark: Some(7),
            log_end_offset: Some(8),
            size_bytes: 2048,
            loss_events: vec![],
            problems: vec![],
            blocked_by_store: Some(false),
        };
        let mut leaderless = healthy.clone();
        leaderless.partition = 1;
        leaderless.leader = None;
        leaderless.high_watermark = None;
        leaderless.problems = vec!["no leader: start broker 2".into()];
        leaderless.loss_events =
            vec![LossEvent { leader_epoch: 2, replica: 1, cause: "the loss was accepted".into() }];
        TopicDescription { summary, configs: vec![config], partitions: vec![healthy, leaderless] }
    }

    #[test]
    fn the_text_shows_sources_unknowns_and_problems() {
        let text = text(&sample(), false);
        assert!(text.starts_with("topic orders   id 1-2   partitions 2   replicas 1   4.0 KiB\n"), "{text}");
        assert!(text.contains("retention.ms  5      topic   604800000 (7d 0h)\n"), "{text}");
        assert!(text.contains("1,2       1    2        0               7    8  2.0 KiB  ok\n"), "{text}");
        assert!(text.contains("see below\n"), "{text}");
        let lost = "partition 1: acknowledged records may be missing since leader epoch 2, when broker 1 was elected: \
                    the loss was accepted\n";
        assert!(text.contains(lost), "{text}");
        assert!(text.ends_with("\npartition 1: no leader: start broker 2\n"), "{text}");
    }

    #[test]
    fn json_has_all_fields_and_null_for_unknown_values() {
        let value = json(&sample());
        assert_eq!(value["topic"], "orders");
        assert_eq!(value["configs"][0]["source"], "topic");
        assert_eq!(value["partition_details"][1]["leader"], Value::Null);
        assert_eq!(value["partition_details"][0]["high_watermark"], 7);
        assert_eq!(value["partition_details"][1]["loss_events"][0]["replica"], 1);
        assert_eq!(value["partition_details"][1]["problems"][0], "no leader: start broker 2");
    }
}
