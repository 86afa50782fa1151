//! Generates a random partition and one change to it. Epochs and offsets are small, so that ties are common.

use crate::{
    BrokerSet, Durability, FsyncUnconfirmed, Leaderless, LogHistory, LossCause, LossEvent, PartitionRecord,
    RecoveryState, ReportedLogEnd,
    apply::{
        context::{Change, PartitionContext},
        reconcile::{effective_min_isr, has_min_isr, reconcile},
    },
    model::eligibility::Eligibility,
    testing::set,
};
use cairn_base::{
    ids::{BrokerEpoch, BrokerId, LeaderEpoch, LogId, MetadataIndex, Offset, PartitionEpoch},
    levels::FeatureLevel,
};
use rand::{RngExt, SeedableRng, seq::SliceRandom};
use rand_chacha::ChaCha8Rng;
use std::collections::BTreeMap;

const BROKERS: &[u32] = &[1, 2, 3, 4, 5];
const CAUSES: &[LossCause] =
    &[LossCause::UncleanShutdown, LossCause::DamagedLog, LossCause::LostDirectory, LossCause::Accepted];

/// The arguments of one call to [`reconcile`].
#[derive(Debug)]
pub(super) struct Scenario {
    pub(super) before: PartitionRecord,
    pub(super) changed: PartitionRecord,
    pub(super) change: Change,
    eligibility: BTreeMap<BrokerId, Eligibility>,
    configured_min_isr: u32,
    level: FeatureLevel,
}

impl Scenario {
    pub(super) fn new(seed: u64) -> Self {
        use Eligibility::{DiskFailed, Eligible, Ineligible, LastResort};
        let mut dice = Dice(ChaCha8Rng::seed_from_u64(seed));
        let configured_min_isr = dice.pick(&[1, 2, 2, 3]);
        let before = dice.record(configured_min_isr);
        let weighted =
            [Eligible, Eligible, Eligible, Eligible, LastResort, DiskFailed, Ineligible, Ineligible];
        let mut scenario = Self {
            changed: before.clone(),
            change: Change::isr(&before.isr),
            before,
            eligibility: set(BROKERS).iter().map(|broker| (broker, dice.pick(&weighted))).collect(),
            configured_min_isr,
            level: FeatureLevel(dice.0.random_range(1..=FeatureLevel::LATEST.0)),
        };
        scenario.add_command(&mut dice);
        scenario
    }

    pub(super) fn with_context<T>(&self, work: impl FnOnce(&PartitionContext<'_>) -> T) -> T {
        work(&PartitionContext {
            eligibility: &|broker| self.eligibility[&broker],
            brokers: &crate::ClusterState::new().brokers,
            configured_min_isr: self.configured_min_isr,
            index: MetadataIndex(50),
            level: self.level,
            #[cfg(feature = "planted-bugs")]
            plant: None,
        })
    }

    pub(super) fn run(&self) -> PartitionRecord {
        self.with_context(|context| reconcile(&self.before, self.changed.clone(), &self.change, context))
    }

    /// Imitates one of the callers of [`reconcile`]. By default, only the brokers or the reports have changed.
    fn add_command(&mut self, dice: &mut Dice) {
        let Self { before, changed, change, eligibility, .. } = self;
        let broker = dice.pick(before.replicas.as_slice());
        let only = BrokerSet::one(broker);
        match (dice.0.random_range(0..14), before.leader) {
            (0, _) => {
                eligibility.insert(broker, Eligibility::Ineligible);
                changed.restarted = changed.restarted.union(&dice.subset(&only, 0.8));
                change.unclean = dice.maybe(0.6, CAUSES).map(|cause| (broker, cause));
                change.new_leadership = before.leader == Some(broker);
            }
            (1, _) => {
                changed.unfit = changed.unfit.union(&only);
                change.unclean = Some((broker, LossCause::DamagedLog));
            }
            (2, _) if dice.chance(0.3) => {
                eligibility.insert(broker, dice.pick(&[Eligibility::Eligible, Eligibility::DiskFailed]));
                *change = Change { forced_leader: Some(broker), new_leadership: true, ..Change::default() };
            }
            (3..=5, Some(leader)) => {
                change.isr = BrokerSet::one(leader).union(&dice.subset(&before.replicas, 0.6));
            }
            (6 | 7, Some(leader)) => change.resigned = Some(leader),
            (8, Some(_)) => change.requested_leader = Some(broker),
            (9, Some(leader)) if leader != broker => {
                eligibility.extend([(leader, Eligibility::Eligible), (broker, Eligibility::Eligible)]);
                *change = Change::default();
                changed.leader = None;
                let candidates = before.isr.union(&before.elr);
                changed.leaderless = Some(Box::new(Leaderless {
                    candidates,
                    disputed_by: Some(broker),
                    ..Leaderless::default()
                }));
            }
            (10, Some(_)) => {
                changed.replicas = before.replicas.filter(|broker| !before.adding.contains(broker));
                changed.target = BrokerSet::default();
                changed.adding = BrokerSet::default();
                changed.removing = BrokerSet::default();
            }
            _ => {}
        }
    }
}

struct Dice(ChaCha8Rng);

impl Dice {
    fn chance(&mut self, probability: f64) -> bool {
        self.0.random_bool(probability)
    }

    fn pick<T: Copy>(&mut self, values: &[T]) -> T {
        values[self.0.random_range(0..values.len())]
    }

