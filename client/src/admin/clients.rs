//! The applications that use the cluster. Each broker knows its own, so the client calls all brokers concurrently and reports
//! those that do not respond.

use super::{Admin, call_error};
use crate::{AdminError, config::DECODED_MESSAGE_BYTES_MAX};
use cairn_proto::v1::{self, clients_client::ClientsClient};
use futures_util::future::join_all;
use std::time::Duration;

/// The clients of a cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct ClientList {
    /// The clients, ordered by user and client id.
    pub clients: Vec<ClientUsage>,
    /// The brokers whose clients are missing from the list, each with the reason.
    pub unreachable: Vec<(u32, String)>,
    /// The brokers that reached their memory limit for clients in the last hour, and may have left out clients or topics.
    pub truncated: Vec<u32>,
}

/// The connections that have the same user, client id, library, address and protocol. A client chooses its own id and library,
/// so treat them as untrusted text.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct ClientUsage {
    /// The principal, such as `User:billing`.
    pub principal: String,
    /// The client id.
    pub client_id: String,
    /// The library's name, or empty if the client announces none.
    pub library: String,
    /// The library's version, or empty.
    pub version: String,
    /// The client's IP address.
    pub address: String,
    /// `kafka`, `grpc` or `http`.
    pub protocol: String,
    /// The open connections to all brokers.
    pub connections: u32,
    /// The topics that the client wrote to in the last hour.
    pub produced: Vec<TopicUsage>,
    /// The topics that the client read or waited for in the last hour.
    pub consumed: Vec<TopicUsage>,
}

/// One client's use of a topic.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct TopicUsage {
    /// `None` for the sum of the topics that the caller may not describe.
    pub topic: Option<String>,
    /// The bytes of record batches in the last five to ten seconds, per second.
    pub bytes_per_second: u64,
    /// The time since the last use. Zero for a consumer that is subscribed.
    pub idle: Duration,
}

impl Admin {
    /// Lists the clients that are connected or used a topic in the last hour. With `topic`, lists only that topic's users,
    /// without their other topics. Needs the permission to describe the cluster, and the topic if one is given.
    ///
    /// # Errors
    /// Fails if the topic does not exist, or if no broker returns its list. Other failures are in [`ClientList::unreachable`].
    pub async fn list_clients(&self, topic: Option<&str>) -> Result<ClientList, AdminError> {
        let brokers = self.known_brokers().await?;
        if let Some(topic) = topic {
            self.describe_topic(topic).await?;
        }
        let request = |channel| async move {
            let mut client = ClientsClient::new(channel).max_decoding_message_size(DECODED_MESSAGE_BYTES_MAX);
            client.list_clients(v1::ListClientsRequest { topic: topic.unwrap_or_default().into() }).await
        };
        let responses = join_all(brokers.iter().map(|broker| self.call_known_broker(broker, request))).await;
        if responses.iter().all(|(_, response)| response.is_err())
            && let Some((_, Err(error))) = responses.first()
        {
            return Err(call_error(error));
        }
        let mut list = ClientList::default();
        let mut reports = Vec::new();
        for (broker, response) in responses {
            match response {
                Ok(response) => {
                    list.truncated.extend(response.truncated.then_some(broker));
                    reports.extend(response.clients);
                }
                Err(error) => list.unreachable.push((broker, error.reason().to_owned())),
            }
        }
        list.clients = cairn_proto::clients::merge(reports).into_iter().map(convert).collect();
        Ok(list)
    }
}

fn convert(client: v1::ClientUsage) -> ClientUsage {
    let topic = |usage: v1::TopicUsage| TopicUsage {
        topic: Some(usage.topic).filter(|name| !name.is_empty()),
        bytes_per_second: usage.bytes_per_second,
        idle: Duration::from_millis(usage.idle_ms),
    };
    ClientUsage {
        principal: client.principal,
        client_id: client.client_id,
        library: client.software_name,
        version: client.software_version,
        address: client.address,
        protocol: client.protocol,
        connections: client.connections,
        produced: client.produced.into_iter().map(topic).collect(),
        consumed: client.consumed.into_iter().map(topic).collect(),
    }
}
