//! The remedies that `cairn doctor --fix` may run, and advice that several rules share.
//!
//! The command runs only values of `Fix`, never a finding's text, so a new finding's advice cannot become automatic by
//! accident.

use crate::{
    finding::{Finding, FindingId, Severity},
    snapshot::Snapshot,
};
use cairn_values::text::{operand, shell_word};
use std::collections::BTreeSet;

/// A finding's command lists at most this many fixes. With more, it is [`FIX_COMMAND`].
const FIXES_MAX: usize = 32;
const FIX_COMMAND: &str = "cairn doctor --fix";
/// Part of the advice of a finding that has fixes.
pub(crate) const FIX_ADVICE: &str = "`cairn doctor --fix` does this after confirmation.";

/// A change that cannot lose data: it removes no vote, and no replica before its replacement is in sync.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Fix {
    /// Give this broker a vote.
    AddVoter(u32),
    /// Let the cluster choose the replicas of all partitions of a topic.
    Reassign {
        /// The topic's name.
        topic: String,
        /// The new number of replicas; `None` keeps it.
        replication_factor: Option<u32>,
    },
}

impl Fix {
    /// The shell command that makes the same change.
    pub fn command(&self) -> String {
        match self {
            Self::AddVoter(broker) => format!("cairn cluster add-voter {broker}"),
            Self::Reassign { topic, replication_factor } => {
                let option = replication_factor.map(|factor| format!("--replication-factor {factor} "));
                format!("cairn topic reassign {}{}", option.unwrap_or_default(), operand(topic))
            }
        }
    }
}

/// Returns one line that makes all of the fixes, or `None` if there is no fix.
pub(crate) fn command_line(fixes: &[Fix]) -> Option<String> {
    match fixes.len() {
        0 => None,
        1..=FIXES_MAX => Some(joined(fixes.iter().map(Fix::command))),
        _ => Some(FIX_COMMAND.into()),
    }
}

/// Joins commands into one line, without repeating any.
pub(crate) fn joined(commands: impl IntoIterator<Item = String>) -> String {
    let mut seen = BTreeSet::new();
    let distinct: Vec<String> = commands.into_iter().filter(|command| seen.insert(command.clone())).collect();
    distinct.join(" && ")
}

/// The command that describes each of `topics` once.
pub(crate) fn describe_topics<'a>(topics: impl IntoIterator<Item = &'a str>) -> String {
    let topics: BTreeSet<&str> = topics.into_iter().collect();
    let separator = if topics.iter().any(|topic| topic.starts_with('-')) { "-- " } else { "" };
    let words: Vec<String> = topics.into_iter().map(shell_word).collect();
    format!("cairn topic describe {separator}{}", words.join(" "))
}

/// Returns the fixes for `findings`, in their order.
///
/// # Errors
/// The finding that an operator must resolve first, because a fix could stall or fill a disk.
pub fn plan_fixes(snapshot: &Snapshot, findings: &[Finding]) -> Result<Vec<Fix>, FindingId> {
    let fixes_of = |finding: &Finding| fixes_for(snapshot, finding.id);
    let blocks = |finding: &&Finding| {
        matches!(finding.id, FindingId::DiskLow | FindingId::DiskFilling)
            || (finding.severity == Severity::Critical && fixes_of(finding).is_empty())
    };
    match findings.iter().find(blocks) {
        Some(blocker) => Err(blocker.id),
        None => Ok(findings.iter().flat_map(fixes_of).collect()),
    }
}

/// The fixes that can work now for the finding with this id.
pub(crate) fn fixes_for(snapshot: &Snapshot, id: FindingId) -> Vec<Fix> {
    let usable = || {
        let brokers = snapshot.registered().iter();
        brokers.filter(|broker| !broker.fenced && !broker.shutting_down && !broker.draining)
    };
    let topics = snapshot.newest_report().into_iter().flat_map(|report| &report.topics);
    let reassign =
        |topic: &str, replication_factor| Fix::Reassign { topic: topic.into(), replication_factor };
    match id {
        FindingId::SingleReplica if usable().count() > 1 => {
            let factor = if usable().count() > 2 { 3 } else { 2 };
            // One factor for a topic whose partitions differ could remove replicas from some of them.
            let uniform = topics.filter(|topic| topic.single_replica_partitions == topic.partitions);
            uniform.map(|topic| reassign(&topic.name, Some(factor))).collect()
        }
        FindingId::SingleRack if usable().zip(usable().skip(1)).any(|(one, next)| one.rack != next.rack) => {
            let affected = topics.filter(|topic| topic.single_rack_partitions > 0);
            affected.map(|topic| reassign(&topic.name, None)).collect()
        }
        FindingId::TooFewVoters => new_voters(snapshot, usable().collect()).unwrap_or_default(),
        _ => Vec::new(),
    }
}

