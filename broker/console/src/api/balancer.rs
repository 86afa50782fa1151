//! The balancer's settings, and rebalancing on demand.

use super::non_empty;
use crate::{
    body::JsonBody,
    caller::Caller,
    methods::{ALTER_BALANCER, DESCRIBE_BALANCER, REBALANCE},
    problem::Result,
};
use axum::{Json, http::StatusCode};
use cairn_proto::v1;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

#[derive(Debug, Serialize, ToSchema)]
pub(crate) struct Balancer {
    /// Whether the controller starts rebalances by itself.
    pub(crate) continuous: bool,
    pub(crate) rebalancing: bool,
    /// Why the balancer starts no moves now.
    pub(crate) paused: Option<String>,
    /// Of the current or last rebalance.
    pub(crate) moves_planned: u64,
    pub(crate) moves_done: u64,
    /// Null until the controller has measured the cluster.
    recommended_brokers: Option<u32>,
    /// The traffic that one broker can carry, for `recommended_brokers`.
    broker_bytes_per_second: u64,
}

/// An absent field keeps its value.
#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct BalancerChange {
    continuous: Option<bool>,
    #[schema(minimum = 1)]
    broker_bytes_per_second: Option<u64>,
}

/// Describe the balancer
#[utoipa::path(get, path = "/cluster/balancer", responses((status = 200, description = "The balancer.", body = Balancer)))]
pub(crate) async fn describe_balancer(caller: Caller) -> Result<Json<Balancer>> {
    let described = caller.call(DESCRIBE_BALANCER, v1::DescribeBalancerRequest {}).await?;
    Ok(Json(Balancer {
        continuous: described.continuous,
        rebalancing: described.rebalancing,
        paused: non_empty(described.paused),
        moves_planned: described.moves_planned,
        moves_done: described.moves_done,
        recommended_brokers: described.recommended_brokers,
        broker_bytes_per_second: described.broker_bytes_per_second,
    }))
}

/// Change the balancer's settings
#[utoipa::path(patch, path = "/cluster/balancer", request_body = BalancerChange,
    responses((status = 204, description = "The settings were changed.")))]
pub(super) async fn alter_balancer(
    caller: Caller,
    JsonBody(BalancerChange { continuous, broker_bytes_per_second }, _memory): JsonBody<BalancerChange>,
) -> Result<StatusCode> {
    caller.call(ALTER_BALANCER, v1::AlterBalancerRequest { continuous, broker_bytes_per_second }).await?;
    Ok(StatusCode::NO_CONTENT)
}

/// Start a rebalance
#[utoipa::path(put, path = "/cluster/rebalance", responses((status = 202, description = "The controller carries it out.")))]
pub(super) async fn start_rebalance(caller: Caller) -> Result<StatusCode> {
    caller.call(REBALANCE, v1::RebalanceRequest { cancel: false }).await?;
    Ok(StatusCode::ACCEPTED)
}

/// Cancel the rebalance
#[utoipa::path(delete, path = "/cluster/rebalance",
    responses((status = 204, description = "No further moves start. Those in progress complete.")))]
pub(super) async fn cancel_rebalance(caller: Caller) -> Result<StatusCode> {
    caller.call(REBALANCE, v1::RebalanceRequest { cancel: true }).await?;
    Ok(StatusCode::NO_CONTENT)
}
