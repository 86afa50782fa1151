//! Describes applied metadata commands for operators. The description is a pure function of the commands and the states
//! around them, so every broker logs the same events and a reader can remove the duplicates.
//!
//! A command can change 100,000 partitions. All partition changes of one kind and cause in a log entry therefore become
//! one event, with a count and a few examples.

mod partitions;
#[cfg(test)]
mod tests;

use cairn_base::ids::{BrokerId, MetadataIndex, TopicId};
use cairn_metadata::{
    ClusterState, Command, Demotion, DiskCondition, Registration, TieringState, Topic, topic_config::Values,
};

/// One event. `docs/operate/monitoring.md` lists the kinds and their fields.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Change {
    kind: &'static str,
    message: &'static str,
    is_warning: bool,
    /// The first command that contributed to the event.
    index: MetadataIndex,
    cause: Option<&'static str>,
    /// The broker that the event is about, or that caused it.
    broker: Option<BrokerId>,
    previous_shutdown: Option<&'static str>,
    topic: Option<String>,
    group: Option<String>,
    partition: Option<u32>,
    partitions: Option<usize>,
    replication_factor: Option<u32>,
    before: Option<String>,
    after: Option<String>,
    examples: Vec<String>,
}

impl Change {
    fn new(kind: &'static str, message: &'static str) -> Self {
        Self { kind, message, ..Self::default() }
    }

    fn of_broker(kind: &'static str, broker: BrokerId, message: &'static str) -> Self {
        Self { broker: Some(broker), ..Self::new(kind, message) }
    }

    fn of_topic(kind: &'static str, topic: &Topic, message: &'static str) -> Self {
        let name = topic.name.clone();
        let partitions = topic.partitions.len();
        Self { topic: Some(name), partitions: Some(partitions), ..Self::new(kind, message) }
    }

    /// Logs the event, which also adds it to the timeline.
    pub(crate) fn log(&self) {
        let examples = (self.examples.len() > 1).then(|| self.examples.join("; "));
        macro_rules! log_at {
            ($level:ident) => {
                tracing::$level!(
                    event = self.kind,
                    cause = self.cause,
                    broker = self.broker.map(BrokerId::get),
                    previous_shutdown = self.previous_shutdown,
                    topic = self.topic,
                    group = self.group,
                    partition = self.partition,
                    partitions = self.partitions,
                    replication_factor = self.replication_factor,
                    before = self.before,
                    after = self.after,
                    examples,
                    metadata_index = self.index.get(),
                    "{}",
                    self.message
                )
            };
        }
        if self.is_warning { log_at!(warn) } else { log_at!(info) }
    }
}

/// The events of one log entry, in order.
#[derive(Debug, Default)]
pub(crate) struct Changes(Vec<Change>);

impl Changes {
    /// Adds the events of an accepted command. Takes time in proportion to the partitions that the command can change.
    pub(crate) fn add(&mut self, before: &ClusterState, command: &Command, after: &ClusterState) {
        let change = describe(before, command, after);
        let changes = change.into_iter().chain(rebalance_changed(before, after));
        self.0.extend(changes.map(|change| Change { index: after.index, ..change }));
        partitions::add(&mut self.0, before, command, after);
    }

    /// Logs all events.
    pub(crate) fn log(&self) {
        self.0.iter().for_each(Change::log);
    }
}

