//! A Kafka cluster as a [`Source`].

use super::{
    Acls, Bound, CONCURRENT_REQUESTS, EpochEnd, Fetched, Members, Replies, Reply, Source, Topic, Wanted,
};
use crate::{
    error::{LinkError, OnSide as _, only},
    settings,
};
use cairn_client::{
    Acl, Operation,
    link::{AbortedTransaction, SourceBatches},
};
use cairn_kafka_client::{
    Client, Configs, Error, ErrorCode, FetchOptions, Isolation, Metadata, OffsetAt, Position, TopicPartition,
    Uuid,
};
use cairn_link_state::{Committed, SourceKind};
use cairn_mirror::Side;
use cairn_pacing::Backoff;
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use std::{collections::BTreeMap, time::Duration};
use tokio::time::{Instant, sleep};

const SIDE: Side = Side::Source;
/// One partition's share of a fetch is at least this, so that a lagging partition among many idle ones is not slow.
const PARTITION_BYTES_MIN: u32 = 1 << 20;
/// How long the brokers may take to apply a change of the ACLs.
const ACL_TIMEOUT: Duration = Duration::from_secs(30);
const ACL_BACKOFF: Backoff = Backoff::new(Duration::from_millis(50), Duration::from_secs(1));

pub(crate) struct KafkaSource {
    pub(crate) client: Client,
}

impl KafkaSource {
    async fn wait_for_acl(&self, acl: &Acl, is_present: bool) -> Result<(), LinkError> {
        let deadline = Instant::now() + ACL_TIMEOUT;
        let mut backoff = ACL_BACKOFF;
        loop {
            let presence = self.client.acl_presence(acl).await.on(SIDE)?;
            match presence.into_iter().find(|(_, has_acl)| *has_acl != is_present) {
                None => return Ok(()),
                Some((broker, _)) if Instant::now() >= deadline => {
                    let reason = format!("broker {broker} has not applied the change of the ACL to {acl}");
                    return Err(LinkError::unavailable(SIDE, reason));
                }
                Some(_) => sleep(backoff.next_delay()).await,
            }
        }
    }

    async fn wait_for_acls(&self, acls: &[Acl], is_present: bool) -> Result<(), LinkError> {
        let waits = stream::iter(acls).map(|acl| self.wait_for_acl(acl, is_present));
        waits.buffer_unordered(CONCURRENT_REQUESTS).try_collect::<()>().await
    }
}

fn topic_of(
    name: &str,
    metadata: &Metadata,
    configs: Result<Configs, Error>,
) -> Result<Option<Topic>, Error> {
    let topic = match metadata.topic(name) {
        Err(error) if error.is_unknown_topic() => return Ok(None),
        topic => topic?,
    };
    let leaders =
        topic.partitions.iter().map(|partition| partition.leader.map(|leader| i64::from(leader.broker)));
    Ok(Some(Topic {
        name: name.to_owned(),
        id: topic.id.map(|id| id.to_string()).unwrap_or_default(),
        leaders: leaders.collect(),
        settings: settings::copied(&configs?),
    }))
}

/// Copies the batches, so that a partition whose import is slow does not keep the whole response in memory.
fn fetched_of(fetched: cairn_kafka_client::Fetched) -> Fetched {
    let parts: Vec<&[u8]> = fetched.batches.iter().map(|batch| batch.bytes().as_ref()).collect();
    let aborted = fetched.aborted.iter().map(|aborted| AbortedTransaction {
        producer_id: aborted.producer_id,
        first_offset: aborted.first_offset,
    });
    Fetched {
        batches: SourceBatches::new(parts.concat().into(), aborted.collect()),
        start: fetched.log_start_offset,
        stable: fetched.last_stable_offset,
        leader_epoch: fetched.leader_epoch,
    }
}

impl Source for KafkaSource {
    fn kind(&self) -> SourceKind {
        SourceKind::Kafka
    }

    fn side(&self) -> Side {
        SIDE
    }

