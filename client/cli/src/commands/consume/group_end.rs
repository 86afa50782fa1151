//! Decides when `consume --group --exit-at-end` has read its partitions up to their ends at startup.

use super::{args::Selection, limit::Partition};
use crate::support::{failure::Failure, session::Session};
use cairn_client::{GroupConsumer, Isolation, OffsetAt};
use std::{collections::BTreeMap, sync::Arc};

pub(super) fn note_open_transaction(session: &Session, topic: &str, partition: u32, offset: i64) {
    session.output.print_note(&format!(
        "note: an open transaction holds back {topic}/{partition} from offset {offset}; see: cairn transaction list --partitions"
    ));
}

pub(super) struct GroupEnd<'a> {
    session: &'a Session,
    group: &'a str,
    /// The exclusive end offsets of all selected partitions, because the group may assign any of them later.
    ends: BTreeMap<Partition, i64>,
}

impl<'a> GroupEnd<'a> {
    pub(super) async fn look_up(
        session: &'a Session,
        group: &'a str,
        selection: &Selection,
        isolation: Isolation,
    ) -> Result<Self, Failure> {
        let admin = session.client.admin();
        let mut ends = BTreeMap::new();
        for (topic, partitions) in selection {
            // The high watermarks come first, so that new records cannot look like an open transaction.
            let high_watermarks = admin.list_offsets(topic, partitions, OffsetAt::Latest).await?;
            let readable = match isolation {
                Isolation::ReadCommitted => &admin.last_stable_offsets(topic, partitions).await?,
                _ => &high_watermarks,
            };
            for (end, high_watermark) in readable.iter().zip(&high_watermarks) {
                let offset = end.offset.unwrap_or(0);
                if end.offset < high_watermark.offset {
                    note_open_transaction(session, topic, end.partition, offset);
                }
                ends.insert((Arc::clone(topic), end.partition), offset);
            }
        }
        Ok(Self { session, group, ends })
    }

    /// The first offset that must not be printed. A partition that was added after startup ends at 0.
    pub(super) fn offset(&self, partition: &Partition) -> i64 {
        self.ends.get(partition).copied().unwrap_or(0)
    }

    pub(super) async fn is_reached(&self, consumer: &GroupConsumer) -> Result<bool, Failure> {
        let is_read = |partition: &Partition| {
            consumer.position(&partition.0, partition.1) >= Some(self.offset(partition))
        };
        if self.ends.keys().all(is_read) {
            return Ok(true);
        }
        if !consumer.assignment().into_iter().all(|assigned| is_read(&(assigned.topic, assigned.partition))) {
            return Ok(false);
        }
        // An assignment arrives in parts, and only the coordinator knows whether it is complete.
        let group = self.session.client.admin().describe_group(self.group).await?;
        let id = consumer.member_id();
        let Some(member) = group.members.iter().find(|member| member.member_id == id) else {
            return Ok(false);
        };
        let is_reached = group.summary.state == "Stable"
            && member.partitions.iter().all(|(topic, number)| is_read(&(topic.as_str().into(), *number)));
        if is_reached && group.members.len() > 1 {
            let own = member.partitions.len();
            let all = self.ends.len();
            self.session.output.print_note(&format!(
                "note: read {own} of {all} partitions; other members of the group have the rest"
            ));
        }
        Ok(is_reached)
    }
}
