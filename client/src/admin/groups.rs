//! Consumer group administration: listing, describing and deleting groups, and setting or deleting their offsets. Consumer
//! lag is computed in `lag`.

use super::{Admin, cluster::no_grpc_message};
use crate::{
    BrokerChannel, GroupError, clock,
    connection::groups_client,
    coordinator::{AttemptError, Coordinator, classify},
    response::Answer,
    retry::RETRY_BACKOFF,
};
use cairn_proto::v1::{
    self, CommitOffsetsRequest, CommitOffsetsResponse, DeleteGroupRequest, DeleteGroupResponse,
    DeleteOffsetsRequest, DeleteOffsetsResponse, DescribeGroupRequest, DescribeGroupResponse,
    ListGroupsRequest, OffsetToCommit, groups_client::GroupsClient,
};
use std::{collections::BTreeMap, sync::Arc, time::Instant};
use tonic::{Response, Status};

/// Maximum partitions per `DeleteOffsets` request. Brokers reject more than `offset-queries-max`.
const DELETIONS_PER_REQUEST_MAX: usize = 1000;

/// The protocol that a group's members use.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum GroupKind {
    /// The Kafka group protocol.
    Classic,
    /// Cairn's gRPC group protocol, which this library uses.
    Native,
}

/// One group, as returned by [`Admin::list_groups`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GroupSummary {
    /// The group name.
    pub name: String,
    /// The protocol of the current members, or of the last members if the group is empty.
    pub kind: GroupKind,
    /// `Empty`, `Stable`, `Reconciling` (native), `PreparingRebalance` or `CompletingRebalance` (classic).
    pub state: String,
    /// The group epoch, which increases with every membership change. For a classic group, this is the generation.
    pub epoch: i32,
    /// The name of the partition assignment strategy.
    pub protocol: String,
    /// The number of members.
    pub members: u32,
}

/// A member of a group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GroupMember {
    /// The member id.
    pub member_id: String,
    /// The instance id of a static member, which is stable across restarts.
    pub instance_id: Option<String>,
    /// The client id that the member reported.
    pub client_id: String,
    /// The host that the member connected from.
    pub client_host: String,
    /// The subscribed topics, if the coordinator can determine them.
    pub topics: Vec<String>,
    /// The topics and partitions that the member may be reading, if the coordinator can determine them.
    pub partitions: Vec<(String, u32)>,
}

/// A group's committed offset for one partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GroupOffset {
    /// The topic name.
    pub topic: String,
    /// The partition number.
    pub partition: u32,
    /// The next offset to read.
    pub offset: i64,
    /// The leader epoch of the record before `offset`, if known.
    pub leader_epoch: Option<i32>,
    /// The metadata string that the client committed with the offset.
    pub metadata: String,
    /// The commit time, in milliseconds since the Unix epoch.
    pub committed_ms: i64,
}

/// A group with its members and committed offsets.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GroupDescription {
    /// The group's name, kind and state.
    pub summary: GroupSummary,
    /// The id of the broker that coordinates the group.
    pub coordinator: u32,
    /// The members, sorted by id.
    pub members: Vec<GroupMember>,
    /// The committed offsets, sorted by topic and partition.
    pub offsets: Vec<GroupOffset>,
}

impl Admin {
    /// Lists all consumer groups, sorted by name. [`list_queues`](Self::list_queues) lists the queues.
    ///
    /// # Errors
    /// See [`GroupError`].
    pub async fn list_groups(&self) -> Result<Vec<GroupSummary>, GroupError> {
        let lists = self.list_at_coordinators(|channel| async move {
            groups_client(channel).list_groups(ListGroupsRequest {}).await
        });
        let groups = Box::pin(lists).await?.into_iter().flat_map(|list| list.groups);
        let by_name: BTreeMap<_, _> = groups.map(|group| (group.group.clone(), summary(group))).collect();
        Ok(by_name.into_values().collect())
    }

    /// Sends a request to every broker that may coordinate groups.
    pub(super) async fn list_at_coordinators<T: Answer, F>(
        &self,
        request: fn(BrokerChannel) -> F,
    ) -> Result<Vec<T>, GroupError>
    where
        F: Future<Output = Result<Response<T>, Status>>,
    {
        let status =
            self.merged_status().await.map_err(|error| GroupError::Unreachable(error.to_string()))?;
        let mut lists = Vec::new();
        for broker in status.brokers.into_iter().filter(|broker| !broker.fenced) {
            if broker.grpc_address.is_empty() {
                let subject = format!("broker {} may coordinate groups", broker.broker_id);
                return Err(GroupError::Unreachable(no_grpc_message(&subject)));
            }
            let address = self.handle.core.broker_address(&broker.grpc_address);
            lists.push(self.list_at(broker.broker_id, &address, request).await?);
        }
        Ok(lists)
    }

