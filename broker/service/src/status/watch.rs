//! Metadata updates for client routing: first the full state of the watched topics, then each change. Updates come from
//! applied images, so no client is routed to this broker before it is ready. A slow client skips to the newest image
//! and never misses the latest state.

use crate::{Access, AdmissionError, Context, Principal, Security, Status};
use cairn_access::Operation;
use cairn_base::ids::{BrokerId, MetadataIndex};
use cairn_metadata::{BrokerRecord, ClusterState, SecurityState, Topic};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};
use tokio::sync::watch;

/// One metadata update.
#[derive(Clone, Debug)]
pub struct MetadataUpdate {
    /// The image that the update is based on.
    pub image: Arc<ClusterState>,
    /// Brokers that are new or have changed.
    pub brokers: Vec<(BrokerId, BrokerRecord)>,
    /// Topics that are new or have changed, by name.
    pub topics: Vec<Arc<Topic>>,
    /// Topics that were requested or reported earlier, and do not currently exist.
    pub missing: Vec<String>,
    /// The requested topics in `missing` that the client may not describe, each with the reason.
    pub denied: BTreeMap<String, String>,
}

/// One client's watch.
pub struct WatchSession {
    images: watch::Receiver<Arc<ClusterState>>,
    /// `None`: all topics.
    names: Option<BTreeSet<String>>,
    /// The last image, and the ACLs that filtered it.
    seen: Option<(Arc<ClusterState>, Arc<SecurityState>)>,
    /// The oldest image that may be reported.
    index_min: MetadataIndex,
    security: Security,
    principal: Principal,
}

impl Status {
    /// Starts watching the named topics, or all topics if `names` is empty. The first update is sent once this broker
    /// has applied the metadata index that the client has `seen`.
    ///
    /// # Errors
    /// Too many names, or the broker is shutting down.
    pub fn watch(
        &self,
        context: &Context,
        names: Vec<String>,
        seen: MetadataIndex,
    ) -> Result<WatchSession, AdmissionError> {
        self.base.admission.admit(context, Access::Authenticated)?;
        let given = names.len();
        let max = self.base.limits().watch_topics_max;
        if given > max {
            return Err(AdmissionError::LimitExceeded {
                subject: "topic names",
                actual: given,
                max,
                limit: "watch-topics-max",
            });
        }
        let names = (!names.is_empty()).then(|| names.into_iter().collect());
        let security = self.base.security().clone();
        let principal = context.principal.clone();
        Ok(WatchSession {
            images: self.base.images.clone(),
            names,
            seen: None,
            index_min: seen,
            security,
            principal,
        })
    }
}

impl WatchSession {
    /// Waits for the next update. Returns `None` when the broker stops. Cancel-safe.
    pub async fn next(&mut self) -> Option<MetadataUpdate> {
        loop {
            match self.seen {
                Some(_) => self.images.changed().await.ok()?,
                None => {
                    let index_min = self.index_min;
                    drop(self.images.wait_for(|image| image.index >= index_min).await.ok()?);
                }
            }
            let image = self.images.borrow_and_update().clone();
            // Permissions come from the newest image, which may be ahead of the applied one.
            let acls = self.security.state();
            let before = self.seen.replace((image.clone(), acls.clone()));
            let update = self.update(before.as_ref().map(|(image, acls)| (&**image, acls)), image, &acls);
            if before.is_none()
                || !(update.brokers.is_empty() && update.topics.is_empty() && update.missing.is_empty())
            {
                return Some(update);
            }
        }
    }

