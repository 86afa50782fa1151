//! Reads and commits the offsets of consumer groups.

use crate::{
    client::Client,
    cluster::TopicPartition,
    error::{Error, check, quoted},
};
use cairn_proto::kafka::{
    ErrorCode,
    offset_commit::{
        OffsetCommitRequest, OffsetCommitRequestPartition, OffsetCommitRequestTopic, OffsetCommitResponse,
    },
    offset_fetch::{OffsetFetchRequest, OffsetFetchResponse},
};
use std::{collections::BTreeMap, sync::Arc};

/// A group's position in one partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CommittedOffset {
    /// The partition.
    pub partition: TopicPartition,
    /// The offset of the next record to read.
    pub offset: i64,
    /// The leader epoch of the last record that the group read, if it committed one.
    pub leader_epoch: Option<i32>,
    /// The text that the group stored with the offset.
    pub metadata: String,
}

impl Client {
    /// Returns a group's offsets in the topics that the user may describe, in order. A group that does not exist has none, and
    /// so has a share group. Needs `Describe` on the group.
    ///
    /// # Errors
    /// The coordinator is unavailable or rejects the request. With `require_stable`, the code is `UNSTABLE_OFFSET_COMMIT` while
    /// an open transaction has offsets of the group. Without it, the call returns the offsets from before that transaction.
    pub async fn group_offsets(
        &self,
        group: &str,
        require_stable: bool,
    ) -> Result<Vec<CommittedOffset>, Error> {
        let request = OffsetFetchRequest { group_id: group.to_owned(), require_stable, ..Default::default() };
        self.retrying(|| self.call_coordinator(group, &request, read_offsets)).await
    }

    /// Checks that the user may commit a group's offsets in a topic. It stores nothing, because it names a partition that cannot
    /// exist, and the coordinator checks the permissions first.
    ///
    /// # Errors
    /// The coordinator is unavailable, or the user lacks `Read` on the group or on the topic.
    pub async fn check_commit(&self, group: &str, topic: &str) -> Result<(), Error> {
        let partition = TopicPartition::new(topic, i32::MAX.cast_unsigned());
        let probe = CommittedOffset { partition, offset: 0, leader_epoch: None, metadata: String::new() };
        let request = commit_request(group, &[probe]);
        self.retrying(|| self.call_coordinator(group, &request, read_denial)).await
    }

    /// Commits offsets for a group without members. Needs `Read` on the group and on the topics.
    ///
    /// # Errors
    /// The code is `UNKNOWN_MEMBER_ID` if the group has members. After any error, some of the offsets may be committed.
    pub async fn commit_offsets(&self, group: &str, offsets: &[CommittedOffset]) -> Result<(), Error> {
        if offsets.is_empty() {
            return Ok(());
        }
        let request = commit_request(group, offsets);
        let expected: usize = request.topics.iter().map(|topic| topic.partitions.len()).sum();
        let committed = self.retrying(|| self.call_coordinator(group, &request, read_commit)).await?;
        if committed < expected {
            return Err(Error::protocol(format!("the response omits offsets of the group {group}")));
        }
        Ok(())
    }
}

pub(crate) fn read_offsets(
    group: &str,
    response: OffsetFetchResponse,
) -> Result<Vec<CommittedOffset>, Error> {
    if response.error_code == ErrorCode::GROUP_ID_NOT_FOUND {
        return Ok(Vec::new());
    }
    let action = format!("read the offsets of the group {}", quoted(group));
    check(&action, response.error_code, None)?;
    let mut offsets = Vec::new();
    for topic in response.topics {
        let name: Arc<str> = topic.name.into();
        for entry in topic.partitions {
            check(&action, entry.error_code, None)?;
            if let Ok(partition) = u32::try_from(entry.partition_index)
                && entry.committed_offset >= 0
            {
                offsets.push(CommittedOffset {
                    partition: TopicPartition::new(Arc::clone(&name), partition),
                    offset: entry.committed_offset,
                    leader_epoch: Some(entry.committed_leader_epoch).filter(|epoch| *epoch >= 0),
                    metadata: entry.metadata.unwrap_or_default(),
                });
            }
        }
    }
    offsets.sort_by(|left, right| left.partition.cmp(&right.partition));
    Ok(offsets)
}

fn commit_request(group: &str, offsets: &[CommittedOffset]) -> OffsetCommitRequest {
    let mut topics: BTreeMap<&str, BTreeMap<u32, OffsetCommitRequestPartition>> = BTreeMap::new();
    for committed in offsets {
        let entry = OffsetCommitRequestPartition {
            partition_index: committed.partition.partition.cast_signed(),
            committed_offset: committed.offset,
            committed_leader_epoch: committed.leader_epoch.unwrap_or(-1),
            committed_metadata: Some(committed.metadata.clone()),
            ..Default::default()
        };
        topics.entry(&committed.partition.topic).or_default().insert(committed.partition.partition, entry);
    }
    let topics = topics.into_iter().map(|(name, partitions)| OffsetCommitRequestTopic {
        name: name.to_owned(),
        partitions: partitions.into_values().collect(),
        ..Default::default()
    });
    OffsetCommitRequest { group_id: group.to_owned(), topics: topics.collect(), ..Default::default() }
}

fn read_denial(group: &str, response: OffsetCommitResponse) -> Result<(), Error> {
    let denials = [ErrorCode::GROUP_AUTHORIZATION_FAILED, ErrorCode::TOPIC_AUTHORIZATION_FAILED];
    let entries = response.topics.into_iter().flat_map(|topic| topic.partitions);
    for entry in entries.filter(|entry| denials.contains(&entry.error_code)) {
        check(format!("commit the offsets of the group {}", quoted(group)), entry.error_code, None)?;
    }
    Ok(())
}

/// Returns the number of committed offsets.
pub(crate) fn read_commit(group: &str, response: OffsetCommitResponse) -> Result<usize, Error> {
    let mut committed = 0;
    for topic in &response.topics {
        for entry in &topic.partitions {
            let name = &topic.name;
            let partition = entry.partition_index;
            check(
                format_args!("commit the offset of {group} in {name}/{partition}"),
                entry.error_code,
                None,
            )?;
            committed += 1;
        }
    }
    Ok(committed)
}