    async fn list_at<T: Answer, F>(
        &self,
        broker: u32,
        address: &str,
        request: fn(BrokerChannel) -> F,
    ) -> Result<T, GroupError>
    where
        F: Future<Output = Result<Response<T>, Status>>,
    {
        let core = &self.handle.core;
        let deadline = clock::after(core.options.request_timeout);
        let mut backoff = RETRY_BACKOFF;
        loop {
            let channel = core.connections.channel_to(broker, address);
            let channel = channel.map_err(|error| GroupError::Unreachable(error.to_string()))?;
            let call = request(channel);
            let result = tokio::select! {
                () = core.stop.cancelled() => return Err(GroupError::Closed),
                result = crate::connection::call(address, core.options.request_timeout, call) => result,
            };
            let reason = match classify(result) {
                Ok(response) => return Ok(response),
                Err(AttemptError::Rejected(code, reason)) => {
                    return Err(GroupError::Rejected { code, reason });
                }
                Err(AttemptError::Retry(reason)) => reason,
            };
            let wait = backoff.next_jittered(rand::random());
            if clock::now() + wait >= deadline {
                return Err(GroupError::Unreachable(reason));
            }
            tokio::time::sleep(wait).await;
        }
    }

    /// Returns a group's state, members and committed offsets. Use [`group_lag`](Self::group_lag) for its lag.
    ///
    /// # Errors
    /// See [`GroupError`].
    ///
    /// # Examples
    /// ```no_run
    /// # async fn example(admin: cairn_client::Admin) -> Result<(), cairn_client::Error> {
    /// for member in admin.describe_group("billing").await?.members {
    ///     println!("{} on {} reads {:?}", member.client_id, member.client_host, member.partitions);
    /// }
    /// # Ok(())
    /// # }
    /// ```
    pub async fn describe_group(&self, name: &str) -> Result<GroupDescription, GroupError> {
        let response: DescribeGroupResponse = self
            .call_coordinator(name, |mut client| {
                let request = DescribeGroupRequest { group: name.to_owned() };
                async move { client.describe_group(request).await }
            })
            .await?;
        Ok(GroupDescription {
            summary: summary(response.summary.unwrap_or_default()),
            coordinator: response.coordinator,
            members: response.members.into_iter().map(member).collect(),
            offsets: response.offsets.into_iter().map(group_offset).collect(),
        })
    }

    /// Deletes an empty group and all its committed offsets, or an empty queue and its state.
    ///
    /// The client retries a request whose outcome is unknown, and treats a missing group on the retry as deleted. In
    /// that case the call can succeed for a group that never existed.
    ///
    /// # Errors
    /// See [`GroupError`]. A queue with dead jobs gives [`Rejected`](GroupError::Rejected), and stays.
    pub async fn delete_group(&self, name: &str) -> Result<(), GroupError> {
        self.request_group_deletion(name, false).await
    }

    /// Like [`delete_group`](Self::delete_group), but also deletes a queue that has dead jobs, and so discards them.
    ///
    /// # Errors
    /// See [`GroupError`].
    pub async fn delete_group_with_dead_jobs(&self, name: &str) -> Result<(), GroupError> {
        self.request_group_deletion(name, true).await
    }

    async fn request_group_deletion(&self, name: &str, allow_data_loss: bool) -> Result<(), GroupError> {
        let (coordinator, deadline) = self.coordinator(name);
        let response: Result<DeleteGroupResponse, GroupError> = coordinator
            .request(deadline, |mut client| {
                let request = DeleteGroupRequest { group: name.to_owned(), allow_data_loss };
                async move { client.delete_group(request).await }
            })
            .await;
        match response {
            // An earlier attempt deleted the group.
            Err(GroupError::Unknown { .. }) if coordinator.had_unknown_outcome() => Ok(()),
            response => response.map(drop),
        }
    }

    /// Sets the committed offsets of an empty group atomically. Each entry is a topic, a partition and the next offset
    /// to read.
    ///
    /// # Errors
    /// See [`GroupError`].
    ///
    /// # Examples
    /// ```no_run
    /// use cairn_client::OffsetAt;
    ///
    /// # async fn example(admin: cairn_client::Admin) -> Result<(), cairn_client::Error> {
    /// // Make a stopped group read two partitions again from their oldest records.
    /// let starts = admin.list_offsets("orders", &[0, 1], OffsetAt::Earliest).await?;
    /// let offsets = starts.iter().filter_map(|at| Some(("orders".to_owned(), at.partition, at.offset?)));
    /// admin.set_group_offsets("billing", offsets).await?;
    /// # Ok(())
    /// # }
    /// ```
    pub async fn set_group_offsets(
        &self,
        name: &str,
        offsets: impl IntoIterator<Item = (String, u32, i64)>,
    ) -> Result<(), GroupError> {
        let without_metadata = |(topic, partition, offset)| (topic, partition, offset, String::new());
        let offsets: Vec<_> = offsets.into_iter().map(without_metadata).collect();
        self.set_group_offsets_with_metadata(name, offsets).await
    }

