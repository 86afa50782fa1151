//! The interface for proposing leaders' ISR changes, and the periodic replication tick.

use crate::{
    Replicas,
    partition::Effects,
    protocol::{links::keepalive_interval, messages::IsrChange},
    stream::attention::Reason,
};
use cairn_metadata::{Committed, ProposeError};
use tokio::sync::watch;

impl Replicas {
    /// Returns the ISR changes to propose now. The caller must pass each to [`Replicas::on_isr_response`], and only a result
    /// that leaves the outcome unknown makes the leader repeat it.
    pub fn isr_changes(&self) -> Vec<IsrChange> {
        let shared = &self.inner.shared;
        let now = shared.clock.now();
        let Some(broker_epoch) = shared.registered_epoch(shared.broker) else { return Vec::new() };
        let partitions = self.inner.table.take_queued(Reason::IsrChange);
        partitions.iter().filter_map(|partition| partition.isr_change(broker_epoch, now)).collect()
    }

    /// A counter that increases when [`Replicas::isr_changes`] may have a change to return.
    pub fn isr_events(&self) -> watch::Receiver<u64> {
        self.inner.shared.attention.isr_events.subscribe()
    }

    /// Delivers the outcome of a proposal.
    pub fn on_isr_response(&self, change: &IsrChange, result: Result<Committed, ProposeError>) {
        if let Some(partition) = self.inner.table.get(change.partition) {
            let mut effects = Effects::default();
            partition.on_isr_response(change, &result, &mut effects);
            effects.run();
        }
    }

    /// Runs time-driven work: detects lagging followers, pushes offset updates that no records carried, and retries
    /// rejected partitions. Call it about every 50 ms. It visits no partition while no follower lags.
    pub fn tick(&self) {
        let shared = &self.inner.shared;
        let now = shared.clock.now();
        self.check_links(now);
        let keepalive = keepalive_interval(shared.links.read().timeout);
        let mut effects = Effects::default();
        for partition in self.inner.table.take_queued(Reason::Tick) {
            partition.on_tick(now, &mut effects);
        }
        shared.senders().iter().for_each(|sender| sender.on_tick(now));
        for receiver in shared.receivers() {
            if receiver.on_tick(now, keepalive) {
                receiver.wake();
            }
            for partition in receiver.take_retries(now) {
                partition.retry(&mut effects);
            }
        }
        effects.run();
        // A change that had to wait may now be due.
        if shared.attention.has_any(Reason::IsrChange) {
            shared.attention.wake(Reason::IsrChange);
        }
    }
}
