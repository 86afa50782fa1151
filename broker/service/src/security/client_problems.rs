//! Remembers which clients were throttled, denied or rejected during the last minute, so that the doctor can name them.

use super::Security;
use cairn_access::{Operation, QuotaEntity, QuotaKey, ResourceType};
use std::collections::HashMap;

/// Clients choose their names and what they request, so the table limits all three of its dimensions.
const CLIENTS_MAX: usize = 128;
const PROBLEMS_PER_CLIENT_MAX: usize = 4;
const TEXT_CHARACTERS_MAX: usize = 400;
const WINDOW_SECONDS: u32 = 60;
/// A problem that has not recurred for this long frees its entry.
const QUIET_SECONDS: u32 = 20;

/// What happened to a client.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ClientProblem {
    /// The quota's value is stored as the bits of an `f64`.
    Throttled {
        entity: QuotaEntity,
        key: QuotaKey,
        value_bits: u64,
    },
    Denied {
        operation: Operation,
        resource_type: ResourceType,
        name: String,
        is_explicit: bool,
    },
    Rejected(String),
}

/// The seconds of the last minute in which a problem occurred.
#[derive(Clone, Copy, Debug)]
pub struct Occurrences {
    /// Bit N stands for N seconds ago.
    bits: u64,
}

impl Occurrences {
    pub fn seconds(self) -> u32 {
        self.bits.count_ones()
    }

    pub fn seconds_since_last(self) -> u32 {
        self.bits.trailing_zeros()
    }
}

/// The recent problems of all clients. A full table ignores new ones, so those in it can be seen to repeat. Pure.
#[derive(Debug, Default)]
pub(super) struct ClientProblems {
    clients: HashMap<String, Vec<(ClientProblem, Occurrences)>>,
    second: u64,
}

fn truncated(text: &str) -> String {
    text.chars().take(TEXT_CHARACTERS_MAX).collect()
}

impl ClientProblems {
    fn advance(&mut self, second: u64) {
        let elapsed = second.saturating_sub(self.second).min(WINDOW_SECONDS.into());
        if elapsed == 0 {
            return;
        }
        self.second = second;
        self.clients.retain(|_, problems| {
            problems.retain_mut(|(_, found)| {
                found.bits = (found.bits << elapsed) & ((1 << WINDOW_SECONDS) - 1);
                found.seconds_since_last() < QUIET_SECONDS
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
        if let ClientProblem::Rejected(reason) = &mut problem {
            *reason = truncated(reason);
        }
        let problems = self.clients.entry(client).or_default();
        if let Some((_, found)) = problems.iter_mut().find(|(known, _)| *known == problem) {
            found.bits |= 1;
        } else if problems.len() < PROBLEMS_PER_CLIENT_MAX {
            problems.push((problem, Occurrences { bits: 1 }));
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
    pub(crate) fn record_problem(&self, client: &str, problem: ClientProblem) {
        self.0.client_problems.lock().record(client, problem, self.0.clock.now().0.as_secs());
    }

    /// The current problems, each with a description of its client.
    pub(crate) fn client_problems(&self) -> Vec<(String, ClientProblem, Occurrences)> {
        self.0.client_problems.lock().list(self.0.clock.now().0.as_secs())
    }
}

#[cfg(test)]
mod tests {
    use super::{ClientProblem::Rejected, *};

    #[test]
    fn burst_counts_once_and_quiet_problem_expires() {
        let mut problems = ClientProblems::default();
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
    fn full_table_is_bounded_and_still_counts_repetitions() {
        let mut problems = ClientProblems::default();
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
