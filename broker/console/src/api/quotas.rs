//! Quotas.

use crate::{
    body::JsonBody,
    caller::Caller,
    methods::{ALTER_QUOTAS, LIST_QUOTAS},
    paging::{ListQuery, Page},
    problem::Result,
};
use axum::{Json, extract::Query, http::StatusCode};
use cairn_proto::v1;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, HashMap};
use utoipa::ToSchema;

#[derive(Debug, Serialize, ToSchema)]
pub(crate) struct Quota {
    /// Maps `user`, `client-id` or `ip` to a name, or to null for the default.
    pub(crate) entity: BTreeMap<String, Option<String>>,
    pub(crate) values: BTreeMap<String, f64>,
}

#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct QuotaChange {
    /// Maps `user`, `client-id` or `ip` to a name, or to null for the default.
    entity: BTreeMap<String, Option<String>>,
    /// Values by quota, such as `producer_byte_rate`.
    #[serde(default)]
    set: HashMap<String, f64>,
    #[serde(default)]
    remove: Vec<String>,
}

impl Quota {
    /// Names the entity, such as `user app, default client-id`.
    pub(crate) fn entity_text(&self) -> String {
        let part = |(kind, name): (&String, &Option<String>)| match name {
            Some(name) => format!("{kind} {name}"),
            None => format!("default {kind}"),
        };
        self.entity.iter().rev().map(part).collect::<Vec<_>>().join(", ")
    }
}

/// List quotas
#[utoipa::path(get, path = "/quotas", params(ListQuery), responses((status = 200, description = "The quotas.", body = Page<Quota>)))]
pub(crate) async fn list_quotas(caller: Caller, Query(query): Query<ListQuery>) -> Result<Json<Page<Quota>>> {
    let quota = |quota: v1::Quota| Quota {
        entity: quota.entity.into_iter().map(|part| (part.entity_type, part.name)).collect(),
        values: quota.values.into_iter().collect(),
    };
    let quotas = caller.call(LIST_QUOTAS, v1::ListQuotasRequest {}).await?.quotas;
    Ok(Json(query.page(quotas.into_iter().map(quota).collect(), Quota::entity_text)?))
}

/// Set or remove the quotas of one entity
#[utoipa::path(patch, path = "/quotas", request_body = QuotaChange,
    responses((status = 204, description = "All of the changes were made.")))]
pub(super) async fn alter_quota(
    caller: Caller,
    JsonBody(QuotaChange { entity, set, remove }, _memory): JsonBody<QuotaChange>,
) -> Result<StatusCode> {
    let entity =
        entity.into_iter().map(|(entity_type, name)| v1::QuotaEntityPart { entity_type, name }).collect();
    caller.call(ALTER_QUOTAS, v1::AlterQuotasRequest { entity, set, remove }).await?;
    Ok(StatusCode::NO_CONTENT)
}
