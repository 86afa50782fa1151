//! Starts, lists and cancels partition reassignments.

use super::history::float;
use crate::{
    Need,
    body::JsonBody,
    caller::{Caller, topic_id_text},
    methods::{ALTER_REASSIGNMENTS, DESCRIBE_TOPIC, LIST_REASSIGNMENTS},
    paging::{ListQuery, Page},
    problem::{Problem, Result},
};
use axum::{
    Json,
    extract::{Path, Query},
    http::StatusCode,
};
use cairn_access::Operation;
use cairn_proto::v1::{self, ErrorCode};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use utoipa::ToSchema;

#[derive(Debug, Serialize, ToSchema)]
pub(crate) struct Reassignment {
    pub(crate) topic: String,
    pub(crate) partition: u32,
    /// All current replicas, including those being added and removed.
    pub(crate) replicas: Vec<u32>,
    pub(crate) adding: Vec<u32>,
    pub(crate) removing: Vec<u32>,
    /// The share of the offsets that the slowest new replica has copied, from 0 to 1. Null if a broker did not respond.
    pub(crate) progress: Option<f64>,
}

#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct Placement {
    topic: String,
    partition: u32,
    /// The target replicas, the preferred leader first. If the list is empty, the controller chooses them.
    #[serde(default)]
    replicas: Vec<u32>,
    /// With `false`, the request fails with 409 if it may lower the number of replicas. The default is `true`.
    allow_fewer_replicas: Option<bool>,
}

#[derive(Debug, Serialize, ToSchema)]
pub(super) struct StartedReassignment {
    topic: String,
    partition: u32,
    /// The target replicas, the preferred leader first.
    replicas: Vec<u32>,
    /// Whether the partition already had these replicas. Null if the caller may not describe the topic.
    unchanged: Option<bool>,
}

/// Fails if `target` has fewer replicas than the partition had before any reassignment in progress. An empty target keeps the count.
/// `current` is `None` if the caller may not describe the topic.
fn check_replica_count(
    topic: &str,
    current: Option<&v1::PartitionDescription>,
    target: &[u32],
) -> Result<()> {
    let reject = |detail: String| Err(Problem::of_status(StatusCode::CONFLICT, "FEWER_REPLICAS", detail));
    if target.is_empty() {
        return Ok(());
    }
    let Some(current) = current else {
        return reject(format!(
            "{topic} has an unknown number of replicas, because you may not describe it. The move would keep {} and delete any others",
            target.len()
        ));
    };
    let original = current.replicas.iter().filter(|id| !current.adding.contains(id));
    let original = Vec::from_iter(original.map(u32::to_string));
    if target.len() >= original.len() {
        return Ok(());
    }
    reject(format!(
        "{topic}/{} has {} replicas, on brokers {}. The move would keep {} and delete the others",
        current.partition,
        original.len(),
        original.join(", "),
        target.len()
    ))
}

/// `replica` returns a broker's own view of the partition.
fn progress<'a>(
    ongoing: &v1::OngoingReassignment,
    replica: impl Fn(u32) -> Option<&'a v1::PartitionDescription>,
) -> Option<f64> {
    let source =
        ongoing.isr.iter().filter_map(|id| replica(*id)).max_by_key(|source| source.high_watermark)?;
    let since_start =
        |offset: i64| u64::try_from(offset.saturating_sub(source.log_start_offset)).unwrap_or(0);
    let copying = ongoing.adding.iter().filter(|id| !ongoing.isr.contains(id));
    let ends: Vec<i64> = copying.map(|id| Some(replica(*id)?.log_end_offset)).collect::<Option<_>>()?;
    let total = since_start(source.high_watermark);
    let copied = ends.into_iter().map(since_start).fold(total, u64::min);
    Some(if total == 0 { 1.0 } else { float(copied) / float(total) })
}

impl Caller {
    pub(crate) async fn describe_partition(
        &self,
        topic: &str,
        partition: u32,
    ) -> Result<v1::PartitionDescription> {
        let all =
            self.call(DESCRIBE_TOPIC, v1::DescribeTopicRequest { name: topic.into() }).await?.partitions;
        let count = all.len();
        all.into_iter().nth(partition as usize).ok_or_else(|| {
            let detail =
                format!("topic {topic} has no partition {partition}: it has {count}, numbered from 0");
            Problem::new(ErrorCode::UnknownTopicOrPartition, detail)
        })
    }

    /// Returns the target replicas.
    async fn reassign(&self, reassignment: v1::Reassignment) -> Result<Vec<u32>> {
        let topic = reassignment.topic.clone();
        let request =
            v1::AlterReassignmentsRequest { reassignments: vec![reassignment], ..Default::default() };
        let mut outcome = self.call(ALTER_REASSIGNMENTS, request).await?.outcomes.pop().unwrap_or_default();
        // The metadata's rejections name a partition by its topic's id.
        if !outcome.message.is_empty()
            && let Ok(Some(routing)) = self.backend.routing(&topic)
        {
            let id = format!("{}-", topic_id_text(&routing.topic_id));
            outcome.message = outcome.message.replace(&id, &format!("{topic}/"));
        }
        Problem::check(outcome.error, &outcome.message).map(|()| outcome.replicas)
    }
}