/// Describes what a command did to a broker, a topic or the cluster.
fn describe(before: &ClusterState, command: &Command, after: &ClusterState) -> Option<Change> {
    match command {
        Command::RegisterBroker(registration) => started(before, registration),
        Command::UnfenceBroker { broker, .. }
        | Command::FenceBroker { broker, .. }
        | Command::BeginShutdown { broker, .. }
        | Command::ReportDisk { broker, .. }
        | Command::SetDemotion { broker, .. }
        | Command::RetireBroker { broker, .. } => broker_changed(*broker, before, after),
        Command::RemoveBroker { broker } | Command::DecommissionBroker { broker } => {
            before.broker(*broker)?;
            Some(Change::of_broker("broker_removed", *broker, "broker removed from the cluster"))
        }
        Command::CreateTopic { topic, .. } => {
            let topic = after.topic(*topic)?;
            Some(Change {
                replication_factor: Some(topic.replication_factor),
                after: values_not_in(&topic.configs, &Values::new()),
                ..Change::of_topic("topic_created", topic, "topic created")
            })
        }
        Command::CreateLinkedTopic { create, .. } => describe(before, create, after),
        Command::AlterTopic { topic, .. }
        | Command::AdoptSchemas { topic }
        | Command::LinkTopic { topic, .. }
        | Command::PromoteTopic { topic, .. } => topic_altered(*topic, before, after),
        Command::DeleteTopic { topic } => {
            Some(Change::of_topic("topic_deleted", before.topic(*topic)?, "topic deleted"))
        }
        Command::AlterTopicDefaults { .. } | Command::ReportTopicDefaults { .. } => {
            defaults_altered(before, after)
        }
        Command::AlterGroup { group, .. } => {
            let values = |state: &ClusterState| state.group_configs.get(group).cloned().unwrap_or_default();
            let change = Change {
                group: Some(group.clone()),
                ..Change::new("group_altered", "a group's settings changed")
            };
            with_differences(change, &values(before), &values(after))
        }
        Command::AlterThrottles { broker, .. } => {
            let change = Change {
                broker: *broker,
                ..Change::new("throttle_altered", "a replication throttle changed")
            };
            with_differences(change, before.throttles.of(*broker), after.throttles.of(*broker))
        }
        Command::AlterBalancer { .. } => balancer_altered(before, after),
        Command::AlterTiering(_) | Command::Restore(_) => tiering_changed(&before.tiering, &after.tiering),
        Command::RaiseLevel { .. } => Some(Change {
            before: Some(before.feature_level.to_string()),
            after: Some(after.feature_level.to_string()),
            ..Change::new("feature_level_raised", "feature level raised")
        }),
        _ => None,
    }
}

fn started(before: &ClusterState, registration: &Registration) -> Option<Change> {
    let previous_shutdown = match before.broker(registration.broker) {
        None => "none",
        // A retry of the same registration.
        Some(previous) if previous.incarnation == registration.incarnation => return None,
        Some(previous) if registration.clean_epoch == Some(previous.epoch) => "clean",
        Some(_) => "unclean",
    };
    Some(Change {
        previous_shutdown: Some(previous_shutdown),
        ..Change::of_broker("broker_started", registration.broker, "broker started")
    })
}

fn broker_changed(broker: BrokerId, before: &ClusterState, after: &ClusterState) -> Option<Change> {
    let old = before.broker(broker)?;
    let new = after.broker(broker)?;
    let change = |kind, message| Change::of_broker(kind, broker, message);
    if old.disk != new.disk {
        return Some(Change {
            is_warning: new.disk != DiskCondition::Healthy,
            before: Some(disk_name(old.disk).into()),
            after: Some(disk_name(new.disk).into()),
            ..change("disk_state_changed", "the state of a broker's disk changed")
        });
    }
    if old.retiring != new.retiring {
        return Some(match new.retiring {
            true => change("drain_started", "broker is draining: its replicas move to other brokers"),
            false => change("drain_cancelled", "broker is no longer draining"),
        });
    }
    if old.demotion != new.demotion {
        let demoted = change(
            "broker_demoted",
            "broker demoted: it is elected last, and leaves the ISRs that can spare it",
        );
        return Some(match new.demotion {
            Some(Demotion::Slow) => Change { is_warning: true, cause: Some("slow"), ..demoted },
            Some(Demotion::Operator) => Change { cause: Some("operator"), ..demoted },
            None => change("demotion_ended", "broker is no longer demoted"),
        });
    }
    if new.shutting_down && !old.shutting_down {
        return Some(change("broker_stopping", "broker began a controlled shutdown"));
    }
    match (old.fenced, new.fenced) {
        // Fencing is a formality for a single broker.
        _ if after.brokers.len() == 1 => None,
        (false, true) => Some(Change {
            is_warning: !new.shutting_down,
            cause: Some(if new.shutting_down { "controlled_shutdown" } else { "heartbeats_stopped" }),
            ..change("broker_fenced", "broker fenced: it leads no partition and is in no ISR")
        }),
        (true, false) => Some(change("broker_unfenced", "broker unfenced: it may lead and join ISRs")),
        _ => None,
    }
}

