//! `DeleteTopics`: deletes topics concurrently, by name or id. A topic that is named more than once is not deleted.

use super::Call;
use crate::error_code::ToErrorCode as _;
use cairn_access::Operation;
use cairn_base::ids::TopicId;
use cairn_metadata::Topic;
use cairn_proto::kafka::{
    ErrorCode,
    delete_topics::{DeletableTopicResult, DeleteTopicState, DeleteTopicsRequest, DeleteTopicsResponse},
};
use cairn_service::{Access, AdmissionError, ClusterView, Context, admin::batches::CONCURRENT_CHANGES};
use futures_util::{StreamExt as _, stream};
use std::{collections::BTreeMap, sync::Arc};
use uuid::Uuid;

/// The first version in which each topic may be given by name or by id.
const BY_ID_SINCE: i16 = 6;

pub(super) async fn handle(
    call: &Call,
    request: DeleteTopicsRequest,
) -> Result<DeleteTopicsResponse, AdmissionError> {
    let context = call.context_with_timeout(request.timeout_ms);
    let named = |name| DeleteTopicState { name: Some(name), ..Default::default() };
    let requested = match call.version >= BY_ID_SINCE {
        true => request.topics,
        false => request.topic_names.into_iter().map(named).collect(),
    };
    let view = call.view()?;
    let checked = &call.shared.broker.admission().check_item_count(requested.len());
    let (requested, mut responses) = split_duplicates(&view, requested);
    let view = &view;
    let context = &context;
    let delete_one = |topic: DeleteTopicState| async move {
        let known = find(view, &topic);
        let mut result = DeletableTopicResult {
            name: topic.name.clone().or_else(|| known.map(|known| known.name.clone())),
            topic_id: known.map_or(topic.topic_id, |known| known.id.0),
            ..Default::default()
        };
        let deleted = match checked {
            Ok(()) => delete(call, context, &topic).await,
            Err(rejection) => Err((rejection.code(), rejection.to_string())),
        };
        if let Err((error_code, message)) = deleted {
            result.error_code = error_code;
            result.error_message = Some(message);
        }
        result
    };
    responses.extend(
        stream::iter(requested).map(delete_one).buffered(CONCURRENT_CHANGES).collect::<Vec<_>>().await,
    );
    Ok(DeleteTopicsResponse { responses, ..Default::default() })
}

/// Returns the topic if the client may describe it. `delete` rejects an entry that has both a name and an id.
fn find<'v>(view: &'v ClusterView<'_>, topic: &DeleteTopicState) -> Option<&'v Arc<Topic>> {
    match (&topic.name, topic.topic_id.is_nil()) {
        (Some(name), true) => view.visible_topic(name),
        (None, false) => view.visible_topic_by_id(TopicId(topic.topic_id)),
        _ => None,
    }
}

/// Returns the topics that are named once, and one error for each of the others.
fn split_duplicates(
    view: &ClusterView<'_>,
    requested: Vec<DeleteTopicState>,
) -> (Vec<DeleteTopicState>, Vec<DeletableTopicResult>) {
    let mut named: BTreeMap<(Option<String>, Uuid), Vec<DeleteTopicState>> = BTreeMap::new();
    let mut order = Vec::with_capacity(requested.len());
    for topic in requested {
        let key = match find(view, &topic) {
            Some(found) => (None, found.id.0),
            None => (topic.name.clone(), topic.topic_id),
        };
        let same = named.entry(key.clone()).or_default();
        if same.is_empty() {
            order.push(key);
        }
        same.push(topic);
    }
    let mut unique = Vec::new();
    let mut rejected = Vec::new();
    for mut same in order.into_iter().filter_map(|key| named.remove(&key)) {
        if same.len() > 1 {
            rejected.push(DeletableTopicResult {
                name: same.iter().find_map(|topic| topic.name.clone()),
                topic_id: same.iter().map(|topic| topic.topic_id).max().unwrap_or_default(),
                error_code: ErrorCode::INVALID_REQUEST,
                error_message: Some("the request names the topic more than once".into()),
            });
        } else {
            unique.append(&mut same);
        }
    }
    (unique, rejected)
}

async fn delete(call: &Call, context: &Context, topic: &DeleteTopicState) -> Result<(), (ErrorCode, String)> {
    let broker = &call.shared.broker;
    match (&topic.name, topic.topic_id) {
        (Some(name), id) if id.is_nil() => {
            let deleted = broker.admin().delete_topic(context, name).await;
            deleted.map_err(|error| match error.code() {
                ErrorCode::TOPIC_AUTHORIZATION_FAILED if is_visibly_missing(call, name) => {
                    (ErrorCode::UNKNOWN_TOPIC_OR_PARTITION, "there is no such topic".into())
                }
                code => (code, error.to_string()),
            })
        }
        (None, id) if !id.is_nil() => {
            let deleted = broker.admin().delete_topic_by_id(context, TopicId(id)).await;
            deleted.map_err(|error| match error.code() {
                ErrorCode::UNKNOWN_TOPIC_OR_PARTITION => (ErrorCode::UNKNOWN_TOPIC_ID, error.to_string()),
                code => (code, error.to_string()),
            })
        }
        _ => Err((ErrorCode::INVALID_REQUEST, "specify either the topic name or the topic id".into())),
    }
}

/// Whether the topic does not exist, and the client may know that.
fn is_visibly_missing(call: &Call, name: &str) -> bool {
    call.view().is_ok_and(|view| {
        view.permissions.allows(Access::topic(Operation::Describe, name))
            && view.visible_topic(name).is_none()
    })
}
