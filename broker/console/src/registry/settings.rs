//! The routes under `/config` and `/mode`.

use super::{
    request::{Body, Parameters, RuleSet, unsupported},
    response::json,
};
use crate::{
    caller::Caller,
    methods::{ALTER_SCHEMA_SETTINGS, GET_SCHEMA_SETTINGS},
    problem::{Problem, Result},
};
use axum::{extract::Path, response::Response};
use cairn_proto::{
    schemas::code,
    v1::{self, AlterSchemaSettingsRequest as Change, SchemaSettings},
};
use serde::Deserialize;
use serde_json::{Map, json};

/// A subject, or `None` for the global settings.
type Scope = Option<Path<String>>;

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct NewConfig {
    compatibility: Option<String>,
    /// The name in the response to a `GET`, which some tools send back.
    compatibility_level: Option<String>,
    normalize: Option<bool>,
    alias: Option<String>,
    compatibility_group: Option<String>,
    default_rule_set: Option<RuleSet>,
    override_rule_set: Option<RuleSet>,
}

#[derive(Deserialize)]
pub(super) struct NewMode {
    mode: Option<String>,
}

fn config(level_field: &str, level: Option<String>, normalize: Option<bool>) -> Response {
    let level = level.map(|level| (level_field.to_owned(), level.into()));
    let normalize = normalize.map(|normalize| ("normalize".to_owned(), normalize.into()));
    json(level.into_iter().chain(normalize).collect::<Map<_, _>>())
}

/// Returns the settings in force, or `None` if the request is for a subject's own settings and `is_set` finds none.
async fn get(
    caller: Caller,
    scope: Scope,
    query: Parameters,
    is_set: fn(SchemaSettings) -> bool,
) -> Result<Option<SchemaSettings>> {
    let inherits = scope.is_none() || query.flag("defaultToGlobal")?;
    let request = v1::GetSchemaSettingsRequest { subject: scope.map(|Path(subject)| subject) };
    let response = caller.call_registry(GET_SCHEMA_SETTINGS, request).await?;
    Ok(response.effective.filter(|_| inherits || response.own.is_some_and(is_set)))
}

fn not_set(code: u32, setting: &str) -> Problem {
    let message =
        format!("the subject has no {setting} of its own: add defaultToGlobal=true for the one in force");
    Problem::of_registry(code, message)
}

/// Returns what the scope had set before the change, and the settings in force after it.
async fn alter(caller: Caller, scope: Scope, change: Change) -> Result<(SchemaSettings, SchemaSettings)> {
    let request = Change { subject: scope.map(|Path(subject)| subject), ..change };
    let response = caller.call_registry(ALTER_SCHEMA_SETTINGS, request).await?;
    Ok((response.previous.unwrap_or_default(), response.effective.unwrap_or_default()))
}

pub(super) async fn get_config(caller: Caller, scope: Scope, query: Parameters) -> Result<Response> {
    let settings = get(caller, scope, query, |own| own.compatibility.is_some() || own.normalize.is_some());
    let settings = settings.await?.ok_or_else(|| not_set(code::NO_SUBJECT_CONFIG, "configuration"))?;
    Ok(config("compatibilityLevel", settings.compatibility, settings.normalize.filter(|is_on| *is_on)))
}

pub(super) async fn set_config(
    caller: Caller,
    scope: Scope,
    Body(body, _memory): Body<NewConfig>,
) -> Result<Response> {
    RuleSet::require_empty(body.default_rule_set)?;
    RuleSet::require_empty(body.override_rule_set)?;
    if [body.alias, body.compatibility_group].iter().flatten().any(|text| !text.is_empty()) {
        return Err(unsupported("aliases and compatibility groups"));
    }
    let compatibility = body.compatibility.or(body.compatibility_level);
    let normalize = body.normalize;
    if compatibility.is_none() && normalize.is_none() {
        let message = "the body needs the field compatibility or normalize";
        return Err(Problem::of_registry(code::INVALID_COMPATIBILITY, message));
    }
    let set = Some(SchemaSettings { compatibility, normalize, mode: None });
    let (_, effective) = alter(caller, scope, Change { set, ..Change::default() }).await?;
    Ok(config("compatibility", effective.compatibility, normalize))
}

pub(super) async fn reset_config(caller: Caller, scope: Scope) -> Result<Response> {
    let (previous, effective) =
        alter(caller, scope, Change { reset_config: true, ..Change::default() }).await?;
    Ok(config("compatibilityLevel", previous.compatibility.or(effective.compatibility), previous.normalize))
}

pub(super) async fn get_mode(caller: Caller, scope: Scope, query: Parameters) -> Result<Response> {
    let settings = get(caller, scope, query, |own| own.mode.is_some()).await?;
    Ok(json(json!({"mode": settings.ok_or_else(|| not_set(code::NO_SUBJECT_MODE, "mode"))?.mode})))
}

pub(super) async fn set_mode(
    caller: Caller,
    scope: Scope,
    query: Parameters,
    Body(body, _memory): Body<NewMode>,
) -> Result<Response> {
    let mode =
        body.mode.ok_or_else(|| Problem::of_registry(code::INVALID_MODE, "the body needs the field mode"))?;
    let set = Some(SchemaSettings { mode: Some(mode), ..SchemaSettings::default() });
    let change = Change { set, force: query.flag("force")?, ..Change::default() };
    let (_, effective) = alter(caller, scope, change).await?;
    Ok(json(json!({"mode": effective.mode})))
}

pub(super) async fn reset_mode(caller: Caller, scope: Scope) -> Result<Response> {
    let (previous, effective) =
        alter(caller, scope, Change { reset_mode: true, ..Change::default() }).await?;
    Ok(json(json!({"mode": previous.mode.or(effective.mode)})))
}
