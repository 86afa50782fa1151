//! Explains to operators why a partition is unhealthy and what to do about it. Uses only committed metadata, so every
//! broker gives the same explanation.

use crate::{
    BrokerRecord, BrokerSet, ClusterState, DiskCondition, Durability, LogState, LossCause, PartitionRecord,
    RecoveryState, ReportedLogEnd,
    apply::reconcile::has_min_isr,
    model::leaderless::EmptiedLog,
    throttles::{FOLLOWER_RATE, FOLLOWER_REPLICAS, LEADER_RATE, LEADER_REPLICAS},
};
use cairn_base::ids::{BrokerId, TopicPartition};
use std::fmt;

/// Where an intact copy of a damaged replica's records exists.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum IntactReplica {
    /// On a running broker.
    Running,
    /// Possibly on these brokers, none of which is running. Empty if all other replicas run.
    Offline(BrokerSet),
}

/// One problem with a partition. `Display` describes it, and [`Reason::advice`] gives the remedy.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Reason {
    /// The partition has no leader because all complete replicas are on brokers that are down.
    #[error(
        "no leader: everything acknowledged is on {}, which {} not running",
        list(waiting_for),
        are(waiting_for)
    )]
    WaitingFor {
        /// The brokers with a complete replica. Starting any one of them is enough.
        waiting_for: BrokerSet,
    },
    /// A running replica may be complete, but its disk may also have gone back in time.
    #[error(
        "no leader: the election compares the replicas' logs, and waits for {}",
        format_one_of(waiting_for)
    )]
    Comparing {
        /// The brokers whose logs the comparison lacks.
        waiting_for: BrokerSet,
    },
    /// After a quorum recovery, the election waits for brokers that count as intact.
    #[error("no leader: the election after the quorum recovery waits for {}", list(waiting_for))]
    Recovering {
        /// The brokers that have not reported their logs. All of them must.
        waiting_for: BrokerSet,
    },
    /// No replica is known to be complete.
    #[error("no leader: no replica is known to be complete ({cause})")]
    NoCompleteReplica {
        /// What happened to the last complete one.
        cause: LossCause,
        /// The replica with the highest reported log end.
        best: Option<BrokerId>,
        /// Whether a leader is elected automatically once enough replicas have reported their log ends.
        is_automatic: bool,
    },
    /// The leader serves nothing until it has read the store.
    #[error("unavailable: the leader lacks uploaded records, and waits for the remote store")]
    WaitingForStore,
    /// The leader keeps a backup that its log does not continue.
    #[error("not backed up: the log has diverged from its backup")]
    BackupDiverged,
    /// The ISR is below its minimum, so writes with `acks=all` are rejected.
    #[error("{in_sync} of at least {min_isr} replicas in sync: writes with acks=all are refused")]
    UnderMinIsr {
        /// The current ISR size.
        in_sync: usize,
        /// The effective `min.insync.replicas`.
        min_isr: u32,
        /// Whether a throttle with a rate of 0 stops a running replica from catching up.
        is_paused: bool,
    },
    /// A replica's broker is down.
    #[error("the replica on broker {broker} is behind: the broker is not running")]
    BrokerDown {
        /// The affected broker.
        broker: BrokerId,
    },
    /// A replica's broker is stopping.
    #[error("the replica on broker {broker} is behind: the broker is shutting down")]
    BrokerShuttingDown {
        /// The affected broker.
        broker: BrokerId,
    },
    /// A replica is copying what it lacks.
    #[error("the replica on broker {broker} {}", if *is_paused { "cannot catch up" } else { "is catching up" })]
    CatchingUp {
        /// The affected broker.
        broker: BrokerId,
        /// Whether a throttle with a rate of 0 stops the copy.
        is_paused: bool,
        /// Whether the leader has corrupt records, at which the copy stops.
        is_leader_corrupt: bool,
    },
    /// A replica stays out of the ISR because its broker is demoted.
    #[error("the replica on broker {broker} is on standby: the broker is demoted")]
    Standby {
        /// The affected broker.
        broker: BrokerId,
    },
    /// A replica has unreadable records.
    #[error("the replica on broker {broker} is damaged")]
    Damaged {
        /// The affected broker.
        broker: BrokerId,
        /// Where an intact copy exists.
        intact: IntactReplica,
    },
    /// A broker cannot write.
    #[error("the data directory of broker {broker} {}", match disk { DiskCondition::Full => "is full", _ => "has failed" })]
    Disk {
        /// The affected broker.
        broker: BrokerId,
        /// The condition of its disk.
        disk: DiskCondition,
    },
    /// A reassignment is in progress.
    #[error("moving to {}", list(to))]
    Reassigning {
        /// The target replicas.
        to: BrokerSet,
        /// Whether a throttle with a rate of 0 stops the copy to a target replica.
        is_paused: bool,
    },
    /// A broker is being drained, and no other broker can take its replica.
    #[error("broker {broker} is being emptied, and no other broker can take its replica")]
    NoDrainTarget {
        /// The affected broker.
        broker: BrokerId,
    },
    /// The topic was created while too few brokers were available.
    #[error("{replicas} of {wanted} replicas: there were no other brokers when the topic was made")]
    TooFewReplicas {
        /// The current number of replicas.
        replicas: usize,
        /// The topic's replication factor.
        wanted: u32,
    },
}

