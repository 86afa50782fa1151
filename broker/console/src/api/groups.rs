//! Lists, describes and deletes consumer groups.

use super::non_empty;
use crate::{
    caller::Caller,
    methods::{DELETE_GROUP, DESCRIBE_GROUP, GET_LAG, LIST_GROUPS},
    paging::{ListQuery, Page},
    problem::Result,
};
use axum::{
    Json,
    extract::{Path, Query},
    http::StatusCode,
};
use cairn_proto::{internal_v1 as internal, v1};
use serde::Serialize;
use std::collections::BTreeMap;
use utoipa::ToSchema;

#[derive(Debug, Serialize, ToSchema)]
pub(crate) struct GroupSummary {
    pub(crate) name: String,
    /// Empty, Stable, Reconciling, PreparingRebalance or CompletingRebalance.
    pub(crate) state: String,
    pub(crate) members: u32,
    pub(crate) coordinator: u32,
    /// The unread offsets in all partitions that the caller may describe. Null if a leader did not respond.
    pub(crate) lag: Option<u64>,
    /// The age of the oldest unread record, if it is known.
    pub(crate) lag_ms: Option<u64>,
}

#[derive(Debug, Serialize, ToSchema)]
pub(crate) struct Group {
    pub(crate) name: String,
    pub(crate) state: String,
    /// The assignor.
    pub(crate) protocol: Option<String>,
    pub(crate) coordinator: u32,
    pub(crate) members: Vec<Member>,
}

#[derive(Debug, Serialize, ToSchema)]
pub(crate) struct Member {
    pub(crate) member_id: String,
    pub(crate) instance_id: Option<String>,
    pub(crate) client_id: String,
    pub(crate) client_host: String,
    /// The assigned partitions of each topic.
    pub(crate) assignment: BTreeMap<String, Vec<u32>>,
}

pub(super) fn by_topic(topics: Vec<v1::TopicPartitions>) -> BTreeMap<String, Vec<u32>> {
    topics.into_iter().map(|entry| (entry.topic, entry.partitions)).collect()
}

impl Caller {
    pub(crate) async fn describe_group(&self, group: &str) -> Result<v1::DescribeGroupResponse> {
        self.require_groups()?;
        self.call_coordinator(group, DESCRIBE_GROUP, v1::DescribeGroupRequest { group: group.into() }).await
    }
}

/// List groups
#[utoipa::path(get, path = "/groups", params(ListQuery),
    responses((status = 200, description = "The groups that the caller may describe, by name.", body = Page<GroupSummary>)))]
pub(crate) async fn list_groups(
    caller: Caller,
    Query(query): Query<ListQuery>,
) -> Result<Json<Page<GroupSummary>>> {
    let listed = caller.call_all(LIST_GROUPS, v1::ListGroupsRequest {}).await?;
    let mut groups = Vec::new();
    for (coordinator, response) in listed.responses {
        groups.extend(response.groups.into_iter().map(|group| (coordinator, group)));
    }
    groups.sort_by(|(_, left), (_, right)| left.group.cmp(&right.group));
    groups.dedup_by(|(_, left), (_, right)| left.group == right.group);
    let page = query.page(groups, |(_, group)| group.group.clone())?;
    let mut requests: BTreeMap<u32, internal::GroupLagRequest> = BTreeMap::new();
    for (coordinator, group) in &page.items {
        requests.entry(*coordinator).or_default().groups.push(group.group.clone());
    }
    let measured = caller.gather(GET_LAG, requests.into_iter().collect()).await?;
    let mut lags: BTreeMap<String, Vec<Option<internal::MeasuredLag>>> = BTreeMap::new();
    for lag in measured.responses.into_iter().flat_map(|(_, response)| response.lags) {
        lags.entry(lag.group).or_default().push(lag.measured);
    }
    let summarize = |(coordinator, group): (u32, v1::GroupSummary)| {
        let known: Option<Vec<_>> = lags.remove(&group.group).unwrap_or_default().into_iter().collect();
        let known = known.filter(|_| measured.missing.iter().all(|missing| missing.broker != coordinator));
        let ages: Option<Vec<u64>> =
            known.as_ref().and_then(|lags| lags.iter().map(|lag| lag.age_ms).collect());
        GroupSummary {
            name: group.group,
            state: group.state,
            members: group.members,
            coordinator,
            lag: known.map(|lags| lags.iter().map(|lag| lag.records).fold(0, u64::saturating_add)),
            lag_ms: ages.map(|ages| ages.into_iter().max().unwrap_or(0)),
        }
    };
    Ok(Json(page.map(summarize).missing(listed.missing)))
}

/// Describe a group's members
#[utoipa::path(get, path = "/groups/{group}", responses((status = 200, description = "The group.", body = Group)))]
pub(crate) async fn describe_group(caller: Caller, Path(name): Path<String>) -> Result<Json<Group>> {
    let described = caller.describe_group(&name).await?;
    let summary = described.summary.unwrap_or_default();
    let member = |member: v1::GroupMember| Member {
        member_id: member.member_id,
        instance_id: non_empty(member.instance_id),
        client_id: member.client_id,
        client_host: member.client_host,
        assignment: by_topic(member.assigned),
    };
    Ok(Json(Group {
        name,
        state: summary.state,
        protocol: non_empty(summary.protocol),
        coordinator: described.coordinator,
        members: described.members.into_iter().map(member).collect(),
    }))
}

/// Delete a group that has no members
#[utoipa::path(delete, path = "/groups/{group}",
    responses((status = 204, description = "The group and its offsets were deleted.")))]
pub(super) async fn delete_group(caller: Caller, Path(group): Path<String>) -> Result<StatusCode> {
    caller.require_groups()?;
    caller.call_coordinator(&group, DELETE_GROUP, v1::DeleteGroupRequest { group: group.clone() }).await?;
    Ok(StatusCode::NO_CONTENT)
}
