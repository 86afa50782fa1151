//! How a gRPC or HTTP client names itself, and how the reports about one client are merged.

use crate::v1::{ClientUsage, TopicUsage};

/// The header that carries the client id. Without it, the id is the `User-Agent`.
pub const CLIENT_ID_HEADER: &str = "cairn-client-id";

/// Sorts reports by client, and adds up those of the same client, such as its connections to different brokers.
#[must_use]
pub fn merge(mut clients: Vec<ClientUsage>) -> Vec<ClientUsage> {
    clients.sort_by(|one, other| identity(one).cmp(&identity(other)));
    clients.dedup_by(|next, kept| {
        let is_same = identity(next) == identity(kept);
        if is_same {
            kept.connections = kept.connections.saturating_add(next.connections);
            kept.produced.append(&mut next.produced);
            kept.consumed.append(&mut next.consumed);
        }
        is_same
    });
    for client in &mut clients {
        merge_topics(&mut client.produced);
        merge_topics(&mut client.consumed);
    }
    clients
}

fn identity(client: &ClientUsage) -> [&String; 6] {
    let ClientUsage { principal, client_id, address, software_name, software_version, protocol, .. } = client;
    [principal, client_id, address, software_name, software_version, protocol]
}

fn merge_topics(topics: &mut Vec<TopicUsage>) {
    topics.sort_by(|one, other| one.topic.cmp(&other.topic));
    topics.dedup_by(|next, kept| {
        let is_same = next.topic == kept.topic;
        if is_same {
            kept.bytes_per_second = kept.bytes_per_second.saturating_add(next.bytes_per_second);
            kept.idle_ms = kept.idle_ms.min(next.idle_ms);
        }
        is_same
    });
}

#[cfg(test)]
mod tests {
    use super::*;

    fn producer(version: &str, connections: u32, topics: &[(&str, u64, u64)]) -> ClientUsage {
        let usage = |&(topic, bytes_per_second, idle_ms): &(&str, u64, u64)| TopicUsage {
            topic: topic.into(),
            bytes_per_second,
            idle_ms,
        };
        let produced = topics.iter().map(usage).collect();
        ClientUsage { software_version: version.into(), connections, produced, ..Default::default() }
    }

    #[test]
    fn merge_adds_up_one_client_and_keeps_versions_apart() {
        let reports = vec![
            producer("1", 1, &[("b", 10, 900)]),
            producer("2", 1, &[("b", 1, 0)]),
            producer("1", 2, &[("a", 5, 7), ("b", 20, 300)]),
        ];
        let expected = [producer("1", 3, &[("a", 5, 7), ("b", 30, 300)]), producer("2", 1, &[("b", 1, 0)])];
        assert_eq!(merge(reports), expected);
    }
}
