//! Lists, describes and deletes consumer groups.

use super::{history::float, non_empty};
use crate::{
    Need,
    caller::Caller,
    methods::{DELETE_GROUP, DESCRIBE_GROUP, GET_LAG, LIST_GROUPS, LIST_TOPIC_GROUPS},
    paging::{ListQuery, Page, SortKey, sort, sorts_by},
    problem::Result,
    safety::NOTE_HEADER,
};
use axum::{
    Json,
    extract::{Path, Query},
    http::StatusCode,
    response::{AppendHeaders, IntoResponse as _, Response},
};
use cairn_access::Operation;
use cairn_doctor::GroupRole;
use cairn_proto::{internal_v1 as internal, v1};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use utoipa::{IntoParams, ToSchema};

const SORT_KEYS: &[SortKey<GroupSummary>] = &[
    ("members", |group| Some(group.members.into())),
    ("lag", |group| group.lag.map(float)),
    ("lag_ms", |group| group.lag_ms.map(float)),
];

#[derive(Debug, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
pub(crate) struct GroupsQuery {
    /// Only the groups that have committed an offset in this topic, with their lag in it.
    pub(crate) topic: Option<String>,
    /// `name` (the default), `members`, `lag` or `lag_ms`. A leading `-` reverses the order.
    pub(crate) sort: Option<String>,
}

#[derive(Debug, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
pub(super) struct DeleteGroupQuery {
    /// Allows the deletion of a queue that has dead jobs.
    allow_data_loss: Option<bool>,
}

impl DeleteGroupQuery {
    pub(super) fn request(self, group: &str) -> v1::DeleteGroupRequest {
        v1::DeleteGroupRequest {
            group: group.to_owned(),
            allow_data_loss: self.allow_data_loss == Some(true),
        }
    }
}

#[derive(Debug, Serialize, ToSchema)]
pub(crate) struct GroupSummary {
    pub(crate) name: String,
    /// Empty, Stable, Reconciling, PreparingRebalance or CompletingRebalance.
    pub(crate) state: String,
    pub(crate) members: u32,
    /// Whether one of Cairn's tools keeps its position in the group, which is then in use even without members.
    pub(crate) internal: bool,
    pub(crate) coordinator: u32,
    /// The unread offsets in all partitions that the caller may describe. Null if a leader did not respond, or an offset is beyond its log's end.
    pub(crate) lag: Option<u64>,
    /// The age of the oldest unread record, if it is known.
    pub(crate) lag_ms: Option<u64>,
}

#[derive(Debug, Serialize, ToSchema)]
pub(crate) struct Group {
    pub(crate) name: String,
    pub(crate) state: String,
    /// Whether one of Cairn's tools keeps its position in the group.
    pub(crate) internal: bool,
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

impl From<v1::GroupMember> for Member {
    fn from(member: v1::GroupMember) -> Self {
        Self {
            member_id: member.member_id,
            instance_id: non_empty(member.instance_id),
            client_id: member.client_id,
            client_host: member.client_host,
            assignment: by_topic(member.assigned),
        }
    }
}

/// An offset beyond the log's end has no lag. Zero would say that the group has caught up.
pub(super) fn has_lag(measured: &internal::MeasuredLag) -> bool {
    measured.committed <= measured.high_watermark
}

/// Joins the lists of several coordinators.
fn summaries(responses: Vec<(u32, v1::ListGroupsResponse)>) -> Vec<GroupSummary> {
    let mut groups = Vec::new();
    for (coordinator, response) in responses {
        for v1::GroupSummary { group, state, members, .. } in response.groups {
            let internal = GroupRole::of(&group).is_some();
            groups.push(GroupSummary {
                name: group,
                state,
                members,
                internal,
                coordinator,
                lag: None,
                lag_ms: None,
            });
        }
    }
    groups
}

impl Caller {
    pub(crate) async fn describe_group(&self, group: &str) -> Result<v1::DescribeGroupResponse> {
        self.require_groups()?;
        self.call_coordinator(group, DESCRIBE_GROUP, v1::DescribeGroupRequest { group: group.into() }).await
    }

    /// Returns the lag of each of these groups that the caller may describe, if its coordinator and leaders respond.
    pub(super) async fn group_lags(&self, names: BTreeSet<String>) -> Result<BTreeMap<String, u64>> {
        if names.is_empty() {
            return Ok(BTreeMap::new());
        }
        let mut groups = summaries(self.call_all(LIST_GROUPS, v1::ListGroupsRequest {}).await?.responses);
        groups.retain(|group| names.contains(&group.name));
        self.measure_groups(&mut groups, None).await?;
        Ok(groups.into_iter().filter_map(|group| Some((group.name, group.lag?))).collect())
    }

