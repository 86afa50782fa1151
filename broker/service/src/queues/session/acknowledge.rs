//! A session's acknowledgements: applies them to the queue, and starts their write.

use super::QueueSession;
use crate::{
    Access, Context,
    queues::{dormant::Dormant, durable::Durable, error::QueueError, observation::QueueEvent},
};
use cairn_access::Operation;
use cairn_base::ids::{Offset, TopicPartition};
use cairn_coordinator::share::delivery::{Ack, AckKind};
use std::{collections::BTreeMap, ops::Bound, sync::Arc};

impl QueueSession {
    /// Returns a session without partitions that acknowledges this one's locks, also while this one fetches. Dropping it
    /// releases nothing.
    #[must_use]
    pub fn acknowledger(&self) -> Self {
        Self {
            queues: self.queues.clone(),
            group: Arc::clone(&self.group),
            owner: self.owner,
            subscriptions: BTreeMap::new(),
            dormant: Dormant::new(&self.queues),
            charge: self.queues.base.admission.budgets().sessions.charge(0),
            removed: BTreeMap::new(),
            cursor: Bound::Unbounded,
            pending: Vec::new(),
        }
    }

    /// Applies all the acknowledgements or none, and starts their write. With `lock_set`, they apply only to locks that were
    /// delivered with it.
    ///
    /// # Errors
    /// See [`QueueError`]. Nothing was changed.
    pub fn acknowledge(
        &self,
        context: &Context,
        partition: TopicPartition,
        lock_set: Option<u64>,
        acks: &[Ack],
    ) -> Result<Durable, QueueError> {
        self.queues.base.admission.admit(context, Access::group(Operation::Read, &self.group))?;
        self.queues.base.authorize_topic(context, Operation::Read, partition.topic)?;
        self.apply(partition, lock_set, acks)
    }

    pub(super) fn apply(
        &self,
        partition: TopicPartition,
        lock_set: Option<u64>,
        acks: &[Ack],
    ) -> Result<Durable, QueueError> {
        let queues = &self.queues;
        let applied = queues.table.get(&self.group, partition).and_then(|queue| {
            let mut state = queue.state.lock();
            queue.refresh(queues, &mut state);
            let open = state.open().filter(|open| lock_set.is_none_or(|sent| sent == open.lock_set))?;
            let epoch = open.delivery.leader_epoch();
            queue.change(&mut state, |open| {
                let now = queues.queue_time();
                let result = open.delivery.acknowledge(self.owner, acks, now);
                let event = || QueueEvent::Acknowledged(self.owner, acks.to_vec(), result.err());
                queues.observe(&queue, open, now, event);
                (result, open.durable.subscribe(), epoch)
            })
        });
        let Some((sequence, durable, epoch)) = applied else {
            queues.leadership(partition, None)?;
            return Err(QueueError::NotLocked(acks.first().map_or(Offset::ZERO, |ack| ack.first)));
        };
        // A renewal is not written, so only a proof shows that the locks still count.
        let sequence = sequence?;
        let has_renewal = acks.iter().any(|ack| ack.kind == AckKind::Renew);
        Ok(Durable {
            sequence,
            durable,
            proof: (has_renewal && sequence == 0).then(|| queues.start_proof(partition, epoch)),
        })
    }
}
