//! A Cairn cluster as a [`Source`].

use super::{Acls, Bound, EpochEnd, Fetched, Members, Replies, Reply, Source, Topic, Wanted};
use crate::{
    error::{LinkError, OnSide as _, only},
    settings::is_copied,
};
use cairn_client::{
    Acl, AclFilter, AclMode, AdminError, Change, Client, ConfigSource, GroupDescription, GroupError,
    OffsetAt, PartitionOffset, TopicDescription,
    link::{Fetch, Partition},
};
use cairn_link_state::{Committed, SourceKind};
use cairn_mirror::Side;
use futures_util::future::LocalBoxFuture;
use std::{collections::BTreeMap, time::Duration};

pub(crate) struct CairnSource {
    pub(crate) client: Client,
    pub(crate) side: Side,
    /// Known only for a source to which the client logs in with a password.
    pub(crate) username: Option<String>,
}

pub(crate) fn topic_of(described: &TopicDescription) -> Topic {
    let configs = described.configs.iter();
    let copied = configs.filter(|entry| is_copied(&entry.name, entry.source == ConfigSource::Default));
    Topic {
        name: described.summary.name.clone(),
        id: described.summary.topic_id.clone(),
        leaders: described.partitions.iter().map(|partition| partition.leader.map(i64::from)).collect(),
        settings: copied.map(|entry| (entry.name.clone(), entry.value.clone())).collect(),
    }
}

impl CairnSource {
    pub(crate) fn principal(&self) -> Option<String> {
        self.username.as_ref().map(|name| format!("User:{name}"))
    }

    /// Returns `None` if the topic does not exist.
    pub(crate) async fn description(&self, name: &str) -> Result<Option<TopicDescription>, LinkError> {
        self.unless_missing(Box::pin(self.client.admin().describe_topic(name)).await)
    }

    fn unless_missing(
        &self,
        result: Result<TopicDescription, AdminError>,
    ) -> Result<Option<TopicDescription>, LinkError> {
        match result {
            Err(AdminError::UnknownTopic { .. }) => Ok(None),
            described => described.map(Some).on(self.side),
        }
    }

    /// Sets offsets of a group that has no members.
    pub(crate) async fn commit(&self, group: &str, offsets: &[Committed]) -> Result<(), LinkError> {
        if offsets.is_empty() {
            return Ok(());
        }
        let commits =
            offsets.iter().map(|at| (at.topic.clone(), at.partition, at.offset, at.metadata.clone()));
        Box::pin(self.client.admin().set_group_offsets_with_metadata(group, commits)).await.on(self.side)
    }

    async fn look_up(&self, topic: &str, partition: u32, at: OffsetAt) -> Result<PartitionOffset, LinkError> {
        let found = self.client.admin().list_offsets(topic, &[partition], at).await.on(self.side)?;
        only(found, self.side)
    }

    async fn group(&self, group: &str) -> Result<Option<GroupDescription>, LinkError> {
        match self.client.admin().describe_group(group).await {
            // A queue has no offsets.
            Err(GroupError::Unknown { .. } | GroupError::OtherKind { .. }) => Ok(None),
            described => described.map(Some).on(self.side),
        }
    }
}

impl Source for CairnSource {
    fn kind(&self) -> SourceKind {
        SourceKind::Cairn
    }

    fn side(&self) -> Side {
        self.side
    }

