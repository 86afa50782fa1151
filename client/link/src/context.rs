//! What all parts of a link share: the target, the state and the status.

use crate::{
    acls::plan::Planner,
    error::{LinkError, OnSide as _},
    phases,
    source::{Source, cairn::CairnSource},
    status::Status,
    store::Store,
};
use cairn_client::{
    AdminError, Client, ErrorCode, TopicDescription,
    link::{Link, LinkedTopic},
};
use cairn_link_state::{Binding, Change, Cutover, Definition, Entry, LINK_SCOPE, Phase, is_fence_acl};
use cairn_mirror::Side::Target;
use parking_lot::Mutex;
use regex_lite::Regex;
use std::{collections::BTreeMap, time::Duration};
use tokio::time::sleep;

const DELETION_POLL_INTERVAL: Duration = Duration::from_millis(100);
const DELETION_POLLS_MAX: usize = 50;
const UNUSED_TOPIC_ID: &str = "ffffffff-ffff-ffff-ffff-ffffffffffff";

/// Whether a check of a permission must count this error code as a failure. A broker of 0.3.0 denies with `INVALID_REQUEST`.
pub(crate) fn may_be_denial(code: ErrorCode) -> bool {
    matches!(code, ErrorCode::NotAuthorized | ErrorCode::InvalidRequest)
}

/// A topic's name and a partition number.
pub(crate) type PartitionKey = (String, u32);

pub(crate) struct Context {
    pub(crate) name: String,
    pub(crate) target: CairnSource,
    /// Creates, fills and promotes the copies.
    pub(crate) link: Link,
    pub(crate) store: Store,
    pub(crate) status: Status,
    /// The ends of the partitions that this process's copier has found to continue their source. Removing an entry makes the
    /// copier look the partition up again.
    pub(crate) positions: Mutex<BTreeMap<PartitionKey, i64>>,
    pub(crate) acls: Mutex<Planner>,
}

impl Context {
    pub(crate) fn new(name: &str, client: Client, status: Status) -> Self {
        Self::on(name, CairnSource { client, side: Target, username: None }, status)
    }

    /// Creates a link whose copies are on `target`.
    pub(crate) fn on(name: &str, target: CairnSource, status: Status) -> Self {
        Self {
            name: name.to_owned(),
            link: target.client.link(name),
            store: Store::new(name, target.client.clone(), target.side),
            target,
            status,
            positions: Mutex::default(),
            acls: Mutex::default(),
        }
    }

    /// Returns the target's id, usually without a request.
    pub(crate) async fn cluster_id(&self) -> Result<String, LinkError> {
        match self.target.client.admin().routed_cluster_id() {
            Some(id) => Ok(id),
            None => self.target.cluster_id().await,
        }
    }

    pub(crate) fn definition(&self) -> Result<Definition, LinkError> {
        let definition = self.store.with(|state| state.definition().cloned());
        definition.ok_or_else(|| LinkError::UnknownLink(self.name.clone()))
    }

    /// Returns the pattern of the groups whose offsets the link copies.
    pub(crate) fn group_pattern(&self) -> Result<Option<Regex>, LinkError> {
        let pattern = self.definition()?.groups.as_deref().map(Regex::new).transpose();
        pattern.map_err(|error| {
            LinkError::rejected(self.target.side, format!("the link's stored --groups is invalid: {error}"))
        })
    }

    /// Returns the pattern of the last `--exclude`, if the link exists and had one.
    pub(crate) fn excluded_pattern(&self) -> Result<Option<Regex>, LinkError> {
        let stored = self.store.with(|state| state.definition()?.exclude.clone());
        stored.as_deref().map(Regex::new).transpose().map_err(|error| {
            LinkError::rejected(self.target.side, format!("the link's stored --exclude is invalid: {error}"))
        })
    }

    /// Reads the state, and fails unless `source` is the link's source.
    pub(crate) async fn load(&self, source: &dyn Source) -> Result<(), LinkError> {
        self.store.refresh().await?;
        let Definition { source_kind, source_cluster, .. } = self.definition()?;
        let given = source.cluster_id().await?;
        if source_kind == source.kind() && source_cluster == given {
            return Ok(());
        }
        let reason = format!(
            "link '{}' copies from {source_kind} cluster {source_cluster}, but the source is {} cluster {given}",
            self.name,
            source.kind()
        );
        Err(LinkError::blocked(reason, "correct the source's options, or use another link for this source"))
    }

    /// Creates the link, or replaces its stored options.
    pub(crate) async fn define(&self, source: &dyn Source, definition: Definition) -> Result<(), LinkError> {
        match self.load(source).await {
            Err(LinkError::UnknownLink(_)) => self.store.create().await?,
            loaded => loaded?,
        }
        self.store.write(vec![Change::set(LINK_SCOPE, Entry::Link(definition))]).await
    }

