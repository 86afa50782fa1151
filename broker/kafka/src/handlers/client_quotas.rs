//! `DescribeClientQuotas` and `AlterClientQuotas`.

use super::{Call, alter_configs::error_fields};
use crate::error_code::{ApiError, api_error};
use cairn_access::{EntityName, Operation, QuotaEntity, QuotaKey, QuotaValue};
use cairn_metadata::SecurityChange;
use cairn_proto::kafka::{
    ErrorCode,
    client_quotas::{
        AlterClientQuotasRequest, AlterClientQuotasResponse, AlteredEntry, ComponentData,
        DescribeClientQuotasRequest, DescribeClientQuotasResponse, DescribedEntry, EntityData, EntryResult,
        ValueData,
    },
};
use cairn_service::admin::{batches::CONCURRENT_CHANGES, security::ChangeMode};
use futures_util::{StreamExt as _, stream};
use std::collections::BTreeMap;

/// The protocol's match types.
const EXACT: i8 = 0;
const DEFAULT: i8 = 1;
const ANY: i8 = 2;

fn invalid(message: impl Into<String>) -> ApiError {
    (ErrorCode::INVALID_REQUEST, message.into())
}

pub(super) async fn describe(
    call: &Call,
    request: DescribeClientQuotasRequest,
) -> DescribeClientQuotasResponse {
    match find(call, &request) {
        Ok(entries) => DescribeClientQuotasResponse { entries: Some(entries), ..Default::default() },
        Err((error_code, message)) => {
            DescribeClientQuotasResponse { error_code, error_message: Some(message), ..Default::default() }
        }
    }
}

fn find(call: &Call, request: &DescribeClientQuotasRequest) -> Result<Vec<DescribedEntry>, ApiError> {
    let state = call
        .shared
        .broker
        .admin()
        .describe_security(&call.context, Operation::DescribeConfigs)
        .map_err(api_error)?;
    let DescribeClientQuotasRequest { components, strict } = request;
    if !components.is_empty() {
        // A filter may combine the same types as an entity.
        QuotaEntity::from_parts(
            components.iter().map(|part| (part.entity_type.clone(), EntityName::Default)),
        )
        .map_err(invalid)?;
    }
    if !components
        .iter()
        .all(|part| matches!((part.match_type, &part.name), (EXACT, Some(_)) | (DEFAULT | ANY, None)))
    {
        return Err(invalid("an exact match needs a name, and the other match types take none"));
    }
    let is_selected = |entity: &QuotaEntity| {
        let has = |part: &ComponentData| {
            entity.parts().any(|(kind, name)| {
                kind == part.entity_type && (part.match_type == ANY || name.name() == part.name.as_deref())
            })
        };
        components.iter().all(has) && (!strict || entity.parts().count() == components.len())
    };
    let entries = state.quotas.0.iter().filter(|(entity, _)| is_selected(entity)).map(|(entity, values)| {
        DescribedEntry {
            entity: entity
                .parts()
                .map(|(kind, name)| EntityData {
                    entity_type: kind.into(),
                    entity_name: name.name().map(Into::into),
                })
                .collect(),
            values: values
                .iter()
                .map(|(key, value)| ValueData { key: key.to_string(), value: value.get().into() })
                .collect(),
        }
    });
    Ok(entries.collect())
}

pub(super) async fn alter(call: &Call, request: AlterClientQuotasRequest) -> AlterClientQuotasResponse {
    let broker = &call.shared.broker;
    let admitted = broker
        .admin()
        .describe_security(&call.context, Operation::AlterConfigs)
        .and_then(|_| broker.admission().check_item_count(request.entries.len()));
    let admitted = &admitted.map_err(api_error);
    let validate_only = request.validate_only;
    let alter_one = |entry: AlteredEntry| async move {
        let outcome = async {
            admitted.clone()?;
            let mode = if validate_only { ChangeMode::ValidateOnly } else { ChangeMode::Guarded };
            broker
                .admin()
                .alter_security(&call.context, parse_change(&entry)?, mode)
                .await
                .map(drop)
                .map_err(api_error)
        };
        let (error_code, error_message) = error_fields(outcome.await);
        EntryResult { error_code, error_message, entity: entry.entity }
    };
    let entries = stream::iter(request.entries).map(alter_one).buffered(CONCURRENT_CHANGES).collect().await;
    AlterClientQuotasResponse { entries, ..Default::default() }
}

fn parse_change(entry: &AlteredEntry) -> Result<SecurityChange, ApiError> {
    let parts = entry.entity.iter().map(|part| (part.entity_type.clone(), part.entity_name.clone().into()));
    let entity = QuotaEntity::from_parts(parts).map_err(invalid)?;
    let mut values = BTreeMap::new();
    for change in &entry.ops {
        let key = change.key.parse::<QuotaKey>().map_err(|unknown| invalid(unknown.to_string()))?;
        let value =
            (!change.remove).then(|| QuotaValue::new(change.value.into())).transpose().map_err(invalid)?;
        if values.insert(key, value).is_some() {
            return Err(invalid(format!("the request changes {key} twice")));
        }
    }
    Ok(SecurityChange::AlterQuotas { entity, values })
}
