//! The observer's view of share groups, and the settings that their scenario needs.

use super::Observer;
use anyhow::{Context as _, Result, bail};
use cairn_proto::kafka::{ErrorCode, ResponseBody, share_group::ShareGroupDescribeRequest};
use cairn_tests::{kafka::expect_code, kafka_share};

impl Observer {
    pub(crate) fn enable_dead_letters(&mut self, topic: &str) -> Result<()> {
        self.runtime.block_on(kafka_share::enable_dead_letters(&mut self.kafka, topic))
    }

    pub(crate) fn configure_group(&mut self, group: &str, settings: &[(&str, &str)]) -> Result<()> {
        self.runtime.block_on(kafka_share::configure_group(&mut self.kafka, group, settings))
    }

    /// Returns how many of a share group's members have received their current assignment.
    pub(crate) fn assigned_share_members(&mut self, group: &str) -> Result<usize> {
        let request = ShareGroupDescribeRequest { group_ids: vec![group.into()], ..Default::default() };
        let response = self.call_any(1, request)?;
        let ResponseBody::ShareGroupDescribe(response) = response else { bail!("{response:?}") };
        // A group that does not exist yet has no members.
        let found = response.groups.first().context("a group")?;
        Ok(found.members.iter().filter(|member| member.member_epoch == found.group_epoch).count())
    }

    /// Returns the start offset and the lag of each partition that a share group has read.
    pub(crate) fn share_offsets(&mut self, group: &str) -> Result<Vec<(i64, i64)>> {
        let response = self.call_any(1, kafka_share::describe_offsets(group))?;
        let ResponseBody::DescribeShareGroupOffsets(response) = response else { bail!("{response:?}") };
        let found = response.groups.first().context("a group")?;
        expect_code(found.error_code, ErrorCode::NONE, group)?;
        let partitions = found.topics.iter().flat_map(|topic| &topic.partitions);
        Ok(partitions.map(|partition| (partition.start_offset, partition.lag)).collect())
    }
}
