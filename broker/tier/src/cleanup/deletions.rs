//! Deletes garbage after a delay, during which readers and the metadata's backup move to a newer manifest. The queue is
//! only in memory: the sweep finds what a restart loses.
//!
//! A manifest is deleted before the objects that it lists. A restore would take a manifest without its objects for
//! corruption.

use crate::{
    context::Context,
    error::TierError,
    format::{Kind, ObjectName},
};
use cairn_base::{clock::Monotonic, ids::ClusterId};
use cairn_metadata::ClusterState;
use futures_util::future::join_all;
use parking_lot::Mutex;
use std::{collections::VecDeque, sync::Arc};

/// Objects beyond this number are left to the sweep.
const QUEUED_MAX: usize = 200_000;
/// Deletions in flight at once.
pub(super) const PARALLEL: usize = 16;

pub(crate) struct Deletions {
    context: Arc<Context>,
    /// Objects with the time at which each is due.
    queue: Mutex<VecDeque<(Monotonic, ObjectName)>>,
}

impl Deletions {
    pub(crate) fn new(context: Arc<Context>) -> Self {
        Self { context, queue: Mutex::default() }
    }

    pub(crate) fn schedule(&self, mut garbage: Vec<ObjectName>) {
        if garbage.is_empty() {
            return;
        }
        garbage.sort_by_key(|name| name.kind != Kind::Manifest);
        let due = Monotonic(self.context.clock.now().0 + self.context.options.deletion_delay);
        let mut queue = self.queue.lock();
        let room = QUEUED_MAX.saturating_sub(queue.len());
        queue.extend(garbage.into_iter().take(room).map(|name| (due, name)));
    }

    #[cfg(feature = "planted-bugs")]
    pub(crate) fn schedule_at_once(&self, names: &[ObjectName]) {
        for name in names {
            self.queue.lock().push_front((Monotonic::default(), *name));
        }
    }

    pub(super) async fn run(&self) {
        let context = &*self.context;
        loop {
            let due = if context.is_store_usable() { self.take_due() } else { Vec::new() };
            if due.is_empty() {
                context.host.sleep(context.options.poll_interval).await;
            } else if let Err(error) = delete(context, &due).await {
                tracing::debug!("cannot delete unused objects: {error}");
                self.postpone(due);
                context.host.sleep(context.options.retry_max).await;
            }
        }
    }

    /// Moves everything of the failed objects' partitions to the back, so that other partitions can continue.
    fn postpone(&self, mut failed: Vec<ObjectName>) {
        let partitions: Vec<_> = failed.iter().map(|name| name.partition).collect();
        self.queue.lock().retain(|(_, name)| {
            let is_affected = partitions.contains(&name.partition);
            failed.extend(is_affected.then_some(*name));
            !is_affected
        });
        // Each sweep adds the objects that are still there.
        failed.sort_unstable();
        failed.dedup();
        self.schedule(failed);
    }

    fn take_due(&self) -> Vec<ObjectName> {
        let now = self.context.clock.now();
        let mut queue = self.queue.lock();
        let count = queue.iter().take(PARALLEL).take_while(|(due, _)| *due <= now).count();
        queue.drain(..count).map(|(_, name)| name).collect()
    }
}

/// Deletes those of the objects that this cluster owns.
pub(super) async fn delete(context: &Context, garbage: &[ObjectName]) -> Result<(), TierError> {
    let (manifests, others): (Vec<ObjectName>, _) =
        garbage.iter().partition(|name| name.kind == Kind::Manifest);
    delete_at_once(context, &manifests).await?;
    delete_at_once(context, &others).await
}

async fn delete_at_once(context: &Context, garbage: &[ObjectName]) -> Result<(), TierError> {
    let image = context.host.image();
    let mut requests = Vec::new();
    for object in garbage {
        if image.may_delete_objects_of(object.id.cluster) {
            let name = object.to_string();
            // A deleted object no longer counts as corrupt.
            requests.push(async move {
                context.store.delete(&name).await.map(|()| context.health.record_intact(&name))
            });
        }
    }
    if !requests.is_empty() {
        context.gate.admit_deletion().await?;
    }
    Ok(join_all(requests).await.into_iter().collect::<Result<(), _>>()?)
}

/// Returns the clusters whose objects this one may delete: itself, and the sources that it has adopted.
pub(super) fn owned_clusters(image: &ClusterState) -> Vec<ClusterId> {
    let clusters = image.cluster.iter().chain(&image.tiering.adopted).copied();
    clusters.filter(|cluster| image.may_delete_objects_of(*cluster)).collect()
}

/// Lists the objects below `prefix`, manifests first, without those whose names no broker writes.
pub(super) async fn list(context: &Context, prefix: &str) -> Result<Vec<ObjectName>, TierError> {
    let listed = context.store.list(prefix).await?;
    let mut names: Vec<_> = listed.iter().filter_map(|object| ObjectName::parse(&object.name)).collect();
    names.sort_unstable_by_key(|name| (name.kind != Kind::Manifest, *name));
    Ok(names)
}
