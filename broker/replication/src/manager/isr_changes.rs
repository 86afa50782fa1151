//! The interface for proposing leaders' ISR changes, and the periodic replication tick.

use crate::{Replicas, partition::Effects, stream::IsrChange};
use cairn_metadata::Committed;
use cairn_metadata::ProposeError;
use tokio::sync::watch;

impl Replicas {
    /// Returns the ISR changes to propose now. Each is returned once, until it gets a response or times out. A change
    /// is repeated unchanged if it is unknown whether the earlier attempt arrived.
    pub fn isr_changes(&self) -> Vec<IsrChange> {
        let links = &self.inner.links;
        let now = links.clock.now();
        links.changing().iter().filter_map(|partition| partition.isr_change(now)).collect()
    }

    /// A counter that increases when [`Replicas::isr_changes`] may have a change to return.
    pub fn isr_news(&self) -> watch::Receiver<u64> {
        self.inner.links.changes.subscribe()
    }

    /// Delivers the outcome of a proposal.
    pub fn isr_answered(&self, change: &IsrChange, answer: Result<Committed, ProposeError>) {
        if let Some(partition) = self.inner.table.get(change.partition) {
            let mut effects = Effects::default();
            partition.on_isr_answer(change, &answer, &mut effects);
            effects.run();
        }
    }

    /// Runs time-driven work: detects lagging followers, pushes offset updates that no records carried, and retries
    /// rejected partitions. Call it about every 50 ms. It costs nothing while no follower lags.
    pub fn tick(&self) {
        let links = &self.inner.links;
        let now = links.clock.now();
        let mut effects = Effects::default();
        for partition in links.take_watched().values() {
            partition.on_tick(now, &mut effects);
        }
        links.feeds().iter().for_each(|feed| feed.on_tick(now));
        for following in links.followings() {
            if following.on_tick() {
                following.wake();
            }
            for partition in following.take_retries(now) {
                partition.retry(&mut effects);
            }
        }
        effects.run();
        links.remind_of_changes();
    }
}
