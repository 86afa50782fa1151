//! The empty partitions of a wide session, which its fetches skip until their queues signal a change.

use super::subscription::{Status, Subscription, UNKNOWN_END};
use crate::{Queues, partitions::fetch::ready_queue::ReadyQueue};
use cairn_base::ids::TopicPartition;
use std::{collections::BTreeMap, sync::Arc};
use tokio::sync::watch;

/// A session keeps this many partitions active even if they are empty. A record in a dormant partition costs more: it wakes
/// every such session, and its delivery needs a proof of leadership.
const ACTIVE_MIN: usize = if cfg!(test) { 1 } else { 12 };

/// Subscriptions by their partitions.
pub(super) type Subscriptions = BTreeMap<TopicPartition, Subscription>;

/// A session's dormant subscriptions.
pub(super) struct Dormant {
    pub(super) subscriptions: Subscriptions,
    pub(super) woken: Arc<ReadyQueue<TopicPartition>>,
    access_changes: watch::Receiver<()>,
}

impl Dormant {
    pub(super) fn new(queues: &Queues) -> Self {
        Self {
            subscriptions: BTreeMap::new(),
            woken: Arc::default(),
            access_changes: queues.base.security().changes(),
        }
    }

    /// Takes a subscription from `active` if it is empty and enough others remain.
    pub(super) fn take_if_empty(
        &mut self,
        queues: &Queues,
        active: &mut Subscriptions,
        partition: TopicPartition,
    ) {
        if active.len() <= ACTIVE_MIN {
            return;
        }
        let Some(subscription) = active.get_mut(&partition) else { return };
        // Registering comes first, so that a change is either seen by the check or wakes the session.
        subscription.queue.records.add_dormant(&self.woken, partition);
        if subscription.status(queues) == Status::Empty && !subscription.holds_exclusive() {
            subscription.log_end = UNKNOWN_END;
            self.subscriptions.extend(active.remove_entry(&partition));
        }
    }

    /// Moves the woken subscriptions to `active`, or all of them after a change of users or ACLs.
    pub(super) fn return_woken(&mut self, active: &mut Subscriptions) {
        if self.access_changes.borrow_and_update().has_changed() {
            active.append(&mut self.subscriptions);
        }
        while let Some(partition) = self.woken.pop() {
            active.extend(self.subscriptions.remove_entry(&partition));
        }
    }
}
