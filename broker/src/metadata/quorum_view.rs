//! What a broker knows of the quorum. It is told, never decided upon: "I lead" may be out of date by the time it is read, so
//! whoever acts for the cluster writes a command or asks [`Handle::confirm_leadership`](super::Handle::confirm_leadership).

use crate::ids::BrokerId;
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// A member of the quorum and its internal address.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Voter {
    /// Which broker.
    pub broker: BrokerId,
    /// `HOST:PORT` for other brokers; empty for a quorum that never had company.
    pub address: String,
}

/// The quorum as this broker sees it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct QuorumView {
    /// Who leads, as far as is known. It is the controller.
    pub leader: Option<BrokerId>,
    /// The term in which it does. One term has at most one leader, and only one process life of it: what a controller
    /// remembers is good for one term. 0: none known yet.
    pub term: u64,
    /// This broker leads, as far as it knows.
    pub is_leader: bool,
    /// Who votes, ascending by broker.
    pub voters: Vec<Voter>,
}

impl QuorumView {
    /// The leader as it joined the quorum. It may be reached elsewhere by now.
    pub(super) fn leading_voter(&self) -> Option<&Voter> {
        self.voters.iter().find(|voter| Some(voter.broker) == self.leader)
    }
}

/// A broker hears nothing of what the quorum decides, if that decides anything.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct QuorumLoss {
    /// Which broker says so.
    pub asked: BrokerId,
    /// It heard of the quorum so long ago.
    pub silent_for: Duration,
    /// Voters that do not answer it.
    pub silent: Vec<BrokerId>,
    /// Voters that respond but have an empty data directory. They cannot vote until the quorum has a leader again.
    pub empty: Vec<BrokerId>,
    /// If no broker that responds knows a cluster: why a new one cannot form.
    pub unformed: Option<String>,
    /// All voters, as far as it knows.
    pub voters: Vec<BrokerId>,
}

impl QuorumLoss {
    /// Whether most voters respond and can vote.
    pub fn has_majority(&self) -> bool {
        (self.silent.len() + self.empty.len()) * 2 < self.voters.len()
    }

    /// What is wrong.
    pub fn reason(&self) -> String {
        let (asked, voters, seconds) = (self.asked, list(&self.voters), self.silent_for.as_secs());
        if let Some(why) = &self.unformed {
            return format!(
                "a new cluster forms only when all of its voters (brokers {voters}) are present: {why}"
            );
        }
        if self.has_majority() {
            return format!("the metadata quorum (brokers {voters}) has had no leader for {seconds} s");
        }
        let mut causes = Vec::new();
        if !self.empty.is_empty() {
            causes.push(format!(
                "{} came back with an empty data directory and cannot vote",
                named(&self.empty)
            ));
        }
        if !self.silent.is_empty() {
            causes.push(format!(
                "broker {asked} has had no answer from {} for {seconds} s",
                list(&self.silent)
            ));
        }
        format!("the metadata quorum (brokers {voters}) has no majority: {}", causes.join(", and "))
    }

    /// What to do about it.
    pub fn advice(&self) -> String {
        let recover = "stop all brokers and run `cairn cluster recover --data-dir DIR` on a voter that kept its data (docs/recovery.md)";
        if self.unformed.is_some() {
            return format!(
                "Start every voter with the same --quorum. If a cluster existed and most voters lost their data, {recover}."
            );
        }
        let what = if self.has_majority() {
            "Most of them answer: see whether they reach one another. With --log-level info,openraft=info their logs say why they elect none.".to_owned()
        } else if self.empty.len() * 2 >= self.voters.len() {
            format!("If the old directories still exist, restart these brokers on them. Otherwise {recover}.")
        } else {
            format!(
                "Start {}, or mend the network in between. If their data is lost permanently, {recover}.",
                named(&self.silent)
            )
        };
        format!("{what} Until then no partition gets another leader, and nothing can be created or changed.")
    }
}

fn named(brokers: &[BrokerId]) -> String {
    format!("broker{} {}", if brokers.len() == 1 { "" } else { "s" }, list(brokers))
}

fn list(brokers: &[BrokerId]) -> String {
    brokers.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_loss_names_who_is_missing_and_what_to_do() {
        let brokers = |numbers: &[u32]| numbers.iter().copied().map(BrokerId).collect::<Vec<_>>();
        let mut loss = QuorumLoss {
            asked: BrokerId(2),
            silent_for: Duration::from_secs(31),
            silent: brokers(&[3, 4]),
            empty: Vec::new(),
            unformed: None,
            voters: brokers(&[2, 3, 4]),
        };
        let reason = "the metadata quorum (brokers 2, 3, 4) has no majority: broker 2 has had no answer from 3, 4 for 31 s";
        assert_eq!(loss.reason(), reason);
        assert!(loss.advice().starts_with("Start brokers 3, 4, or "), "{}", loss.advice());
        loss.silent.pop();
        assert!(loss.has_majority() && loss.reason().ends_with("has had no leader for 31 s"));

        loss.empty = brokers(&[4]);
        let causes = "broker 4 came back with an empty data directory and cannot vote, and broker 2 has had no answer from 3";
        assert!(!loss.has_majority() && loss.reason().contains(causes), "{}", loss.reason());
        assert!(loss.advice().starts_with("Start broker 3, or "), "waiting loses nothing: {}", loss.advice());
        (loss.silent, loss.empty) = (Vec::new(), brokers(&[3, 4]));
        assert!(loss.advice().contains("cairn cluster recover") && !loss.advice().contains("network"));
    }
}