    /// Computes the update from `before` to `image`, with the topics that the client may describe.
    fn update(
        &self,
        before: Option<(&ClusterState, &Arc<SecurityState>)>,
        image: Arc<ClusterState>,
        acls: &Arc<SecurityState>,
    ) -> MetadataUpdate {
        let (before, earlier_acls) = before.unzip();
        let permissions = |acls| self.security.permissions_in(Arc::clone(acls), &self.principal);
        let now = permissions(acls);
        let earlier = earlier_acls.map(permissions);
        let was_visible = |name: &str| {
            earlier.as_ref().is_some_and(|earlier| earlier.allows(Access::topic(Operation::Describe, name)))
        };
        let is_visible = |name: &str| now.allows(Access::topic(Operation::Describe, name));
        // Changed ACLs may hide or reveal any topic.
        let has_same_acls = earlier_acls.is_some_and(|earlier| {
            earlier.acl_mode == acls.acl_mode && Arc::ptr_eq(&earlier.acls, &acls.acls)
        });
        let mut update =
            diff_images(before.filter(|_| has_same_acls), Arc::clone(&image), self.names.as_ref());
        if self.names.is_some() {
            for name in update.topics.iter().map(|topic| &topic.name).chain(&update.missing) {
                if let Err(denial) = now.check(Access::topic(Operation::Describe, name)) {
                    update.denied.insert(name.clone(), denial.to_string());
                }
            }
            let hidden = update.topics.iter().filter(|topic| update.denied.contains_key(&topic.name));
            update.missing.extend(hidden.map(|topic| topic.name.clone()));
            // The order must not reveal which of the denied topics exist.
            update.missing.sort_unstable();
        } else {
            if let Some(before) = before.filter(|_| !has_same_acls) {
                let is_gone = |name: &&String| !image.names.contains_key(*name) || !is_visible(name);
                update.missing = before.names.keys().filter(is_gone).cloned().collect();
            }
            update.missing.retain(|name| was_visible(name));
        }
        update.topics.retain(|topic| is_visible(&topic.name));
        update
    }
}

/// Computes the update from `before` to `image`.
fn diff_images(
    before: Option<&ClusterState>,
    image: Arc<ClusterState>,
    names: Option<&BTreeSet<String>>,
) -> MetadataUpdate {
    let empty = ClusterState::new();
    let old = before.unwrap_or(&empty);
    let brokers = changed_brokers(old, &image);
    let (topics, missing) = match names {
        Some(names) => changed_named_topics(before, &image, names),
        None => changed_topics(old, &image),
    };
    MetadataUpdate { image, brokers, topics, missing, denied: BTreeMap::new() }
}

fn changed_brokers(old: &ClusterState, image: &ClusterState) -> Vec<(BrokerId, BrokerRecord)> {
    let changed = image.brokers.iter().filter(|(id, record)| old.brokers.get(*id) != Some(*record));
    changed.map(|(id, record)| (*id, record.clone())).collect()
}

fn changed_named_topics(
    before: Option<&ClusterState>,
    image: &ClusterState,
    names: &BTreeSet<String>,
) -> (Vec<Arc<Topic>>, Vec<String>) {
    let mut topics = Vec::new();
    let mut missing = Vec::new();
    for name in names {
        let old = before.and_then(|before| before.topic_by_name(name));
        match (old, image.topic_by_name(name)) {
            (Some(old), Some(new)) if Arc::ptr_eq(old, new) => {}
            (_, Some(new)) => topics.push(new.clone()),
            (None, None) if before.is_some() => {}
            (_, None) => missing.push(name.clone()),
        }
    }
    (topics, missing)
}

/// Images share their unchanged parts, so this visits only the differences.
fn changed_topics(old: &ClusterState, image: &ClusterState) -> (Vec<Arc<Topic>>, Vec<String>) {
    use imbl::ordmap::DiffItem;
    let mut topics = Vec::new();
    let mut missing = Vec::new();
    for change in old.topics.diff(&image.topics) {
        match change {
            DiffItem::Add(_, topic) | DiffItem::Update { new: (_, topic), .. } => topics.push(topic.clone()),
            DiffItem::Remove(_, topic) if !image.names.contains_key(&topic.name) => {
                missing.push(topic.name.clone());
            }
            // The topic was recreated under the same name, and the arm above reports the new one.
            DiffItem::Remove(..) => {}
        }
    }
    topics.sort_by(|left, right| left.name.cmp(&right.name));
    (topics, missing)
}
