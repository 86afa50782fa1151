//! A broker's clock. It follows the simulation's time at its own rate, and its wall clock can jump. Monotonic time
//! never goes backwards.

use super::agenda::WorldTime;
use crate::faulty_disk::FaultyDisk;
use cairn_base::clock::{Clock, Monotonic};
use parking_lot::Mutex;
use std::{sync::Arc, time::Duration};

/// A broker that sleeps this often within one event is waiting for disk space.
const WAITS_MAX: u32 = 100;

/// The wall-clock time at the start of the simulation.
const WALL_START_MS: i64 = 1_700_000_000_000;

struct Hands {
    /// The simulation's time and this clock's time when the rate was last set.
    base: (Duration, Duration),
    /// The clock rate; 1,000,000 is exact.
    rate_millionths: u32,
    wall_ahead_ms: i64,
    /// The time of the broker's last sleep, and the number of consecutive sleeps at that time.
    waits: (Duration, u32),
    disk: Option<FaultyDisk>,
}

/// The clock of one machine. Clones share their state.
#[derive(Clone)]
pub(super) struct MachineClock {
    world: WorldTime,
    hands: Arc<Mutex<Hands>>,
}

impl MachineClock {
    pub(super) fn new(world: &WorldTime) -> Self {
        let base = (world.now(), world.now());
        let hands = Hands {
            base,
            rate_millionths: 1_000_000,
            wall_ahead_ms: 0,
            waits: (Duration::ZERO, 0),
            disk: None,
        };
        Self { world: world.clone(), hands: Arc::new(Mutex::new(hands)) }
    }

    /// Sets the disk that the broker uses.
    pub(super) fn watch(&self, disk: &FaultyDisk) {
        self.hands.lock().disk = Some(disk.clone());
    }

    /// Steps the wall clock.
    pub(super) fn step_wall(&self, by_ms: i64) {
        self.hands.lock().wall_ahead_ms += by_ms;
    }

    /// Makes the clock run fast or slow from now on.
    pub(super) fn set_rate(&self, rate_millionths: u32) {
        let now = self.now().0;
        let mut hands = self.hands.lock();
        hands.base = (self.world.now(), now);
        hands.rate_millionths = rate_millionths;
    }

    /// Restores the rate and removes wall-clock steps. Accumulated drift remains.
    pub(super) fn heal(&self) {
        self.set_rate(1_000_000);
        self.hands.lock().wall_ahead_ms = 0;
    }
}

impl Clock for MachineClock {
    fn wall_ms(&self) -> i64 {
        let since_start = i64::try_from(self.now().0.as_millis()).unwrap_or(i64::MAX / 2);
        WALL_START_MS + since_start + self.hands.lock().wall_ahead_ms
    }

    fn now(&self) -> Monotonic {
        let hands = self.hands.lock();
        let passed = self.world.now().saturating_sub(hands.base.0);
        Monotonic(hands.base.1 + passed * hands.rate_millionths / 1_000_000)
    }

    /// A stepped broker that sleeps is waiting for a later event, so its own clock advances and the simulation's does
    /// not. After many sleeps, its full disk gets space again.
    fn sleep(&self, duration: Duration) {
        let now = self.world.now();
        let mut hands = self.hands.lock();
        hands.base.1 += duration;
        let (last, count) = hands.waits;
        hands.waits = (now, if last == now { count + 1 } else { 1 });
        if let Some(disk) = hands.disk.clone().filter(|_| hands.waits.1 > WAITS_MAX) {
            drop(hands);
            disk.set_capacity(None);
        }
    }
}
