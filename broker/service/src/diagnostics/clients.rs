//! Lists the clients of this broker, with their libraries, topics and rates.

use super::{Monitor, disk_use::per_second};
use crate::{
    Access, AdmissionError, Context,
    security::clients::{ClientName, Meter, TopicTraffic, rate_window},
};
use cairn_access::Operation;
use cairn_base::{clock::Monotonic, ids::TopicId};
use cairn_proto::v1::{ClientUsage, ListClientsResponse, TopicUsage};

impl Monitor {
    /// Lists all clients, or the users of one topic. Names only the topics that the caller may describe. A topic that this broker
    /// does not know has no users.
    pub fn clients(
        &self,
        context: &Context,
        topic: Option<&str>,
    ) -> Result<ListClientsResponse, AdmissionError> {
        let base = &self.status.base;
        base.admission.admit(context, Access::cluster(Operation::Describe))?;
        if let Some(name) = topic {
            base.admission.admit(context, Access::topic(Operation::Describe, name))?;
        }
        let view = base.view(context)?;
        let selected = topic.map(|name| view.visible_topic(name).map(|topic| topic.id));
        let is_selected = |entry: &&TopicTraffic| selected.is_none_or(|id| id == Some(entry.topic));
        let now = base.clock.now();
        let mut records = Vec::new();
        let truncated = base.security().clients().visit(now, |name, is_connected, traffic| {
            let topics = Vec::from_iter(traffic.topics.iter().filter(is_selected).copied());
            records.push((name.clone(), is_connected, topics));
        });
        let topic_name = |id: TopicId| match view.visible_topic_by_id(id) {
            Some(topic) => Some(topic.name.clone()),
            None => view.image.topic(id).map(|_| String::new()),
        };
        let mut clients = Vec::new();
        for (name, is_connected, topics) in records {
            let mut client = describe(&name, is_connected);
            for entry in topics {
                // A deleted topic has no name.
                let Some(topic) = topic_name(entry.topic) else { continue };
                client.produced.extend(usage(&topic, entry.produced, now));
                client.consumed.extend(usage(&topic, entry.consumed, now));
            }
            clients.push(client);
        }
        // Merge first, so that a topic's user also counts the connections on which it does not use the topic.
        let mut clients = cairn_proto::clients::merge(clients);
        clients.retain(|client| {
            !client.produced.is_empty()
                || !client.consumed.is_empty()
                || (topic.is_none() && client.connections > 0)
        });
        Ok(ListClientsResponse { clients, truncated })
    }
}

fn describe(name: &ClientName, is_connected: bool) -> ClientUsage {
    let (software_name, software_version) = name.software_parts();
    ClientUsage {
        principal: name.principal.to_string(),
        client_id: name.client_id.to_string(),
        software_name: software_name.into(),
        software_version: software_version.into(),
        address: name.host.to_string(),
        protocol: name.protocol.into(),
        connections: is_connected.into(),
        ..Default::default()
    }
}

fn usage(topic: &str, meter: Meter, now: Monotonic) -> Option<TopicUsage> {
    let idle_ms = u64::try_from(meter.idle(now)?.as_millis()).unwrap_or(u64::MAX);
    let bytes_per_second = per_second(meter.recent(now), rate_window(now));
    Some(TopicUsage { topic: topic.into(), bytes_per_second, idle_ms })
}
