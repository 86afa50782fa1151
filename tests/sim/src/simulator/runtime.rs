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
use futures_util::future::LocalBoxFuture;
use parking_lot::Mutex;
use rand::RngExt;
use std::{
    cell::RefCell,
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    task::{Context, Wake, Waker},
    time::Duration,
};
use tokio::sync::oneshot;

/// Far more polls than one event needs.
const POLLS_MAX: u32 = 10_000;

/// The numbers of the tasks to poll. They run in the order of their numbers, because a `watch` channel wakes them in random order.
type Ready = Arc<Mutex<BTreeSet<u64>>>;

struct TaskWaker {
    number: u64,
    ready: Ready,
}

impl Wake for TaskWaker {
    fn wake(self: Arc<Self>) {
        self.ready.lock().insert(self.number);
    }
}

/// The tasks of one process.
pub(super) struct Runtime {
    pub(super) host: Arc<SimulatedHost>,
    id: (BrokerId, Incarnation),
    /// The tasks that have yet to start.
    spawned: RefCell<Vec<LocalBoxFuture<'static, ()>>>,
    tasks: BTreeMap<u64, (LocalBoxFuture<'static, ()>, Waker)>,
    ready: Ready,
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
            spawned: RefCell::default(),
            tasks: BTreeMap::new(),
            ready: Ready::default(),
            last_number: 0,
            timers: BTreeMap::new(),
            proposals: BTreeMap::new(),
        }
    }

    pub(super) fn spawn(&self, task: impl Future<Output = ()> + 'static) {
        self.spawned.borrow_mut().push(Box::pin(task));
    }

    /// Polls the tasks until none is ready.
    pub(super) fn run(&mut self) {
        for _ in 0..POLLS_MAX {
            let of_host = std::mem::take(&mut self.host.0.lock().spawned);
            for task in self
                .spawned
                .take()
                .into_iter()
                .chain(of_host.into_iter().map(|task| task as LocalBoxFuture<'_, ()>))
            {
                self.last_number += 1;
                let waker = Waker::from(Arc::new(TaskWaker {
                    number: self.last_number,
                    ready: Arc::clone(&self.ready),
                }));
                waker.wake_by_ref();
                self.tasks.insert(self.last_number, (task, waker));
            }
            let Some(number) = self.ready.lock().pop_first() else { return };
            let Some((task, waker)) = self.tasks.get_mut(&number) else { continue };
            if task.as_mut().poll(&mut Context::from_waker(waker)).is_ready() {
                self.tasks.remove(&number);
            }
        }
        panic!("a task never waits");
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
