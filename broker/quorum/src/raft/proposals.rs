//! Tracks the proposals that await their outcome. Uses no clock, lock or task.
//!
//! A proposal is sent to the leader of one term and is valid only in that term. It completes when it appears in this
//! broker's log. If an entry of a later term appears first, the proposal was certainly not committed and is sent again.
//! So no command is applied twice, and an outcome is unknown only after a timeout or when a snapshot skips over the
//! entries.
//!
//! This needs no table of completed requests in the metadata. It relies on a restarted voter never resuming its term as
//! leader.

use super::codec::types::{ProposalId, Proposed};
use bytes::Bytes;
use cairn_base::clock::Monotonic;
use cairn_metadata::ProposeError;
use cairn_metadata::{Committed, Rejection};
use std::collections::{BTreeMap, BTreeSet};
use tokio::sync::oneshot;

pub(crate) type OutcomeSender = oneshot::Sender<Result<Committed, ProposeError>>;

/// A pending proposal.
struct PendingProposal {
    command: Bytes,
    sender: OutcomeSender,
    /// The term of the leader that may have it.
    sent: Option<u64>,
    /// The leader writes the proposal after this index.
    after: Option<u64>,
    /// A snapshot was installed since the proposal was sent, and may include it.
    maybe_in_snapshot: bool,
    /// The proposal is valid only if this broker leads in this term.
    required_term: Option<u64>,
    deadline: Monotonic,
}

/// This broker's pending proposals, in ascending order of number and deadline.
pub(crate) struct Proposals {
    incarnation: u64,
    next: u64,
    waiting: BTreeMap<u64, PendingProposal>,
    /// The proposals that no leader has.
    unsent: BTreeSet<u64>,
    /// A lower bound on the terms that pending proposals were sent in.
    min_sent_term: u64,
    bytes: usize,
    limits: Limits,
    /// The last entry that reached the image through a snapshot, so that its commands were not seen here.
    snapshot_index: Option<u64>,
}

/// Limits on pending proposals.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Limits {
    pub(crate) proposals_max: usize,
    pub(crate) bytes_max: usize,
}

/// A new proposal.
pub(crate) struct Proposal {
    pub(crate) command: Bytes,
    pub(crate) required_term: Option<u64>,
    pub(crate) deadline: Monotonic,
}

impl Proposals {
    /// `incarnation` is a random id that is unique to this incarnation.
    pub(crate) fn new(incarnation: u64, limits: Limits) -> Self {
        Self {
            incarnation,
            next: 1,
            waiting: BTreeMap::new(),
            bytes: 0,
            limits,
            snapshot_index: None,
            unsent: BTreeSet::new(),
            min_sent_term: u64::MAX,
        }
    }

    pub(crate) fn len(&self) -> usize {
        self.waiting.len()
    }

    pub(crate) fn add(&mut self, proposal: Proposal, sender: OutcomeSender) -> Result<(), ProposeError> {
        let full = self.waiting.len() >= self.limits.proposals_max;
        // A proposal larger than the limit is accepted if nothing else is pending.
        let is_over_bytes = self.bytes > 0 && self.bytes + proposal.command.len() > self.limits.bytes_max;
        if full || is_over_bytes {
            return Err(ProposeError::Busy { waiting: self.waiting.len() });
        }
        let Proposal { command, required_term, deadline } = proposal;
        self.bytes += command.len();
        self.waiting.insert(
            self.next,
            PendingProposal {
                command,
                sender,
                sent: None,
                after: None,
                maybe_in_snapshot: false,
                required_term,
                deadline,
            },
        );
        self.unsent.insert(self.next);
        self.next += 1;
        Ok(())
    }

    /// Returns the unsent proposals for the leader of `term` and marks them as sent. `is_leader` means that this broker
    /// leads. Takes at most `bytes_max` bytes, but at least one proposal.
    pub(crate) fn take_unsent(&mut self, term: u64, is_leader: bool, bytes_max: usize) -> Vec<Proposed> {
        let mut taken = Vec::new();
        let mut bytes = 0;
        while let Some(number) = self.unsent.first().copied() {
            let Some(entry) = self.waiting.get_mut(&number) else {
                self.unsent.remove(&number);
                continue;
            };
            if entry.required_term.is_some_and(|required| !is_leader || required != term) {
                self.complete(number, Err(ProposeError::Deposed));
                continue;
            }
            bytes += entry.command.len() + super::codec::entry::PROPOSED_HEADER_BYTES;
            if bytes > bytes_max && !taken.is_empty() {
                break;
            }
            entry.sent = Some(term);
            entry.after = None;
            entry.maybe_in_snapshot = false;
            let id = ProposalId { incarnation: self.incarnation, number };
            taken.push(Proposed { id, command: entry.command.clone() });
            self.unsent.remove(&number);
            self.min_sent_term = self.min_sent_term.min(term);
        }
        taken
    }

