//! Passes changes of the tiering state to the replicas. Such a change leaves the topics' records as they are.

use super::Reconciler;
use crate::partition::tier;
use cairn_metadata::{BrokerRecord, ClusterState};
use std::sync::{Arc, atomic::Ordering};

impl Reconciler {
    pub(super) fn reconcile_tiers(
        &mut self,
        image: &ClusterState,
        last: &ClusterState,
        record: &BrokerRecord,
    ) {
        let changes_policies = image.changes_tier_policies_since(last);
        if Arc::ptr_eq(&image.tiering, &last.tiering) && !changes_policies {
            return;
        }
        self.shared.tiers.has_store.store(image.tiering.has_store(), Ordering::Relaxed);
        if changes_policies {
            // New topics already have their policies.
            for (id, topic) in image.topics.iter().filter(|(id, _)| last.topics.contains_key(*id)) {
                if image.tier_kind(topic).is_some() {
                    self.reconcile_topic(image, *id, None, topic, record);
                }
            }
        }
        let changed = image.tiering.changed_since(&last.tiering).filter(|id| !self.deferred.contains(id));
        for replica in changed.filter_map(|id| self.table.get(id)) {
            tier::apply_image(&replica, image);
        }
    }
}
