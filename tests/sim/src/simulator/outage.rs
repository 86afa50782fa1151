//! A scripted start of a run: one of five brokers stays down until the controller has rebuilt its replicas. It then returns to a
//! rebalance, or as the stale survivor of a quorum recovery. Each stage must end in time and keep the number of replicas. The
//! random faults follow, with rebuilds and rebalances still enabled.

mod balancer;
mod quorum_recovery;

use super::{event::Event, machine::Crash, settings::Settings, world::World};
use anyhow::{Context as _, Result, ensure};
use cairn_base::{ids::BrokerId, levels::FeatureLevel};
use cairn_metadata::{ClusterState, Command, PartitionRecord};
use rand::{RngExt, seq::IndexedRandom};
use std::{sync::Arc, time::Duration};

/// How long one stage may take.
const STAGE_TIMEOUT: Duration = Duration::from_secs(40);
/// How long the random faults last after the script.
const FAULT_PHASE: Duration = Duration::from_secs(10);

/// What follows once the replicas of a stopped broker have been rebuilt.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AfterRebuild {
    /// The broker returns, and the balancer moves replicas to it.
    Rebalance,
    /// Other brokers lose their disks, and the quorum is recovered from the stopped broker's metadata.
    QuorumRecovery,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stage {
    Forming,
    Rebuilding,
    /// The cluster goes on without the broker, and others restart.
    Diverging,
    Returning,
    Rebalancing,
    Done,
}

/// The progress of the script.
pub(super) struct Script {
    sequel: AfterRebuild,
    stage: Stage,
    stage_started: Duration,
    /// The stopped broker, and its last image.
    victim: BrokerId,
    stale: Arc<ClusterState>,
    balancer: balancer::Balancer,
}

impl Script {
    /// Adapts the settings to the script.
    pub(super) fn new(sequel: AfterRebuild, settings: &mut Settings) -> Self {
        settings.brokers = 5;
        settings.topics = 3;
        settings.batches = 100;
        settings.producers = 2;
        settings.consumers = 1;
        settings.rebuild_after = Some(Duration::from_millis(2_500));
        Self {
            sequel,
            stage: Stage::Forming,
            stage_started: Duration::ZERO,
            victim: BrokerId::default(),
            stale: Arc::default(),
            balancer: balancer::Balancer::default(),
        }
    }
}

impl World {
    /// Whether a script is running. There are no random faults or changes meanwhile.
    pub(super) fn is_scripted(&self) -> bool {
        self.data_loss.is_some()
            || self.env.settings.queue_fault.is_some()
            || self.awaits_second_fault()
            || self.script.as_ref().is_some_and(|script| script.stage != Stage::Done)
    }

    /// Whether the script's stage has used half of its time. An adoption fails while the store does, so the store must work from then on.
    pub(super) fn is_stage_late(&self) -> bool {
        let is_late = |script: &Script| self.env.now() >= script.stage_started + STAGE_TIMEOUT / 2;
        self.script.as_ref().is_some_and(|script| script.stage != Stage::Done && is_late(script))
    }

    /// Starts the next stage if the current one has ended.
    pub(super) fn continue_script(&mut self) -> Result<()> {
        let mut script = self.script.take().context("no script")?;
        let now = self.env.now();
        let latest = self.env.quorum.latest();
        self.env.schedule_between(200, 400, Event::Fault);
        self.env.settings.fault_phase = now + FAULT_PHASE;
        ensure!(now < script.stage_started + STAGE_TIMEOUT, "{:?} does not end: {latest:?}", script.stage);
        for (before, after) in records(&script.stale).zip(records(&latest)) {
            ensure!(
                !after.target.is_empty() || after.replicas.len() == before.replicas.len(),
                "the number of replicas changed: {before:?} to {after:?}"
            );
        }
        if let Some(stage) = self.next_stage(&mut script, &latest)? {
            self.env.log(format_args!("script: {stage:?}, with b{}", script.victim));
            script.stage = stage;
            script.stage_started = now;
        }
        self.script = Some(script);
        Ok(())
    }

    fn next_stage(&mut self, script: &mut Script, latest: &ClusterState) -> Result<Option<Stage>> {
        let victim = script.victim;
        let is_in_sync =
            |record: &PartitionRecord| record.target.is_empty() && record.isr.same_members(&record.replicas);
        let live = latest.brokers.values().filter(|record| record.is_live()).count();
        let is_healthy = live == self.machines.len() && records(latest).all(is_in_sync);
        // A sole replica has no source for a rebuild.
        let is_rebuilt =
            records(latest).all(|record| record.replicas.len() == 1 || !record.replicas.contains(victim));
        Ok(match (script.stage, script.sequel) {
            (Stage::Forming, _) if is_healthy => self.stop_victim(script, latest).map(|()| Stage::Rebuilding),
            (Stage::Rebuilding, AfterRebuild::Rebalance) if is_rebuilt => {
                self.env.schedule_after(Duration::ZERO, Event::Start(victim));
                Some(Stage::Returning)
            }
            (Stage::Rebuilding, AfterRebuild::QuorumRecovery) if is_rebuilt => {
                let restarted = BrokerId(self.env.random.random_range(1..=self.env.settings.brokers));
                self.crash(restarted, Crash::Kill);
                Some(Stage::Diverging)
            }
            (Stage::Diverging, _) if self.env.random.random_bool(0.1) => {
                self.lose_and_recover_quorum(victim, &script.stale)?;
                Some(Stage::Returning)
            }
            (Stage::Returning, AfterRebuild::QuorumRecovery) if is_healthy && !self.env.is_outcome_open() => {
                Some(Stage::Done)
            }
            (Stage::Returning, AfterRebuild::Rebalance) if is_healthy => {
                self.env.quorum.commit(&Command::StartRebalance { automatic: false })?;
                Some(Stage::Rebalancing)
            }
            (Stage::Rebalancing, _) if latest.balancer.rebalance.is_none() => {
                balancer::check_balance(latest)?;
                Some(Stage::Done)
            }
            _ => None,
        })
    }

    /// Stops a replica of the most replicated partition, once its broker knows all topics and the final feature level.
    fn stop_victim(&mut self, script: &mut Script, latest: &ClusterState) -> Option<()> {
        let widest = records(latest).max_by_key(|record| record.replicas.len())?;
        let machine = self.machines.get_mut(widest.replicas.as_slice().choose(&mut self.env.random)?)?;
        let image = Arc::clone(&machine.process.as_ref()?.image);
        let has_topics = u32::try_from(image.topics.len()).ok()? >= self.env.settings.topics;
        let is_current = image.index == latest.index && image.feature_level == FeatureLevel::LATEST;
        (has_topics && is_current && self.env.oracle.acknowledgements > 0).then(|| {
            script.victim = machine.id;
            script.stale = image;
            machine.crash(Crash::Kill, &mut self.env);
        })
    }
}

fn records(image: &ClusterState) -> impl Iterator<Item = &PartitionRecord> {
    image.topics.values().flat_map(|topic| topic.partitions.iter().map(|record| &**record))
}