    /// Like [`set_group_offsets`](Self::set_group_offsets). Each entry also has the offset's metadata string, of at most 4,096
    /// bytes. The offsets are stored without a leader epoch, so they may come from another cluster.
    ///
    /// # Errors
    /// See [`GroupError`].
    pub async fn set_group_offsets_with_metadata(
        &self,
        name: &str,
        offsets: impl IntoIterator<Item = (String, u32, i64, String)>,
    ) -> Result<(), GroupError> {
        let to_commit = |(topic, partition, offset, metadata)| OffsetToCommit {
            topic,
            partition,
            offset,
            metadata,
            leader_epoch: -1,
            ..OffsetToCommit::default()
        };
        let offsets: Vec<OffsetToCommit> = offsets.into_iter().map(to_commit).collect();
        let response: CommitOffsetsResponse = self
            .call_coordinator(name, |mut client| {
                let group = name.to_owned();
                let offsets = offsets.clone();
                let request = CommitOffsetsRequest { group, offsets, ..CommitOffsetsRequest::default() };
                async move { client.commit_offsets(request).await }
            })
            .await?;
        match response.refused.into_iter().next() {
            None => Ok(()),
            Some(entry) => {
                Err(GroupError::Rejected { code: crate::retry::code_of(entry.error), reason: entry.message })
            }
        }
    }

    /// Deletes a group's committed offsets. Each entry is a topic and a partition; one without an offset is ignored.
    ///
    /// Returns the entries that the coordinator kept, because members of the group subscribe to their topics.
    ///
    /// # Errors
    /// See [`GroupError`]. After an error, some of the offsets may have been deleted. The call is safe to retry.
    pub async fn delete_group_offsets(
        &self,
        name: &str,
        partitions: impl IntoIterator<Item = (String, u32)>,
    ) -> Result<Vec<(String, u32)>, GroupError> {
        let partitions: Vec<(String, u32)> = partitions.into_iter().collect();
        let mut kept = Vec::new();
        for chunk in partitions.chunks(DELETIONS_PER_REQUEST_MAX) {
            let mut by_topic: BTreeMap<&String, Vec<u32>> = BTreeMap::new();
            for (topic, partition) in chunk {
                by_topic.entry(topic).or_default().push(*partition);
            }
            let entry =
                |(topic, partitions): (&String, _)| v1::TopicPartitions { topic: topic.clone(), partitions };
            let request = DeleteOffsetsRequest {
                group: name.to_owned(),
                topics: by_topic.into_iter().map(entry).collect(),
            };
            let response: DeleteOffsetsResponse = self
                .call_coordinator(name, |mut client| {
                    let request = request.clone();
                    async move { client.delete_offsets(request).await }
                })
                .await?;
            kept.extend(flatten(response.kept));
        }
        Ok(kept)
    }

    async fn call_coordinator<T: Answer, F>(
        &self,
        name: &str,
        request: impl FnMut(GroupsClient<BrokerChannel>) -> F,
    ) -> Result<T, GroupError>
    where
        F: Future<Output = Result<Response<T>, Status>>,
    {
        let (coordinator, deadline) = self.coordinator(name);
        coordinator.request(deadline, request).await
    }

    /// Returns a handle for the group's coordinator and the deadline for requests to it.
    pub(crate) fn coordinator(&self, name: &str) -> (Coordinator, Instant) {
        let core = &self.handle.core;
        let deadline = clock::after(core.options.request_timeout);
        (Coordinator::new(Arc::clone(core), name.to_owned()), deadline)
    }
}

fn summary(group: v1::GroupSummary) -> GroupSummary {
    let kind = match group.kind() {
        v1::GroupKind::Classic => GroupKind::Classic,
        v1::GroupKind::Native => GroupKind::Native,
    };
    GroupSummary {
        name: group.group,
        kind,
        state: group.state,
        epoch: group.epoch,
        protocol: group.protocol,
        members: group.members,
    }
}

pub(super) fn flatten(topics: Vec<v1::TopicPartitions>) -> impl Iterator<Item = (String, u32)> {
    topics.into_iter().flat_map(|entry| {
        let topic = entry.topic;
        entry.partitions.into_iter().map(move |partition| (topic.clone(), partition))
    })
}

pub(super) fn member(member: v1::GroupMember) -> GroupMember {
    GroupMember {
        member_id: member.member_id,
        instance_id: Some(member.instance_id).filter(|instance| !instance.is_empty()),
        client_id: member.client_id,
        client_host: member.client_host,
        topics: member.topics,
        partitions: flatten(member.assigned).collect(),
    }
}

pub(crate) fn group_offset(entry: v1::FetchedOffset) -> GroupOffset {
    GroupOffset {
        topic: entry.topic,
        partition: entry.partition,
        offset: entry.offset,
        leader_epoch: Some(entry.leader_epoch).filter(|epoch| *epoch >= 0),
        metadata: entry.metadata,
        committed_ms: entry.committed_ms,
    }
}
