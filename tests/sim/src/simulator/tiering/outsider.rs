//! A cluster of one broker beside the simulated one, with the same bucket. It runs the real tier and replicas, but has its
//! own metadata and clock, and no network.

use super::store::{Operation, Reply};
use crate::{
    faulty_disk::FaultyDisk,
    simulator::{
        clock::WALL_START_MS,
        directories,
        env::Env,
        host::{Call, SimulatedHost},
        machine::Machine,
    },
};
use anyhow::{Context as _, Result, bail};
use cairn_base::{
    clock::Clock,
    ids::{BrokerId, ClusterId, DirectoryId, IncarnationId},
    levels::FeatureLevel,
    testing::ManualClock,
};
use cairn_metadata::{ClusterState, Command, Committed, Endpoints, ProposeError, Registration};
use cairn_objects::Error;
use cairn_replication::{AppendWorkers, CommitDriver, Replicas, ReplicasSetup};
use cairn_tier::{Tier, TierSetup};
use futures_util::{FutureExt as _, future::BoxFuture};
use rand::RngExt;
use std::{path::Path, sync::Arc, time::Duration};
use tokio::sync::oneshot;
use uuid::Uuid;

/// How far the clock advances in one step.
pub(super) const STEP: Duration = Duration::from_millis(100);
/// Far more steps than a restore or an adoption needs.
const STEPS_MAX: u32 = 1_000;

/// Executes a request to the store. The outer error ends the step.
pub(super) type Serve<'a> = &'a mut dyn FnMut(Operation) -> Result<Result<Reply, Error>>;

pub(super) struct Outsider {
    pub(super) tier: Tier,
    pub(super) state: Arc<ClusterState>,
    host: Arc<SimulatedHost>,
    clock: Arc<ManualClock>,
    tasks: BoxFuture<'static, ()>,
    timers: Vec<(Duration, oneshot::Sender<()>)>,
}

impl Outsider {
    /// Copies a machine's disk and the committed metadata. The copy leads all that it can, as a lone broker would.
    pub(super) fn copy_of(machine: &Machine, env: &mut Env) -> Result<Self> {
        let disk = machine.disk.kill(&mut env.random);
        disk.set_capacity(None);
        let mut copy = Self::open(machine.id, &disk, env.quorum.latest(), env)?;
        let mut brokers: Vec<_> = copy.state.brokers.iter().map(|(id, record)| (*id, record.epoch)).collect();
        brokers.sort_by_key(|(id, _)| *id == machine.id);
        for (broker, epoch) in brokers {
            let _ = copy.apply(&Command::FenceBroker { broker, epoch });
        }
        copy.unfence()?;
        Ok(copy)
    }

    /// Starts an empty cluster with a new id.
    pub(super) fn empty(env: &mut Env) -> Result<Self> {
        let disk = FaultyDisk::new(env.random.random());
        disk.make_durable_dir(Path::new("/machine"))?;
        disk.make_durable_dir(Path::new(directories::FIRST))?;
        let broker = BrokerId(1);
        let id = Uuid::from_u128(env.random.random());
        let mut cluster = Self::open(broker, &disk, Arc::new(ClusterState::new()), env)?;
        cluster.apply(&Command::FormCluster { cluster: ClusterId(id) })?;
        cluster.apply(&Command::RegisterBroker(Registration {
            broker,
            follows: None,
            incarnation: IncarnationId(id),
            endpoints: Endpoints::default(),
            rack: None,
            directories: vec![DirectoryId(id)],
            clean_epoch: None,
            disk_epoch: None,
            boot_id: None,
            suspect_logs: Vec::new(),
            level_max: None,
        }))?;
        Arc::make_mut(&mut cluster.state).feature_level = FeatureLevel::LATEST;
        cluster.unfence()?;
        Ok(cluster)
    }

    fn open(broker: BrokerId, disk: &FaultyDisk, state: Arc<ClusterState>, env: &mut Env) -> Result<Self> {
        let clock = Arc::new(ManualClock::at(WALL_START_MS + i64::try_from(env.now().as_millis())?));
        let mut options = env.settings.replicas.clone();
        options.store.feature_level = FeatureLevel::LATEST;
        let (replicas, _) = Replicas::open(ReplicasSetup {
            disk: disk.shared(),
            path: Path::new(directories::FIRST).join("data"),
            broker,
            options,
            clock: clock.clone(),
            driver: CommitDriver::Stepped,
            workers: AppendWorkers::Inline,
        })?;
        let mut options = env.settings.tier.clone().context("the run has no store")?;
        if let Some(plant) = env.settings.tier_plant {
            plant(&mut options);
        }
        let host = Arc::new(SimulatedHost::default());
        host.0.lock().last_id = env.random.random();
        host.0.lock().is_controller = true;
        host.0.lock().image = Arc::clone(&state);
        let tier = Tier::new(TierSetup {
            broker,
            store: host.clone(),
            url: "simulated".into(),
            host: host.clone(),
            replicas,
            clock: clock.clone(),
            options,
        });
        Ok(Self { tasks: tier.run(), tier, state, host, clock, timers: Vec::new() })
    }

    fn unfence(&mut self) -> Result<()> {
        let broker = self.tier.context().broker;
        let epoch = self.state.broker(broker).context("the broker is not registered")?.epoch;
        self.tier.context().replicas.set_epoch(epoch);
        self.apply(&Command::UnfenceBroker { broker, epoch })?;
        Ok(())
    }

    pub(super) fn apply(&mut self, command: &Command) -> Result<Committed, ProposeError> {
        let state = Arc::make_mut(&mut self.state);
        let index = state.index.next();
        let outcome = state.apply(index, command)?;
        Ok(Committed { index, outcome })
    }

    /// How long it has run.
    pub(super) fn uptime(&self) -> Duration {
        self.clock.now().0
    }

    /// Advances the clock, and runs the tier until it waits for a timer.
    pub(super) fn step(&mut self, serve: Serve<'_>) -> Result<()> {
        self.clock.advance(STEP);
        let now = self.uptime();
        for (_, timer) in self.timers.extract_if(.., |(due, _)| *due <= now) {
            let _ = timer.send(());
        }
        let replicas = self.tier.context().replicas.clone();
        for command in replicas.apply_image(&self.state) {
            let _ = self.apply(&command);
        }
        while replicas.step() {}
        replicas.maintain();
        loop {
            self.host.0.lock().image = Arc::clone(&self.state);
            (&mut self.tasks).now_or_never();
            let calls = std::mem::take(&mut self.host.0.lock().calls);
            if calls.is_empty() {
                return Ok(());
            }
            for call in calls {
                match call {
                    Call::Sleep(duration, timer) => self.timers.push((now + duration, timer)),
                    Call::Blocking(work) => work(),
                    Call::Propose(command, result) => drop(result.send(self.apply(&command))),
                    Call::Store(operation, result) => drop(result.send((serve(operation)?, Duration::ZERO))),
                    Call::Trace(_) => {}
                }
            }
        }
    }

    /// Steps until an operator's call has finished.
    pub(super) fn complete<T>(&mut self, mut call: BoxFuture<'_, T>, serve: Serve<'_>) -> Result<T> {
        for _ in 0..STEPS_MAX {
            if let Some(result) = (&mut call).now_or_never() {
                return Ok(result);
            }
            self.step(serve)?;
        }
        bail!("the call does not finish")
    }
}

impl Drop for Outsider {
    /// Queued work refers to the host that holds it.
    fn drop(&mut self) {
        let calls = std::mem::take(&mut self.host.0.lock().calls);
        drop(calls);
    }
}
