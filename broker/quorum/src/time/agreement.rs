//! Derives two times from the brokers' clocks. Reads no clock and does no I/O.
//!
//! * The *wall time* is for new timestamps. When clocks disagree, it errs late.
//! * The *deletion time* is for ages. When clocks disagree, it errs early.
//!
//! An age is therefore never too high while a majority's clocks are right. Times are kept as *offsets*: milliseconds
//! that give a Unix time when added to this machine's monotonic time, `now_ms`.

use cairn_base::ages::{Ages, Correction};
use cairn_disk::dir::{PendingJump, SavedClock};
use cairn_values::format;
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// The number of forward jumps for which timestamps are corrected.
const CORRECTIONS_MAX: usize = 32;
/// After its wait, each millisecond of running time confirms this many of a forward jump. A wrong clock then needs a day to
/// expire a week of records, and a machine that runs only during working hours still catches up.
const CATCH_UP_RATE: i64 = 6;

/// The thresholds of a [`ClusterClock`](super::ClusterClock).
#[derive(Clone, Copy, Debug)]
pub struct ClockOptions {
    /// Clocks that differ by at most this agree. It must exceed the duration of a poll.
    pub tolerance_ms: i64,
    /// A larger change of the time is a jump. This is also the interval at which the broker saves the time.
    pub step_max_ms: i64,
    /// A single broker treats a longer downtime as a jump.
    pub gap_max_ms: i64,
    /// The broker begins to accept a jump after this much running time. An agreement also outlasts its majority by this time.
    pub wait_ms: i64,
}

impl Default for ClockOptions {
    fn default() -> Self {
        Self { tolerance_ms: 5_000, step_max_ms: 60_000, gap_max_ms: 900_000, wait_ms: 3_600_000 }
    }
}

/// A broker's response to a poll.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct ClockReading {
    /// Its machine's clock.
    pub(super) machine_ms: i64,
    /// The time on which a majority last agreed, advanced by its monotonic clock.
    pub(super) agreed_ms: Option<i64>,
}

/// The results of polling the other brokers once.
#[derive(Clone, Debug, Default)]
pub struct ClockPoll {
    /// The responses, converted to offsets by [`ClusterClock::receive`](super::ClusterClock::receive).
    pub readings: Vec<ClockReading>,
    /// The number of other brokers that did not respond in time.
    pub silent: usize,
}

/// Which clocks took part in a poll.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Turnout {
    /// No other broker can report a time.
    Single,
    Majority,
    Minority,
}

/// The offsets between which the true time lies.
struct Bounds {
    turnout: Turnout,
    /// A majority's clocks show at least this. In a minority, all clocks do.
    earliest: i64,
    /// A majority's clocks show at most this. In a minority, all clocks do.
    latest: i64,
}

impl ClockPoll {
    fn bounds(&self, machine: i64, options: ClockOptions) -> Bounds {
        // Network delays must not move a broker away from a clock that agrees with the others.
        let round =
            |offset: i64| if (offset - machine).abs() <= options.tolerance_ms { machine } else { offset };
        let mut offsets: Vec<i64> = self.readings.iter().map(|reading| round(reading.machine_ms)).collect();
        offsets.push(machine);
        offsets.sort_unstable();
        let majority = (offsets.len() + self.silent) / 2 + 1;
        let turnout = match majority {
            1 => Turnout::Single,
            _ if offsets.len() >= majority => Turnout::Majority,
            _ => Turnout::Minority,
        };
        Bounds {
            turnout,
            earliest: offsets.iter().rev().take(majority).copied().min().unwrap_or(machine),
            latest: offsets.iter().take(majority).copied().max().unwrap_or(machine),
        }
    }

    /// Whether a majority agrees, so that further responses would change nothing.
    pub(super) fn is_decisive(&self, machine: i64, options: ClockOptions) -> bool {
        let Bounds { turnout, earliest, latest } = self.bounds(machine, options);
        turnout != Turnout::Minority && latest - earliest <= options.tolerance_ms
    }
}

/// One broker's knowledge of the time.
pub(super) struct Agreement {
    options: ClockOptions,
    /// The offset of the wall time.
    pub(super) wall: i64,
    /// The offset on which a majority agreed.
    pub(super) agreed: Option<i64>,
    /// The offset of the latest time that is known to have passed. It survives a restart, less the downtime.
    confirmed: Option<i64>,
    /// Whether `confirmed` has caught up with the downtime.
    is_current: bool,
    jump: Option<PendingJump>,
    corrections: Vec<Correction>,
    /// The latest time that the last majority allowed, if it did not agree.
    disputed: Option<i64>,
    /// The result of the last poll.
    bounds: Option<Bounds>,
    /// The monotonic times of the startup, the last jump or suspension, the last poll, and the last poll of a majority.
    started_ms: i64,
    jumped_ms: i64,
    polled_ms: i64,
    majority_ms: i64,
}