impl Reason {
    /// Returns brief advice for the operator.
    pub fn advice(&self) -> String {
        match self {
            Self::WaitingFor { waiting_for } => format!(
                "Start {}. If that is no longer possible, see \"A partition without a leader\" in docs/operate/operations.md.",
                format_one_of(waiting_for)
            ),
            Self::Comparing { waiting_for } => format!(
                "Make sure that {} is running. If that is no longer possible, see \"A partition without a leader\" in docs/operate/operations.md.",
                format_one_of(waiting_for)
            ),
            Self::Recovering { waiting_for } => format!(
                "Start {} with all data directories. If that is no longer possible, see \"The election\" in docs/operate/lost-quorum.md.",
                list(waiting_for)
            ),
            Self::NoCompleteReplica { is_automatic: true, .. } => {
                "Start its other brokers: a leader is elected once enough of them have reported.".into()
            }
            Self::NoCompleteReplica { best, .. } => {
                let best = best
                    .map_or("one of its brokers".into(), |best| format!("broker {best}, which has the most data"));
                format!("Make sure that all of its brokers run with all their disks mounted. If it still has no leader, elect {best}, and accept the possible data loss.")
            }
            Self::WaitingForStore => {
                "It returns once the leader has read the store, and `cairn tier status` shows any error. To continue without \
                 the records that it cannot read: cairn tier abandon TOPIC --accept-data-loss".into()
            }
            Self::BackupDiverged => {
                "To save the records that only the backup has, run `cairn cluster restore` on a new cluster. Then replace \
                 the backup: cairn tier abandon TOPIC --accept-data-loss".into()
            }
            // The doctor recognizes this advice by the name of the setting.
            Self::UnderMinIsr { is_paused: true, .. }
            | Self::CatchingUp { is_paused: true, .. }
            | Self::Reassigning { is_paused: true, .. } => format!(
                "A replication throttle of 0 bytes per second pauses the copy. Raise the rate, or clear the topic's {LEADER_REPLICAS} and {FOLLOWER_REPLICAS}."
            ),
            Self::UnderMinIsr { .. } => {
                "Start the missing brokers, or wait until they have caught up.".into()
            }
            Self::BrokerDown { broker } => {
                format!(
                    "Start broker {broker}; if it is permanently lost, drain it once another broker can take its replicas."
                )
            }
            Self::BrokerShuttingDown { broker } => format!("Start broker {broker} again after its maintenance."),
            Self::Standby { broker } => format!(
                "It rejoins when the demotion ends or the partition needs it. To end the demotion now: cairn cluster demote {broker} --cancel"
            ),
            Self::CatchingUp { is_leader_corrupt: true, .. } => {
                "It cannot copy the leader's corrupt records. If it lacks them, waiting does not help: see `cairn doctor explain disk-corrupt`.".into()
            }
            Self::CatchingUp { .. } | Self::Reassigning { .. } => "Wait: this completes automatically.".into(),
            Self::Damaged { intact: IntactReplica::Running, .. } => {
                "Wait: it is repaired from another replica, unless its data directory is offline. Check the disk.".into()
            }
            Self::Damaged { intact: IntactReplica::Offline(others), .. } if !others.is_empty() => {
                format!(
                    "Start {}: the missing records are repaired from there. Readers wait until then. To give up on a broker that cannot return, see `cairn doctor explain disk-corrupt`.",
                    list(others)
                )
            }
            Self::Damaged { .. } => {
                "No other replica is known to have these records: check the disk, and restore from a backup if there is one. A topic in the remote store is repaired from there: see `cairn tier status`. \
                 If no copy exists, waiting does not help: see `cairn doctor explain disk-corrupt`."
                    .into()
            }
            Self::Disk { disk: DiskCondition::Full, broker } => {
                format!("Free space on broker {broker}, or lower the retention of large topics (the local retention if they are tiered).")
            }
            Self::Disk { broker, .. } => format!("Check the disk of broker {broker}, then restart it."),
            Self::NoDrainTarget { .. } => {
                "Add a broker, free space on the others, or cancel the drain.".into()
            }
            Self::TooFewReplicas { wanted, .. } => format!(
                "Once there are {wanted} brokers that are not being drained: cairn topic reassign TOPIC --replication-factor {wanted}"
            ),
        }
    }
}

