//! Decides when failed reads of intact files, for example for lack of memory, are a problem of the broker. Clients retry them
//! indefinitely, so nothing else shows them to an operator.

use cairn_base::clock::Monotonic;
use std::time::Duration;

/// Failures are a problem once they have recurred for this long.
const LASTING: Duration = Duration::from_secs(5);
/// The failures have ended after this long without one. A successful read proves nothing, because it may need no new resource.
const QUIET: Duration = Duration::from_secs(15);

/// A broker's latest series of failed reads.
#[derive(Debug, Default)]
pub(crate) struct ReadFailures {
    first_at: Monotonic,
    /// The time and the error of the latest failure.
    latest: Option<(Monotonic, String)>,
}

impl ReadFailures {
    /// Records a failed read. Returns the problem if it begins with this one.
    pub(crate) fn record(&mut self, error: &str, now: Monotonic) -> Option<String> {
        let was_problem = self.problem(now).is_some();
        if self.current(now).is_none() {
            self.first_at = now;
        }
        self.latest = Some((now, error.to_owned()));
        self.problem(now).filter(|_| !was_problem)
    }

    /// Describes the problem for an operator, while it lasts.
    pub(crate) fn problem(&self, now: Monotonic) -> Option<String> {
        let (latest_at, error) = self.current(now)?;
        (latest_at.since(self.first_at) >= LASTING).then(|| {
            format!(
                "reads keep failing, so consumers wait: {error}. Check the broker's limits on memory, address space, memory \
                 maps (vm.max_map_count) and open files, and the file's permissions. Reads resume automatically"
            )
        })
    }

    fn current(&self, now: Monotonic) -> Option<&(Monotonic, String)> {
        self.latest.as_ref().filter(|(latest_at, _)| now.since(*latest_at) < QUIET)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_recurring_failures_are_a_problem_and_each_series_is_logged_once() {
        let at = |second| Monotonic(Duration::from_secs(second));
        let mut failures = ReadFailures::default();
        let mut seconds = vec![100, 120, 124, 125, 126, 200, 210];
        seconds.retain(|second| failures.record("no memory", at(*second)).is_some());
        assert_eq!(seconds, [125, 210]);
        assert_eq!([224, 225].map(|second| failures.problem(at(second)).is_some()), [true, false]);
    }
}
