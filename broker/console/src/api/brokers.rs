//! Lists, describes, drains and removes brokers, and changes their log level.

use super::{
    cluster::{require_describe, voters},
    non_empty, present,
};
use crate::{
    body::JsonBody,
    caller::Caller,
    methods::{DRAIN_BROKER, GET_LOG_LEVEL, REMOVE_BROKER, SET_LOG_LEVEL, STATUS},
    paging::{ListQuery, Page},
    problem::{Problem, Result},
};
use axum::{
    Json,
    extract::{Path, Query},
    http::StatusCode,
};
use cairn_proto::v1;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// The version, the uptime and the directories are known only if the broker responded.
#[derive(Debug, Serialize, ToSchema)]
pub(crate) struct Broker {
    pub(crate) id: u32,
    pub(crate) rack: Option<String>,
    /// `running`, `demoted`, `draining`, `shutting down` or `fenced`.
    pub(crate) state: &'static str,
    /// Whether it does not respond while there is no quorum to fence it. `state` is then the last known one.
    pub(crate) unreachable: bool,
    /// `controller`, `voter` or `observer`.
    pub(crate) role: &'static str,
    pub(crate) grpc_address: Option<String>,
    pub(crate) kafka_address: Option<String>,
    /// The number of partitions that it leads.
    pub(crate) leaders: u64,
    pub(crate) replicas: u64,
    pub(crate) version: Option<String>,
    pub(crate) uptime_ms: Option<u64>,
    pub(crate) directories: Vec<Directory>,
}

#[derive(Debug, Serialize, ToSchema)]
pub(crate) struct Directory {
    pub(crate) path: String,
    pub(crate) log_bytes: u64,
    pub(crate) free_bytes: u64,
    /// Why the directory has failed.
    pub(crate) problem: Option<String>,
}

#[derive(Debug, Serialize, ToSchema)]
pub(super) struct Drain {
    /// The partitions that the broker still hosts.
    remaining_partitions: u64,
    /// Why some of them cannot move; at most 100.
    problems: Vec<String>,
    /// Whether the broker is draining. A drain that could not move every replica does not start.
    draining: bool,
}

#[derive(Debug, Deserialize, Serialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct LogLevel {
    /// A filter as for the key log-level. An empty one restores the configured filter.
    level: String,
}

impl Broker {
    pub(crate) fn new(
        broker: v1::BrokerStatus,
        cluster: &v1::StatusResponse,
        observed: &v1::Availability,
    ) -> Self {
        let id = broker.broker_id;
        let state = match broker {
            v1::BrokerStatus { fenced: true, .. } => "fenced",
            v1::BrokerStatus { shutting_down: true, .. } => "shutting down",
            v1::BrokerStatus { draining: true, .. } => "draining",
            _ if broker.demotion() != v1::Demotion::None => "demoted",
            _ => "running",
        };
        let role = if voters(cluster).contains(&id) { "voter" } else { "observer" };
        let directory = |v1::DirectoryStatus { path, log_bytes, free_bytes, problem, .. }| Directory {
            path,
            log_bytes,
            free_bytes,
            problem: non_empty(problem),
        };
        Self {
            id,
            rack: non_empty(broker.rack),
            state,
            unreachable: observed.unreachable_brokers.contains(&id),
            role: if present(cluster.controller) == Some(id) { "controller" } else { role },
            grpc_address: non_empty(broker.grpc_address),
            kafka_address: non_empty(broker.kafka_address),
            leaders: broker.leads,
            replicas: broker.replicas,
            uptime_ms: (!broker.version.is_empty()).then_some(broker.uptime_ms),
            version: non_empty(broker.version),
            directories: broker.directories.into_iter().map(directory).collect(),
        }
    }
}

/// List brokers
#[utoipa::path(get, path = "/brokers", params(ListQuery),
    responses((status = 200, description = "The registered brokers, by id.", body = Page<Broker>)))]
pub(crate) async fn list_brokers(
    caller: Caller,
    Query(query): Query<ListQuery>,
) -> Result<Json<Page<Broker>>> {
    let (mut gathered, observed) =
        tokio::try_join!(caller.call_all(STATUS, v1::StatusRequest {}), caller.availability())?;
    let local = caller.backend.topology()?.local;
    let own = gathered.responses.iter().position(|(id, _)| *id == local);
    let cluster = match own {
        Some(index) => require_describe(gathered.responses.swap_remove(index).1)?,
        None => caller.status().await?,
    };
    let text =
        |broker: &v1::BrokerStatus| format!("{} {} {}", broker.broker_id, broker.rack, broker.grpc_address);
    let mut page = query.page(cluster.brokers.clone(), text)?;
    for (id, status) in gathered.responses {
        let own = status.brokers.into_iter().find(|broker| broker.broker_id == id);
        if let Some((listed, own)) = page.items.iter_mut().find(|broker| broker.broker_id == id).zip(own) {
            *listed = own;
        }
    }
    Ok(Json(page.map(|broker| Broker::new(broker, &cluster, &observed)).missing(gathered.missing)))
}

