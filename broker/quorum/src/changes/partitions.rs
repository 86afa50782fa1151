//! Describes changes of leaders, ISRs and replicas, and combines those of the same kind and cause.

use super::Change;
use cairn_base::ids::{BrokerId, MetadataIndex, PartitionIndex, TopicPartition};
use cairn_metadata::{BrokerSet, ClusterState, Command, LossCause, PartitionRecord};

/// The number of partitions that an event names.
const EXAMPLES_MAX: usize = 5;

/// Why partitions changed.
#[derive(Clone, Copy)]
struct Cause {
    name: &'static str,
    /// The broker that failed, returned or lagged.
    broker: Option<BrokerId>,
    /// Whether the change was unplanned.
    is_fault: bool,
}

/// A change of one partition, and the events to add it to.
struct Transition<'a> {
    changes: &'a mut Vec<Change>,
    index: MetadataIndex,
    topic: &'a str,
    partition: PartitionIndex,
    old: &'a PartitionRecord,
    new: &'a PartitionRecord,
}

/// Adds the partition changes of an accepted command to `changes`.
pub(super) fn add(changes: &mut Vec<Change>, before: &ClusterState, command: &Command, after: &ClusterState) {
    let (cause, only) = cause_of(command, after);
    // A single broker takes all its partitions offline and online again at every restart.
    let is_routine = after.brokers.len() == 1;
    let mut visit = |topic: &str, partition, old: &PartitionRecord, new: &PartitionRecord| {
        let mut transition = Transition { changes, index: after.index, topic, partition, old, new };
        if !is_routine {
            transition.leader(cause);
            transition.isr(cause);
        }
        transition.replicas(cause);
        transition.integrity();
    };
    if let Some(id) = only {
        if let (Some(topic), Some(old), Some(new)) =
            (after.topic(id.topic), before.partition(id), after.partition(id))
        {
            visit(&topic.name, id.partition, old, new);
        }
        return;
    }
    // These commands change no existing partition, and comparing all topics for each would be quadratic.
    if matches!(
        command,
        Command::CreateTopic { .. }
            | Command::CreateLinkedTopic { .. }
            | Command::DeleteTopic { .. }
            | Command::Restore(_)
    ) || before.topics.ptr_eq(&after.topics)
    {
        return;
    }
    for (id, topic) in &after.topics {
        let Some(earlier) = before.topic(*id).filter(|earlier| !std::sync::Arc::ptr_eq(earlier, topic))
        else {
            continue;
        };
        for (partition, new) in topic.changed_since(earlier) {
            if let Some(old) = earlier.partition(partition) {
                visit(&topic.name, partition, old, new);
            }
        }
    }
}

/// Returns the cause of a command's changes, and the partition if the command changes only one.
fn cause_of(command: &Command, after: &ClusterState) -> (Cause, Option<TopicPartition>) {
    let planned = |name, broker: Option<&BrokerId>| Cause { name, broker: broker.copied(), is_fault: false };
    let fault = |name, broker: &BrokerId| Cause { name, broker: Some(*broker), is_fault: true };
    let is_stopping = |broker: &BrokerId| after.broker(*broker).is_some_and(|record| record.shutting_down);
    match command {
        Command::RegisterBroker(registration) => {
            (planned("broker_started", Some(&registration.broker)), None)
        }
        Command::UnfenceBroker { broker, .. } => (planned("broker_unfenced", Some(broker)), None),
        Command::FenceBroker { broker, .. } if !is_stopping(broker) => (fault("broker_fenced", broker), None),
        Command::FenceBroker { broker, .. } | Command::BeginShutdown { broker, .. } => {
            (planned("controlled_shutdown", Some(broker)), None)
        }
        Command::ReportDisk { broker, .. } => (fault("disk_state_changed", broker), None),
        Command::SetDemotion { broker, to: Some(cairn_metadata::Demotion::Slow), .. } => {
            (fault("broker_slow", broker), None)
        }
        Command::SetDemotion { broker, .. } => (planned("demotion", Some(broker)), None),
        Command::RetireBroker { broker, .. } => (planned("drain", Some(broker)), None),
        Command::ReportLogEnds { .. } => (planned("longest_log_elected", None), None),
        Command::DisputeLeaders { broker, .. } => (fault("leader_lacks_records", broker), None),
        Command::ChangePartition { partition, .. } => (planned(ISR_REQUEST, None), Some(*partition)),
        Command::ResignLeadership { partition, broker, .. } => {
            (fault("leader_resigned", broker), Some(*partition))
        }
        Command::ReportFitness { partition, broker, .. } => (fault("corruption", broker), Some(*partition)),
        Command::MoveLeader { partition, to: None, .. } => {
            (planned("preferred_election", None), Some(*partition))
        }
        Command::MoveLeader { partition, .. } => (planned("leader_transfer", None), Some(*partition)),
        Command::ReassignPartition { partition, .. } => (planned("reassignment", None), Some(*partition)),
        Command::CancelReassignment { partition, .. } => {
            (planned("reassignment_cancelled", None), Some(*partition))
        }
        Command::ElectUnclean { partition, .. } => (planned("unclean_election", None), Some(*partition)),
        Command::ConfirmDurability { partition, .. } => (planned("settings_changed", None), Some(*partition)),
        _ => (planned("settings_changed", None), None),
    }
}

/// The cause of a leader's ISR change. [`Transition::isr`] replaces it with a more specific one. The only other effect
/// that such a change can have is to complete a reassignment.
const ISR_REQUEST: &str = "reassignment_completed";

