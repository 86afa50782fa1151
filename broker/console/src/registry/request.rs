//! Reads the registry's paths, parameters and bodies. Clients send more than Cairn uses, so unknown names are ignored.

use super::response::{MEDIA_TYPE, Reference};
use crate::{
    body::JsonBody,
    problem::{Problem, Result},
};
use axum::{
    extract::{FromRequest, FromRequestParts, Path, Query, Request},
    http::request::Parts,
};
use cairn_proto::{
    schemas::{LATEST, code},
    v1,
};
use cairn_schema::limits::MAX_SCHEMA_BYTES;
use serde::{
    Deserialize,
    de::{DeserializeOwned, IgnoredAny},
};
use std::collections::BTreeMap;
use tokio::sync::OwnedSemaphorePermit;

/// Leaves room for the escapes in the largest schema's text.
const BODY_BYTES_MAX: usize = 4 * MAX_SCHEMA_BYTES;
const MEDIA_TYPES: [&str; 4] =
    [MEDIA_TYPE, "application/vnd.schemaregistry+json", "application/json", "application/octet-stream"];

/// A [`JsonBody`] with one of the registry's media types.
pub(super) struct Body<T>(pub(super) T, pub(super) Option<OwnedSemaphorePermit>);

impl<T: DeserializeOwned + Send + 'static, S: Sync> FromRequest<S> for Body<T> {
    type Rejection = Problem;

    async fn from_request(request: Request, _state: &S) -> Result<Self> {
        let JsonBody(body, memory) = JsonBody::<T, BODY_BYTES_MAX>::parse(request, &MEDIA_TYPES).await?;
        Ok(Self(body, memory))
    }
}

/// The subject in a path, and the version if the route has one.
pub(super) struct Target {
    pub(super) subject: String,
    pub(super) version: Option<i32>,
}

impl<S: Send + Sync> FromRequestParts<S> for Target {
    type Rejection = Problem;

    async fn from_request_parts(parts: &mut Parts, state: &S) -> Result<Self> {
        let path = Path::<Vec<String>>::from_request_parts(parts, state).await.map_err(Problem::invalid)?;
        let mut segments = path.0.into_iter();
        let subject = segments.next().unwrap_or_default();
        Ok(Self { subject, version: segments.next().as_deref().map(parse_version).transpose()? })
    }
}

fn parse_version(text: &str) -> Result<i32> {
    match text.parse() {
        Ok(version @ (LATEST | 1..)) => Ok(version),
        _ if text.eq_ignore_ascii_case("latest") => Ok(LATEST),
        _ => Err(Problem::of_registry(
            code::INVALID_VERSION,
            format!("invalid version `{text:.40}`: use a number from 1 to {}, or latest", i32::MAX),
        )),
    }
}

/// The query parameters.
pub(super) struct Parameters(BTreeMap<String, String>);

impl<S: Sync> FromRequestParts<S> for Parameters {
    type Rejection = Problem;

    async fn from_request_parts(parts: &mut Parts, _state: &S) -> Result<Self> {
        Ok(Self(Query::try_from_uri(&parts.uri).map_err(Problem::invalid)?.0))
    }
}

impl Parameters {
    fn text(&self, name: &str) -> &str {
        self.0.get(name).map_or("", String::as_str)
    }

    /// Python's client sends `True` and `False`.
    pub(super) fn flag(&self, name: &str) -> Result<bool> {
        match self.text(name) {
            text if text.eq_ignore_ascii_case("true") => Ok(true),
            text if text.is_empty() || text.eq_ignore_ascii_case("false") => Ok(false),
            _ => Err(Problem::invalid(format!("the parameter {name} must be true or false"))),
        }
    }

    /// Returns `offset` or `limit`. Clients send a negative number for "none", which becomes 0.
    pub(super) fn count(&self, name: &str) -> Result<u32> {
        match self.text(name).parse::<i64>() {
            Ok(count) => Ok(count.max(0).try_into().unwrap_or(u32::MAX)),
            Err(_) if self.text(name).is_empty() => Ok(0),
            Err(_) => Err(Problem::invalid(format!("the parameter {name} must be a whole number"))),
        }
    }

    /// Applies `offset` and `limit`.
    pub(super) fn page<T>(&self, items: impl IntoIterator<Item = T>) -> Result<Vec<T>> {
        let limit = Some(self.count("limit")? as usize).filter(|limit| *limit > 0).unwrap_or(usize::MAX);
        Ok(items.into_iter().skip(self.count("offset")? as usize).take(limit).collect())
    }

    pub(super) fn deleted_only(&self) -> Result<bool> {
        Ok(self.flag("deletedOnly")? || self.flag("deleted_only")?)
    }

    pub(super) fn serialized(&self) -> bool {
        self.text("format").eq_ignore_ascii_case("serialized")
    }

    /// Returns `subjectPrefix` without the qualifier for all contexts or the default one. Cairn has only the default context.
    pub(super) fn prefix(&self) -> String {
        let prefix = self.text("subjectPrefix");
        prefix.strip_prefix(":*:").or(prefix.strip_prefix(":.:")).unwrap_or(prefix).to_owned()
    }
}

/// The body of a registration, a lookup or a compatibility check.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct NewSchema {
    pub(super) id: Option<i32>,
    pub(super) version: Option<i32>,
    schema: Option<String>,
    schema_type: Option<String>,
    references: Option<Vec<Reference>>,
    rule_set: Option<RuleSet>,
}

impl NewSchema {
    pub(super) fn into_schema(self) -> Result<v1::Schema> {
        RuleSet::require_empty(self.rule_set)?;
        let reference = |Reference { name, subject, version }| v1::SchemaReference { name, subject, version };
        Ok(v1::Schema {
            format: self.schema_type.unwrap_or_default(),
            text: self.schema.unwrap_or_default(),
            references: self.references.into_iter().flatten().map(reference).collect(),
        })
    }
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct RuleSet {
    domain_rules: Option<Vec<IgnoredAny>>,
    migration_rules: Option<Vec<IgnoredAny>>,
    encoding_rules: Option<Vec<IgnoredAny>>,
}

impl RuleSet {
    /// A rule may encrypt fields, so the registry must not drop one silently.
    pub(super) fn require_empty(set: Option<Self>) -> Result<()> {
        let lists =
            set.into_iter().flat_map(|set| [set.domain_rules, set.migration_rules, set.encoding_rules]);
        match lists.flatten().all(|rules| rules.is_empty()) {
            true => Ok(()),
            false => Err(unsupported("rules")),
        }
    }
}

pub(super) fn unsupported(feature: &str) -> Problem {
    Problem::of_registry(
        code::NOT_PERMITTED,
        format!("Cairn does not support {feature}: remove them from the request"),
    )
}
