//! Topic settings and their cluster-wide defaults.

use crate::{
    body::JsonBody,
    caller::Caller,
    methods::{CHANGE_SETTINGS, DESCRIBE_DEFAULTS},
    problem::{Problem, Result},
    safety::NOTE_HEADER,
};
use axum::{
    Json,
    http::{HeaderValue, StatusCode},
    response::{IntoResponse as _, Response},
};
use cairn_proto::v1::{self, ErrorCode, change_settings_request::Change};
use cairn_values::setting::{describe_deletion, plain_value};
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
    /// Allows the change to delete records.
    #[serde(default)]
    allow_data_loss: bool,
    /// Checks the change and counts the records that it would delete, but changes nothing.
    #[serde(default)]
    dry_run: bool,
}

/// The existing records of one topic that a change lets the brokers delete.
#[derive(Debug, Serialize, ToSchema)]
pub(super) struct RecordDeletion {
    topic: String,
    /// At most this many. For `retention.bytes` it is an estimate.
    records: u64,
    /// The partitions that `records` omits, because their leaders did not respond.
    uncounted_partitions: u32,
    /// The settings that cause the deletion.
    settings: Vec<String>,
    /// Whether the change needs `allow_data_loss`.
    needs_consent: bool,
}

/// The topics that the note on a change names.
const NOTED_TOPICS_MAX: usize = 5;

/// Makes the change, and describes its deletions in a note. A dry run returns them instead.
pub(super) async fn change_settings(
    caller: &Caller,
    change: Change,
    allow_data_loss: bool,
    dry_run: bool,
) -> Result<Response> {
    let request = v1::ChangeSettingsRequest { change: Some(change), dry_run, allow_data_loss };
    let deletions = caller.call(CHANGE_SETTINGS, request).await?.deletions;
    if dry_run {
        let convert = |deletion: v1::RecordDeletion| {
            let v1::RecordDeletion { topic, records, uncounted_partitions, settings, needs_consent } =
                deletion;
            RecordDeletion { topic, records, uncounted_partitions, settings, needs_consent }
        };
        return Ok(Json(Vec::from_iter(deletions.into_iter().map(convert))).into_response());
    }
    let describe = |deletion: &v1::RecordDeletion| {
        let settings = Vec::from_iter(deletion.settings.iter().map(String::as_str));
        describe_deletion(&deletion.topic, deletion.records, deletion.uncounted_partitions, &settings)
    };
    let mut parts: Vec<String> = deletions.iter().take(NOTED_TOPICS_MAX).map(describe).collect();
    if deletions.len() > NOTED_TOPICS_MAX {
        parts.push(format!("and records of {} more", deletions.len() - NOTED_TOPICS_MAX));
    }
    let note = HeaderValue::try_from(format!("the change deletes {}", parts.join("; ")));
    let header = note.ok().filter(|_| !parts.is_empty()).map(|note| [(NOTE_HEADER, note)]);
    Ok((StatusCode::NO_CONTENT, header, ()).into_response())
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
    responses(
        (status = 200, description = "What a dry run would delete.", body = Vec<RecordDeletion>),
        (status = 204, description = "All of the changes were made. The header `cairn-note` counts any records that they delete.")))]
pub(super) async fn alter_topic_defaults(
    caller: Caller,
    JsonBody(DefaultsChange { set, reset, allow_data_loss, dry_run }, _memory): JsonBody<DefaultsChange>,
) -> Result<Response> {
    let change = Change::Defaults(v1::AlterTopicDefaultsRequest { set: plain_values(set)?, reset });
    change_settings(&caller, change, allow_data_loss, dry_run).await
}
