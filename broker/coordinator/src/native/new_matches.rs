//! Assigns a new topic to all subscribers of patterns together. Each member matches the topic at its own next heartbeat, with its
//! own permissions. Without a delay, the first member would get all partitions, and lose some to each later one.

use super::{Cluster, NativeGroup, NativeMember, Protocol, member::after};
use cairn_base::clock::Monotonic;
use std::{collections::BTreeSet, time::Duration};

/// A topic waits this much longer than the heartbeat interval. A member that has not matched it by then may never do so.
const HEARTBEAT_GRACE: Duration = Duration::from_secs(2);

impl NativeGroup {
    /// Defers the topics that member `id`'s unchanged pattern matches only in its `next` state, and that are new to the group.
    pub(super) fn defer_new_matches(
        &mut self,
        id: &str,
        next: &Protocol,
        cluster: &Cluster<'_>,
        now: Monotonic,
    ) {
        let current = self.members.get(id).and_then(NativeMember::consumer);
        let (Some(current), Protocol::Consumer(next)) = (current, next) else { return };
        if current.pattern != next.pattern {
            return;
        }
        let known: BTreeSet<&String> = self.names.values().collect();
        let deadline = after(now, cluster.heartbeat_interval + HEARTBEAT_GRACE);
        for topic in next.matched.difference(&current.matched).filter(|topic| !known.contains(topic)) {
            self.deferred_topics.entry(topic.clone()).or_insert(deadline);
        }
    }

    /// Releases the topics that every present member with a pattern has matched, or whose deadline has passed. Returns whether
    /// there were any.
    pub(super) fn release_deferred_topics(&mut self, now: Monotonic) -> bool {
        let before = self.deferred_topics.len();
        self.deferred_topics.retain(|topic, deadline| {
            let mut states = self.members.values().filter_map(NativeMember::consumer);
            now < *deadline
                && states
                    .any(|state| state.pattern.is_some() && !state.is_away && !state.matched.contains(topic))
        });
        self.deferred_topics.len() < before
    }
}