    fn complete(&mut self, number: u64, result: Result<Committed, ProposeError>) {
        self.unsent.remove(&number);
        if let Some(entry) = self.waiting.remove(&number) {
            self.bytes -= entry.command.len();
            // The proposer may have given up.
            let _ = entry.sender.send(result);
        }
    }

    /// Records that the leader accepted these proposals and will write them after index `after`.
    pub(crate) fn mark_accepted(&mut self, proposed: &[Proposed], after: u64) {
        let snapshot_index = self.snapshot_index;
        for entry in proposed {
            if let Some(waiting) = self.waiting.get_mut(&entry.id.number) {
                waiting.after = Some(after);
                waiting.maybe_in_snapshot &=
                    snapshot_index.is_some_and(|snapshot_index| snapshot_index > after);
            }
        }
    }

    /// Requeues proposals that the leader certainly did not accept.
    pub(crate) fn requeue(&mut self, proposed: &[Proposed]) {
        for entry in proposed {
            if let Some(waiting) = self.waiting.get_mut(&entry.id.number) {
                waiting.sent = None;
                self.unsent.insert(entry.id.number);
            }
        }
    }

    /// Fails proposals that the leader rejected.
    pub(crate) fn reject(&mut self, proposed: &[Proposed], error: &ProposeError) {
        let incarnation = self.incarnation;
        for entry in proposed.iter().filter(|entry| entry.id.incarnation == incarnation) {
            self.complete(entry.id.number, Err(error.clone()));
        }
    }

    /// Completes a proposal that has been applied to this broker's image.
    pub(crate) fn complete_applied(&mut self, id: ProposalId, outcome: Result<Committed, Rejection>) {
        if id.incarnation == self.incarnation {
            self.complete(id.number, outcome.map_err(ProposeError::Rejected));
        }
    }

    /// Records that an entry of `term` was applied, so proposals still pending from earlier terms were not committed.
    /// Returns `true` if some must be sent again.
    pub(crate) fn advance_term(&mut self, term: u64) -> bool {
        if self.min_sent_term >= term {
            return false;
        }
        self.min_sent_term = self
            .waiting
            .values()
            .filter_map(|entry| entry.sent)
            .filter(|sent| *sent >= term)
            .min()
            .unwrap_or(u64::MAX);
        let mut must_resend = false;
        for number in self.matching_numbers(|entry| entry.sent.is_some_and(|sent| sent < term)) {
            match self.waiting.get_mut(&number) {
                Some(entry) if entry.maybe_in_snapshot => {
                    self.complete(number, Err(ProposeError::Unanswered))
                }
                Some(entry) if entry.required_term.is_some() => {
                    self.complete(number, Err(ProposeError::Deposed))
                }
                Some(entry) => {
                    entry.sent = None;
                    must_resend |= self.unsent.insert(number);
                }
                None => {}
            }
        }
        must_resend
    }

    /// Records that a snapshot advanced the image to entry `to`. It may include any sent proposal, unless the leader
    /// reported a later position for it.
    pub(crate) fn record_snapshot(&mut self, to: u64) {
        self.snapshot_index = Some(to);
        for entry in self.waiting.values_mut().filter(|entry| entry.sent.is_some()) {
            let later = entry.after.is_some_and(|after| after >= to);
            entry.maybe_in_snapshot |= !later;
        }
    }

    fn matching_numbers(&self, predicate: impl Fn(&PendingProposal) -> bool) -> Vec<u64> {
        self.waiting.iter().filter(|(_, entry)| predicate(entry)).map(|(number, _)| *number).collect()
    }

    /// Fails the expired proposals and returns the next deadline.
    pub(crate) fn expire(&mut self, now: Monotonic) -> Option<Monotonic> {
        while let Some((number, entry)) = self.waiting.first_key_value() {
            if entry.deadline > now {
                return Some(entry.deadline);
            }
            let error = if entry.sent.is_some() { ProposeError::Unanswered } else { ProposeError::NoLeader };
            let number = *number;
            self.complete(number, Err(error));
        }
        None
    }

