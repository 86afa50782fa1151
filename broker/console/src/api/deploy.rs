//! Deploys a jq function. It stores what `cairn function deploy` would store.

use super::{
    deploy_check::check_code,
    deploy_request::NewFunction,
    offsets::{NewOffset, OffsetsChange},
};
use crate::{
    body::JsonBody,
    caller::{Caller, topic_id_text},
    editor::{Editor, STEP_TIMEOUT, change_needs},
    methods::{CHANGE_SETTINGS, CREATE_TOPIC, DESCRIBE_TOPIC, GET_LINEAGE, STATUS},
    problem::{Problem, Result},
    reader::invalid_position,
    safety::NOTE_HEADER,
};
use axum::{
    Json,
    extract::Path,
    http::StatusCode,
    response::{AppendHeaders, IntoResponse as _, Response},
};
use cairn_pool::{
    Definition, Effect, NeededTopic, Pool, Spec, can_store_definitions, check_function_name, check_pool_name,
    definitions_topic, keeps_group_offsets, limits_to_lift, needed_topics,
};
use cairn_proto::v1::{self, ErrorCode, change_settings_request::Change};
use cairn_values::{
    Position,
    reset::{self, Rejection, Target},
    text::operand_with,
};
use serde::Serialize;
use utoipa::ToSchema;

#[derive(Debug, Serialize, ToSchema)]
pub(super) struct Deployed {
    /// `created`, `updated` or `unchanged`.
    #[schema(value_type = String)]
    result: Effect,
    version: u64,
    created_topics: Vec<String>,
    /// Whether a new function continues at offsets that its group already had.
    kept_offsets: bool,
}

/// One request's deployment.
struct Deployment {
    caller: Caller,
    pool: String,
    name: String,
    request: NewFunction,
    start: Option<Position>,
    feature_level: u32,
}

impl Deployment {
    async fn run(&self) -> Result<Deployed> {
        // The change checks again. These checks keep a rejected deployment from creating topics.
        let state = self.caller.read_pool(&self.pool, None, Pool::clone).await?;
        let (spec, current) = self.request.plan(&self.name, &state, self.feature_level)?;
        if current.as_ref().is_none_or(|current| current.spec != spec) {
            Box::pin(check_code(&self.caller, &spec, current.is_none())).await?;
        }
        let input = self.describe(&spec.input).await?;
        for output in &spec.outputs {
            if self.describe(output).await?.topic.is_some_and(|topic| topic.internal) {
                return Err(Problem::invalid(format!(
                    "a function cannot write to the internal topic {output}"
                )));
            }
        }
        if current.is_none() && self.kept_partitions().await?.is_none() {
            self.start_offsets().await?;
        }
        Box::pin(self.keep_letters(&spec, current.as_ref().map(|current| &current.spec))).await?;
        let summary = input.topic.clone().unwrap_or_default();
        let mut created_topics = Vec::new();
        for needed in needed_topics(&self.pool, &spec, setting(&input, "max.message.bytes")) {
            if self.create_if_missing(&needed, summary.replication_factor).await? {
                created_topics.push(needed.name);
            }
        }
        Ok(Deployed { created_topics, ..Box::pin(self.store(&summary)).await? })
    }

    async fn store(&self, input: &v1::TopicSummary) -> Result<Deployed> {
        let now_ms = self.caller.backend.now_ms();
        let (mut editor, state) = Box::pin(Editor::open(&self.caller, &self.pool)).await?;
        let (spec, current) = self.request.plan(&self.name, &state, self.feature_level)?;
        let deployed = |result, version, kept_offsets| Deployed {
            result,
            version,
            created_topics: Vec::new(),
            kept_offsets,
        };
        if let Some(current) = current {
            if current.spec == spec {
                return Ok(deployed(Effect::Unchanged, current.version, false));
            }
            let definition = Definition { unchecked: true, ..current.next_version(spec, now_ms) };
            let offset = editor.write(&self.name, &definition).await?;
            editor.commit(offset).await?;
            return Ok(deployed(Effect::Updated, definition.version, false));
        }
        let kept = self.kept_partitions().await?;
        let start = if kept.is_some() { Vec::new() } else { self.start_offsets().await? };
        let first =
            Definition::first(spec, topic_id_text(&input.topic_id), kept.unwrap_or(input.partitions), now_ms);
        let definition = Definition { unchecked: true, ..first };
        let offset = editor.write(&self.name, &definition).await?;
        // No worker may see a definition without offsets, so they are committed first.
        if let Err(problem) = self.commit_offsets(start).await {
            editor.abort().await;
            return Err(problem);
        }
        editor.commit(offset).await?;
        Ok(deployed(Effect::Created, definition.version, kept.is_some()))
    }

