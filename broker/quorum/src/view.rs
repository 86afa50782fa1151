//! A broker's view of the quorum. The view is only informational: `is_leader` may be stale by the time it is read, so
//! code that acts for the cluster must propose a command or call
//! `Handle::confirm_leadership`.

use cairn_base::ids::BrokerId;
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// A member of the quorum and its internal address.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Voter {
    /// The voter's broker id.
    pub broker: BrokerId,
    /// `HOST:PORT` for other brokers; empty in a cluster that has only ever had one broker.
    pub address: String,
}

/// The quorum as this broker sees it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct QuorumView {
    /// The last known quorum leader, which is also the controller.
    pub leader: Option<BrokerId>,
    /// The leader's term, or 0 if none is known yet. A term has at most one leader and one incarnation of it, so a
    /// controller's in-memory state is valid for one term.
    pub term: u64,
    /// Whether this broker believes that it is the leader.
    pub is_leader: bool,
    /// The voters, ascending by broker id.
    pub voters: Vec<Voter>,
}

impl QuorumView {
    /// The leader, with the address it had when it joined the quorum. That address may be outdated.
    pub(crate) fn leading_voter(&self) -> Option<&Voter> {
        self.voters.iter().find(|voter| Some(voter.broker) == self.leader)
    }
}

/// Describes a broker's loss of contact with the quorum. The quorum itself may or may not still work.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct QuorumLoss {
    /// The reporting broker.
    pub reporter: BrokerId,
    /// Time since its last contact with the quorum.
    pub since_last_contact: Duration,
    /// Voters that do not respond to it.
    pub unresponsive: Vec<BrokerId>,
    /// Voters that respond but have an empty data directory. They cannot vote until the quorum has a leader again.
    pub empty: Vec<BrokerId>,
    /// If no broker that responds knows a cluster: why a new one cannot form.
    pub formation_blocker: Option<String>,
    /// All voters known to the reporting broker.
    pub voters: Vec<BrokerId>,
}

impl QuorumLoss {
    /// Whether most voters respond and can vote.
    pub fn has_majority(&self) -> bool {
        (self.unresponsive.len() + self.empty.len()) * 2 < self.voters.len()
    }

    /// Describes the problem.
    pub fn reason(&self) -> String {
        let reporter = self.reporter;
        let voters = format_ids(&self.voters);
        let seconds = self.since_last_contact.as_secs();
        if let Some(reason) = &self.formation_blocker {
            return format!(
                "a new cluster forms only when all of its voters (brokers {voters}) are present: {reason}"
            );
        }
        if self.has_majority() {
            return format!("the metadata quorum (brokers {voters}) has had no leader for {seconds} s");
        }
        let mut causes = Vec::new();
        if !self.empty.is_empty() {
            causes.push(format!(
                "{} came back with an empty data directory and cannot vote",
                format_brokers(&self.empty)
            ));
        }
        if !self.unresponsive.is_empty() {
            causes.push(format!(
                "broker {reporter} has had no answer from {} for {seconds} s",
                format_ids(&self.unresponsive)
            ));
        }
        format!("the metadata quorum (brokers {voters}) has no majority: {}", causes.join(", and "))
    }

    /// Returns advice for the operator.
    pub fn advice(&self) -> String {
        let recover = "stop all brokers and run `cairn cluster recover --data-dir DIR` on a voter that kept its data (docs/operate/lost-quorum.md)";
        if self.formation_blocker.is_some() {
            return format!(
                "Start every voter with the same --quorum. If a cluster existed and most voters lost their data, {recover}."
            );
        }
        let action = if self.has_majority() {
            "A majority responds: check that the voters can reach one another. With --log-level info,openraft=info their logs show why the election fails.".to_owned()
        } else if self.empty.len() * 2 >= self.voters.len() {
            format!("If the old directories still exist, restart these brokers on them. Otherwise {recover}.")
        } else {
            format!(
                "Start {}, or repair the network between the brokers. If their data is lost permanently, {recover}.",
                format_brokers(&self.unresponsive)
            )
        };
        format!(
            "{action} Until then no partition gets another leader, and nothing can be created or changed."
        )
    }
}

fn format_brokers(brokers: &[BrokerId]) -> String {
    format!("broker{} {}", if brokers.len() == 1 { "" } else { "s" }, format_ids(brokers))
}

fn format_ids(brokers: &[BrokerId]) -> String {
    brokers.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quorum_loss_names_missing_voters_and_gives_advice() {
        let brokers = |numbers: &[u32]| numbers.iter().copied().map(BrokerId).collect::<Vec<_>>();
        let mut loss = QuorumLoss {
            reporter: BrokerId(2),
            since_last_contact: Duration::from_secs(31),
            unresponsive: brokers(&[3, 4]),
            empty: Vec::new(),
            formation_blocker: None,
            voters: brokers(&[2, 3, 4]),
        };
        let reason = "the metadata quorum (brokers 2, 3, 4) has no majority: broker 2 has had no answer from 3, 4 for 31 s";
        assert_eq!(loss.reason(), reason);
        assert!(loss.advice().starts_with("Start brokers 3, 4, or "), "{}", loss.advice());
        loss.unresponsive.pop();
        assert!(loss.has_majority() && loss.reason().ends_with("has had no leader for 31 s"));

        loss.empty = brokers(&[4]);
        let causes = "broker 4 came back with an empty data directory and cannot vote, and broker 2 has had no answer from 3";
        assert!(!loss.has_majority() && loss.reason().contains(causes), "{}", loss.reason());
        assert!(loss.advice().starts_with("Start broker 3, or "), "waiting is safe: {}", loss.advice());
        loss.unresponsive = Vec::new();
        loss.empty = brokers(&[3, 4]);
        assert!(loss.advice().contains("cairn cluster recover") && !loss.advice().contains("network"));

        loss.formation_blocker = Some("broker 3 is missing".into());
        assert!(loss.reason().starts_with("a new cluster forms only when"), "{}", loss.reason());
    }
}
