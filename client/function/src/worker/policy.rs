//! Decides how many finished records the next transaction takes. Does no I/O.

use super::window::{Outcome, payload_bytes};
use cairn_pool::{OnError, Spec};
use cairn_sandbox::REKEYED_TOMBSTONE;
use std::time::Duration;

/// The number of input records in the first transaction.
const RECORDS_FIRST: usize = 1024;
/// If a transaction with fewer bytes of outputs is slow, the cause is latency, and a smaller one would only lower the throughput.
const SMALL_BYTES: usize = 64 << 10;

/// The limits on the size of a transaction and on consecutive failed records.
#[derive(Debug)]
pub(super) struct Policy {
    /// This many consecutive failed records halt the function.
    failures_max: usize,
    /// The number of failed records that were committed since the last successful one.
    failures: usize,
    /// The most input records in one transaction.
    records_max: usize,
}

impl Policy {
    pub(super) fn new(spec: &Spec) -> Self {
        let failures_max = match (spec.on_error, spec.max_consecutive_failures) {
            (OnError::Stop, _) => 1,
            (_, 0) => usize::MAX,
            (_, limit) => usize::try_from(limit).unwrap_or(usize::MAX),
        };
        Self { failures_max, failures: 0, records_max: RECORDS_FIRST }
    }

    pub(super) fn records_max(&self) -> usize {
        self.records_max
    }

    /// Returns how many of the leading `outcomes` to commit. They end before any run of failures that reaches the limit, so
    /// zero means that the function must halt.
    pub(super) fn admit(&self, outcomes: &[Outcome]) -> usize {
        let mut run_start = 0;
        let mut run = self.failures;
        for (index, outcome) in outcomes.iter().enumerate() {
            if !self.counts_as_failure(outcome) {
                run_start = index + 1;
                run = 0;
                if run_start >= self.records_max {
                    break;
                }
            } else {
                run = run.saturating_add(1);
                if run >= self.failures_max {
                    return run_start.min(self.records_max);
                }
            }
        }
        outcomes.len().min(self.records_max)
    }

    /// A bulk deletion is no sign of broken code, so its tombstones halt only a function that allows no failure at all.
    fn counts_as_failure(&self, outcome: &Outcome) -> bool {
        outcome.as_ref().is_err_and(|failed| self.failures_max == 1 || failed.reason != REKEYED_TOMBSTONE)
    }

    /// Accounts for a transaction that took `time` of its `timeout`. The size limit grows while commits are fast or small.
    pub(super) fn on_commit(&mut self, outcomes: &[Outcome], time: Duration, timeout: Duration) {
        let trailing = outcomes.iter().rev().take_while(|outcome| self.counts_as_failure(outcome)).count();
        self.failures =
            if trailing == outcomes.len() { self.failures.saturating_add(trailing) } else { trailing };
        let is_small = || outcomes.iter().flatten().flatten().map(payload_bytes).sum::<usize>() < SMALL_BYTES;
        if time > timeout / 3 && !is_small() {
            self.shrink(outcomes.len(), 2);
        } else if outcomes.len() >= self.records_max && (time < timeout / 8 || is_small()) {
            self.records_max = self.records_max.saturating_mul(2);
        }
    }

    /// Makes the next transaction smaller than one of `records` by this factor.
    pub(super) fn shrink(&mut self, records: usize, factor: usize) {
        if records > 0 {
            self.records_max = records.div_ceil(factor);
        }
    }

    /// Makes the first failed record of a retry halt the function again.
    pub(super) fn on_halt(&mut self) {
        self.failures = self.failures_max - 1;
    }

    /// Forgets the failures, after the position has moved past them.
    pub(super) fn forget_failures(&mut self) {
        self.failures = 0;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::worker::dead_letter::Failed;
    use cairn_sandbox::Output;

    const TIMEOUT: Duration = Duration::from_secs(10);

    /// `x` is a failed record.
    fn outcomes(text: &str) -> Vec<Outcome> {
        text.chars()
            .map(|mark| if mark == 'x' { Err(Failed::new(String::new())) } else { Ok(Vec::new()) })
            .collect()
    }

    fn outputs(count: usize, bytes: usize) -> Vec<Outcome> {
        let output = Output { topic: 0, key: None, value: Some(vec![0; bytes].into()), headers: Vec::new() };
        (0..count).map(|_| Ok(vec![output.clone()])).collect()
    }

    fn policy(failures_max: usize, records_max: usize) -> Policy {
        Policy { failures_max, failures: 0, records_max }
    }

    #[test]
    fn transaction_ends_before_a_run_of_failures_that_reaches_the_limit() {
        let cases = [("..xx.xx", 7), ("..xxx..", 2), ("xxx.", 0), (".x.xxx", 3), ("........xxx", 7)];
        for (text, count) in cases {
            assert_eq!(policy(3, 7).admit(&outcomes(text)), count, "{text}");
        }
        assert_eq!(policy(3, 1).admit(&outcomes("xxx")), 0, "the run is longer than a transaction");
        assert_eq!(policy(1, 7).admit(&outcomes("..x.")), 2);
    }

    #[test]
    fn rekeyed_tombstones_halt_only_a_function_that_stops_at_the_first_failure() {
        let tombstones: Vec<Outcome> = vec![Err(Failed::new(REKEYED_TOMBSTONE.into())); 5];
        assert_eq!(policy(1, 9).admit(&tombstones), 0);
        let mut policy = policy(3, 9);
        assert_eq!(policy.admit(&tombstones), 5);
        policy.on_commit(&tombstones, Duration::ZERO, TIMEOUT);
        assert_eq!(policy.admit(&outcomes("xx")), 2);
    }

    #[test]
    fn failures_add_up_across_transactions_until_a_record_succeeds() {
        let mut policy = policy(3, 9);
        policy.on_commit(&outcomes(".x"), Duration::ZERO, TIMEOUT);
        policy.on_commit(&outcomes(""), Duration::ZERO, TIMEOUT);
        policy.on_commit(&outcomes("x"), Duration::ZERO, TIMEOUT);
        assert_eq!((policy.admit(&outcomes("x.")), policy.admit(&outcomes(".xx"))), (0, 3));
        policy.on_commit(&outcomes("."), Duration::ZERO, TIMEOUT);
        assert_eq!(policy.admit(&outcomes("xx")), 2);
        policy.on_halt();
        assert_eq!(policy.admit(&outcomes("x")), 0);
        policy.forget_failures();
        assert_eq!(policy.admit(&outcomes("x")), 1);
    }

    #[test]
    fn size_settles_where_a_slow_link_commits_well_before_the_timeout() {
        let mut policy = policy(3, RECORDS_FIRST);
        for (time_per_record, expected) in
            [(Duration::from_millis(100), 32), (Duration::from_millis(1), 2048)]
        {
            for _ in 0..20 {
                let count = policy.records_max();
                let time = time_per_record * u32::try_from(count).unwrap();
                policy.on_commit(&outputs(count, 4096), time, TIMEOUT);
            }
            assert_eq!(policy.records_max(), expected);
        }
    }

    #[test]
    fn latency_does_not_keep_transactions_tiny() {
        for latency in [Duration::from_secs(2), Duration::from_secs(4)] {
            let mut policy = policy(3, 1);
            for _ in 0..20 {
                policy.on_commit(&outputs(policy.records_max(), 100), latency, TIMEOUT);
            }
            assert!(policy.records_max() >= 512, "{policy:?}");
        }
    }
}
