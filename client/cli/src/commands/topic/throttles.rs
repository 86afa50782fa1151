//! Describes a topic's replication throttles. Its settings select the replicas, and each broker has its own rates.

use crate::support::{
    session::Session,
    table::{self, Align, Table},
};
use cairn_client::{PartitionDescription, TopicDescription};
use cairn_values::setting::{FOLLOWER_REPLICAS, LEADER_REPLICAS};
use std::collections::{BTreeMap, BTreeSet};

/// Returns a table of the throttled replicas, or nothing if the topic has none.
pub(super) async fn text(description: &TopicDescription, session: &Session) -> String {
    let [leaders, followers] = [LEADER_REPLICAS, FOLLOWER_REPLICAS].map(|setting| {
        let entry = description.configs.iter().find(|entry| entry.name == setting);
        selected(entry.map_or("", |entry| &entry.value), &description.partitions)
    });
    if leaders.is_empty() && followers.is_empty() {
        return String::new();
    }
    let rates = session.client.admin().throttle_rates().await.unwrap_or_else(|error| {
        session.output.print_note(&format!("note: cannot read the throttles' rates: {error}"));
        Vec::new()
    });
    let mut table = Table::new(&[
        ("THROTTLE", Align::Left),
        ("BROKER", Align::Right),
        ("RATE", Align::Left),
        ("PARTITIONS", Align::Left),
    ]);
    for (is_leader, replicas) in [(true, leaders), (false, followers)] {
        for (broker, partitions) in replicas {
            let own = rates.iter().find(|rates| rates.broker_id == broker);
            let rate = match own.map(|own| {
                if is_leader { own.leader_bytes_per_second } else { own.follower_bytes_per_second }
            }) {
                None => "unknown".to_owned(),
                Some(None) => "unlimited".to_owned(),
                Some(Some(0)) => "0 (paused)".to_owned(),
                Some(Some(rate)) => format!("{}/s", table::bytes(rate)),
            };
            let role = if is_leader { "leader" } else { "follower" };
            table.row([role.to_owned(), broker.to_string(), rate, partitions.join(",")]);
        }
    }
    format!("\n{}", table.render())
}

/// The partitions, by broker, whose replicas a list of `PARTITION:BROKER` pairs or `*` selects.
fn selected(list: &str, partitions: &[PartitionDescription]) -> BTreeMap<u32, Vec<String>> {
    let parse = |pair: &str| -> Option<(u32, u32)> {
        let (partition, broker) = pair.split_once(':')?;
        partition.parse().ok().zip(broker.parse().ok())
    };
    let pairs: BTreeSet<_> = list.split(',').filter_map(parse).collect();
    let mut selected = BTreeMap::<u32, Vec<String>>::new();
    for PartitionDescription { partition, replicas, .. } in partitions {
        for broker in replicas.iter().filter(|broker| list == "*" || pairs.contains(&(*partition, **broker)))
        {
            selected.entry(*broker).or_default().push(partition.to_string());
        }
    }
    selected
}
