//! One membership in a function's group: reads input, passes it through the sandbox, and commits the outcomes.
//!
//! The sandbox runs ahead of the transactions, and no transaction waits for it. Invariants:
//!
//! * A transaction holds the outcomes of the oldest uncommitted inputs, and the offsets after exactly those inputs (F1).
//! * Outcomes are sent in the order of their inputs, by one idempotent producer (F2).
//! * Whenever the session discards inputs, it discards all of them with the sandbox that holds them, and rewinds the consumer.
//!
//! All partitions share the transaction, so one blocked output partition blocks the whole function.

mod committing;
mod reading;
mod watching;

use super::{
    dead_letter::Failed,
    failure::Failure,
    function::{Function, now_ms},
    health::Health,
    policy::Policy,
    probe::{self, Probe},
    progress::Stalls,
    window::{Inputs, Outcomes},
    writer::Writer,
};
use cairn_client::{ConsumeError, GroupConsumer, GroupEvent};
use cairn_pool::WorkerState;
use cairn_sandbox::{Input, Sandbox, Spec};
use futures_util::FutureExt as _;
use std::time::Duration;
use tokio::{
    sync::watch,
    time::{Instant, sleep_until},
};

/// The shortest time between the starts of two transactions, while the sandbox keeps up with the input.
const COMMIT_INTERVAL: Duration = Duration::from_millis(10);
/// The same, while the sandbox has a backlog.
const BACKLOG_COMMIT_INTERVAL: Duration = Duration::from_millis(100);
/// A commit waits this long for the consumer, which yields once after a pause even if it has an event.
const CONSUMER_DELAY: Duration = Duration::from_millis(1);
/// The interval of the idle checks.
const TICK_INTERVAL: Duration = Duration::from_secs(2);

/// The session's next piece of work.
enum Step {
    Commit,
    Tick,
    /// The group has revoked partitions. The next poll of the consumer releases them.
    Release,
    /// All records before an error of the consumer are committed.
    Resolve(ConsumeError),
    /// The group has removed this member.
    Rejoin,
}

/// Whether the session goes on.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Flow {
    Continue,
    /// The runner must start a new session at once.
    Rejoin,
}

pub(super) struct Session<'a, 'f> {
    function: &'f Function,
    health: &'a mut Health<'f>,
    policy: &'a mut Policy,
    spec: Spec,
    consumer: GroupConsumer,
    /// `None` while the function is scaled to zero.
    sandbox: Option<Sandbox>,
    writer: Writer<'f>,
    inputs: Inputs,
    outcomes: Outcomes,
    /// An error that has stopped a partition. The session reads nothing more until it has resolved the error.
    read_error: Option<ConsumeError>,
    /// The consumer's positions when the session last had no uncommitted input at a tick.
    idle_positions: Vec<Option<i64>>,
    /// The number of transactions that were aborted since the last commit.
    aborts: u32,
    stalls: Stalls,
    /// The session has stopped reading at some time since the last tick.
    has_paused_reading: bool,
    /// The group has revoked partitions since the last idle tick.
    was_revoked: bool,
    started_at: Instant,
    /// When the last transaction with input began.
    commit_at: Instant,
    tick_at: Instant,
}

impl<'a, 'f> Session<'a, 'f> {
    pub(super) fn new(
        function: &'f Function,
        spec: Spec,
        consumer: GroupConsumer,
        health: &'a mut Health<'f>,
        policy: &'a mut Policy,
    ) -> Self {
        let now = Instant::now();
        Self {
            function,
            health,
            policy,
            spec,
            consumer,
            sandbox: None,
            writer: Writer::new(function),
            inputs: Inputs::default(),
            outcomes: Outcomes::default(),
            read_error: None,
            idle_positions: Vec::new(),
            aborts: 0,
            stalls: Stalls::default(),
            has_paused_reading: false,
            was_revoked: false,
            started_at: now,
            commit_at: now,
            tick_at: now + TICK_INTERVAL,
        }
    }

    /// Runs until the revision ends, the member must rejoin, or the function fails. Then leaves the group.
    pub(super) async fn run(mut self) -> Result<(), Failure> {
        self.health.set_state(WorkerState::Idle);
        let function = self.function;
        let (publish, probes) = watch::channel(None);
        let result = tokio::select! {
            result = Box::pin(self.process(&probes)) => result,
            never = Box::pin(probe::run(function, &publish)) => match never {},
        };
        if let Err(failure) = &result {
            self.on_failure(failure);
        }
        self.stop_sandbox();
        self.function.update_status(|status| status.partitions.clear());
        // If the coordinator does not receive the request to leave, the member's session expires instead.
        let ((), _) = tokio::join!(self.writer.close(), self.consumer.close());
        result
    }

    async fn process(&mut self, probes: &watch::Receiver<Option<Probe>>) -> Result<(), Failure> {
        let function = self.function;
        loop {
            let step = tokio::select! {
                biased;
                () = function.ended() => return self.commit_finished().await.map(drop),
                step = self.next_step() => step,
            };
            // An operator may move the function past the blocked record, so the records before it are committed first.
            if step.as_ref().is_err_and(|failure| failure.position.is_some()) {
                self.stop_sandbox();
                self.commit_finished().await?;
            }
            let step = step?;
            let flow = match step {
                Step::Commit => self.commit_next().await?,
                Step::Tick => {
                    if let Some(probe) = &*probes.borrow() {
                        self.check_progress(probe);
                    }
                    self.tick().await?
                }
                Step::Release => self.release().await?,
                Step::Resolve(error) => self.resolve(error).await?,
                Step::Rejoin => Flow::Rejoin,
            };
            self.collect_logs();
            if flow == Flow::Rejoin {
                return Ok(());
            }
        }
    }