/// Describe a broker
#[utoipa::path(get, path = "/brokers/{broker}", responses((status = 200, description = "The broker.", body = Broker)))]
pub(crate) async fn describe_broker(caller: Caller, Path(id): Path<u32>) -> Result<Json<Broker>> {
    let cluster = caller.status().await?;
    let find =
        |status: &v1::StatusResponse| status.brokers.iter().find(|broker| broker.broker_id == id).cloned();
    let mut broker =
        find(&cluster).ok_or_else(|| Problem::not_found(format!("broker {id} is not registered")))?;
    let (own, observed) =
        tokio::try_join!(caller.gather(STATUS, vec![(id, v1::StatusRequest {})]), caller.availability())?;
    if let Some(v1::BrokerStatus { version, uptime_ms, directories, .. }) =
        own.responses.first().and_then(|(_, status)| find(status))
    {
        broker = v1::BrokerStatus { version, uptime_ms, directories, ..broker };
    }
    Ok(Json(Broker::new(broker, &cluster, &observed)))
}

/// Unregister a broker
///
/// The broker must be stopped, host no replicas and not be a voter.
#[utoipa::path(delete, path = "/brokers/{broker}", responses((status = 204, description = "The broker was removed.")))]
pub(super) async fn remove_broker(caller: Caller, Path(broker_id): Path<u32>) -> Result<StatusCode> {
    caller.require_broker(broker_id)?;
    caller.call(REMOVE_BROKER, v1::RemoveBrokerRequest { broker_id }).await?;
    Ok(StatusCode::NO_CONTENT)
}

/// Move all replicas off a broker
///
/// Repeat the request to get the progress.
#[utoipa::path(put, path = "/brokers/{broker}/drain",
    responses((status = 200, description = "The state of the drain.", body = Drain)))]
pub(super) async fn drain_broker(caller: Caller, Path(broker_id): Path<u32>) -> Result<Json<Drain>> {
    caller.require_broker(broker_id)?;
    let drain = caller.call(DRAIN_BROKER, v1::DrainBrokerRequest { broker_id, cancel: false }).await?;
    let problems =
        drain.refused.iter().map(|stuck| format!("{}/{}: {}", stuck.topic, stuck.partition, stuck.message));
    let draining = drain.message.is_empty();
    Ok(Json(Drain { remaining_partitions: drain.moving, problems: problems.collect(), draining }))
}

/// Stop draining a broker
#[utoipa::path(delete, path = "/brokers/{broker}/drain",
    responses((status = 204, description = "The replicas that have not moved yet stay.")))]
pub(super) async fn cancel_drain(caller: Caller, Path(broker_id): Path<u32>) -> Result<StatusCode> {
    caller.require_broker(broker_id)?;
    caller.call(DRAIN_BROKER, v1::DrainBrokerRequest { broker_id, cancel: true }).await?;
    Ok(StatusCode::NO_CONTENT)
}

/// Get a broker's log level
#[utoipa::path(get, path = "/brokers/{broker}/log-level",
    responses((status = 200, description = "The filter in effect.", body = LogLevel)))]
pub(super) async fn get_log_level(caller: Caller, Path(broker): Path<u32>) -> Result<Json<LogLevel>> {
    caller.require_broker(broker)?;
    Ok(Json(LogLevel {
        level: caller.call_at(broker, GET_LOG_LEVEL, v1::GetLogLevelRequest {}).await?.level,
    }))
}

/// Change a broker's log level until it restarts
#[utoipa::path(put, path = "/brokers/{broker}/log-level", request_body = LogLevel,
    responses((status = 200, description = "The filter in effect.", body = LogLevel)))]
pub(super) async fn set_log_level(
    caller: Caller,
    Path(broker): Path<u32>,
    JsonBody(LogLevel { level }, _memory): JsonBody<LogLevel>,
) -> Result<Json<LogLevel>> {
    caller.require_broker(broker)?;
    Ok(Json(LogLevel {
        level: caller.call_at(broker, SET_LOG_LEVEL, v1::SetLogLevelRequest { level }).await?.level,
    }))
}
