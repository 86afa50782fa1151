//! Lists and describes groups of every kind.

use crate::{
    client::Client,
    cluster::Metadata,
    error::{Error, check},
};
use cairn_proto::kafka::{
    ErrorCode,
    consumer_group::{ConsumerGroupDescribeRequest, ConsumerGroupDescribeResponse},
    describe_groups::{DescribeGroupsRequest, DescribeGroupsResponse},
    list_groups::{ListGroupsRequest, ListGroupsResponse},
    share_group::{ShareGroupDescribeRequest, ShareGroupDescribeResponse},
};
use std::collections::{BTreeMap, BTreeSet};

/// The leaders of this topic's partitions are the coordinators.
const OFFSETS_TOPIC: &str = "__consumer_offsets";
/// The state that DescribeGroups reports for a group that does not exist, or is not a classic one.
const DEAD: &str = "Dead";
const EMPTY: &str = "Empty";
const CONSUMER_PROTOCOL: &str = "consumer";
/// After this many subscribed topics, those of a classic group's further members are unknown. This bounds the memory.
const SUBSCRIPTIONS_MAX: usize = 1_000_000;

/// The protocol by which a group's members divide their work.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum GroupKind {
    /// JoinGroup and SyncGroup: the only kind before Kafka 4.
    Classic,
    /// The coordinator assigns partitions (KIP-848).
    Consumer,
    /// A queue (KIP-932).
    Share,
    /// Kafka Streams with `group.protocol=streams` (KIP-1071).
    Streams,
    /// A kind that this client does not know, with its name.
    Other(String),
}

/// A group in a listing.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GroupListing {
    /// The group id.
    pub id: String,
    /// The group's kind.
    pub kind: GroupKind,
    /// Such as `consumer` or `connect`. Empty if the group has only committed offsets.
    pub protocol_type: String,
    /// Such as `Stable` or `Empty`.
    pub state: String,
}

/// A group and its members.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Group {
    /// The group's kind.
    pub kind: GroupKind,
    /// Such as `Stable` or `Empty`.
    pub state: String,
    /// The members. The client cannot list those of a streams group, so use [`Group::has_members`].
    pub members: Vec<Member>,
}

/// A member of a group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Member {
    /// The member's `client.id`.
    pub client_id: String,
    /// The address that the member connected from.
    pub host: String,
    /// The topics that the member subscribes to or owns. `None` if they are unknown, as during a rebalance.
    pub topics: Option<BTreeSet<String>>,
}

impl Group {
    /// Whether the group has members, listed or not. A consumer that assigns its own partitions, as Flink does, is no member.
    #[must_use]
    pub fn has_members(&self) -> bool {
        !self.members.is_empty() || ![EMPTY, DEAD].contains(&self.state.as_str())
    }

    /// Whether some member reads the topic, or has unknown topics.
    #[must_use]
    pub fn may_read(&self, topic: &str) -> bool {
        if self.members.is_empty() {
            return self.has_members();
        }
        self.members.iter().any(|member| member.topics.as_ref().is_none_or(|topics| topics.contains(topic)))
    }
}

impl Client {
    /// Lists the groups of all coordinators, by id. Without `Describe` on the cluster, Kafka omits the groups that the user may
    /// not describe.
    ///
    /// # Errors
    /// The list could be incomplete: a broker does not respond, or a coordinator is missing or has moved. The client sees the
    /// last two only with `Describe` on the topic `__consumer_offsets`.
    pub async fn list_groups(&self) -> Result<Vec<GroupListing>, Error> {
        self.retrying(|| self.try_list_groups()).await
    }

    async fn try_list_groups(&self) -> Result<Vec<GroupListing>, Error> {
        let before = self.try_metadata(Some(&[OFFSETS_TOPIC])).await?;
        let request = ListGroupsRequest::default();
        let mut groups = BTreeMap::new();
        let mut bytes = 0;
        for broker in before.brokers.keys() {
            for group in read_listing(self.call_broker(*broker, &request).await?)? {
                bytes += size_of::<GroupListing>()
                    + group.id.len()
                    + group.protocol_type.len()
                    + group.state.len();
                groups.insert(group.id.clone(), group);
            }
            if bytes > self.config().response_bytes_max {
                return Err(Error::protocol(format!("the groups take at least {bytes} bytes")));
            }
        }
        let after = self.try_metadata(Some(&[OFFSETS_TOPIC])).await?;
        if !are_coordinators_stable(&before, &after) {
            return Err(Error::rejected("list the groups", ErrorCode::COORDINATOR_NOT_AVAILABLE, None));
        }
        Ok(groups.into_values().collect())
    }

    /// Describes a group of any kind, or returns `None` if it does not exist. Needs `Describe` on the group.
    ///
    /// # Errors
    /// The coordinator is unavailable or rejects the request.
    pub async fn describe_group(&self, group: &str) -> Result<Option<Group>, Error> {
        self.retrying(|| self.try_describe_group(group)).await
    }

    async fn try_describe_group(&self, group: &str) -> Result<Option<Group>, Error> {
        let group_ids = vec![group.to_owned()];
        let request =
            DescribeGroupsRequest { groups: group_ids.clone(), include_authorized_operations: false };
        if let Some(found) = self.call_coordinator(group, &request, read_classic).await? {
            return Ok(Some(found));
        }
        let request = ConsumerGroupDescribeRequest { group_ids: group_ids.clone(), ..Default::default() };
        if let Some(found) = if_served(self.call_coordinator(group, &request, read_consumer).await)? {
            return Ok(Some(found));
        }
        let request = ShareGroupDescribeRequest { group_ids, ..Default::default() };
        if let Some(found) = if_served(self.call_coordinator(group, &request, read_share).await)? {
            return Ok(Some(found));
        }
        // The listing has every kind, and so also a group that changed its kind between the requests above.
        self.call_coordinator(group, &ListGroupsRequest::default(), read_listed).await
    }
}

