//! The rules that apply to a producer with a transactional id. Its identity changes only between transactions, and the
//! first failed batch fails all others, because the transaction can no longer commit.

use super::{Effects, State};
use crate::{ProduceError, producer::window::Identity};

/// The error of a record whose transaction cannot commit for a reason that does not lie in the record.
pub(super) fn aborted(reason: String) -> ProduceError {
    ProduceError::Aborted { reason }
}

impl State {
    pub(super) fn is_transactional(&self) -> bool {
        self.options.transactional_id.is_some()
    }

    /// Records the transaction's first error and fails all pending batches. Later errors are ignored.
    pub(super) fn fail_transaction(&mut self, error: ProduceError, effects: &mut Effects) {
        if self.transaction_failure.is_some() {
            return;
        }
        let for_others = match &error {
            ProduceError::Closed
            | ProduceError::Aborted { .. }
            | ProduceError::Rejected { retryable: true, .. } => error.clone(),
            error => aborted(format!("another record of the transaction failed: {error}")),
        };
        self.transaction_failure = Some(error);
        for index in 0..self.slots.len() {
            let abandoned = self.slots.get_mut(index).map(|slot| slot.abandon(&for_others));
            self.finish(abandoned.into_iter().flatten(), effects);
        }
    }

    /// Fails all pending batches, and rejects records until [`restart_sequences`](Self::restart_sequences).
    pub(crate) fn discard_transaction(&mut self, effects: &mut Effects) {
        self.fail_transaction(aborted("the transaction was aborted".to_owned()), effects);
    }

    /// Switches all partitions to the identity of the next transaction.
    pub(crate) fn restart_sequences(&mut self, identity: Identity, effects: &mut Effects) {
        self.discard_transaction(effects);
        self.slots.iter_mut().for_each(|slot| slot.restart_sequences(identity));
        self.identity = Some(identity);
        self.transaction_failure = None;
    }
}