    pub(crate) fn binding(&self, topic: &str) -> Option<Binding> {
        self.store.with(|state| state.binding(topic).cloned())
    }

    /// Returns the bindings of the topics that a command names, without repetitions.
    pub(crate) fn bindings(&self, topics: &[String]) -> Result<Vec<Binding>, LinkError> {
        let mut bindings = BTreeMap::new();
        for topic in topics {
            let unknown = || LinkError::UnknownTopic { topic: topic.clone(), place: "in this link" };
            bindings.insert(topic, self.binding(topic).ok_or_else(unknown)?);
        }
        Ok(bindings.into_values().collect())
    }

    /// Removes all that the link knows about a copy. Fails while its source may be fenced.
    pub(crate) async fn forget(&self, binding: &Binding) -> Result<(), LinkError> {
        let id = &binding.copy_id;
        self.store.with(|state| phases::require_unfenced(state, binding))?;
        let changes =
            self.store.with(|state| state.removals(id, |entry| !matches!(entry, Entry::Cutover(_))));
        self.store.write(changes).await?;
        // The binding goes last, so that a repetition finds the entries that are left. A promotion may have begun meanwhile.
        let update = self.store.update(|state| {
            phases::require_unfenced(state, binding)?;
            let mut changes = state.removals(id, |_| true);
            let current = state.binding(&binding.topic).filter(|current| current.copy_id == *id);
            changes.extend(current.map(|current| Change::remove(LINK_SCOPE, &Entry::Topic(current.clone()))));
            Ok(changes)
        });
        Box::pin(update).await
    }

    /// Deletes a topic of the target, and waits briefly until descriptions lack it.
    pub(crate) async fn delete_topic(&self, name: &str) -> Result<(), LinkError> {
        // The registry must release `_schemas` first.
        if let Some(topic) = self.target.description(name).await?.filter(|topic| topic.summary.internal) {
            Box::pin(self.link.link_topic(name, &topic.summary.topic_id)).await.on(self.target.side)?;
        }
        Box::pin(self.target.client.admin().delete_topic(name)).await.on(self.target.side)?;
        for _ in 0..DELETION_POLLS_MAX {
            if self.target.description(name).await?.is_none() {
                break;
            }
            sleep(DELETION_POLL_INTERVAL).await;
        }
        Ok(())
    }

    /// Fails if the user may not make a topic of the target read-only. Changes nothing.
    pub(crate) async fn check_linking(&self, name: &str) -> Result<(), LinkError> {
        // The broker checks the permissions before it rejects this id.
        match Box::pin(self.link.link_topic(name, UNUSED_TOPIC_ID)).await {
            Err(AdminError::UnknownTopic { .. }) => Ok(()),
            Err(AdminError::Rejected { code, .. }) if !may_be_denial(code) => Ok(()),
            checked => checked.map(drop).on(self.target.side),
        }
    }

    /// Returns a copy's cutover. Commands add and delete the ACLs of its fence with their own rights, so this omits any ACL
    /// that no fence of the topic can have.
    pub(crate) fn cutover(&self, binding: &Binding) -> Option<Cutover> {
        let mut cutover = self.store.with(|state| state.cutover(&binding.copy_id).cloned())?;
        cutover.fence.retain(|acl| is_fence_acl(acl, &binding.topic));
        Some(cutover)
    }

    /// Reads the state, and fails if another command has ended this phase.
    pub(crate) async fn require_phase(&self, binding: &Binding, phase: Phase) -> Result<(), LinkError> {
        self.store.refresh().await?;
        self.store.with(|state| phases::require(state, binding, phase))
    }

    /// Returns the target's topics that this link has or has promoted, by name.
    pub(crate) async fn linked_topics(&self) -> Result<BTreeMap<String, LinkedTopic>, LinkError> {
        let topics = Box::pin(self.target.client.admin().linked_topics()).await.on(self.target.side)?;
        let own = topics.into_iter().filter(|topic| topic.link == self.name);
        Ok(own.map(|topic| (topic.name.clone(), topic)).collect())
    }

    /// Describes the target's topic of this name. A broker that is out of date cannot make a bound copy look deleted.
    pub(crate) async fn describe_copy(&self, name: &str) -> Result<Option<TopicDescription>, LinkError> {
        let described = self.target.description(name).await?;
        let id = described.as_ref().map(|found| &found.summary.topic_id);
        if self.binding(name).is_some_and(|binding| id != Some(&binding.copy_id)) {
            let admin = self.target.client.admin();
            let has_quorum = Box::pin(admin.sync_routes(name)).await.on(self.target.side)?;
            if !has_quorum || admin.routed_topic_id(name).await.on(self.target.side)?.as_ref() != id {
                return Err(LinkError::unavailable(
                    self.target.side,
                    format!("the brokers do not agree on {name} yet"),
                ));
            }
        }
        Ok(described)
    }
}
