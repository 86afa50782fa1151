//! Proves on any broker that its image is current, by committing a command that changes nothing.

use super::Handle;
use cairn_base::clock::Monotonic;
use cairn_metadata::{Command, ProposeError};
use parking_lot::Mutex;
use std::time::Duration;
use tokio::sync::Semaphore;

/// The minimum time between two rounds, because each one writes to the metadata log.
const ROUND_INTERVAL: Duration = Duration::from_millis(50);

/// Runs one round at a time. A round serves all callers that arrived before it started.
pub(super) struct Proofs {
    slot: Semaphore,
    rounds: Mutex<Rounds>,
}

#[derive(Clone, Copy, Default)]
struct Rounds {
    last_started: u64,
    last_proved: u64,
    next_at: Monotonic,
}

impl Default for Proofs {
    fn default() -> Self {
        Self { slot: Semaphore::new(1), rounds: Mutex::default() }
    }
}

impl Handle {
    /// Waits until [`Handle::image`] has everything that was committed before this call. Works at every feature level.
    ///
    /// # Errors
    /// The quorum cannot be reached.
    pub async fn prove_current(&self) -> Result<(), ProposeError> {
        let Proofs { slot, rounds } = &self.inner.proofs;
        let clock = &self.inner.shared.clock;
        // Read on arrival. A round that started earlier may have committed before this call, and proves nothing for it.
        let arrived_after = rounds.lock().last_started;
        // The quorum's leader needs no write.
        if self.confirm_leadership().await.is_ok() {
            return Ok(());
        }
        let _slot = slot.acquire().await;
        let before = *rounds.lock();
        if before.last_proved > arrived_after {
            return Ok(());
        }
        tokio::time::sleep(before.next_at.since(clock.now())).await;
        let round = before.last_started + 1;
        let next_at = Monotonic(clock.now().0 + ROUND_INTERVAL);
        *rounds.lock() = Rounds { last_started: round, next_at, ..before };
        self.propose(Command::AllocateProducerIds { count: 0 }).await?;
        rounds.lock().last_proved = round;
        Ok(())
    }
}
