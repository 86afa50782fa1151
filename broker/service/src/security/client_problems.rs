//! Remembers which clients were recently throttled, denied or rejected, so that the doctor can name them.

use super::Security;
use cairn_access::{Operation, QuotaEntity, QuotaKey, ResourceType};
use cairn_proto::v1::FailureCause;
use std::collections::HashMap;

/// Clients choose their names and what they request, so each table limits all three of its dimensions.
const CLIENTS_MAX: usize = 128;
const PROBLEMS_PER_CLIENT_MAX: usize = 4;
const TEXT_CHARACTERS_MAX: usize = 400;
const WINDOW_SECONDS: u32 = 60;
/// A problem that has not recurred for this long frees its entry.
const QUIET_SECONDS: u32 = 20;
/// The same for a problem that needs attention even if it occurred only once.
const LASTING_SECONDS: u32 = 600;

/// What happened to a client.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ClientProblem {
    /// The quota's value is stored as the bits of an `f64`.
    Throttled {
        /// The entity that has the quota.
        entity: QuotaEntity,
        /// The kind of quota.
        key: QuotaKey,
        /// The quota's value.
        value_bits: u64,
    },
    /// The client lacked a permission.
    Denied {
        /// The denied operation.
        operation: Operation,
        /// The type of the resource.
        resource_type: ResourceType,
        /// The name of the resource.
        name: String,
        /// Whether an ACL denies the operation, as opposed to none allowing it.
        is_explicit: bool,
    },
    /// The broker rejected the client, for the given reason.
    Rejected(String),
    /// Like [`Self::Rejected`], with a cause for which the doctor has its own rule.
    RejectedBecause(FailureCause, String),
}

/// When a problem occurred.
#[derive(Clone, Copy, Debug)]
pub struct Occurrences {
    /// Bit N stands for N seconds ago, within the last minute.
    bits: u64,
    seconds_since_last: u32,
}

impl Occurrences {
    /// Returns the number of seconds of the last minute in which the problem occurred.
    pub fn seconds(self) -> u32 {
        self.bits.count_ones()
    }

    /// Returns the seconds since the last occurrence.
    pub fn seconds_since_last(self) -> u32 {
        self.seconds_since_last
    }
}

/// The recent problems of all clients. Each kind has its own table, so that it cannot displace the others.
#[derive(Debug, Default)]
pub(super) struct ClientProblems {
    repeated: Table<QUIET_SECONDS>,
    outdated: Table<LASTING_SECONDS>,
    /// By the address that had the most connections when the broker reached a limit.
    exhausting: Table<LASTING_SECONDS>,
    /// The second of the latest entry in `exhausting`.
    exhausted_at: Option<u64>,
}

/// Keeps a problem until it has not recurred for `KEPT_SECONDS`. A full table ignores new ones, so those in it can be seen to
/// repeat. Pure.
#[derive(Debug, Default)]
struct Table<const KEPT_SECONDS: u32> {
    clients: HashMap<String, Vec<(ClientProblem, Occurrences)>>,
    second: u64,
}

fn truncated(text: &str) -> String {
    text.chars().take(TEXT_CHARACTERS_MAX).collect()
}

impl<const KEPT_SECONDS: u32> Table<KEPT_SECONDS> {
    fn advance(&mut self, second: u64) {
        let elapsed = u32::try_from(second.saturating_sub(self.second)).unwrap_or(u32::MAX);
        if elapsed == 0 {
            return;
        }
        self.second = second;
        self.clients.retain(|_, problems| {
            problems.retain_mut(|(_, found)| {
                found.bits = (found.bits << elapsed.min(WINDOW_SECONDS)) & ((1 << WINDOW_SECONDS) - 1);
                found.seconds_since_last = found.seconds_since_last.saturating_add(elapsed);
                found.seconds_since_last < KEPT_SECONDS
            });
            !problems.is_empty()
        });
    }

    fn record(&mut self, client: &str, mut problem: ClientProblem, second: u64) {
        self.advance(second);
        let client = truncated(client);
        if self.clients.len() >= CLIENTS_MAX && !self.clients.contains_key(&client) {
            return;
        }
        // The listeners and the authorizer limit the names in the other problems.
        if let ClientProblem::Rejected(reason) | ClientProblem::RejectedBecause(_, reason) = &mut problem {
            *reason = truncated(reason);
        }
        let problems = self.clients.entry(client).or_default();
        if let Some((_, found)) = problems.iter_mut().find(|(known, _)| *known == problem) {
            *found = Occurrences { bits: found.bits | 1, seconds_since_last: 0 };
        } else if problems.len() < PROBLEMS_PER_CLIENT_MAX {
            problems.push((problem, Occurrences { bits: 1, seconds_since_last: 0 }));
        }
    }