impl Transition<'_> {
    fn leader(&mut self, cause: Cause) {
        let (kind, message, is_warning) = match (self.old.leader, self.new.leader) {
            (old, new) if old == new => return,
            (_, None) => ("partitions_offline", "partitions have no leader", cause.is_fault),
            (None, _) => ("partitions_online", "partitions have a leader again", false),
            _ => ("leader_changed", "partition leadership moved", false),
        };
        let leader =
            |record: &PartitionRecord| record.leader.map_or("none".into(), |leader| leader.to_string());
        self.record(Change { is_warning, ..caused(kind, message, cause) }, leader);
    }

    fn isr(&mut self, cause: Cause) {
        let old = self.old;
        let new = self.new;
        let isr = |record: &PartitionRecord| list(&record.isr);
        let by_leader = |name, broker, is_fault| match cause.name == ISR_REQUEST {
            true => Cause { name, broker: Some(broker), is_fault },
            false => cause,
        };
        // A replica that a reassignment removes is reported with the reassignment.
        if let Some(left) = first_missing(&old.isr, &new.isr).filter(|left| new.replicas.contains(*left)) {
            // A demoted broker returns to standby when another follower joins.
            let is_standby = new.standby.contains(left);
            let cause =
                by_leader(if is_standby { "demotion" } else { "follower_lagging" }, left, !is_standby);
            let change = caused("isr_shrunk", "replicas left the ISR", cause);
            self.record(Change { is_warning: cause.is_fault, ..change }, isr);
            if has_min_isr(old) && !has_min_isr(new) && new.leader.is_some() {
                let message = "the ISR is below min.insync.replicas: writes with acks=all are rejected";
                self.record(
                    Change { is_warning: cause.is_fault, ..caused("under_min_isr", message, cause) },
                    isr,
                );
            }
        }
        if let Some(joined) = first_missing(&new.isr, &old.isr) {
            let cause = by_leader("follower_caught_up", joined, false);
            self.record(caused("isr_expanded", "replicas joined the ISR", cause), isr);
        }
    }

    fn replicas(&mut self, cause: Cause) {
        let old = self.old;
        let new = self.new;
        if !new.target.is_empty() && new.target != old.target {
            let target = |record: &PartitionRecord| {
                list(if record.target.is_empty() { &record.replicas } else { &record.target })
            };
            self.record(Change::new("reassignment_started", "replica reassignment started"), target);
        } else if new.target.is_empty() && (!old.target.is_empty() || old.replicas != new.replicas) {
            let change = caused("reassignment_ended", "replica reassignment ended", cause);
            self.record(change, |record| list(&record.replicas));
        }
    }

    fn integrity(&mut self) {
        let old = self.old;
        let new = self.new;
        let corrupt = |record: &PartitionRecord| list(&record.unfit);
        if let Some(broker) = first_missing(&new.unfit, &old.unfit) {
            let change = Change::of_broker("corruption_found", broker, "replicas have damaged records");
            self.record(Change { is_warning: true, ..change }, corrupt);
        }
        if let Some(broker) =
            first_missing(&old.unfit, &new.unfit).filter(|broker| new.replicas.contains(*broker))
        {
            self.record(
                Change::of_broker("corruption_repaired", broker, "replicas are intact again"),
                corrupt,
            );
        }
        if let Some(loss) = new.loss_events.get(old.loss_events.len()) {
            let message = "a leader was elected that may lack acknowledged records";
            let change = Change::of_broker("data_loss_possible", loss.replica, message);
            let change = Change { is_warning: true, cause: Some(loss_name(loss.cause)), ..change };
            self.record(change, |record| format!("leader epoch {}", record.leader_epoch));
        }
    }

    /// Counts this partition in the event that matches `change`. `value` formats what changed.
    fn record(&mut self, change: Change, value: impl Fn(&PartitionRecord) -> String) {
        let key = |change: &Change| (change.kind, change.cause, change.broker);
        let topic = self.topic;
        let partition = self.partition;
        let example = || format!("{topic}/{partition}: {} -> {}", value(self.old), value(self.new));
        let Some(combined) = self.changes.iter_mut().rev().find(|known| key(known) == key(&change)) else {
            return self.changes.push(Change {
                index: self.index,
                topic: Some(topic.to_owned()),
                partition: Some(partition.get()),
                partitions: Some(1),
                before: Some(value(self.old)),
                after: Some(value(self.new)),
                examples: vec![example()],
                ..change
            });
        };
        combined.partitions = combined.partitions.map(|count| count + 1);
        combined.topic.take_if(|name| name != topic);
        combined.partition = None;
        combined.before = None;
        combined.after = None;
        if combined.examples.len() < EXAMPLES_MAX {
            combined.examples.push(example());
        }
    }
}

fn caused(kind: &'static str, message: &'static str, cause: Cause) -> Change {
    Change { cause: Some(cause.name), broker: cause.broker, ..Change::new(kind, message) }
}

/// The first member of `set` that is not in `other`.
fn first_missing(set: &BrokerSet, other: &BrokerSet) -> Option<BrokerId> {
    set.iter().find(|broker| !other.contains(*broker))
}

fn has_min_isr(record: &PartitionRecord) -> bool {
    record.isr.len() >= usize::try_from(record.min_isr).unwrap_or(usize::MAX)
}

fn list(brokers: &BrokerSet) -> String {
    format!("[{}]", brokers.iter().map(|broker| broker.to_string()).collect::<Vec<_>>().join(","))
}

fn loss_name(cause: LossCause) -> &'static str {
    match cause {
        LossCause::UncleanShutdown => "unclean_shutdown",
        LossCause::DamagedLog => "corruption",
        LossCause::LostDirectory => "lost_directory",
        LossCause::Accepted => "unclean_election",
    }
}
