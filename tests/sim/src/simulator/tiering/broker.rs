//! A simulated broker's tier. It is the real one; this file replaces the runtime and the service layer.

use super::{
    Path,
    host::{Call, Callback, SimulatedHost},
    store,
};
use crate::simulator::{
    env::Env,
    event::{Event, Incarnation, Work},
    machine::Machine,
    proposals::ProposalResult,
};
use cairn_base::ids::{BrokerId, LeaderEpoch, Offset, TopicPartition};
use cairn_metadata::{ClusterState, Command};
use cairn_replication::{
    DeleteRecordsError, FetchError, OffsetLookup, OffsetQuery, Read, ReadRequest, Replicas, Residency,
};
use cairn_tier::{Host as _, Tier, TierSetup, restore::AdoptOptions};
use futures_util::{StreamExt as _, future::LocalBoxFuture, stream::FuturesUnordered};
use rand::Rng;
use std::{
    collections::BTreeMap,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    task::{Context, Poll, Wake, Waker},
    time::Duration,
};
use tokio::sync::oneshot;

/// Far more polls than one event needs.
const POLLS_MAX: u32 = 10_000;

#[derive(Default)]
struct Woken(AtomicBool);

impl Wake for Woken {
    fn wake(self: Arc<Self>) {
        self.0.store(true, Ordering::Relaxed);
    }
}

/// The tier of one process, and the executor of its futures.
pub(in crate::simulator) struct BrokerTier {
    pub(in crate::simulator) service: TierService,
    id: (BrokerId, Incarnation),
    tasks: FuturesUnordered<LocalBoxFuture<'static, ()>>,
    woken: Arc<Woken>,
    last_number: u64,
    timers: BTreeMap<u64, Callback>,
    proposals: BTreeMap<u64, oneshot::Sender<ProposalResult>>,
}

impl BrokerTier {
    /// Returns `None` in a run without tiering.
    pub(in crate::simulator) fn new(machine: &Machine, replicas: &Replicas, env: &mut Env) -> Option<Self> {
        let mut options = env.settings.tier.clone()?;
        let host = Arc::new(SimulatedHost::default());
        if let Some(plant) = env.settings.tier_plant {
            plant(&mut options);
        }
        host.0.lock().last_id = env.random.random();
        let tier = Tier::new(TierSetup {
            broker: machine.id,
            store: host.clone(),
            url: "simulated".into(),
            host: host.clone(),
            replicas: replicas.clone(),
            clock: Arc::new(machine.clock.clone()),
            options,
        });
        let background = tier.tasks();
        let service = TierService { tier, host, replicas: replicas.clone() };
        let id = (machine.id, machine.incarnation);
        let this = Self {
            service,
            id,
            tasks: FuturesUnordered::new(),
            woken: Arc::default(),
            last_number: 0,
            timers: BTreeMap::new(),
            proposals: BTreeMap::new(),
        };
        background.into_iter().for_each(|task| this.spawn(task));
        Some(this)
    }

    pub(in crate::simulator) fn spawn(&self, task: impl Future<Output = ()> + 'static) {
        self.tasks.push(Box::pin(task));
        self.woken.wake_by_ref();
    }

    /// Polls the tasks until none is ready.
    pub(in crate::simulator) fn run(&mut self, image: &Arc<ClusterState>, is_controller: bool) {
        let mut state = self.service.host.0.lock();
        state.image = Arc::clone(image);
        state.is_controller = is_controller;
        drop(state);
        let mut polls = 0;
        while self.woken.0.swap(false, Ordering::Relaxed) {
            polls += 1;
            assert!(polls < POLLS_MAX, "a task of the tier never waits");
            let waker = Waker::from(Arc::clone(&self.woken));
            while self.tasks.poll_next_unpin(&mut Context::from_waker(&waker)) == Poll::Ready(Some(())) {}
        }
    }

    pub(in crate::simulator) fn on_timer(&mut self, number: u64) {
        if let Some(callback) = self.timers.remove(&number) {
            callback();
        }
    }

    pub(in crate::simulator) fn on_proposed(&mut self, number: u64, result: ProposalResult) {
        if let Some(sender) = self.proposals.remove(&number) {
            let _ = sender.send(result);
        }
    }