/// Returns the partition's problems, worst first. Empty for a healthy or unknown partition.
pub fn explain(state: &ClusterState, id: TopicPartition) -> Vec<Reason> {
    let Some(record) = state.partition(id) else { return Vec::new() };
    if state.waits_for_store(id) {
        // No follower can catch up meanwhile.
        return vec![Reason::WaitingForStore];
    }
    let mut reasons = Vec::new();
    let any_paused = |brokers: &BrokerSet| brokers.iter().any(|broker| is_paused(state, id, record, broker));
    if record.leader.is_none() {
        reasons.push(explain_no_leader(state, record));
    } else if !has_min_isr(record) {
        reasons.push(Reason::UnderMinIsr {
            in_sync: record.isr.len(),
            min_isr: record.min_isr,
            is_paused: any_paused(&record.replicas),
        });
    }
    for broker in record.replicas.iter() {
        reasons.extend(explain_replica(state, id, record, broker));
    }
    if !record.target.is_empty() {
        reasons
            .push(Reason::Reassigning { to: record.target.clone(), is_paused: any_paused(&record.target) });
    }
    if let Some(broker) = record.target_replicas().iter().find(|broker| is_draining(state, *broker))
        && !state.has_drain_target(record)
    {
        reasons.push(Reason::NoDrainTarget { broker });
    }
    if state.log_state(id) == Some(LogState::Diverged) && state.tiering.loss_consent(id).is_none() {
        reasons.push(Reason::BackupDiverged);
    }
    reasons.extend(too_few_replicas(state, id, record));
    reasons.extend(record.standby.iter().map(|broker| Reason::Standby { broker }));
    reasons
}

fn too_few_replicas(state: &ClusterState, id: TopicPartition, record: &PartitionRecord) -> Option<Reason> {
    let replicas = record.replicas.len();
    let topic = state.topic(id.topic)?;
    let wanted = topic.replication_factor;
    let has_fewer = u32::try_from(replicas).is_ok_and(|replicas| replicas < wanted);
    (has_fewer && topic.lacks_replicas()).then_some(Reason::TooFewReplicas { replicas, wanted })
}

/// Whether a running follower is outside the ISR, and its own throttle or its leader's has a rate of 0.
fn is_paused(state: &ClusterState, id: TopicPartition, record: &PartitionRecord, follower: BrokerId) -> bool {
    let Some((leader, topic)) = record.leader.zip(state.topic(id.topic)) else { return false };
    let pauses = |broker: BrokerId, rate: &str, setting: &str| {
        // A stored list has no spaces. Parsing it for each partition would be slow in a large topic.
        let selects = |list: &String| {
            list == "*" || format!(",{list},").contains(&format!(",{}:{broker},", id.partition))
        };
        state.throttles.rate(broker, rate) == Some(0) && topic.configs.get(setting).is_some_and(selects)
    };
    !record.isr.contains(follower)
        && state.broker(follower).is_some_and(BrokerRecord::is_live)
        && (pauses(leader, LEADER_RATE, LEADER_REPLICAS)
            || pauses(follower, FOLLOWER_RATE, FOLLOWER_REPLICAS))
}

fn is_draining(state: &ClusterState, broker: BrokerId) -> bool {
    state.broker(broker).is_some_and(|record| record.retiring)
}

fn explain_no_leader(state: &ClusterState, record: &PartitionRecord) -> Reason {
    let waiting_for = record.unreported_brokers();
    if !waiting_for.is_empty() {
        return Reason::Recovering { waiting_for };
    }
    if record.is_recovering() {
        let best = record.best_recovered_log(|_| true);
        return Reason::NoCompleteReplica { cause: LossCause::Accepted, best, is_automatic: false };
    }
    let has_reported = |broker| state.is_live(broker) && record.log_of(broker).is_some();
    let waiting_for = record.compared_replicas().filter(|broker| !has_reported(broker));
    let is_compared = record.is_disputed() || record.restarted.iter().any(|broker| state.is_live(broker));
    if is_compared && !waiting_for.is_empty() {
        return Reason::Comparing { waiting_for };
    }
    let RecoveryState::Suspect(cause) = record.recovery_state else {
        return Reason::WaitingFor { waiting_for: record.elr.clone() };
    };
    if !record.elr.is_empty() {
        return Reason::WaitingFor { waiting_for: record.elr.clone() };
    }
    match record.corrupt_last_leader() {
        Some(last) if !state.is_live(last) => {
            return Reason::WaitingFor { waiting_for: BrokerSet::one(last) };
        }
        Some(last) if has_reported(last) && !waiting_for.is_empty() => {
            return Reason::Comparing { waiting_for };
        }
        _ => {}
    }
    // A broker that lost its disk has a log again, but its log end is meaningless.
    let ends = record.log_ends().filter(|end| !record.trust(end.broker).has_lost_directory);
    let trusted: Vec<_> = ends.filter(|end| !end.suspect || is_worth_electing(record, end)).collect();
    let recency = record.ranking(&trusted, EmptiedLog::IfAligned);
    let best = trusted.iter().max_by_key(|end| (recency(end), !end.suspect));
    let is_automatic = record.election_durability() == Durability::Fsync
        && cause != LossCause::LostDirectory
        && has_enough_candidates(record);
    Reason::NoCompleteReplica { cause, best: best.map(|end| end.broker), is_automatic }
}

