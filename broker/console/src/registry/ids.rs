//! The routes under `/schemas`. They ignore the parameter `subject`: a deserializer sends its topic's subject, which need not
//! have the id.

use super::{
    request::Parameters,
    response::{Schema, Version, bare, json},
};
use crate::{
    caller::{Caller, off_thread},
    methods::{GET_SCHEMA, LIST_SCHEMA_VERSIONS},
    problem::Result,
};
use axum::{extract::Path, response::Response};
use cairn_proto::v1::{self, list_schema_versions_request::Filter};
use cairn_schema::Format;
use serde_json::json;
use std::collections::BTreeSet;

pub(super) async fn types() -> Response {
    json(Format::ALL.map(Format::as_str))
}

pub(super) async fn list(caller: Caller, query: Parameters) -> Result<Response> {
    let request = v1::ListSchemaVersionsRequest {
        filter: Some(Filter::SubjectPrefix(query.prefix())),
        include_deleted: query.flag("deleted")?,
        latest_only: query.flag("latestOnly")?,
        with_schemas: true,
        offset: query.count("offset")?,
        limit: query.count("limit")?,
    };
    let versions = caller.call_registry(LIST_SCHEMA_VERSIONS, request).await?.versions;
    off_thread(move || json(versions.into_iter().map(Version::from).collect::<Vec<_>>())).await
}

async fn get(caller: Caller, id: i32, query: Parameters) -> Result<v1::Schema> {
    let request = v1::GetSchemaRequest { id, serialized: query.serialized(), ..Default::default() };
    Ok(caller.call_registry(GET_SCHEMA, request).await?.schema.unwrap_or_default())
}

pub(super) async fn schema(caller: Caller, Path(id): Path<i32>, query: Parameters) -> Result<Response> {
    Ok(json(Schema::from(get(caller, id, query).await?)))
}

pub(super) async fn text(caller: Caller, Path(id): Path<i32>, query: Parameters) -> Result<Response> {
    get(caller, id, query).await.map(bare)
}

pub(super) async fn subjects(caller: Caller, Path(id): Path<i32>, query: Parameters) -> Result<Response> {
    let versions = caller.schema_versions(Filter::Id(id), query.flag("deleted")?).await?;
    query.page(versions.into_iter().map(|found| found.subject).collect::<BTreeSet<_>>()).map(json)
}

pub(super) async fn versions(caller: Caller, Path(id): Path<i32>, query: Parameters) -> Result<Response> {
    let versions = caller.schema_versions(Filter::Id(id), query.flag("deleted")?).await?;
    query
        .page(versions.iter().map(|found| json!({"subject": found.subject, "version": found.version})))
        .map(json)
}
