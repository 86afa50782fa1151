//! Collects what the workload's clients observed: counts, latencies, and errors by message.

use crate::stopwatch::Stopwatch;
use parking_lot::Mutex;
use std::{collections::BTreeMap, time::Duration};

/// The number of occurrences of each error message.
pub type ErrorCounts = BTreeMap<String, u64>;

/// The number of distinct messages that are kept. Further messages are counted under `others`.
const MESSAGES_MAX: usize = 20;

/// The results of a workload so far.
#[derive(Clone, Debug, Default)]
pub struct Report {
    /// Records handed to producers.
    pub sent: u64,
    /// Records that were acknowledged.
    pub acknowledged: u64,
    /// Records that were definitely not written.
    pub failed: u64,
    /// Records that may or may not have been written.
    pub unknown: u64,
    /// Errors that producers returned instead of an acknowledgement.
    pub produce_errors: ErrorCounts,
    /// Errors that consumers returned, and stalls before the end. Each one is a failure, because consumers retry
    /// retryable errors internally.
    pub consume_errors: ErrorCounts,
    /// Errors after which a member rejoined the group or retried a commit.
    pub group_errors: ErrorCounts,
    /// The longest time from a send to its acknowledgement.
    pub max_ack_latency: Duration,
    /// The longest time without any acknowledgement, from the first one to the last.
    pub longest_silence: Duration,
    /// The time since the last acknowledgement; zero once sending has stopped.
    pub silence: Duration,
}

/// Builds the report while the workload runs.
#[derive(Debug)]
pub(super) struct Tally {
    clock: Stopwatch,
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    report: Report,
    last_acknowledged: Option<Duration>,
    group_advanced_at: Duration,
    has_stopped: bool,
    /// The longest time from a send to its acknowledgement since it was last taken.
    recent_ack_latency: Duration,
}

impl Default for Tally {
    fn default() -> Self {
        Self { clock: Stopwatch::start(), state: Mutex::default() }
    }
}

pub(crate) fn count_error(errors: &mut ErrorCounts, text: String) {
    let text = match errors.contains_key(&text) || errors.len() < MESSAGES_MAX {
        true => text,
        false => "others".into(),
    };
    *errors.entry(text).or_default() += 1;
}

impl Tally {
    /// The time since the workload started.
    pub(super) fn now(&self) -> Duration {
        self.clock.elapsed()
    }

    pub(super) fn sent(&self) {
        self.state.lock().report.sent += 1;
    }

    pub(super) fn acknowledged(&self, sent_at: Duration) {
        let now = self.now();
        let mut state = self.state.lock();
        state.report.acknowledged += 1;
        state.report.max_ack_latency = state.report.max_ack_latency.max(now.saturating_sub(sent_at));
        state.recent_ack_latency = state.recent_ack_latency.max(now.saturating_sub(sent_at));
        let silence = now.saturating_sub(state.last_acknowledged.unwrap_or(now));
        state.report.longest_silence = state.report.longest_silence.max(silence);
        state.last_acknowledged = Some(now);
    }

    pub(super) fn take_max_ack_latency(&self) -> Duration {
        std::mem::take(&mut self.state.lock().recent_ack_latency)
    }

    /// Counts a send that was not acknowledged. `absent` means that the record was definitely not written.
    pub(super) fn send_failed(&self, absent: bool, text: String) {
        let report = &mut self.state.lock().report;
        *(if absent { &mut report.failed } else { &mut report.unknown }) += 1;
        count_error(&mut report.produce_errors, text);
    }

    pub(super) fn consumer_failed(&self, text: String) {
        count_error(&mut self.state.lock().report.consume_errors, text);
    }

    pub(super) fn member_failed(&self, text: String) {
        count_error(&mut self.state.lock().report.group_errors, text);
    }

    /// Records that the group's committed offsets advanced.
    pub(super) fn group_advanced(&self) {
        self.state.lock().group_advanced_at = self.now();
    }

    /// The time since the group's committed offsets last advanced.
    pub(super) fn group_stalled_for(&self) -> Duration {
        self.now().saturating_sub(self.state.lock().group_advanced_at)
    }

    /// Stops measuring the time without an acknowledgement.
    pub(super) fn stop_sending(&self) {
        self.state.lock().has_stopped = true;
    }

    pub(super) fn report(&self) -> Report {
        let state = self.state.lock();
        let mut report = state.report.clone();
        if let Some(last) = state.last_acknowledged.filter(|_| !state.has_stopped) {
            report.silence = self.now().saturating_sub(last);
            report.longest_silence = report.longest_silence.max(report.silence);
        }
        report
    }
}