    /// Sets the lag of each group, in one topic or in all.
    async fn measure_groups(&self, groups: &mut [GroupSummary], topic: Option<&str>) -> Result<()> {
        let mut requests: BTreeMap<u32, internal::GroupLagRequest> = BTreeMap::new();
        for group in &*groups {
            requests.entry(group.coordinator).or_default().groups.push(group.name.clone());
        }
        let measured = self.gather(GET_LAG, requests.into_iter().collect()).await?;
        let mut lags: BTreeMap<String, Vec<Option<internal::MeasuredLag>>> = BTreeMap::new();
        let all = measured.responses.into_iter().flat_map(|(_, response)| response.lags);
        for lag in all.filter(|lag| topic.is_none_or(|topic| topic == lag.topic)) {
            lags.entry(lag.group).or_default().push(lag.measured.filter(has_lag));
        }
        for group in groups {
            // A coordinator omits a group that the caller may only list, which would look like no lag.
            let is_allowed = self.may(Need::group(Operation::Describe, &group.name));
            if is_allowed && measured.missing.iter().all(|missing| missing.broker != group.coordinator) {
                let lags = lags.remove(&group.name).unwrap_or_default();
                group.lag =
                    lags.iter().try_fold(0, |sum, lag| Some(lag.as_ref()?.records.saturating_add(sum)));
                group.lag_ms = lags.iter().try_fold(0, |oldest, lag| Some(lag.as_ref()?.age_ms?.max(oldest)));
            }
        }
        Ok(())
    }
}

/// List groups
#[utoipa::path(get, path = "/groups", params(ListQuery, GroupsQuery),
    responses((status = 200, description = "The groups that the caller may describe.", body = Page<GroupSummary>)))]
pub(crate) async fn list_groups(
    caller: Caller,
    Query(list): Query<ListQuery>,
    Query(query): Query<GroupsQuery>,
) -> Result<Json<Page<GroupSummary>>> {
    page_of_groups(&caller, list, query, false).await.map(Json)
}

/// With `live_first`, the groups that have members precede the others in the default order and in an order by lag.
pub(crate) async fn page_of_groups(
    caller: &Caller,
    list: ListQuery,
    query: GroupsQuery,
    live_first: bool,
) -> Result<Page<GroupSummary>> {
    let topic = query.topic.as_deref();
    let order = query.sort.as_deref();
    let mut listed = caller.call_all(LIST_GROUPS, v1::ListGroupsRequest {}).await?;
    let coordinators: Vec<u32> = listed.responses.iter().map(|(id, _)| *id).collect();
    let mut groups = summaries(listed.responses);
    if let Some(topic) = topic {
        caller.routing(topic).await?;
        let request = |id| (id, internal::TopicGroupsRequest { topic: topic.into() });
        let readers =
            caller.gather(LIST_TOPIC_GROUPS, coordinators.into_iter().map(request).collect()).await?;
        let names: BTreeSet<String> =
            readers.responses.into_iter().flat_map(|(_, found)| found.groups).collect();
        groups.retain(|group| names.contains(&group.name));
        listed.missing.extend(readers.missing);
    }
    groups.sort_by(|left, right| left.name.cmp(&right.name));
    groups.dedup_by(|left, right| left.name == right.name);
    let measures_all = sorts_by(order, &["lag", "lag_ms"]);
    if measures_all {
        caller.measure_groups(&mut groups, topic).await?;
    }
    sort(&mut groups, order, SORT_KEYS)?;
    if live_first && (order.is_none() || measures_all) {
        groups.sort_by_key(|group| group.members == 0);
    }
    let mut page = list.page(groups, |group| group.name.clone())?;
    if !measures_all {
        caller.measure_groups(&mut page.items, topic).await?;
    }
    Ok(page.missing(listed.missing))
}

/// Describe a group's members
#[utoipa::path(get, path = "/groups/{group}", responses((status = 200, description = "The group.", body = Group)))]
pub(crate) async fn describe_group(caller: Caller, Path(name): Path<String>) -> Result<Json<Group>> {
    let described = caller.describe_group(&name).await?;
    let summary = described.summary.unwrap_or_default();
    Ok(Json(Group {
        internal: GroupRole::of(&name).is_some(),
        name,
        state: summary.state,
        protocol: non_empty(summary.protocol),
        coordinator: described.coordinator,
        members: described.members.into_iter().map(Into::into).collect(),
    }))
}

/// Delete a group that has no members
///
/// For an internal group, the header `Cairn-Note` says what the deletion costs.
#[utoipa::path(delete, path = "/groups/{group}", params(DeleteGroupQuery),
    responses((status = 204, description = "The group and its offsets were deleted.")))]
pub(super) async fn delete_group(
    caller: Caller,
    Path(group): Path<String>,
    Query(query): Query<DeleteGroupQuery>,
) -> Result<Response> {
    caller.require_groups()?;
    caller.call_coordinator(&group, DELETE_GROUP, query.request(&group)).await?;
    let note = GroupRole::of(&group)
        .map(|role| (NOTE_HEADER, format!("the group stored {role}: {}", role.deletion_cost())));
    Ok((StatusCode::NO_CONTENT, AppendHeaders(note)).into_response())
}
