//! The inputs of the partition rules and the elections, besides the partition's record.

use crate::{BrokerRecord, BrokerSet, Demotion, LossCause, PartitionRecord, model::eligibility::Eligibility};
use cairn_base::{
    ids::{BrokerId, MetadataIndex},
    levels::FeatureLevel,
};

/// The inputs that the rules need besides the record.
#[derive(Clone, Copy)]
pub(crate) struct PartitionContext<'a> {
    /// Each broker's eligibility.
    pub(crate) eligibility: &'a dyn Fn(BrokerId) -> Eligibility,
    /// The registered brokers, for their racks and demotions.
    pub(crate) brokers: &'a imbl::OrdMap<BrokerId, BrokerRecord>,
    /// `min.insync.replicas` of the topic.
    pub(crate) configured_min_isr: u32,
    /// The index of the command being applied.
    pub(crate) index: MetadataIndex,
    /// The cluster's feature level at that index.
    pub(crate) level: FeatureLevel,
    #[cfg(feature = "planted-bugs")]
    pub(crate) plant: Option<crate::MetadataPlant>,
}

impl PartitionContext<'_> {
    /// Whether the broker is unfenced and not shutting down, whatever the state of its disk.
    pub(crate) fn is_running(&self, broker: BrokerId) -> bool {
        (self.eligibility)(broker) > Eligibility::Ineligible
    }

    pub(crate) fn demotion(&self, broker: BrokerId) -> Option<Demotion> {
        self.brokers.get(&broker)?.demotion
    }
}

/// A requested change to a partition.
#[derive(Clone, Debug, Default)]
pub(crate) struct Change {
    /// The requested ISR. Ineligible members are dropped.
    pub(crate) isr: BrokerSet,
    /// A replica that may have lost replicated records, and the cause.
    pub(crate) unclean: Option<(BrokerId, LossCause)>,
    /// Increments the leader epoch even if the leader stays the same (the leader registered again).
    pub(crate) new_leadership: bool,
    /// A leader that resigned. It leaves the ISR unless no other replica can lead.
    pub(crate) resigned: Option<BrokerId>,
    /// Elected if it is in the ISR.
    pub(crate) requested_leader: Option<BrokerId>,
    /// Elected even if it lacks records.
    pub(crate) forced_leader: Option<BrokerId>,
}

impl Change {
    /// Returns a change that only sets the ISR.
    pub(crate) fn isr(isr: &BrokerSet) -> Self {
        Self { isr: isr.clone(), ..Self::default() }
    }

    pub(crate) fn is_unclean(&self, broker: BrokerId) -> bool {
        self.unclean.is_some_and(|(unclean, _)| unclean == broker)
    }
}

/// Whether a replica may be in sync.
pub(crate) fn can_serve(record: &PartitionRecord, context: &PartitionContext<'_>, broker: BrokerId) -> bool {
    (context.eligibility)(broker) >= Eligibility::LastResort && !is_unfit(record, broker)
}

/// Whether other replicas must take over from a damaged one. A sole replica continues despite damage.
pub(crate) fn is_unfit(record: &PartitionRecord, broker: BrokerId) -> bool {
    record.trust(broker).is_corrupt && record.replicas.len() > 1
}