    fn maybe<T: Copy>(&mut self, probability: f64, values: &[T]) -> Option<T> {
        (!values.is_empty() && self.chance(probability)).then(|| self.pick(values))
    }

    /// Keeps each broker with this probability, in random order.
    fn subset(&mut self, brokers: &BrokerSet, probability: f64) -> BrokerSet {
        let mut kept: Vec<_> = brokers.iter().filter(|_| self.chance(probability)).collect();
        kept.shuffle(&mut self.0);
        kept.into()
    }

    fn offset(&mut self, max: i64) -> Offset {
        Offset(self.0.random_range(0..=max))
    }

    fn log(&mut self, broker: BrokerId) -> ReportedLogEnd {
        let last_epoch = self.pick(&[-1, 0, 1, 1, 2]);
        let end = self.offset(4);
        let suspect = self.chance(0.2);
        let history = LogHistory {
            start: self.offset(end.get() / 2),
            high_watermark: if self.chance(0.5) { self.offset(end.get()) } else { Offset::ZERO },
            previous_epoch: (last_epoch > 0 && self.chance(0.7))
                .then(|| (LeaderEpoch(last_epoch - 1), self.offset(end.get()))),
            corrupt: (suspect && self.chance(0.8)).then(|| (Offset::ZERO, self.offset(end.get()))),
        };
        let history = self.chance(0.9).then_some(history);
        ReportedLogEnd {
            broker,
            broker_epoch: BrokerEpoch(1),
            last_epoch: LeaderEpoch(last_epoch),
            end,
            suspect,
            history,
        }
    }

    fn record(&mut self, configured_min_isr: u32) -> PartitionRecord {
        let count = self.pick(&[1, 2, 2, 3, 3, 3, 4]);
        let replicas: BrokerSet = self.subset(&set(BROKERS), 1.0).iter().take(count).collect();
        let leader = self.maybe(0.3, replicas.as_slice());
        let share = if leader.is_some() || self.chance(0.02) { 0.3 } else { 0.0 };
        let isr: BrokerSet = self.subset(&replicas, share).iter().chain(leader).collect();
        let outside = replicas.filter(|broker| !isr.contains(broker));
        let share = self.pick(&[0.0, 0.5, 0.7]);
        let elr = self.subset(&outside, share);
        let last_elr = self.subset(&replicas, if elr.is_empty() { 0.7 } else { 0.2 });
        let loss = LossEvent {
            leader_epoch: LeaderEpoch(self.pick(&[0, 1, 2])),
            index: MetadataIndex(9),
            replica: BrokerId(1),
            cause: LossCause::Accepted,
            log_end: None,
        };
        let suspect = self.maybe(if elr.is_empty() && leader.is_none() { 0.95 } else { 0.05 }, CAUSES);
        let mut record = PartitionRecord {
            log: LogId(1),
            adding: BrokerSet::default(),
            removing: BrokerSet::default(),
            target: BrokerSet::default(),
            restarted: self.subset(&elr, 0.8),
            unconfirmed_epoch: self.maybe(0.1, &[LeaderEpoch(1)]),
            suspects: self.subset(&last_elr, 0.2),
            unfit: self.subset(&replicas, 0.12),
            standby: BrokerSet::default(),
            unaligned: self.subset(&outside, 0.12),
            last_known_leader: leader.or(self.maybe(0.9, replicas.as_slice())),
            leader_epoch: LeaderEpoch(3),
            partition_epoch: PartitionEpoch(7),
            min_isr: 1,
            durability: if self.chance(0.1) { Durability::Async } else { Durability::Fsync },
            fsync_unconfirmed: self
                .chance(0.05)
                .then(|| Box::new(FsyncUnconfirmed { since: PartitionEpoch(2), replicas: replicas.clone() })),
            recovery_state: suspect.map_or(RecoveryState::Recovered, RecoveryState::Suspect),
            loss_events: Vec::from_iter(self.maybe(0.2, &[loss])),
            leaderless: None,
            replicas,
            isr,
            elr,
            last_elr,
            leader,
        };
        let target = self.subset(&record.replicas, 0.6);
        if self.chance(0.25) && !target.is_empty() {
            record.removing = record.replicas.filter(|broker| !target.contains(broker));
            record.adding = self.subset(&target, 0.3).iter().take(count - 1).collect();
            record.target = target;
        }
        record.min_isr = effective_min_isr(&record, configured_min_isr);
        if has_min_isr(&record) {
            record.elr = BrokerSet::default();
            record.restarted = BrokerSet::default();
        }
        if leader.is_none() {
            record.leaderless = Some(Box::new(self.leaderless(&record)));
        }
        record
    }

    fn leaderless(&mut self, record: &PartitionRecord) -> Leaderless {
        let intact = if self.chance(0.12) { self.subset(&set(BROKERS), 0.5) } else { BrokerSet::default() };
        let share = self.pick(&[0.6, 1.0, 1.0]);
        let reporters = self.subset(&record.replicas.union(&intact), share);
        let outside = record.replicas.filter(|broker| !record.isr.contains(broker));
        Leaderless {
            candidates: self.subset(&record.replicas, 0.5),
            log_ends: reporters.iter().map(|broker| self.log(broker)).collect(),
            resigned: self.maybe(0.2, outside.as_slice()),
            disputed_by: self.maybe(0.15, record.replicas.as_slice()),
            intact,
        }
    }
}
