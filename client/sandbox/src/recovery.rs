//! Decides what follows a child's death: a retry, the failure of one record, or an error. Does no I/O.
//!
//! A child buffers its outcomes, so a crash does not show which record caused it. The next child writes the outcomes of
//! the same records one by one. A record fails only if it ends a new child to which the parent sent nothing else, or
//! times out as a child's first record. A death from outside never fails a record.
//!
//! An earlier record may have leaked memory, so only a new child shows that a record is at fault. Writing every outcome at
//! once would cost a context switch per record.

use crate::{
    process::Death,
    spec::{Error, Limits},
};

/// The number of consecutive deaths without an outcome after which the parent returns an error.
const DEATHS_MAX: u32 = 5;

/// What the parent knows about the current child and its predecessors.
#[derive(Debug, Default)]
pub(crate) struct Recovery {
    /// Whether the current child has started the code.
    pub(crate) is_ready: bool,
    /// The number of records that the current child was sent and has not finished.
    pub(crate) in_flight: usize,
    /// The number of oldest records that were in flight during a crash.
    pub(crate) suspects: usize,
    /// Whether the oldest record must run alone, as the first of a new child.
    is_alone: bool,
    /// Whether the current child has finished a record.
    is_used: bool,
    /// Deaths since the last outcome.
    deaths: u32,
}

impl Recovery {
    /// Returns whether the parent may send another record.
    pub(crate) fn may_send(&self) -> bool {
        self.is_ready && !(self.is_alone && self.in_flight > 0)
    }

    /// Records that the child returned the oldest record's outcome.
    pub(crate) fn on_outcome(&mut self) {
        self.in_flight = self.in_flight.saturating_sub(1);
        self.is_used = true;
        self.advance();
    }

    fn advance(&mut self) {
        self.suspects = self.suspects.saturating_sub(1);
        self.is_alone = false;
        self.deaths = 0;
    }

    /// Returns the reason if the oldest record has failed. In either case, a new child continues.
    pub(crate) fn on_death(&mut self, death: Death, limits: &Limits) -> Result<Option<String>, Error> {
        let Self { is_ready, in_flight, is_alone, is_used, .. } = *self;
        self.is_ready = false;
        self.in_flight = 0;
        self.is_used = false;
        self.deaths += 1;
        let (reason, is_proven) = match death {
            Death::Lost(_) if self.deaths < DEATHS_MAX => return Ok(None),
            Death::Lost(cause) => {
                return Err(Error::Unavailable(format!(
                    "the sandbox process ended {DEATHS_MAX} times in a row ({cause}); check whether the machine is \
                     out of memory, or whether another program kills it"
                )));
            }
            Death::TimedOut => {
                (format!("the record exceeded the limit of {:?} of CPU time", limits.time), !is_used)
            }
            Death::OutOfMemory => {
                (format!("the function exceeded the memory limit of {} bytes", limits.memory_bytes), is_alone)
            }
            Death::Crashed(reason) => (reason, is_alone),
        };
        if in_flight == 0 {
            // No record is involved. One retry rules out a signal from outside.
            return if self.deaths > 1 && !is_ready || self.deaths >= DEATHS_MAX {
                Err(Error::Invalid(format!("the code cannot start: {reason}")))
            } else {
                Ok(None)
            };
        }
        if is_proven {
            self.advance();
            return Ok(Some(reason));
        }
        self.suspects = self.suspects.max(in_flight);
        self.is_alone = true;
        Ok(None)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Starts a child, sends it up to `count` records, and ends it.
    fn die(recovery: &mut Recovery, count: usize, death: Death) -> Result<Option<String>, Error> {
        recovery.is_ready = true;
        while recovery.in_flight < count && recovery.may_send() {
            recovery.in_flight += 1;
        }
        recovery.on_death(death, &Limits::default())
    }

    #[test]
    fn crash_fails_a_record_only_when_it_runs_alone() {
        let mut recovery = Recovery::default();
        let crash = || Death::Crashed("crash".into());
        assert_eq!(die(&mut recovery, 9, crash()), Ok(None));
        assert_eq!(recovery.suspects, 9);
        recovery.on_outcome();
        assert_eq!(die(&mut recovery, 8, crash()), Ok(None));
        assert_eq!(die(&mut recovery, 8, Death::Lost("kill".into())), Ok(None));
        assert_eq!(die(&mut recovery, 8, crash()), Ok(Some("crash".into())));
        assert_eq!(die(&mut recovery, 7, crash()), Ok(None));
    }

    #[test]
    fn timeout_in_a_used_child_is_retried() {
        let mut recovery = Recovery::default();
        recovery.on_outcome();
        assert_eq!(die(&mut recovery, 3, Death::TimedOut), Ok(None));
        assert!(die(&mut recovery, 3, Death::TimedOut).unwrap().unwrap().contains("5s of CPU time"));
    }

    #[test]
    fn repeated_kills_and_crashes_at_startup_are_errors() {
        let mut recovery = Recovery::default();
        for _ in 1..DEATHS_MAX {
            assert_eq!(die(&mut recovery, 1, Death::Lost("kill".into())), Ok(None));
        }
        assert!(matches!(die(&mut recovery, 1, Death::Lost("kill".into())), Err(Error::Unavailable(_))));
        let mut recovery = Recovery::default();
        let limits = Limits::default();
        assert_eq!(recovery.on_death(Death::OutOfMemory, &limits), Ok(None));
        assert!(matches!(recovery.on_death(Death::OutOfMemory, &limits), Err(Error::Invalid(_))));
    }
}