/// Whether a suspect log may keep more records than a shorter one. A follower can repair the corrupt ranges after the
/// election, but only if its log reaches their end.
fn is_worth_electing(record: &PartitionRecord, log: &ReportedLogEnd) -> bool {
    let intact_end = record.log_ends().filter(|other| !other.suspect).map(|other| other.end).max();
    let loses_more = log.corrupt_span().zip(intact_end).is_some_and(|((from, to), intact_end)| {
        intact_end < to && intact_end.get() - from.get() >= log.end.get() - to.get()
    });
    record.trust(log.broker).is_corrupt && log.end.get() > 0 && !loses_more
}

/// Returns whether enough candidates can still report a trusted log end for an automatic election.
fn has_enough_candidates(record: &PartitionRecord) -> bool {
    let (candidates, needed) = record.longest_log_candidates();
    record.leaderless.is_none()
        || candidates.filter(|broker| !record.trust(broker).is_corrupt).len() >= needed
}

fn explain_replica(
    state: &ClusterState,
    id: TopicPartition,
    record: &PartitionRecord,
    broker: BrokerId,
) -> Option<Reason> {
    if record.unfit.contains(broker) {
        let is_live = |other| state.broker(other).is_some_and(BrokerRecord::is_live);
        let intact = record.isr.union(&record.elr).filter(|other| !record.unfit.contains(other));
        let intact = if intact.iter().any(is_live) {
            IntactReplica::Running
        } else {
            IntactReplica::Offline(record.replicas.without(broker).filter(|other| !is_live(other)))
        };
        return Some(Reason::Damaged { broker, intact });
    }
    match state.broker(broker) {
        Some(registered) if registered.shutting_down && !registered.fenced => {
            Some(Reason::BrokerShuttingDown { broker })
        }
        Some(registered) if registered.is_live() && registered.disk != DiskCondition::Healthy => {
            Some(Reason::Disk { broker, disk: registered.disk })
        }
        Some(registered) if registered.is_live() && record.isr.contains(broker) => None,
        // Reported last, because it is the least severe reason.
        Some(registered) if registered.is_live() && record.standby.contains(broker) => None,
        // Without a leader, no replica can catch up.
        Some(registered) if registered.is_live() && record.leader.is_none() => None,
        // A replica being added is not a problem: the original replicas still exist.
        Some(registered) if registered.is_live() && record.adding.contains(broker) => None,
        Some(registered) if registered.is_live() => {
            let is_leader_corrupt = record.leader.is_some_and(|leader| record.unfit.contains(leader));
            Some(Reason::CatchingUp {
                broker,
                is_paused: is_paused(state, id, record, broker),
                is_leader_corrupt,
            })
        }
        _ => Some(Reason::BrokerDown { broker }),
    }
}

impl fmt::Display for LossCause {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::UncleanShutdown => "durability=async, and the last complete replica lost power",
            Self::DamagedLog => "the last complete replica is damaged",
            Self::LostDirectory => "the last complete replica lost its data directory",
            Self::Accepted => "a loss was accepted",
        })
    }
}

fn format_ids(brokers: &BrokerSet) -> String {
    brokers.iter().map(|broker| broker.to_string()).collect::<Vec<_>>().join(", ")
}

fn list(brokers: &BrokerSet) -> String {
    format!("broker{} {}", if brokers.len() == 1 { "" } else { "s" }, format_ids(brokers))
}

fn format_one_of(brokers: &BrokerSet) -> String {
    if brokers.len() == 1 { list(brokers) } else { format!("one of the {}", list(brokers)) }
}

fn are(brokers: &BrokerSet) -> &'static str {
    if brokers.len() == 1 { "is" } else { "are" }
}

#[cfg(test)]
mod tests;
