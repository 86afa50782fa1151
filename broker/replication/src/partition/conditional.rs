//! Conditional appends: a batch is appended only at the offset that its writer expects (decision 069).
//!
//! Invariants:
//! * The comparison and the append happen under `appending`, so no batch or marker comes between them.
//! * A conflict reports the log end at the time of the comparison. The leader sends it only after that end is committed and
//!   it has proved that it had no successor then.
//! * A batch whose offset is taken gets a conflict even if it is invalid. It may repeat one that was valid when it was stored.

use super::{
    Accepted, Partition,
    link::EpochLink,
    waiters::{Completion, ProofWaiter},
};
use crate::{Acks, OnProduced, ProduceError, setup::is_planted};
use cairn_base::ids::{LeaderEpoch, Offset};
use cairn_storage::{Appended, Log};
use parking_lot::Mutex;
use std::sync::Arc;

impl Partition {
    /// Appends a batch that belongs to no transaction, if its first record gets the offset `expected`.
    pub(crate) fn append_at(self: &Arc<Self>, accepted: Accepted, expected: Offset) {
        let _appending = self.appending.lock();
        let (log, epoch) = match self.conditional_log(accepted.sent, expected) {
            Ok(leader) => leader,
            Err(error) => return self.reject_batch(accepted, error),
        };
        if log.end() == expected || self.is_stale_match(expected) {
            self.append_accepted(accepted, true);
        } else {
            self.report_conflict(log, epoch, expected, accepted.done);
        }
    }

    /// Like [`Self::producer_log`]. A batch for an offset from before the topic was linked gets its conflict, because it may
    /// repeat a stored one.
    fn conditional_log(
        &self,
        sent: Option<LeaderEpoch>,
        expected: Offset,
    ) -> Result<(&Log, LeaderEpoch), ProduceError> {
        let may_repeat =
            || self.log.as_ref().is_some_and(|log| expected < EpochLink::of(self).start_offset(log));
        match self.producer_log(sent) {
            Err(ProduceError::Link(_)) if may_repeat() => self.leader_log(sent),
            result => result,
        }
    }

    /// Whether the log ends after `expected`, so that a batch for that offset needs no validation.
    pub(crate) fn is_offset_taken(&self, expected: Offset) -> bool {
        !is_planted!(self.shared, ValidationBeforeCondition)
            && !self.is_stale_match(expected)
            && self.log.as_ref().is_some_and(|log| log.end() > expected)
    }

    fn is_stale_match(&self, expected: Offset) -> bool {
        is_planted!(self.shared, ConditionOnHighWatermark)
            && self.state.lock().high_watermark() == Some(expected)
    }

    /// Responds to a conditional batch that will not be appended: with a conflict if its offset is taken, and otherwise with
    /// `error`. That waits for a leadership proof, because a successor may have stored an earlier attempt.
    pub(crate) fn reject_at(
        self: &Arc<Self>,
        sent: Option<LeaderEpoch>,
        expected: Offset,
        error: ProduceError,
        done: OnProduced,
    ) {
        if is_planted!(self.shared, ValidationBeforeCondition) {
            return done(Err(error));
        }
        let _appending = self.appending.lock();
        match self.conditional_log(sent, expected) {
            Ok((log, epoch)) if log.end() > expected => self.report_conflict(log, epoch, expected, done),
            Ok((_, epoch)) => {
                self.prove(Some(epoch), ProofWaiter::Rejection(Completion { done, result: Err(error) }))
            }
            Err(not_admitted) => done(Err(not_admitted)),
        }
    }

    /// Waits for the commit of the log end and for a leadership proof, concurrently.
    pub(super) fn report_conflict(
        self: &Arc<Self>,
        log: &Log,
        epoch: LeaderEpoch,
        expected: Offset,
        done: OnProduced,
    ) {
        let end = log.end();
        let conflict = ProduceError::OffsetConflict { expected, end };
        if is_planted!(self.shared, ConflictBeforeCommit) {
            return done(Err(conflict));
        }
        let held = Arc::new(HeldConflict(Mutex::new(Some((done, false)))));
        let on_proof = Arc::clone(&held);
        let result = Err(conflict.clone());
        let proved: OnProduced = Box::new(move |result| match result {
            Err(conflict @ ProduceError::OffsetConflict { .. }) => on_proof.confirm(conflict),
            _ => on_proof.fail(),
        });
        self.prove(Some(epoch), ProofWaiter::Rejection(Completion { done: proved, result }));
        let committed: OnProduced = Box::new(move |result| match result {
            Ok(_) => held.confirm(conflict),
            Err(_) => held.fail(),
        });
        let nothing = Appended { base_offset: end, end_offset: end, append_time_ms: None, duplicate: true };
        self.ack_or_park(&nothing, epoch, log, None, Acks::All, committed);
    }
}

/// A response that waits for two confirmations. It holds the callback and whether the first one has arrived.
struct HeldConflict(Mutex<Option<(OnProduced, bool)>>);

impl HeldConflict {
    fn confirm(&self, conflict: ProduceError) {
        let ready = self.0.lock().take_if(|(_, has_first)| std::mem::replace(has_first, true));
        if let Some((done, _)) = ready {
            done(Err(conflict));
        }
    }

    /// The batch was not appended, and a successor may accept it.
    fn fail(&self) {
        let waiting = self.0.lock().take();
        if let Some((done, _)) = waiting {
            done(Err(ProduceError::NotLeader));
        }
    }
}
