//! Remembers which clients were throttled, denied or rejected during the last minute, so that the doctor can name them.

use super::Security;
use cairn_access::{Operation, QuotaEntity, QuotaKey, ResourceType};
use std::collections::HashMap;

/// Clients choose their names, so the entries are limited.
const ENTRIES_MAX: usize = 256;
const WINDOW_SECONDS: u32 = 60;
/// Longer descriptions of a client are truncated.
const CLIENT_CHARACTERS_MAX: usize = 300;

/// What happened to a client.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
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
#[derive(Clone, Copy, Debug, Default)]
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

/// The recent problems of all clients. Pure.
#[derive(Debug, Default)]
pub(super) struct ClientProblems {
    entries: HashMap<(String, ClientProblem), Occurrences>,
    second: u64,
}

impl ClientProblems {
    fn advance(&mut self, second: u64) {
        let elapsed = second.saturating_sub(self.second).min(WINDOW_SECONDS.into());
        if elapsed == 0 {
            return;
        }
        self.second = second;
        // A full table drops the problems that occurred once, so that they cannot keep out a repeating one for a minute.
        let seconds_min = if self.entries.len() < ENTRIES_MAX { 1 } else { 2 };
        self.entries.retain(|_, found| {
            found.bits = (found.bits << elapsed) & ((1 << WINDOW_SECONDS) - 1);
            found.seconds() >= seconds_min
        });
    }

    fn record(&mut self, key: (String, ClientProblem), second: u64) {
        self.advance(second);
        if self.entries.len() < ENTRIES_MAX || self.entries.contains_key(&key) {
            self.entries.entry(key).or_default().bits |= 1;
        }
    }
}

impl Security {
    pub(crate) fn record_problem(&self, client: &str, problem: ClientProblem) {
        let key = (client.chars().take(CLIENT_CHARACTERS_MAX).collect(), problem);
        self.0.client_problems.lock().record(key, self.0.clock.now().0.as_secs());
    }

    /// The problems of the last minute, each with a description of its client.
    pub(crate) fn client_problems(&self) -> Vec<((String, ClientProblem), Occurrences)> {
        let mut problems = self.0.client_problems.lock();
        problems.advance(self.0.clock.now().0.as_secs());
        problems.entries.clone().into_iter().collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn key(client: usize) -> (String, ClientProblem) {
        (client.to_string(), ClientProblem::Rejected(String::new()))
    }

    #[test]
    fn burst_counts_once_and_expires_after_a_minute() {
        let mut problems = ClientProblems::default();
        [100, 100, 100, 130].into_iter().for_each(|second| problems.record(key(0), second));
        for (second, expected) in [(159, Some((2, 29))), (160, Some((1, 30))), (900, None)] {
            problems.advance(second);
            let found = problems.entries.get(&key(0));
            assert_eq!(found.map(|found| (found.seconds(), found.seconds_since_last())), expected);
        }
    }

    #[test]
    fn many_names_are_bounded_and_do_not_displace_a_repeating_problem() {
        let mut problems = ClientProblems::default();
        problems.record(key(0), 1);
        (0..1000).for_each(|client| problems.record(key(client), 2));
        assert_eq!(problems.entries.len(), ENTRIES_MAX);
        problems.advance(3);
        assert_eq!(problems.entries.into_keys().collect::<Vec<_>>(), [key(0)]);
    }
}