    fn cluster_id(&self) -> Reply<'_, String> {
        Box::pin(async move { Ok(self.client.metadata(Some(&[])).await.on(SIDE)?.cluster_id) })
    }

    fn topic_names(&self) -> Reply<'_, BTreeMap<String, bool>> {
        Box::pin(async move {
            let topics = self.client.metadata(None).await.on(SIDE)?.topics.into_iter();
            Ok(topics
                .map(|(name, topic)| (name.to_string(), topic.is_ok_and(|topic| topic.is_internal)))
                .collect())
        })
    }

    fn describe<'a>(&'a self, names: &'a [String]) -> Replies<'a, Option<Topic>> {
        Box::pin(async move {
            let names: Vec<&str> = names.iter().map(String::as_str).collect();
            let metadata = match self.client.metadata(Some(names.as_slice())).await.on(SIDE) {
                Ok(metadata) => metadata,
                Err(error) => return vec![Err(error); names.len()],
            };
            let configs = self.client.topic_configs(&names).await;
            names
                .iter()
                .zip(configs)
                .map(|(name, configs)| topic_of(name, &metadata, configs).on(SIDE))
                .collect()
        })
    }

    fn offsets<'a>(&'a self, topic: &'a str, partitions: Vec<u32>, bound: Bound) -> Reply<'a, Vec<i64>> {
        Box::pin(async move {
            let at = match bound {
                Bound::Start => OffsetAt::Start,
                Bound::Stable => OffsetAt::LastStable,
                Bound::End => OffsetAt::HighWatermark,
            };
            let partitions: Vec<_> =
                partitions.into_iter().map(|number| TopicPartition::new(topic, number)).collect();
            self.client
                .list_offsets(&partitions, at)
                .await
                .into_iter()
                .map(|offset| offset.on(SIDE))
                .collect()
        })
    }

    fn leader_epoch<'a>(&'a self, topic: &'a str, partition: u32) -> Reply<'a, i32> {
        Box::pin(async move {
            let leaders = self.client.leaders(&[TopicPartition::new(topic, partition)]).await;
            Ok(only(leaders, SIDE)?.on(SIDE)?.epoch)
        })
    }

    fn epoch_end<'a>(&'a self, topic: &'a str, partition: u32, epoch: i32) -> Reply<'a, Option<EpochEnd>> {
        Box::pin(async move {
            let ends = self.client.epoch_ends(&[(TopicPartition::new(topic, partition), epoch)]).await;
            let found = only(ends, SIDE)?.on(SIDE)?;
            Ok((found.end_offset >= 0).then_some(EpochEnd { epoch: found.epoch, end: found.end_offset }))
        })
    }

    fn fetch<'a>(
        &'a self,
        wanted: &'a [Wanted<'a>],
        bytes_max: usize,
        wait: Duration,
    ) -> Replies<'a, Option<Fetched>> {
        Box::pin(async move {
            let position = |wanted: &Wanted<'_>| Position {
                partition: TopicPartition::new(wanted.topic.name.as_str(), wanted.partition),
                topic_id: Uuid::try_parse(&wanted.topic.id).ok(),
                offset: wanted.offset,
            };
            let positions: Vec<Position> = wanted.iter().map(position).collect();
            let share = u32::try_from(bytes_max / wanted.len().max(1)).unwrap_or(u32::MAX);
            let bytes_max = u32::try_from(bytes_max).unwrap_or(u32::MAX);
            let options = FetchOptions {
                isolation: Isolation::ReadCommitted,
                wait_max: wait,
                bytes_max,
                partition_bytes_max: share.max(PARTITION_BYTES_MIN).min(bytes_max),
            };
            let results = self.client.fetch(&positions, &options).await;
            results
                .into_iter()
                .map(|result| match result {
                    Err(error) if error.code() == Some(ErrorCode::THROTTLING_QUOTA_EXCEEDED) => Ok(None),
                    result => result.map(|fetched| Some(fetched_of(fetched))).on(SIDE),
                })
                .collect()
        })
    }

    fn groups(&self) -> Reply<'_, Vec<String>> {
        Box::pin(async move {
            Ok(self.client.list_groups().await.on(SIDE)?.into_iter().map(|group| group.id).collect())
        })
    }

    fn group_offsets<'a>(&'a self, group: &'a str, is_final: bool) -> Reply<'a, Vec<Committed>> {
        Box::pin(async move {
            let offsets = self.client.group_offsets(group, is_final).await.on(SIDE)?;
            let committed = offsets.into_iter().map(|at| Committed {
                topic: at.partition.topic.to_string(),
                partition: at.partition.partition,
                offset: at.offset,
                metadata: at.metadata,
                committed_ms: None,
            });
            Ok(committed.collect())
        })
    }

    fn check_commit<'a>(&'a self, group: &'a str, topic: &'a str) -> Reply<'a, ()> {
        Box::pin(async move { self.client.check_commit(group, topic).await.on(SIDE) })
    }

    fn members<'a>(&'a self, group: &'a str) -> Reply<'a, Members> {
        Box::pin(async move {
            let mut members = Members::default();
            let Some(group) = self.client.describe_group(group).await.on(SIDE)? else { return Ok(members) };
            members.has_unknown = group.has_members() && group.members.is_empty();
            for member in group.members {
                members.has_unknown |= member.topics.is_none();
                members.topics.extend(member.topics.unwrap_or_default());
            }
            Ok(members)
        })
    }

    fn acls(&self) -> Reply<'_, Acls> {
        Box::pin(async move {
            match self.client.acls().await.on(SIDE)? {
                Some(listing) => Ok(Acls { acls: listing.acls, unknown: listing.unknown, is_enforced: true }),
                None => Err(LinkError::blocked("the source has no authorizer", "omit --acls")),
            }
        })
    }

    fn check_acl_change<'a>(&'a self, _acl: &'a Acl) -> Reply<'a, ()> {
        Box::pin(async move {
            match self.client.may_use_cluster(Operation::Alter).await.on(SIDE)? {
                Some(true) => Ok(()),
                Some(false) => Err(LinkError::rejected(SIDE, "the user needs Alter on the cluster")),
                // A change waits for the brokers by listing their ACLs, which the user may not be allowed either.
                None => self.client.acls().await.on(SIDE).map(drop),
            }
        })
    }

    fn add_acls<'a>(&'a self, acls: &'a [Acl]) -> Reply<'a, ()> {
        Box::pin(async move {
            self.client.create_acls(acls).await.on(SIDE)?;
            self.wait_for_acls(acls, true).await
        })
    }

    fn remove_acls<'a>(&'a self, acls: &'a [Acl]) -> Reply<'a, ()> {
        Box::pin(async move {
            self.client.delete_acls(acls).await.on(SIDE)?;
            self.wait_for_acls(acls, false).await
        })
    }
}
