//! Topic settings and their cluster-wide defaults.

use crate::{
    body::JsonBody,
    caller::Caller,
    methods::{ALTER_DEFAULTS, DESCRIBE_DEFAULTS},
    problem::{Problem, Result},
};
use axum::{Json, http::StatusCode};
use cairn_proto::v1::{self, ErrorCode};
use cairn_values::setting::plain_value;
use serde::{Deserialize, Serialize};
use std::collections::HashMap;
use utoipa::ToSchema;

#[derive(Debug, Serialize, ToSchema)]
pub(crate) struct Setting {
    pub(crate) name: String,
    pub(crate) value: String,
    pub(crate) source: Source,
    pub(crate) documentation: String,
}

/// Where a value comes from: Cairn's built-in default, a cluster-wide default, or the topic.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, ToSchema)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Source {
    Default,
    Cluster,
    Topic,
}

#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct DefaultsChange {
    #[serde(default)]
    set: HashMap<String, String>,
    #[serde(default)]
    reset: Vec<String>,
}

impl From<v1::ConfigEntry> for Setting {
    fn from(entry: v1::ConfigEntry) -> Self {
        let source = match entry.source() {
            v1::ConfigSource::Default => Source::Default,
            v1::ConfigSource::Broker => Source::Cluster,
            v1::ConfigSource::Topic => Source::Topic,
        };
        Self { name: entry.name, value: entry.value, source, documentation: entry.documentation }
    }
}

/// Converts values with units, such as `7d` and `1GiB`.
pub(super) fn plain_values(mut settings: HashMap<String, String>) -> Result<HashMap<String, String>> {
    for (name, value) in &mut settings {
        *value = plain_value(name, value).map_err(|error| {
            Problem::new(ErrorCode::InvalidConfig, format!("invalid value for {name}: {error}"))
        })?;
    }
    Ok(settings)
}

/// List the defaults of topic settings
#[utoipa::path(get, path = "/topic-defaults", responses((status = 200, description = "Every setting.", body = Vec<Setting>)))]
pub(super) async fn list_topic_defaults(caller: Caller) -> Result<Json<Vec<Setting>>> {
    let setting = |entry: v1::TopicDefault| Setting {
        source: if entry.source() == v1::TopicDefaultSource::BuiltIn {
            Source::Default
        } else {
            Source::Cluster
        },
        name: entry.name,
        value: entry.value,
        documentation: entry.documentation,
    };
    let described = caller.call(DESCRIBE_DEFAULTS, v1::DescribeTopicDefaultsRequest {}).await?;
    Ok(Json(described.defaults.into_iter().map(setting).collect()))
}

/// Change the defaults of topic settings
#[utoipa::path(patch, path = "/topic-defaults", request_body = DefaultsChange,
    responses((status = 204, description = "All of the changes were made.")))]
pub(super) async fn alter_topic_defaults(
    caller: Caller,
    JsonBody(DefaultsChange { set, reset }, _memory): JsonBody<DefaultsChange>,
) -> Result<StatusCode> {
    caller.call(ALTER_DEFAULTS, v1::AlterTopicDefaultsRequest { set: plain_values(set)?, reset }).await?;
    Ok(StatusCode::NO_CONTENT)
}
