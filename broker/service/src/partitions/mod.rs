//! Appends, reads and deletes the records of the partitions that this broker has a replica of.

pub(super) mod deletions;
pub(super) mod fetch;
pub(super) mod import;
pub(super) mod leadership;
pub(super) mod produce;

use crate::{Base, TierSlot, Topics, part::part};
use cairn_replication::Replicas;
use cairn_telemetry::{metrics::Metrics, spans::Tracer};
use parking_lot::Mutex;
use produce::{Completions, producer_budget::ProducerCharges, producer_ids::ProducerIds};
use std::sync::Arc;

part! {
    /// Produce and fetch calls, offset lookups, deletions of records, and leader hints.
    pub struct Partitions(Fields);
}

/// The state that the clones of [`Partitions`] share.
pub struct Fields {
    pub(crate) base: Base,
    pub(crate) replicas: Replicas,
    pub(crate) metrics: Metrics,
    pub(crate) tracer: Option<Tracer>,
    topics: Topics,
    completions: Arc<Completions>,
    tier: TierSlot,
    producer_ids: ProducerIds,
}

impl Partitions {
    /// Creates the part for the replicas of `topics`.
    pub fn new(topics: Topics, metrics: Metrics, tracer: Option<Tracer>) -> Self {
        let Topics { base, replicas, maintenance, tier, .. } = topics.clone();
        let producers = Mutex::new(ProducerCharges::new(&base.admission.budgets().producers));
        let completions = Arc::new(Completions {
            clock: Arc::clone(&base.clock),
            metrics: metrics.clone(),
            maintenance,
            producers,
        });
        let producer_ids = ProducerIds::default();
        Self::from(Fields { base, replicas, metrics, tracer, topics, completions, tier, producer_ids })
    }
}