    /// Moves records from the consumer through the sandbox until other work is due. If the call is cancelled, the outcomes remain
    /// valid and can be committed.
    async fn next_step(&mut self) -> Result<Step, Failure> {
        let earliest_commit = Instant::now() + CONSUMER_DELAY;
        loop {
            if let Some(error) = self.read_error.take_if(|_| self.inputs.records().is_empty()) {
                return Ok(Step::Resolve(error));
            }
            self.submit().await?;
            let commit_at = self.commit_deadline().max(earliest_commit);
            let may_read = self.inputs.has_room() && self.read_error.is_none();
            if !may_read {
                self.has_paused_reading = true;
            }
            let has_outcomes = !self.outcomes.list().is_empty();
            let event = tokio::select! {
                biased;
                () = sleep_until(self.tick_at) => return Ok(Step::Tick),
                event = reading::read(&mut self.consumer, &mut self.inputs), if may_read => event,
                received = receive(&mut self.sandbox, &mut self.outcomes) => received.map(|()| None)?,
                () = sleep_until(commit_at), if has_outcomes => return Ok(Step::Commit),
            };
            match event {
                None | Some(Ok(GroupEvent::Record(_))) => {}
                Some(Ok(GroupEvent::Assigned(partitions))) => {
                    self.writer.on_assigned(&partitions).await?;
                    // A stalled worker may have missed a pause, or a deletion and a new function of the same name.
                    self.function.confirm_current().await?;
                    self.report_partitions(&[]);
                }
                Some(Ok(GroupEvent::Revoked(partitions))) => {
                    self.report_partitions(&partitions);
                    return Ok(Step::Release);
                }
                Some(Ok(GroupEvent::Lost(_))) => return Ok(Step::Rejoin),
                Some(Err(ConsumeError::NoCommittedOffset { partition, .. })) => {
                    self.start_partition(partition).await?;
                }
                Some(Err(error)) => self.read_error = Some(error),
            }
        }
    }

    /// Passes new inputs to the sandbox, and starts one if necessary.
    async fn submit(&mut self) -> Result<(), Failure> {
        let submitted = self.outcomes.list().len() + self.sandbox.as_ref().map_or(0, Sandbox::pending);
        let Some(new @ [_, ..]) = self.inputs.records().get(submitted..) else { return Ok(()) };
        let sandbox = match &mut self.sandbox {
            Some(sandbox) => sandbox,
            None => {
                let shared = &self.function.shared;
                let launcher = shared.options.launcher.clone();
                let registry = Some(shared.client.schemas());
                let sandbox = Box::pin(Sandbox::start(self.spec.clone(), launcher, registry)).await?;
                self.health.set_state(WorkerState::Running);
                self.sandbox.insert(sandbox)
            }
        };
        sandbox.submit(new.iter().map(Input::from));
        Ok(())
    }

    /// Returns when the outcomes should be committed.
    fn commit_deadline(&self) -> Instant {
        let finished = self.outcomes.list().len();
        let pending = self.inputs.records().len().saturating_sub(finished);
        let is_large = finished >= self.policy.records_max()
            || self.outcomes.is_half_full()
            || (!self.inputs.has_room() && finished >= pending);
        match pending {
            _ if is_large => self.commit_at,
            0 => self.commit_at + COMMIT_INTERVAL,
            _ => self.commit_at + BACKLOG_COMMIT_INTERVAL,
        }
    }

    /// Commits positions that have moved without input, and scales an idle function to zero.
    async fn tick(&mut self) -> Result<Flow, Failure> {
        let now = Instant::now();
        self.tick_at = now + TICK_INTERVAL;
        if !self.inputs.records().is_empty() {
            return Ok(Flow::Continue);
        }
        let assignment = self.consumer.assignment();
        if std::mem::take(&mut self.was_revoked) && assignment.is_empty() {
            // A member learns of a deleted topic only by losing its partitions.
            self.function.is_input_recreated().await?;
        }
        // Markers and aborted records move a position without any input. Uncommitted, they would look like lag and then like a loss.
        let positions = assignment.iter().map(|entry| self.consumer.position(&entry.topic, entry.partition));
        let positions: Vec<Option<i64>> = positions.collect();
        if positions != self.idle_positions && !positions.is_empty() {
            self.idle_positions = positions;
            return self.commit(0, 0).await;
        }
        if now >= self.commit_at + self.function.shared.options.idle_timeout {
            self.stop_sandbox();
            self.inputs = Inputs::default();
            self.outcomes = Outcomes::default();
            self.writer.close().await;
            self.health.set_state(WorkerState::Idle);
        }
        Ok(Flow::Continue)
    }

    fn stop_sandbox(&mut self) {
        self.collect_logs();
        self.sandbox = None;
    }

    fn collect_logs(&mut self) {
        let lines = self.sandbox.as_mut().map(Sandbox::take_logs).unwrap_or_default();
        if !lines.is_empty() {
            let now = now_ms();
            self.function.update_status(|status| lines.iter().for_each(|line| status.log_output(now, line)));
        }
    }
}

/// Waits for an outcome, and adds it and all others that are ready. Never completes if none is pending or there is no room.
/// Cancel-safe.
async fn receive(sandbox: &mut Option<Sandbox>, outcomes: &mut Outcomes) -> Result<(), Failure> {
    let Some(sandbox) = sandbox.as_mut().filter(|sandbox| sandbox.pending() > 0 && outcomes.has_room())
    else {
        return std::future::pending().await;
    };
    let mut next = sandbox.next().await?;
    while let Some(outcome) = next {
        outcomes.push(outcome.map_err(Failed::new));
        if !outcomes.has_room() {
            break;
        }
        next = sandbox.next().now_or_never().transpose()?.flatten();
    }
    Ok(())
}