impl Agreement {
    /// `machine` is the offset of this machine's clock.
    pub(super) fn new(options: ClockOptions, saved: Option<SavedClock>, machine: i64, now_ms: i64) -> Self {
        let confirmed = saved.as_ref().map(|saved| saved.confirmed_ms - now_ms);
        let SavedClock { wall_ms, jump, corrections, .. } = saved.unwrap_or_default();
        Self {
            options,
            // Recovery stamps the batches that it replays before any poll, and a slow clock must not backdate them.
            wall: machine.max(wall_ms - now_ms),
            agreed: None,
            confirmed,
            is_current: false,
            jump,
            corrections,
            disputed: None,
            bounds: None,
            started_ms: now_ms,
            jumped_ms: now_ms,
            polled_ms: now_ms,
            majority_ms: now_ms,
        }
    }

    /// Applies a poll.
    pub(super) fn update(&mut self, poll: &ClockPoll, machine: i64, now_ms: i64) {
        let bounds = poll.bounds(machine, self.options);
        let suspended_ms = self.suspended_ms(now_ms);
        let running_ms = now_ms - self.polled_ms - suspended_ms;
        let mut credit_ms = 0;
        if let Some(jump) = &mut self.jump {
            credit_ms = (running_ms - jump.wait_ms).max(0) * CATCH_UP_RATE;
            jump.wait_ms = (jump.wait_ms - running_ms).max(0);
        }
        if suspended_ms > 0 {
            self.jumped_ms = now_ms;
        }
        self.polled_ms = now_ms;
        match bounds.turnout {
            Turnout::Majority => {
                self.majority_ms = now_ms;
                self.follow_majority(poll, &bounds, credit_ms);
                self.disputed = self.agreed.is_none().then_some(bounds.latest);
            }
            Turnout::Single => {
                self.agreed = None;
                self.disputed = None;
                self.confirm(machine, credit_ms);
            }
            // A minority confirms nothing, however long it waits.
            Turnout::Minority => {
                self.confirmed = self.confirmed.map(|confirmed| confirmed - suspended_ms);
                self.is_current &= suspended_ms == 0;
                self.jump = None;
                if now_ms - self.majority_ms > self.options.wait_ms {
                    self.agreed = None;
                    self.disputed = None;
                }
            }
        }
        let latest = self.confirmed.map_or(bounds.latest, |confirmed| confirmed.max(bounds.latest));
        // The confirmed time lacks the last downtime. Records that arrived by it would expire early if a crash lost the correction.
        let latest = self.disputed.map_or(latest, |disputed| disputed.max(latest));
        self.set_wall(self.agreed.unwrap_or(latest), now_ms);
        self.bounds = Some(bounds);
    }

    fn follow_majority(&mut self, poll: &ClockPoll, bounds: &Bounds, credit_ms: i64) {
        let Bounds { earliest, latest, .. } = *bounds;
        let is_agreed = latest - earliest <= self.options.tolerance_ms;
        self.agreed = if is_agreed {
            Some(latest)
        } else {
            // An earlier agreement breaks the tie. The latest counts, because a paused machine's has fallen behind.
            let earlier =
                poll.readings.iter().filter_map(|reading| reading.agreed_ms).chain(self.agreed).max();
            earlier.map(|offset| offset.clamp(earliest, latest))
        };
        let confirmed = self.confirmed.unwrap_or(earliest).min(latest);
        if self.is_current {
            // All clocks jump together if their time server is wrong, so even a majority's jump has to wait.
            self.confirmed = Some(confirmed);
            self.confirm(confirmed.max(earliest), credit_ms);
        } else {
            self.confirmed = Some(confirmed.max(earliest));
            self.is_current = is_agreed;
            self.jump = None;
        }
    }

    /// Moves the confirmed time to `target`: at once if that is close, and otherwise after the wait. A forward jump then
    /// advances it by at most `credit_ms`.
    fn confirm(&mut self, target: i64, credit_ms: i64) {
        let ClockOptions { step_max_ms, gap_max_ms, wait_ms, .. } = self.options;
        let mut confirmed = self.confirmed.unwrap_or(target);
        let distance_ms = target - confirmed;
        // The wait ends if the clock was set back.
        self.jump.take_if(|jump| match jump.by_ms > 0 {
            true => distance_ms < jump.by_ms - step_max_ms,
            false => distance_ms >= 0,
        });
        // A wait confirms only the jump that began it. A later jump or downtime gets its own wait.
        if let Some(jump) = self.jump.take_if(|jump| jump.wait_ms == 0) {
            let accepted_ms = distance_ms.clamp(jump.by_ms.min(0), jump.by_ms.clamp(0, credit_ms));
            confirmed += accepted_ms;
            let by_ms = jump.by_ms - accepted_ms;
            self.jump = (by_ms > 0).then_some(PendingJump { by_ms, wait_ms: 0 });
        }
        let by_ms = target - confirmed;
        let forward_max_ms = if self.is_current || self.jump.is_some() { step_max_ms } else { gap_max_ms };
        if (-step_max_ms..=forward_max_ms).contains(&by_ms) {
            confirmed = target;
            self.is_current = true;
            self.jump = None;
        } else {
            self.jump.get_or_insert(PendingJump { by_ms, wait_ms });
        }
        self.confirmed = Some(confirmed);
    }