fn are_coordinators_stable(before: &Metadata, after: &Metadata) -> bool {
    match (before.topic(OFFSETS_TOPIC), after.topic(OFFSETS_TOPIC)) {
        (Ok(before), Ok(after)) => {
            before == after && before.partitions.iter().all(|partition| partition.leader.is_some())
        }
        // No group has existed yet, or the user may not describe the topic.
        (Err(_), Err(_)) => true,
        _ => false,
    }
}

/// A broker without the API of a kind has no group of that kind.
fn if_served(result: Result<Option<Group>, Error>) -> Result<Option<Group>, Error> {
    match result {
        Err(Error::Unsupported { .. } | Error::Rejected { code: ErrorCode::UNSUPPORTED_VERSION, .. }) => {
            Ok(None)
        }
        result => result,
    }
}

fn read_listing(response: ListGroupsResponse) -> Result<Vec<GroupListing>, Error> {
    check("list the groups", response.error_code, None)?;
    let groups = response.groups.into_iter().map(|group| GroupListing {
        id: group.group_id,
        kind: match group.group_type.to_ascii_lowercase().as_str() {
            "" | "classic" => GroupKind::Classic,
            "consumer" => GroupKind::Consumer,
            "share" => GroupKind::Share,
            "streams" => GroupKind::Streams,
            other => GroupKind::Other(other.to_owned()),
        },
        protocol_type: group.protocol_type,
        state: group.group_state,
    });
    Ok(groups.collect())
}

pub(crate) fn read_listed(group: &str, response: ListGroupsResponse) -> Result<Option<Group>, Error> {
    let listed = read_listing(response)?.into_iter().find(|listed| listed.id == group);
    Ok(listed.map(|listed| Group { kind: listed.kind, state: listed.state, members: Vec::new() }))
}

fn only<T>(group: &str, mut described: Vec<T>) -> Result<T, Error> {
    described.pop().ok_or_else(|| Error::protocol(format!("the response omits the group {group}")))
}

/// Whether the coordinator has the group, as one of the requested kind.
fn is_found(group: &str, code: ErrorCode, state: &str) -> Result<bool, Error> {
    if code == ErrorCode::GROUP_ID_NOT_FOUND {
        return Ok(false);
    }
    check(format_args!("describe the group {group}"), code, None)?;
    Ok(state != DEAD)
}

pub(crate) fn read_classic(group: &str, response: DescribeGroupsResponse) -> Result<Option<Group>, Error> {
    let described = only(group, response.groups)?;
    if !is_found(group, described.error_code, &described.group_state)? {
        return Ok(None);
    }
    let mut members = Vec::new();
    let mut subscriptions = 0;
    for member in described.members {
        let is_readable = described.protocol_type == CONSUMER_PROTOCOL && subscriptions < SUBSCRIPTIONS_MAX;
        let topics = if is_readable { subscribed_topics(&member.member_metadata) } else { None };
        subscriptions += topics.as_ref().map_or(0, BTreeSet::len);
        members.push(Member { client_id: member.client_id, host: member.client_host, topics });
    }
    Ok(Some(Group { kind: GroupKind::Classic, state: described.group_state, members }))
}

/// Reads the start that every version of a consumer's subscription has: a version, and an array of topic names.
pub(crate) fn subscribed_topics(subscription: &[u8]) -> Option<BTreeSet<String>> {
    /// Bounds the memory, which the decoder's limit does not cover.
    const TOPICS_MAX: u32 = 100_000;
    let (count, mut rest) = subscription.get(2..)?.split_first_chunk::<4>()?;
    let mut topics = BTreeSet::new();
    for _ in 0..Some(u32::from_be_bytes(*count)).filter(|count| *count <= TOPICS_MAX)? {
        let (length, after) = rest.split_first_chunk::<2>()?;
        let (name, after) = after.split_at_checked(usize::from(u16::from_be_bytes(*length)))?;
        topics.insert(str::from_utf8(name).ok()?.to_owned());
        rest = after;
    }
    Some(topics)
}

pub(crate) fn read_consumer(
    group: &str,
    response: ConsumerGroupDescribeResponse,
) -> Result<Option<Group>, Error> {
    let described = only(group, response.groups)?;
    if !is_found(group, described.error_code, &described.group_state)? {
        return Ok(None);
    }
    let members = described.members.into_iter().map(|member| {
        let owned =
            member.assignment.topic_partitions.into_iter().chain(member.target_assignment.topic_partitions);
        let topics = owned.map(|topic| topic.topic_name).chain(member.subscribed_topic_names);
        Member { client_id: member.client_id, host: member.client_host, topics: Some(topics.collect()) }
    });
    Ok(Some(Group { kind: GroupKind::Consumer, state: described.group_state, members: members.collect() }))
}

pub(crate) fn read_share(group: &str, response: ShareGroupDescribeResponse) -> Result<Option<Group>, Error> {
    let described = only(group, response.groups)?;
    if !is_found(group, described.error_code, &described.group_state)? {
        return Ok(None);
    }
    let members = described.members.into_iter().map(|member| Member {
        client_id: member.client_id,
        host: member.client_host,
        topics: Some(member.subscribed_topic_names.into_iter().collect()),
    });
    Ok(Some(Group { kind: GroupKind::Share, state: described.group_state, members: members.collect() }))
}