    async fn describe(&self, topic: &str) -> Result<v1::DescribeTopicResponse> {
        self.caller.call(DESCRIBE_TOPIC, v1::DescribeTopicRequest { name: topic.into() }).await
    }

    /// If a new function continues at its group's offsets, returns the number of partitions up to the last one that has an offset.
    async fn kept_partitions(&self) -> Result<Option<u32>> {
        let input = &self.request.from;
        let lineage = self.caller.call(GET_LINEAGE, v1::LineageRequest { topic: input.clone() }).await?;
        if !keeps_group_offsets(self.start.is_some(), !lineage.restored_ends.is_empty()) {
            return Ok(None);
        }
        let offsets = match self.caller.describe_group(&cairn_pool::group(&self.pool, &self.name)).await {
            Err(problem) if problem.is(ErrorCode::UnknownGroup) => Vec::new(),
            described => described?.offsets,
        };
        Ok(offsets.iter().filter(|entry| entry.topic == *input).map(|entry| entry.partition + 1).max())
    }

    async fn start_offsets(&self) -> Result<Vec<NewOffset>> {
        let start = self.start.unwrap_or(Position::Beginning);
        let lookup = if let Position::Time(time_ms) = start { Target::Time(time_ms) } else { Target::End };
        let partitions = self.caller.offsets_for_reset(&self.request.from, lookup, None).await?;
        if self.start.is_none() && partitions.iter().any(|offsets| offsets.log_start < offsets.high_watermark)
        {
            return Err(Problem::invalid(format!(
                "topic {} already has records: set start to beginning to process them, or to end to skip them",
                self.request.from
            )));
        }
        let changes = match reset::plan_start(start, partitions, self.caller.backend.now_ms()) {
            Ok(changes) => changes,
            Err(Rejection::ProbableTime(probable)) => {
                return Err(Problem::invalid(format!(
                    "{probable}: to start at the time, write {}",
                    probable.time
                )));
            }
            Err(Rejection::NoCommittedOffset { .. }) => {
                return Err(Problem::internal("a start has no base offset"));
            }
        };
        let mut offsets = Vec::new();
        for change in changes {
            offsets.push(NewOffset {
                topic: change.topic.into(),
                partition: change.partition,
                offset: change.to,
                expected: None,
            });
        }
        Ok(offsets)
    }

    async fn commit_offsets(&self, offsets: Vec<NewOffset>) -> Result<()> {
        if offsets.is_empty() {
            return Ok(());
        }
        let group = cairn_pool::group(&self.pool, &self.name);
        let commit = || {
            let change = OffsetsChange { offsets: Some(offsets.clone()), reset: None, dry_run: false };
            self.caller.change_offsets(&group, change)
        };
        self.caller.retry_for(STEP_TIMEOUT, commit).await.map(drop)
    }

    /// Keeps the cluster's default retention from deleting letters in a dead-letter topic that already exists.
    async fn keep_letters(&self, spec: &Spec, current: Option<&Spec>) -> Result<()> {
        let Some(topic) = spec.dead_letters() else { return Ok(()) };
        let configs = match self.describe(topic).await {
            Err(problem) if problem.is(ErrorCode::UnknownTopicOrPartition) => return Ok(()),
            described => described?.configs,
        };
        // The broker omits the settings for a caller that may not read them. An earlier version has already checked its topic.
        if configs.is_empty() && current.and_then(Spec::dead_letters) != Some(topic) {
            return Err(Problem::forbidden(format!(
                "cannot tell whether dead letters would expire in topic {topic}: you need describe-configs on it"
            )));
        }
        let defaults = configs.iter().filter(|entry| entry.source() != v1::ConfigSource::Topic);
        let limits = limits_to_lift(defaults.map(|entry| (entry.name.as_str(), entry.value.as_str())));
        if limits.is_empty() {
            return Ok(());
        }
        let set = limits.iter().map(|name| ((*name).to_owned(), "-1".to_owned())).collect();
        let change = Change::Topic(v1::AlterTopicRequest { name: topic.into(), set, ..Default::default() });
        let request = v1::ChangeSettingsRequest { change: Some(change), ..Default::default() };
        match self.caller.call(CHANGE_SETTINGS, request).await {
            Err(problem) if problem.status == StatusCode::FORBIDDEN.as_u16() => {
                let options: Vec<String> = limits.iter().map(|name| format!("--config {name}=-1")).collect();
                Err(Problem::forbidden(format!(
                    "dead letters would expire in topic {topic}: let a user with alter-configs run cairn topic alter {}",
                    operand_with(topic, &options.join(" "))
                )))
            }
            changed => changed.map(drop),
        }
    }