    /// Sets the wall time. A forward jump shows that the timestamps of this process may be too early by as much.
    fn set_wall(&mut self, wall: i64, now_ms: i64) {
        let step_max_ms = self.options.step_max_ms;
        let lag_ms = wall - self.wall;
        if lag_ms > step_max_ms {
            let from_ms = self.started_ms + self.wall - step_max_ms;
            self.corrections.push(Correction { from_ms, to_ms: now_ms + self.wall + step_max_ms, lag_ms });
        }
        if lag_ms.abs() > step_max_ms {
            self.jumped_ms = now_ms;
        }
        self.wall = wall;
        // A correction that points into the future came from a jump that has been undone.
        self.corrections.retain_mut(|correction| {
            correction.lag_ms = correction.lag_ms.min(now_ms + wall + step_max_ms - correction.to_ms);
            correction.lag_ms > step_max_ms
        });
        self.corrections.drain(..self.corrections.len().saturating_sub(CORRECTIONS_MAX));
    }

    /// Returns the time since the last poll that needs confirmation. The kernel measures a suspension with the hardware
    /// clock, which may be wrong.
    fn suspended_ms(&self, now_ms: i64) -> i64 {
        (now_ms - self.polled_ms - self.options.step_max_ms).max(0)
    }

    /// The offset of the deletion time.
    fn deletion(&self) -> Option<i64> {
        Some(self.confirmed?.min(self.bounds.as_ref()?.earliest))
    }

    pub(super) fn ages(&self, now_ms: i64) -> Option<Ages> {
        let deletion = self.deletion()?;
        let suspended_ms = self.suspended_ms(now_ms);
        let is_pending = self.jump.is_some() && suspended_ms == 0;
        Some(Ages {
            now_ms: now_ms + deletion - suspended_ms,
            unconfirmed_ms: if is_pending { self.bounds.as_ref()?.earliest - deletion } else { 0 },
            steady_for: Duration::from_millis((now_ms - self.jumped_ms).try_into().unwrap_or(0)),
            corrections: self.corrections.clone(),
        })
    }

    /// Returns the latest time that any correction changes.
    pub(super) fn corrected_to_ms(&self) -> i64 {
        self.corrections.iter().map(|correction| correction.to_ms).max().unwrap_or(i64::MIN)
    }

    /// Returns what the next process must know.
    pub(super) fn saved(&self, now_ms: i64) -> Option<SavedClock> {
        let confirmed_ms = now_ms + self.confirmed?;
        Some(SavedClock {
            wall_ms: now_ms + self.wall,
            confirmed_ms,
            jump: self.jump,
            corrections: self.corrections.clone(),
        })
    }

    /// Explains why the deletion time is far behind the wall time, if it is.
    pub(super) fn problem(&self) -> Option<String> {
        let ClockOptions { step_max_ms, gap_max_ms, .. } = self.options;
        let bounds = self.bounds.as_ref()?;
        let lag_ms = self.deletion().map_or(i64::MAX, |deletion| self.wall - deletion);
        let text = |duration_ms: i64| format::duration(duration_ms.unsigned_abs());
        if let Some(PendingJump { by_ms, wait_ms }) = self.jump {
            let cause = match (by_ms > 0, self.is_current) {
                (true, false) => "later than when this broker last ran",
                (true, true) => "later than expected",
                (false, _) => "earlier than expected",
            };
            let effect = match wait_ms {
                0 => format!(
                    "catches up over the next {}: if the clock is wrong, correct it now",
                    text(by_ms / CATCH_UP_RATE)
                ),
                _ => format!("waits for {}: if the clock is wrong, correct it before then", text(wait_ms)),
            };
            return Some(format!(
                "the clock shows a time {} {cause}, so deletion by age {effect}",
                text(by_ms)
            ));
        }
        if bounds.turnout == Turnout::Minority {
            // Brokers that restart together do not reach each other at once.
            let is_lasting = self.polled_ms - self.majority_ms > step_max_ms;
            return (is_lasting && lag_ms > gap_max_ms).then(|| {
                "too few brokers respond to confirm the time, so deletion by age waits: start or remove the \
                 missing brokers"
                    .into()
            });
        }
        (lag_ms > step_max_ms).then(|| {
            format!(
                "the brokers' clocks differ by {} and no majority agrees, so deletion by age follows the earlier \
                 time: correct the wrong clock",
                text(bounds.latest - bounds.earliest)
            )
        })
    }
}
