//! The executor of one process. It polls the futures of the service layer and the tier, and turns their timers, blocking work
//! and proposals into events.

use super::{
    env::Env,
    event::{Event, Incarnation, Work},
    host::{Call, Callback, SimulatedHost},
    machine::Machine,
    proposals::ProposalResult,
    tiering,
};
use cairn_base::ids::BrokerId;
use cairn_metadata::Command;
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

/// The tasks of one process.
pub(super) struct Runtime {
    pub(super) host: Arc<SimulatedHost>,
    id: (BrokerId, Incarnation),
    tasks: FuturesUnordered<LocalBoxFuture<'static, ()>>,
    woken: Arc<Woken>,
    last_number: u64,
    timers: BTreeMap<u64, Callback>,
    proposals: BTreeMap<u64, oneshot::Sender<ProposalResult>>,
}

impl Runtime {
    pub(super) fn new(machine: &Machine, env: &mut Env) -> Self {
        let host = Arc::new(SimulatedHost::default());
        host.0.lock().last_id = env.random.random();
        Self {
            host,
            id: (machine.id, machine.incarnation),
            tasks: FuturesUnordered::new(),
            woken: Arc::default(),
            last_number: 0,
            timers: BTreeMap::new(),
            proposals: BTreeMap::new(),
        }
    }

    pub(super) fn spawn(&self, task: impl Future<Output = ()> + 'static) {
        self.tasks.push(Box::pin(task));
        self.woken.wake_by_ref();
    }

    /// Polls the tasks until none is ready.
    pub(super) fn run(&mut self) {
        let mut polls = 0;
        while self.woken.0.swap(false, Ordering::Relaxed) {
            polls += 1;
            assert!(polls < POLLS_MAX, "a task never waits");
            let waker = Waker::from(Arc::clone(&self.woken));
            while self.tasks.poll_next_unpin(&mut Context::from_waker(&waker)) == Poll::Ready(Some(())) {}
            let spawned = std::mem::take(&mut self.host.0.lock().spawned);
            spawned.into_iter().for_each(|task| self.spawn(task));
        }
    }

    pub(super) fn on_timer(&mut self, number: u64) {
        if let Some(callback) = self.timers.remove(&number) {
            callback();
        }
    }

    pub(super) fn on_proposed(&mut self, number: u64, result: ProposalResult) {
        if let Some(sender) = self.proposals.remove(&number) {
            let _ = sender.send(result);
        }
    }

    /// Turns the host's calls into events. Returns its proposals, each with the number for [`Self::on_proposed`].
    pub(super) fn flush(&mut self, env: &mut Env) -> Vec<(u64, Command)> {
        let mut state = self.host.0.lock();
        env.tiering.coverage = env.tiering.coverage.plus(std::mem::take(&mut state.coverage));
        let calls = std::mem::take(&mut state.calls);
        let mut commands = Vec::new();
        drop(state);
        for call in calls {
            self.last_number += 1;
            match call {
                Call::Sleep(_, sender) if sender.is_closed() => {}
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
                Call::Store(operation, responder) => tiering::send(self.id, operation, responder, env),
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
            Event::Work { broker, incarnation, work: Work::Wake(Some(self.last_number)) },
        );
    }
}

impl Drop for Runtime {
    /// Queued work refers to the host that holds it.
    fn drop(&mut self) {
        let state = std::mem::take(&mut *self.host.0.lock());
        drop(state);
    }
}
