//! `cairn cluster add-voter` and `remove-voter`: change the voters of the metadata quorum.

use crate::support::{failure::Failure, reassignment::list, session::Session};
use cairn_client::{BrokerStatus, QuorumDescription};
use serde_json::{Value, json};

/// Adds a broker to the voters or removes it, then prints the quorum.
pub(super) async fn change(broker: u32, add: bool, session: &Session) -> Result<(), Failure> {
    let admin = session.client.admin();
    let quorum = if add { admin.add_voter(broker).await? } else { admin.remove_voter(broker).await? };
    // The change has succeeded. If the status request fails, the output only omits which voters are down.
    let status = admin.cluster_status().await;
    let fenced = status.map_or_else(|_error| Vec::new(), |status| fenced(&status.brokers));
    session.output.print(&json(&quorum), || {
        let result = if add { "is now a voter" } else { "is no longer a voter" };
        format!("broker {broker} {result}\n{}", text(&quorum, &fenced))
    })
}

/// The quorum as JSON.
pub(super) fn json(quorum: &QuorumDescription) -> Value {
    let voters = quorum
        .voters
        .iter()
        .map(|voter| json!({ "broker_id": voter.broker_id, "internal_address": voter.internal_address }));
    json!({ "leader": quorum.leader, "term": quorum.term, "voters": voters.collect::<Vec<_>>() })
}

/// The IDs of the brokers that the controller has fenced.
pub(super) fn fenced(brokers: &[BrokerStatus]) -> Vec<u32> {
    brokers.iter().filter(|broker| broker.fenced).map(|broker| broker.broker_id).collect()
}

/// Describes the quorum in one line, including how many more voter failures it tolerates, given the fenced voters.
pub(super) fn text(quorum: &QuorumDescription, fenced: &[u32]) -> String {
    let voters: Vec<u32> = quorum.voters.iter().map(|voter| voter.broker_id).collect();
    let missing: Vec<u32> = voters.iter().copied().filter(|voter| fenced.contains(voter)).collect();
    let spare = (voters.len().saturating_sub(1) / 2).saturating_sub(missing.len());
    let leader = match quorum.leader {
        Some(leader) => format!("leader is broker {leader} in term {}", quorum.term),
        None => "no leader".to_owned(),
    };
    let tolerance = match (spare, missing.is_empty()) {
        (0, true) => "tolerates no failure".to_owned(),
        (1, true) => "tolerates 1 failure".to_owned(),
        (count, true) => format!("tolerates {count} failures"),
        (0, false) => format!("down: {}; tolerates no more failures", list(&missing)),
        (count, false) => format!("down: {}; tolerates {count} more", list(&missing)),
    };
    format!("quorum: voters {} ({tolerance}), {leader}\n", list(&voters))
}

#[cfg(test)]
mod tests {
    use super::*;
    use cairn_client::Voter;

    #[test]
    fn text_shows_how_many_failures_the_quorum_tolerates() {
        let voter = |broker_id| Voter { broker_id, internal_address: "a:1".into() };
        let quorum_of = |voters: &[u32]| QuorumDescription {
            leader: Some(2),
            term: 7,
            voters: voters.iter().copied().map(voter).collect(),
            ..QuorumDescription::default()
        };
        assert_eq!(
            text(&quorum_of(&[1, 2, 3]), &[4]),
            "quorum: voters 1,2,3 (tolerates 1 failure), leader is broker 2 in term 7\n"
        );
        assert!(text(&quorum_of(&[2]), &[]).contains("tolerates no failure"));
        let one_less = text(&quorum_of(&[1, 2, 3]), &[3]);
        assert!(one_less.contains("(down: 3; tolerates no more failures)"), "{one_less}");
        let one_less = text(&quorum_of(&[1, 2, 3, 4, 5]), &[3]);
        assert!(one_less.contains("(down: 3; tolerates 1 more)"), "{one_less}");
        assert_eq!(json(&quorum_of(&[2]))["voters"][0]["broker_id"], 2);
    }
}