/// List reassignments
#[utoipa::path(get, path = "/reassignments", params(ListQuery),
    responses((status = 200, description = "The reassignments in progress.", body = Page<Reassignment>)))]
pub(crate) async fn list_reassignments(
    caller: Caller,
    Query(query): Query<ListQuery>,
) -> Result<Json<Page<Reassignment>>> {
    let all = caller.call(LIST_REASSIGNMENTS, v1::ListReassignmentsRequest::default()).await?.reassignments;
    let page = query.page(all, |ongoing| ongoing.topic.clone())?;
    let brokers = caller.backend.topology()?.brokers;
    let mut wanted = BTreeSet::new();
    for ongoing in &page.items {
        let hosts = ongoing.isr.iter().chain(&ongoing.adding).filter(|id| brokers.get(id) == Some(&true));
        wanted.extend(hosts.map(|id| (*id, ongoing.topic.clone())));
    }
    let requests = wanted.into_iter().map(|(id, name)| (id, v1::DescribeTopicRequest { name })).collect();
    // A caller that may not describe the topics still sees the list.
    let responses =
        caller.gather(DESCRIBE_TOPIC, requests).await.into_iter().flat_map(|gathered| gathered.responses);
    let views: BTreeMap<_, _> =
        responses.map(|(id, view)| ((id, view.topic.unwrap_or_default().name), view.partitions)).collect();
    Ok(Json(page.map(|ongoing| {
        let progress =
            progress(&ongoing, |id| views.get(&(id, ongoing.topic.clone()))?.get(ongoing.partition as usize));
        let v1::OngoingReassignment { topic, partition, replicas, adding, removing, .. } = ongoing;
        Reassignment { topic, partition, replicas, adding, removing, progress }
    })))
}

/// Move a partition's replicas
#[utoipa::path(post, path = "/reassignments", request_body = Placement,
    responses((status = 202, description = "The reassignment has started, or was not needed.", body = StartedReassignment)))]
pub(super) async fn start_reassignment(
    caller: Caller,
    JsonBody(placement, _memory): JsonBody<Placement>,
) -> Result<(StatusCode, Json<StartedReassignment>)> {
    let Placement { topic, partition, replicas, allow_fewer_replicas } = placement;
    // A move needs only `alter` on the cluster.
    let before = match caller.may(Need::topic(Operation::Describe, &topic)) {
        true => Some(caller.describe_partition(&topic, partition).await?),
        false => None,
    };
    if allow_fewer_replicas == Some(false) {
        check_replica_count(&topic, before.as_ref(), &replicas)?;
    }
    let replicas = caller
        .reassign(v1::Reassignment { topic: topic.clone(), partition, replicas, cancel: false })
        .await?;
    let unchanged = before.map(|before| before.replicas == replicas && before.removing.is_empty());
    Ok((StatusCode::ACCEPTED, Json(StartedReassignment { topic, partition, replicas, unchanged })))
}

/// Cancel a reassignment
#[utoipa::path(delete, path = "/reassignments/{topic}/{partition}",
    responses((status = 204, description = "The partition returns to its original replicas.")))]
pub(super) async fn cancel_reassignment(
    caller: Caller,
    Path((topic, partition)): Path<(String, u32)>,
) -> Result<StatusCode> {
    caller.reassign(v1::Reassignment { topic, partition, replicas: Vec::new(), cancel: true }).await?;
    Ok(StatusCode::NO_CONTENT)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn replica_count_ignores_the_replicas_that_are_being_added() {
        let current =
            v1::PartitionDescription { replicas: vec![3, 1, 2], adding: vec![3], ..Default::default() };
        let error = |target: &[u32]| {
            check_replica_count("t", Some(&current), target).err().map(|problem| problem.error)
        };
        assert_eq!([error(&[]), error(&[4, 5]), error(&[1])], [None, None, Some("FEWER_REPLICAS")]);
    }

    #[test]
    fn progress_is_that_of_the_slowest_new_replica() {
        let views = [300, 250, 150, -1].map(|end| v1::PartitionDescription {
            log_start_offset: 100,
            high_watermark: end,
            log_end_offset: end,
            ..Default::default()
        });
        let of = |adding: &[u32]| {
            let ongoing =
                v1::OngoingReassignment { isr: vec![0], adding: adding.into(), ..Default::default() };
            progress(&ongoing, |id| views.get(id as usize))
        };
        assert_eq!(
            [of(&[0]), of(&[1]), of(&[1, 2]), of(&[3]), of(&[9])],
            [Some(1.0), Some(0.75), Some(0.25), Some(0.0), None]
        );
    }
}
