//! Recognizes the variables of a Kafka node that is one of several. Cairn cannot join Kafka's controllers or ZooKeeper, so each
//! such broker would form its own cluster, and a client's records would depend on the address that it picks. Does no I/O.

use super::{ConfigError, Properties, Variable, endpoints};

pub(super) const VOTERS: &str = "controller.quorum.voters";
const BOOTSTRAP_SERVERS: &str = "controller.quorum.bootstrap.servers";
const OFFSETS_FACTOR: &str = "offsets.topic.replication.factor";
const ROLES: &str = "process.roles";
const ZOOKEEPER: &str = "zookeeper.connect";

/// Rejects variables that imply another node.
pub(super) fn require_single_node(properties: &Properties<'_>, host_name: &str) -> Result<(), ConfigError> {
    let Some((variable, evidence)) = other_node(properties, host_name) else { return Ok(()) };
    Err(variable.error(&format!(
        "{evidence}, and each broker would form its own cluster; \
         run one broker and remove this variable, or set CAIRN_QUORUM"
    )))
}

/// Returns a variable that implies another node, and the reason.
fn other_node<'a>(properties: &Properties<'a>, host_name: &str) -> Option<(Variable<'a>, &'static str)> {
    let id =
        ["node.id", "broker.id"].into_iter().find_map(|name| properties.get(name)?.value.parse::<u32>().ok());
    let is_other_voter = |voter: &str| {
        let voter_id = voter.split_once('@').and_then(|(id, _)| id.parse::<u32>().ok());
        voter_id.zip(id).is_some_and(|(voter_id, id)| voter_id != id)
    };
    let is_other_host = |address: &str| {
        let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
        !host.eq_ignore_ascii_case(host_name) && !endpoints::is_own_host(properties, host)
    };
    let check = |name: &str, evidence: &'static str, applies: &dyn Fn(&[&str]) -> bool| {
        let variable = *properties.get(name)?;
        applies(&Vec::from_iter(endpoints::items(variable.value))).then_some((variable, evidence))
    };
    let controllers = "Cairn cannot join Kafka's controllers";
    let hint = hint_of_other_brokers(properties, id);
    check(VOTERS, controllers, &|voters| voters.len() > 1 || voters.iter().copied().any(is_other_voter))
        .or_else(|| check(BOOTSTRAP_SERVERS, controllers, &|servers| servers.len() > 1))
        .or_else(|| check(ROLES, controllers, &|roles| !roles.contains(&"controller")))
        // An unknown host alone proves nothing: it may be this node's service name in Compose.
        .or_else(|| check(BOOTSTRAP_SERVERS, hint?, &|servers| servers.iter().copied().any(is_other_host)))
        // No variable lists the other brokers in ZooKeeper.
        .or_else(|| check(ZOOKEEPER, hint?, &|_| true))
}

/// Returns the reason why a node whose variables name no other node is probably not alone.
fn hint_of_other_brokers(properties: &Properties<'_>, id: Option<u32>) -> Option<&'static str> {
    let offsets_factor = properties.get(OFFSETS_FACTOR).and_then(|factor| factor.value.parse::<u32>().ok());
    // By convention, the first id is 0 or 1, or a number such as 101 or 1001.
    if id.is_some_and(|id| id % 10 > 1) {
        Some("a broker id that does not end in 0 or 1 implies other brokers")
    } else if offsets_factor.is_some_and(|factor| factor > 1) {
        // A single Kafka broker cannot serve groups with this setting.
        Some("a replication factor above 1 for the offsets topic implies other brokers")
    } else {
        None
    }
}