fn disk_name(disk: DiskCondition) -> &'static str {
    match disk {
        DiskCondition::Healthy => "healthy",
        DiskCondition::Full => "full",
        DiskCondition::Failed => "failed",
    }
}

/// Reports the old and new values of what changed, so that an operator can undo the change.
fn topic_altered(id: TopicId, before: &ClusterState, after: &ClusterState) -> Option<Change> {
    let values = |topic: &Topic| {
        let mut values = topic.configs.clone();
        values.insert("partitions".into(), topic.partitions.len().to_string());
        values.extend(topic.active_link().map(|link| ("link".to_owned(), link.to_owned())));
        values
    };
    let old = before.topic(id)?;
    let new = after.topic(id)?;
    with_differences(Change::of_topic("topic_altered", new, "topic altered"), &values(old), &values(new))
}

fn defaults_altered(before: &ClusterState, after: &ClusterState) -> Option<Change> {
    let values = |state: &ClusterState| {
        let mut values = state.topic_defaults.configured.clone();
        values.extend(state.topic_defaults.cluster.clone());
        values
    };
    let change = Change::new("topic_defaults_altered", "the cluster's defaults for topic settings changed");
    with_differences(change, &values(before), &values(after))
}

fn balancer_altered(before: &ClusterState, after: &ClusterState) -> Option<Change> {
    let values = |state: &ClusterState| {
        Values::from([
            ("continuous".into(), state.balancer.is_continuous(state.cluster).to_string()),
            ("broker_bytes_per_second".into(), state.balancer.broker_bytes_per_second().to_string()),
        ])
    };
    let change = Change::new("balancer_altered", "the balancer's settings changed");
    with_differences(change, &values(before), &values(after))
}

fn tiering_changed(before: &TieringState, after: &TieringState) -> Option<Change> {
    if before.needs_adoption() && !after.needs_adoption() {
        return Some(Change::new("tier_adopted", "the cluster adopted its objects in the remote store"));
    }
    let restore = after.restore.as_ref()?;
    let change = match &before.restore {
        None => Change::new("restore_started", "restore from a backup started"),
        Some(earlier) if !earlier.is_finished() && restore.is_finished() => {
            Change::new("restore_finished", "restore from a backup finished")
        }
        Some(_) => return None,
    };
    Some(Change { after: Some(format!("source={}", restore.source)), ..change })
}

fn rebalance_changed(before: &ClusterState, after: &ClusterState) -> Option<Change> {
    match (before.balancer.rebalance, after.balancer.rebalance) {
        (None, Some(rebalance)) => Some(Change {
            cause: Some(if rebalance.automatic { "imbalance" } else { "requested" }),
            ..Change::new("rebalance_started", "rebalance started")
        }),
        (Some(_), None) if after.balancer.cancelled => {
            Some(Change::new("rebalance_cancelled", "rebalance cancelled"))
        }
        (Some(_), None) => Some(Change::new("rebalance_finished", "rebalance finished")),
        _ => None,
    }
}

/// Adds the values that differ to `change`. Returns `None` if there are none.
fn with_differences(change: Change, old: &Values, new: &Values) -> Option<Change> {
    (old != new).then(|| Change { before: values_not_in(old, new), after: values_not_in(new, old), ..change })
}

/// Formats the values that `other` does not have, if there are any.
fn values_not_in(values: &Values, other: &Values) -> Option<String> {
    let selected = values.iter().filter(|(name, value)| other.get(*name) != Some(value));
    let pairs: Vec<_> = selected.map(|(name, value)| format!("{name}={value}")).collect();
    (!pairs.is_empty()).then(|| pairs.join(" "))
}