    fn cluster_id(&self) -> Reply<'_, String> {
        Box::pin(async move {
            let id = self.client.admin().cluster_status().await.on(self.side)?.cluster_id;
            if id.is_empty() {
                return Err(LinkError::unavailable(self.side, "the cluster has not formed its quorum yet"));
            }
            Ok(id)
        })
    }

    fn topic_names(&self) -> Reply<'_, BTreeMap<String, bool>> {
        Box::pin(async move {
            let topics = self.client.admin().list_topics().await.on(self.side)?;
            Ok(topics.into_iter().map(|topic| (topic.name, topic.internal)).collect())
        })
    }

    fn describe<'a>(&'a self, names: &'a [String]) -> Replies<'a, Option<Topic>> {
        Box::pin(async move {
            let described = self.client.admin().describe_topics(names).await.into_iter();
            described.map(|result| Ok(self.unless_missing(result)?.as_ref().map(topic_of))).collect()
        })
    }

    fn load_routes<'a>(&'a self, names: &'a [String]) -> LocalBoxFuture<'a, ()> {
        Box::pin(async move { self.client.admin().load_routes(names).await })
    }

    fn sync_leaders<'a>(&'a self, topic: &'a str) -> Reply<'a, ()> {
        Box::pin(async move {
            let has_quorum = Box::pin(self.client.admin().sync_routes(topic)).await.on(self.side)?;
            if !has_quorum {
                return Err(LinkError::unavailable(
                    self.side,
                    format!("no quorum confirms the leaders of {topic}"),
                ));
            }
            Ok(())
        })
    }

    fn offsets<'a>(&'a self, topic: &'a str, partitions: Vec<u32>, bound: Bound) -> Reply<'a, Vec<i64>> {
        Box::pin(async move {
            let admin = self.client.admin();
            let found = match bound {
                Bound::Start => admin.list_offsets(topic, &partitions, OffsetAt::Earliest).await,
                Bound::Stable => admin.last_stable_offsets(topic, &partitions).await,
                Bound::End => admin.list_offsets(topic, &partitions, OffsetAt::Latest).await,
            };
            let offsets: Option<Vec<i64>> =
                found.on(self.side)?.into_iter().map(|found| found.offset).collect();
            offsets.ok_or_else(|| {
                LinkError::unavailable(self.side, format!("a leader of {topic} reported no offset"))
            })
        })
    }

    fn leader_epoch<'a>(&'a self, topic: &'a str, partition: u32) -> Reply<'a, i32> {
        Box::pin(async move {
            Ok(self.look_up(topic, partition, OffsetAt::Latest).await?.leader_epoch.unwrap_or(-1))
        })
    }

    fn epoch_end<'a>(&'a self, topic: &'a str, partition: u32, epoch: i32) -> Reply<'a, Option<EpochEnd>> {
        Box::pin(async move {
            let found = self.look_up(topic, partition, OffsetAt::EpochEnd(epoch)).await?;
            Ok(found.leader_epoch.zip(found.offset).map(|(epoch, end)| EpochEnd { epoch, end }))
        })
    }

    fn fetch<'a>(
        &'a self,
        wanted: &'a [Wanted<'a>],
        bytes_max: usize,
        wait: Duration,
    ) -> Replies<'a, Option<Fetched>> {
        Box::pin(async move {
            let fetch = |wanted: &Wanted<'_>| {
                Fetch::new(
                    Partition::new(&wanted.topic.name, &wanted.topic.id, wanted.partition),
                    wanted.offset,
                )
            };
            let fetches: Vec<Fetch> = wanted.iter().map(fetch).collect();
            let convert = |fetched: cairn_client::link::Fetched| Fetched {
                batches: fetched.source,
                start: fetched.log_start,
                stable: fetched.last_stable_offset,
                leader_epoch: fetched.leader_epoch,
            };
            let results = self.client.fetch_batches(&fetches, bytes_max, wait).await;
            results
                .into_iter()
                .map(|result| result.transpose().map(|fetched| fetched.map(convert)).on(self.side))
                .collect()
        })
    }

    fn groups(&self) -> Reply<'_, Vec<String>> {
        Box::pin(async move {
            let groups = self.client.admin().list_groups().await.on(self.side)?;
            Ok(groups.into_iter().map(|group| group.name).collect())
        })
    }

    fn group_offsets<'a>(&'a self, group: &'a str, _is_final: bool) -> Reply<'a, Vec<Committed>> {
        Box::pin(async move {
            let offsets = self.group(group).await?.map(|group| group.offsets).unwrap_or_default();
            let committed = offsets.into_iter().map(|at| Committed {
                topic: at.topic,
                partition: at.partition,
                offset: at.offset,
                metadata: at.metadata,
                committed_ms: u64::try_from(at.committed_ms).ok(),
            });
            Ok(committed.collect())
        })
    }

    fn check_commit<'a>(&'a self, group: &'a str, topic: &'a str) -> Reply<'a, ()> {
        Box::pin(async move {
            // The broker checks the permissions before it rejects this partition.
            let probe = [(topic.to_owned(), i32::MAX.cast_unsigned(), 0, String::new())];
            match Box::pin(self.client.admin().set_group_offsets_with_metadata(group, probe)).await {
                Err(GroupError::Rejected { code, .. }) if !crate::context::may_be_denial(code) => Ok(()),
                checked => checked.on(self.side),
            }
        })
    }

    fn members<'a>(&'a self, group: &'a str) -> Reply<'a, Members> {
        Box::pin(async move {
            let mut members = Members::default();
            for member in self.group(group).await?.map(|group| group.members).unwrap_or_default() {
                members.has_unknown |= member.topics.is_empty();
                members.topics.extend(member.topics);
                members.topics.extend(member.partitions.into_iter().map(|(topic, _)| topic));
            }
            Ok(members)
        })
    }

    fn acls(&self) -> Reply<'_, Acls> {
        Box::pin(async move {
            let list = self.client.admin().list_acls(AclFilter::default()).await.on(self.side)?;
            let is_enforced = list.mode == AclMode::Enforce;
            Ok(Acls { acls: list.acls.into_iter().collect(), unknown: Vec::new(), is_enforced })
        })
    }

    fn check_acl_change<'a>(&'a self, acl: &'a Acl) -> Reply<'a, ()> {
        Box::pin(async move {
            let changes = [Change::CreateAcls(vec![acl.clone()])];
            let validation = Box::pin(self.client.admin().validate_changes(&changes)).await.on(self.side)?;
            match validation.rejected.into_values().next() {
                Some(reason) => Err(LinkError::rejected(self.side, reason)),
                None => Ok(()),
            }
        })
    }

    fn add_acls<'a>(&'a self, acls: &'a [Acl]) -> Reply<'a, ()> {
        Box::pin(async move { self.client.admin().create_acls(acls).await.on(self.side) })
    }

    fn remove_acls<'a>(&'a self, acls: &'a [Acl]) -> Reply<'a, ()> {
        Box::pin(async move {
            // A batch has no order, so allowances and denials stay in separate ones.
            for acls in acls.chunk_by(|first, second| first.permission == second.permission) {
                let changes = Vec::from_iter(acls.iter().cloned().map(Change::DeleteAcl));
                for result in self.client.admin().make_changes(&changes).await {
                    result.on(self.side)?;
                }
            }
            Ok(())
        })
    }
}