    /// Fails all proposals: with `sent` if a leader may have them, otherwise with `unsent`.
    pub(crate) fn fail_all(&mut self, unsent: &ProposeError, sent: &ProposeError) {
        let all: Vec<(u64, bool)> =
            self.waiting.iter().map(|(number, entry)| (*number, entry.sent.is_some())).collect();
        for (number, was_sent) in all {
            self.complete(number, Err(if was_sent { sent.clone() } else { unsent.clone() }));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use cairn_base::ids::MetadataIndex;
    use cairn_metadata::Outcome;
    use std::time::Duration;

    type OutcomeReceiver = oneshot::Receiver<Result<Committed, ProposeError>>;

    fn proposals() -> Proposals {
        Proposals::new(7, Limits { proposals_max: 3, bytes_max: 100 })
    }

    fn add(proposals: &mut Proposals, required_term: Option<u64>) -> OutcomeReceiver {
        let (sender, receiver) = oneshot::channel();
        let deadline = Monotonic(Duration::from_secs(10));
        let command = Bytes::from_static(b"0123456789");
        proposals.add(Proposal { command, required_term, deadline }, sender).expect("room");
        receiver
    }

    fn done() -> Committed {
        Committed { index: MetadataIndex(1), outcome: Outcome::Done }
    }

    #[test]
    fn proposal_is_sent_once_per_term_and_completes_when_applied() {
        let mut proposals = proposals();
        let mut receiver = add(&mut proposals, None);
        let sent = proposals.take_unsent(4, false, 1000);
        assert_eq!(sent.len(), 1);
        assert!(proposals.take_unsent(4, false, 1000).is_empty(), "the leader of term 4 has it");
        assert!(!proposals.advance_term(4), "an entry of term 4 does not resolve it");
        assert!(receiver.try_recv().is_err());
        proposals.complete_applied(ProposalId { incarnation: 8, number: sent[0].id.number }, Ok(done()));
        assert!(receiver.try_recv().is_err(), "the entry is from another incarnation");
        proposals.complete_applied(sent[0].id, Ok(done()));
        assert_eq!(receiver.try_recv().expect("answered").expect("done"), done());
    }

    #[test]
    fn proposal_is_resent_only_after_an_entry_of_a_later_term() {
        let mut proposals = proposals();
        let _receiver = add(&mut proposals, None);
        let sent = proposals.take_unsent(4, false, 1000);
        assert!(proposals.advance_term(5), "the next leader's first entry is there, and it is not");
        assert_eq!(proposals.take_unsent(5, true, 1000), sent, "the same number");
    }

    #[test]
    fn proposal_bound_to_a_term_fails_when_the_term_ends() {
        let mut proposals = proposals();
        let mut sent = add(&mut proposals, Some(4));
        let mut unsent = add(&mut proposals, Some(5));
        assert_eq!(proposals.take_unsent(4, true, 1000).len(), 1);
        assert!(matches!(unsent.try_recv(), Ok(Err(ProposeError::Deposed))));
        proposals.advance_term(5);
        assert!(matches!(sent.try_recv(), Ok(Err(ProposeError::Deposed))));
    }

    #[test]
    fn only_sent_proposals_end_with_an_unknown_outcome() {
        let mut proposals = proposals();
        let mut sent = add(&mut proposals, None);
        proposals.take_unsent(4, false, 1000);
        let mut unsent = add(&mut proposals, None);
        assert_eq!(
            proposals.expire(Monotonic(Duration::from_secs(9))),
            Some(Monotonic(Duration::from_secs(10)))
        );
        assert_eq!(proposals.expire(Monotonic(Duration::from_secs(10))), None);
        assert!(matches!(sent.try_recv(), Ok(Err(ProposeError::Unanswered))));
        assert!(matches!(unsent.try_recv(), Ok(Err(ProposeError::NoLeader))));
    }

    #[test]
    fn snapshot_makes_only_proposals_it_may_cover_unknown() {
        let mut proposals = proposals();
        let mut covered = add(&mut proposals, None);
        let mut uncovered = add(&mut proposals, None);
        let sent = proposals.take_unsent(4, false, 1000);
        proposals.mark_accepted(&sent[..1], 10);
        let mut unsent = add(&mut proposals, None);
        proposals.record_snapshot(20);
        proposals.mark_accepted(&sent[1..], 20);
        assert!(proposals.advance_term(5));
        assert!(matches!(covered.try_recv(), Ok(Err(ProposeError::Unanswered))));
        assert_eq!(proposals.take_unsent(5, false, 1000).len(), 2, "the others are sent to the next leader");
        assert!(uncovered.try_recv().is_err() && unsent.try_recv().is_err());
    }

    #[test]
    fn group_size_and_queue_length_are_limited() {
        let mut proposals = proposals();
        let _all: Vec<_> = (0..3).map(|_| add(&mut proposals, None)).collect();
        let (sender, _) = oneshot::channel();
        let entry = Proposal { command: Bytes::new(), required_term: None, deadline: Monotonic::default() };
        assert!(matches!(proposals.add(entry, sender), Err(ProposeError::Busy { waiting: 3 })));
        assert_eq!(proposals.take_unsent(1, true, 60).len(), 2);
        assert_eq!(proposals.take_unsent(1, true, 1).len(), 1, "at least one");
    }
}
