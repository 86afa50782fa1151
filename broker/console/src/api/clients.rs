//! Lists the applications that use the cluster or one topic.

use super::non_empty;
use crate::{
    caller::{Caller, MissingBroker},
    methods::LIST_CLIENTS,
    paging::{ListQuery, Page},
    problem::Result,
};
use axum::{Json, extract::Query};
use cairn_access::{Operation, Pattern, ResourceType};
use cairn_proto::v1;
use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};

/// The connections that have the same user, client id, library, address and protocol.
#[derive(Debug, Serialize, ToSchema)]
pub(crate) struct ClientUsage {
    pub(crate) principal: String,
    pub(crate) client_id: String,
    /// Null if the client announces none.
    pub(crate) library: Option<String>,
    pub(crate) version: Option<String>,
    pub(crate) address: String,
    /// `kafka`, `grpc` or `http`.
    pub(crate) protocol: String,
    /// Open now.
    pub(crate) connections: u32,
    pub(crate) produced: Vec<TopicUsage>,
    pub(crate) consumed: Vec<TopicUsage>,
}

#[derive(Debug, Serialize, ToSchema)]
pub(crate) struct TopicUsage {
    /// Null for the sum of the topics that the caller may not describe.
    pub(crate) topic: Option<String>,
    /// During the last five to ten seconds.
    pub(crate) bytes_per_second: u64,
    /// The time since the last use. 0 for a consumer that is subscribed.
    pub(crate) idle_ms: u64,
}

#[derive(Debug, Serialize, ToSchema)]
pub(super) struct ClientPage {
    items: Vec<ClientUsage>,
    /// The number of matching items on all pages.
    total: usize,
    /// The brokers that did not contribute to the list, which may then be incomplete.
    missing_brokers: Vec<MissingBroker>,
    /// The brokers that reached their memory limit for clients in the last hour, and may have left out clients or topics.
    truncated_brokers: Vec<u32>,
}

#[derive(Debug, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
pub(super) struct ClientsQuery {
    /// Only this topic's producers and consumers, without their other topics.
    topic: Option<String>,
}

impl From<v1::ClientUsage> for ClientUsage {
    fn from(client: v1::ClientUsage) -> Self {
        let topic = |v1::TopicUsage { topic, bytes_per_second, idle_ms }| TopicUsage {
            topic: non_empty(topic),
            bytes_per_second,
            idle_ms,
        };
        Self {
            principal: client.principal,
            client_id: client.client_id,
            library: non_empty(client.software_name),
            version: non_empty(client.software_version),
            address: client.address,
            protocol: client.protocol,
            connections: client.connections,
            produced: client.produced.into_iter().map(topic).collect(),
            consumed: client.consumed.into_iter().map(topic).collect(),
        }
    }
}

/// List the clients that are connected or used a topic in the last hour
#[utoipa::path(get, path = "/clients", params(ListQuery, ClientsQuery),
    responses((status = 200, description = "Ordered by user and client id.", body = ClientPage)))]
pub(super) async fn list_clients(
    caller: Caller,
    Query(list): Query<ListQuery>,
    Query(query): Query<ClientsQuery>,
) -> Result<Json<ClientPage>> {
    let (page, truncated_brokers) = page_of_clients(&caller, &list, query.topic.as_deref()).await?;
    let Page { items, total, missing_brokers, .. } = page;
    Ok(Json(ClientPage { items, total, missing_brokers, truncated_brokers }))
}

/// Returns a page of the list, and the brokers whose part is truncated.
pub(crate) async fn page_of_clients(
    caller: &Caller,
    list: &ListQuery,
    topic: Option<&str>,
) -> Result<(Page<ClientUsage>, Vec<u32>)> {
    caller.backend.authorize(Operation::Describe, ResourceType::Cluster, Pattern::CLUSTER_NAME)?;
    if let Some(topic) = topic {
        caller.routing(topic).await?;
    }
    let request = v1::ListClientsRequest { topic: topic.unwrap_or_default().into() };
    let mut gathered = caller.call_all(LIST_CLIENTS, request).await?;
    // Only a fenced broker knows who used it before it was fenced.
    caller.add_fenced(&mut gathered.missing)?;
    let mut truncated = Vec::new();
    let mut reports = Vec::new();
    for (broker, response) in gathered.responses {
        truncated.extend(response.truncated.then_some(broker));
        reports.extend(response.clients);
    }
    let page = list.page(cairn_proto::clients::merge(reports), searched_text)?;
    Ok((page.map(ClientUsage::from).missing(gathered.missing), truncated))
}

fn searched_text(client: &v1::ClientUsage) -> String {
    let v1::ClientUsage { principal, client_id, software_name, software_version, address, .. } = client;
    format!("{principal} {client_id} {software_name} {software_version} {address}")
}