    /// Returns whether it has created the topic. An existing topic keeps its settings.
    async fn create_if_missing(&self, needed: &NeededTopic, input_factor: u32) -> Result<bool> {
        let name = &needed.name;
        match self.describe(name).await {
            Err(problem) if problem.is(ErrorCode::UnknownTopicOrPartition) => {}
            Err(problem) => return Err(problem),
            Ok(found) => {
                let partitions = found.topic.as_ref().map_or(0, |topic| topic.partitions);
                if *name == definitions_topic(&self.pool)
                    && !can_store_definitions(partitions, setting(&found, "cleanup.policy"))
                {
                    return Err(Problem::conflict(format!(
                        "topic {name} cannot store functions: it needs 2 partitions and cleanup.policy=compact"
                    )));
                }
                return Ok(false);
            }
        }
        match self.create(needed, input_factor).await {
            // A concurrent deployment has created it.
            Err(problem) if problem.is(ErrorCode::TopicExists) => Ok(false),
            created => created.map(|()| true),
        }
    }

    async fn create(&self, needed: &NeededTopic, input_factor: u32) -> Result<()> {
        let mut request = v1::CreateTopicRequest {
            name: needed.name.clone(),
            partitions: i32::try_from(needed.partitions).map_err(Problem::internal)?,
            replication_factor: 0,
            configs: needed.settings.iter().map(|(key, value)| ((*key).to_owned(), value.clone())).collect(),
            validate_only: true,
        };
        if input_factor > self.caller.call(CREATE_TOPIC, request.clone()).await?.replication_factor {
            request.replication_factor = i32::try_from(input_factor).map_err(Problem::internal)?;
        }
        request.validate_only = false;
        self.caller.call(CREATE_TOPIC, request).await.map(drop)
    }
}

/// Returns `None` if the caller may not read the topic's settings.
fn setting<'a>(topic: &'a v1::DescribeTopicResponse, name: &str) -> Option<&'a str> {
    topic.configs.iter().find(|entry| entry.name == name).map(|entry| entry.value.as_str())
}

/// Deploy a jq function
///
/// Creates the function, or replaces it with a new version. The input and output topics must exist. Code that does not compile
/// gets 400 and changes nothing. So does a new version whose outputs' schema does not exist.
#[utoipa::path(put, path = "/functions/{pool}/{function}", request_body = NewFunction,
    responses((status = 200, description = "The function is stored.", body = Deployed)))]
pub(super) async fn deploy_function(
    caller: Caller,
    Path((pool, name)): Path<(String, String)>,
    JsonBody(request, _memory): JsonBody<NewFunction>,
) -> Result<Response> {
    check_pool_name(&pool).map_err(Problem::invalid)?;
    check_function_name(&name).map_err(Problem::invalid)?;
    caller.authorize_all(&change_needs(&pool))?;
    let now_ms = caller.backend.now_ms();
    let start = request
        .start
        .as_deref()
        .map(|text| Position::parse(text, now_ms))
        .transpose()
        .map_err(invalid_position)?;
    let feature_level = caller.call(STATUS, v1::StatusRequest {}).await?.feature_level;
    let deployment = Deployment { caller, pool, name, request, start, feature_level };
    let deployed = Box::pin(deployment.run()).await?;
    let note = deployed
        .kept_offsets
        .then_some((NOTE_HEADER, "the function continues at the offsets that its group already had"));
    Ok((AppendHeaders(note), Json(deployed)).into_response())
}