    fn list(&mut self, second: u64) -> Vec<(String, ClientProblem, Occurrences)> {
        self.advance(second);
        let all = self.clients.iter().flat_map(|(client, problems)| {
            problems.iter().map(move |(problem, found)| (client.clone(), problem.clone(), *found))
        });
        all.collect()
    }
}

impl Security {
    /// Records a problem that the doctor reports while it repeats.
    pub fn record_problem(&self, client: &str, problem: ClientProblem) {
        self.0.client_problems.lock().repeated.record(client, problem, self.0.clock.now().0.as_secs());
    }

    /// Records a client that cannot work without an upgrade. It may exit after its first attempt.
    pub fn record_outdated_client(&self, client: &str, reason: String) {
        let second = self.0.clock.now().0.as_secs();
        let problem = ClientProblem::RejectedBecause(FailureCause::OldRecordFormat, reason);
        self.0.client_problems.lock().outdated.record(client, problem, second);
    }

    /// Records that the broker has reached a limit on connections, and which address has the most of them.
    pub(crate) fn record_exhaustion(&self, cause: FailureCause, reason: &str) {
        let second = self.0.clock.now().0.as_secs();
        // The search visits every address, so it runs once per second at most.
        if self.0.client_problems.lock().exhausted_at.replace(second) == Some(second) {
            return;
        }
        let busiest = self.0.connections.busiest_address();
        let client =
            busiest.map_or_else(|| "a client".to_owned(), |address| format!("a client at {address}"));
        let problem = ClientProblem::RejectedBecause(cause, reason.to_owned());
        self.0.client_problems.lock().exhausting.record(&client, problem, second);
    }

    /// The current problems, each with a description of its client.
    pub(crate) fn client_problems(&self) -> Vec<(String, ClientProblem, Occurrences)> {
        let second = self.0.clock.now().0.as_secs();
        let mut problems = self.0.client_problems.lock();
        let mut all = problems.repeated.list(second);
        all.extend(problems.outdated.list(second));
        all.extend(problems.exhausting.list(second));
        all
    }
}

#[cfg(test)]
mod tests {
    use super::{ClientProblem::Rejected, *};

    #[test]
    fn burst_counts_once_and_quiet_problem_expires() {
        let mut problems = Table::<QUIET_SECONDS>::default();
        for second in [100, 100, 100, 115, 130, 145] {
            problems.record("app", Rejected(String::new()), second);
        }
        for (second, expected) in [(159, Some((4, 14))), (160, Some((3, 15))), (165, None)] {
            let found = problems.list(second).pop();
            assert_eq!(found.map(|(.., found)| (found.seconds(), found.seconds_since_last())), expected);
        }
        assert!(problems.clients.is_empty());
    }

    #[test]
    fn lasting_problem_outlives_the_window() {
        let mut problems = Table::<LASTING_SECONDS>::default();
        problems.record("app", Rejected(String::new()), 100);
        for (second, expected) in [(130, Some((1, 30))), (699, Some((0, 599))), (700, None)] {
            let found = problems.list(second).pop();
            assert_eq!(found.map(|(.., found)| (found.seconds(), found.seconds_since_last())), expected);
        }
    }

    #[test]
    fn full_table_is_bounded_and_still_counts_repetitions() {
        let mut problems = Table::<QUIET_SECONDS>::default();
        let text = |number: usize| format!("{number:<500}");
        for second in 1..=3 {
            for number in 0..1000 {
                problems.record(&text(number / 5), Rejected(text(number)), second);
            }
        }
        let all = problems.list(3);
        assert_eq!(all.len(), CLIENTS_MAX * PROBLEMS_PER_CLIENT_MAX);
        for (client, problem, found) in all {
            assert!(matches!(problem, Rejected(reason) if reason.len() == TEXT_CHARACTERS_MAX));
            assert_eq!((client.len(), found.seconds()), (TEXT_CHARACTERS_MAX, 3));
        }
    }
}
