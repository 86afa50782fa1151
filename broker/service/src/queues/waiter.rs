//! Waits until one of a session's partitions is ready, within the time that one call has.

use super::{
    dormant::{Dormant, Subscriptions},
    error::QueueError,
};
use crate::{Access, Context, Queues};
use cairn_access::Operation;
use cairn_base::{clock::Monotonic, ids::TopicPartition};
use futures_util::{StreamExt as _, stream::FuturesUnordered};
use std::time::Duration;
use tokio::sync::watch;

/// The deadlines of one call.
pub(super) struct Waiter<'a> {
    queues: &'a Queues,
    access_changes: watch::Receiver<()>,
    began: Monotonic,
    wait: Duration,
    prepare_wait: Duration,
    /// Whether a shutdown or a change of users or ACLs has ended the wait.
    is_interrupted: bool,
}

impl<'a> Waiter<'a> {
    /// Admits a call that waits up to `wait` for records.
    pub(super) fn admit(
        queues: &'a Queues,
        context: &Context,
        group: &str,
        wait: Duration,
    ) -> Result<Self, QueueError> {
        let access_changes = queues.base.security().changes();
        let timeout = queues.base.admission.admit(context, Access::group(Operation::Read, group))?;
        let began = queues.base.clock.now();
        let prepare_wait = queues.options.prepare_wait.min(timeout - timeout / 10);
        Ok(Self { queues, access_changes, began, wait, prepare_wait, is_interrupted: false })
    }

    /// Returns a partition that is ready, or `None` if the call must end without one.
    pub(super) async fn next_ready(
        &mut self,
        subscriptions: &mut Subscriptions,
        dormant: &mut Dormant,
    ) -> Option<TopicPartition> {
        let queues = self.queues;
        for (limit, ends_if_empty) in [(self.wait, false), (self.prepare_wait, true)] {
            let ready = async {
                loop {
                    dormant.return_woken(subscriptions);
                    tokio::select! {
                        biased;
                        ready = first_ready(queues, subscriptions, ends_if_empty) => return ready,
                        () = dormant.woken.pushed() => {}
                    }
                }
            };
            if let Some(ready) = self.within(limit, ready).await {
                return ready;
            }
        }
        None
    }

    /// Returns the future's output, or `None` once the call has lasted for `limit` or was interrupted.
    pub(super) async fn within<T>(&mut self, limit: Duration, future: impl Future<Output = T>) -> Option<T> {
        let left = limit.saturating_sub(self.queues.base.clock.now().since(self.began));
        if left.is_zero() || self.is_interrupted {
            return None;
        }
        tokio::select! {
            biased;
            _ = self.access_changes.changed() => self.is_interrupted = true,
            output = future => return Some(output),
            () = self.queues.base.admission.draining().cancelled() => self.is_interrupted = true,
            () = self.queues.base.sleep(left) => {}
        }
        None
    }
}

/// Waits for a ready partition. With `ends_if_empty`, returns `None` once all are empty.
async fn first_ready(
    queues: &Queues,
    subscriptions: &mut Subscriptions,
    ends_if_empty: bool,
) -> Option<TopicPartition> {
    let mut waits = FuturesUnordered::new();
    for (&partition, subscription) in subscriptions.iter_mut() {
        waits.push(async move { subscription.wait(queues, ends_if_empty).await.then_some(partition) });
    }
    loop {
        match waits.next().await {
            Some(None) => {}
            None if !ends_if_empty => std::future::pending().await,
            ready => return ready.flatten(),
        }
    }
}