    /// Turns the tier's calls into events. Returns its proposals, each with the number for [`Self::on_proposed`].
    pub(in crate::simulator) fn flush(&mut self, env: &mut Env) -> Vec<(u64, Command)> {
        let mut state = self.service.host.0.lock();
        env.tiering.coverage = env.tiering.coverage.plus(std::mem::take(&mut state.coverage));
        let calls = std::mem::take(&mut state.calls);
        let mut commands = Vec::new();
        drop(state);
        for call in calls {
            self.last_number += 1;
            match call {
                // The timer must not fire early on a slow clock.
                Call::Sleep(duration, sender) => {
                    let delay = duration * 9 / 8 + Duration::from_millis(1);
                    self.set_timer(delay, Box::new(move || sender.send(()).unwrap_or(())), env);
                }
                Call::Blocking(work) => {
                    let ms_max = if env.random.random_bool(0.1) { env.settings.sync_ms_max } else { 1 };
                    self.set_timer(Duration::from_millis(env.random.random_range(0..=ms_max)), work, env);
                }
                Call::Propose(command, sender) => {
                    self.proposals.insert(self.last_number, sender);
                    commands.push((self.last_number, *command));
                }
                Call::Store(operation, responder) => store::send(self.id, operation, responder, env),
                Call::Trace(text) => env.log(format_args!("b{} {text}", self.id.0)),
            }
        }
        commands
    }

    fn set_timer(&mut self, delay: Duration, callback: Callback, env: &mut Env) {
        let (broker, incarnation) = self.id;
        self.timers.insert(self.last_number, callback);
        env.schedule_after(
            delay,
            Event::Work { broker, incarnation, work: Work::Tier(Some(self.last_number)) },
        );
    }
}

impl Drop for BrokerTier {
    /// Queued work refers to the host that holds it.
    fn drop(&mut self) {
        let calls = std::mem::take(&mut self.service.host.0.lock().calls);
        drop(calls);
    }
}

/// Serves the requests that may need the store or the quorum.
#[derive(Clone)]
pub(in crate::simulator) struct TierService {
    pub(super) tier: Tier,
    host: Arc<SimulatedHost>,
    replicas: Replicas,
}

impl TierService {
    pub(in crate::simulator) async fn fetch(&self, request: &ReadRequest) -> Result<Read, FetchError> {
        let result = match self.replicas.read(request, Residency::MayBlock) {
            Err(FetchError::Tiered) => self.tier.reader().read(request).await,
            local => return local,
        };
        let coverage = &mut self.host.0.lock().coverage;
        coverage.record(Path::RemoteRead, result.as_ref().is_ok_and(|read| !read.batches.is_empty()));
        coverage.record(Path::RemoteAbort, result.as_ref().is_ok_and(|read| !read.aborted.is_empty()));
        coverage.record(Path::RemoteReadError, matches!(result, Err(FetchError::Remote(_))));
        result
    }

    pub(in crate::simulator) async fn list_offset(
        &self,
        partition: TopicPartition,
        query: OffsetQuery,
        leader_epoch: LeaderEpoch,
    ) -> Result<OffsetLookup, FetchError> {
        let local = self.replicas.list_offset(partition, query, Some(leader_epoch))?;
        let found = self.tier.reader().list_offset(partition, query, local).await?;
        self.host.0.lock().coverage.record(Path::RemoteLookup, found != local);
        Ok(found)
    }

    pub(in crate::simulator) async fn delete_records(
        &self,
        partition: TopicPartition,
        before: Option<Offset>,
    ) -> Result<Offset, DeleteRecordsError> {
        let attempt = async |before| {
            let (sender, receiver) = oneshot::channel();
            self.replicas.delete_records(partition, before, Box::new(|result| drop(sender.send(result))));
            receiver.await.unwrap_or(Err(DeleteRecordsError::ShuttingDown))
        };
        match attempt(before).await {
            Err(DeleteRecordsError::Tiered { command, before }) => {
                // The second attempt fails unless the command has applied.
                let _ = self.host.propose(*command).await;
                attempt(before).await
            }
            result => result,
        }
    }

    /// Runs `cairn tier adopt`.
    pub(super) async fn adopt(self, options: AdoptOptions) {
        let result = self.tier.adopt(options, &|_| {}).await;
        self.host.0.lock().calls.push(Call::Trace(format!("adopts: {result:?}")));
    }
}