/// Chooses the brokers that bring the quorum to three voters, from other racks if possible. Returns `None` if that cannot work now.
fn new_voters(snapshot: &Snapshot, usable: Vec<&cairn_proto::v1::BrokerStatus>) -> Option<Vec<Fix>> {
    let voters = &snapshot.view.as_ref().filter(|view| view.controller >= 0)?.quorum.as_ref()?.voters;
    let (mut chosen, mut others): (Vec<_>, Vec<_>) =
        usable.into_iter().partition(|broker| voters.iter().any(|voter| voter.broker_id == broker.broker_id));
    let mut fixes = Vec::new();
    for _ in voters.len()..3 {
        let next = *others.iter().min_by_key(|other| chosen.iter().any(|voter| voter.rack == other.rack))?;
        others.retain(|other| other.broker_id != next.broker_id);
        chosen.push(next);
        fixes.push(Fix::AddVoter(next.broker_id));
    }
    (chosen.len() == 3).then_some(fixes)
}

/// An isolated host sees the same as one whose peers are dead. A recovery there would split the cluster.
const WITHOUT_QUORUM: &str = "If it is running, this host may be the one that is cut off: run the doctor from another. \
    If it cannot return, start the other voters first, or see docs/operate/lost-quorum.md.";

/// Advises on a broker that cannot return. A replacement needs a controller and leaders. One with the same id works everywhere,
/// including in a StatefulSet, whose pods have fixed ids.
pub(crate) fn replacement_advice(snapshot: &Snapshot, id: u32) -> String {
    let steps = match snapshot.view.as_ref().filter(|view| view.controller >= 0) {
        None => return WITHOUT_QUORUM.into(),
        Some(view) if view.partitions_without_leader > 0 => {
            "see \"A partition without a leader\" in docs/operate/operations.md".into()
        }
        Some(_) => format!(
            "start broker {id} with an empty directory, on any host; it copies its replicas from the others. In Kubernetes, replace its claim and its pod (docs/operate/kubernetes.md). Elsewhere you can also start a broker with a new id, and then run `cairn cluster decommission {id}`"
        ),
    };
    format!("If it cannot return, {steps}.")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::snapshot::Observation;
    use cairn_proto::v1::{BrokerReport, BrokerStatus, StatusResponse, TopicReport};

    fn cluster(racks: &[&str]) -> Snapshot {
        let topic = |name: &str, single_replica_partitions, single_rack_partitions| TopicReport {
            name: name.into(),
            partitions: 2,
            single_replica_partitions,
            single_rack_partitions,
            ..Default::default()
        };
        let topics = vec![topic("-a", 2, 0), topic("mixed", 1, 1)];
        let report = Some(BrokerReport { topics, ..Default::default() });
        let brokers = racks.iter().map(|rack| BrokerStatus { rack: (*rack).into(), ..Default::default() });
        Snapshot {
            view: Some(StatusResponse { brokers: brokers.collect(), ..Default::default() }),
            brokers: [(1, Observation { report, ..Default::default() })].into(),
            ..Default::default()
        }
    }

    #[test]
    fn fixes_remove_no_replica_and_need_enough_brokers_and_racks() {
        let line = |racks: &[&str], id| command_line(&fixes_for(&cluster(racks), id)).unwrap_or_default();
        let added = line(&["a", "a"], FindingId::SingleReplica);
        assert_eq!(added, "cairn topic reassign --replication-factor 2 -- -a");
        assert_eq!(line(&["a"], FindingId::SingleReplica), "");
        assert_eq!(line(&["a", "a"], FindingId::SingleRack), "");
        assert_eq!(line(&["a", "a", "b"], FindingId::SingleRack), "cairn topic reassign mixed");
    }

    #[test]
    fn command_omits_no_fix() {
        let line = |count: u32| command_line(&(0..count).map(Fix::AddVoter).collect::<Vec<_>>()).unwrap();
        assert_eq!(line(32).matches("add-voter").count(), 32);
        assert_eq!(line(33), FIX_COMMAND);
    }

    #[test]
    fn each_topic_is_described_once() {
        assert_eq!(describe_topics(["b", "a", "b"]), "cairn topic describe a b");
        assert_eq!(describe_topics(["b", "-a"]), "cairn topic describe -- -a b");
    }

    #[test]
    fn outage_or_low_disk_blocks_all_fixes() {
        for blocker in [FindingId::BrokerDown, FindingId::DiskLow] {
            let findings = [blocker, FindingId::SingleReplica].map(|id| Finding::new(id, ""));
            assert_eq!(plan_fixes(&cluster(&["a", "b"]), &findings), Err(blocker));
        }
    }

    #[test]
    fn replacement_is_advised_only_with_a_controller_and_leaders() {
        for (controller, partitions_without_leader, expected) in [(1, 0, true), (-1, 0, false), (1, 1, false)]
        {
            let view = Some(StatusResponse { controller, partitions_without_leader, ..Default::default() });
            let advice = replacement_advice(&Snapshot { view, ..Default::default() }, 3);
            for step in ["broker 3 with an empty directory", "Kubernetes", "decommission 3"] {
                assert_eq!(advice.contains(step), expected, "{advice}");
            }
        }
    }
}
