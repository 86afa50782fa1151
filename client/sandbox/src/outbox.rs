//! The child's end of the pipe to its parent, and the watchdog that shares it with the engine's thread.
//!
//! The watchdog limits CPU time, not wall time, so a busy machine or a slow parent never fails a record.

use crate::protocol::{self, CHUNK_BYTES, kind};
use rustix::time::{ClockId, clock_gettime};
use std::{
    fs::File,
    io::Write,
    process,
    sync::{Mutex, MutexGuard, PoisonError},
    thread,
    time::Duration,
};

/// The minimum CPU time for compiling and starting the code.
const START_TIME: Duration = Duration::from_secs(30);

/// Buffers frames for the parent. If a write fails, the parent is gone, and the process exits.
pub(crate) struct Outbox(Mutex<State>);

struct State {
    pipe: File,
    buffer: Vec<u8>,
    /// Increases whenever the engine finishes a record or starts, which resets the watchdog.
    step: u64,
    /// Whether the engine has yet to request its first record.
    is_starting: bool,
    /// Whether the engine is waiting for the parent.
    is_idle: bool,
}

impl State {
    fn put(&mut self, kind: u8, body: &[u8]) {
        self.buffer.extend_from_slice(&protocol::header(kind, body.len()));
        if self.buffer.len() + body.len() < CHUNK_BYTES {
            self.buffer.extend_from_slice(body);
        } else {
            self.flush();
            write(&mut self.pipe, body);
        }
    }

    fn flush(&mut self) {
        write(&mut self.pipe, &self.buffer);
        self.buffer.clear();
    }

    fn exit(&mut self, kind: u8, reason: &str) -> ! {
        self.put(kind, protocol::text(reason.as_bytes()).as_bytes());
        self.flush();
        process::exit(1)
    }
}

fn write(pipe: &mut File, bytes: &[u8]) {
    if pipe.write_all(bytes).is_err() {
        process::exit(0);
    }
}

impl Outbox {
    pub(crate) fn new(pipe: File) -> Self {
        let buffer = Vec::with_capacity(CHUNK_BYTES + protocol::HEADER_BYTES);
        Self(Mutex::new(State { pipe, buffer, step: 0, is_starting: true, is_idle: false }))
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn send(&self, kind: u8, body: &[u8]) {
        self.lock().put(kind, body);
    }

    pub(crate) fn log(&self, line: &[u8]) {
        self.send(kind::LOG, protocol::text(line).as_bytes());
    }

    /// Sends a record's outcome, and gives the next record its own time.
    pub(crate) fn finish_record(&self, kind: u8, body: &[u8], flush: bool) {
        let mut state = self.lock();
        state.put(kind, body);
        state.step += 1;
        if flush {
            state.flush();
        }
    }

    pub(crate) fn set_starting(&self, is_starting: bool) {
        let mut state = self.lock();
        state.is_starting = is_starting;
        state.step += 1;
    }

    /// Sends the buffered frames, then runs a call that waits for the parent.
    pub(crate) fn wait<T>(&self, call: impl FnOnce() -> T) -> T {
        let mut state = self.lock();
        state.flush();
        state.is_idle = true;
        drop(state);
        let result = call();
        self.lock().is_idle = false;
        result
    }

    /// Reports that the code cannot start, and exits.
    pub(crate) fn exit_invalid(&self, reason: &str) -> ! {
        self.lock().exit(kind::INVALID, reason)
    }

    /// Exits once a record has used `limit`. Until then, it sends heartbeats and finished outcomes while the engine is
    /// busy. Those writes also end a looping child whose parent has died.
    pub(crate) fn watch(&self, limit: Duration) -> ! {
        let period = (limit / 10).clamp(Duration::from_millis(10), Duration::from_millis(100));
        let start_limit = limit.max(START_TIME);
        let mut meter = Meter::default();
        loop {
            thread::sleep(period);
            let mut state = self.lock();
            let now = Duration::try_from(clock_gettime(ClockId::ProcessCPUTime)).unwrap_or_default();
            let used = meter.sample(state.step, now, if state.is_idle { Duration::ZERO } else { period * 2 });
            if state.is_starting && used > start_limit {
                state.exit(
                    kind::INVALID,
                    &format!("the code did not start within {start_limit:?} of CPU time"),
                );
            } else if !state.is_starting && used > limit {
                state.exit(kind::TIMED_OUT, "");
            } else if !state.is_idle {
                state.put(kind::HEARTBEAT, &[]);
                state.flush();
            }
        }
    }
}

/// Adds up the CPU time of the current step from periodic samples.
#[derive(Default)]
struct Meter {
    step: u64,
    last: Duration,
    used: Duration,
}

impl Meter {
    /// Returns the step's time so far. One sample adds at most `cap`, because a paused virtual machine can make the
    /// CPU clock jump.
    fn sample(&mut self, step: u64, now: Duration, cap: Duration) -> Duration {
        let added = now.saturating_sub(self.last).min(cap);
        *self = Self {
            step,
            last: now,
            used: if step == self.step { self.used + added } else { Duration::ZERO },
        };
        self.used
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clock_jump_adds_only_the_cap_and_each_step_starts_at_zero() {
        let mut meter = Meter::default();
        let ms = Duration::from_millis;
        let samples = [(1, 50), (1, 150), (1, 60_000), (2, 60_100)];
        assert_eq!(samples.map(|(step, now)| meter.sample(step, ms(now), ms(200))), [0, 100, 300, 0].map(ms));
    }
}
