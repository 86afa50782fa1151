//! Applies log entries to the cluster state, on voters and observers alike. The same entries always produce the same
//! state, and the published image only moves forward.

use crate::{
    changes::Changes,
    raft::{
        codec::{
            position::LogPosition,
            types::{CommandBatch, Entry, Fingerprint, LogId, ProposalId, Proposed, StoredMembership},
        },
        divergence::Divergence,
        proposals::{Limits, Proposals},
    },
};
use cairn_base::levels::Feature;
use cairn_metadata::{ClusterState, Command, Committed, Rejection};
use openraft::EntryPayload;
use parking_lot::Mutex;
use std::sync::{
    Arc,
    atomic::{AtomicBool, Ordering},
};
use tokio::sync::{Notify, watch};

type Outcome = (ProposalId, Result<Committed, Rejection>);

/// The content of a snapshot: the state, its log position and the membership.
#[derive(Clone, Debug, Default)]
pub(crate) struct AppliedState {
    pub(crate) state: ClusterState,
    pub(crate) last: Option<LogId>,
    pub(crate) members: StoredMembership,
    /// Covers every accepted command since the cluster reached feature level 6 or was recovered. It starts only at those points,
    /// so all brokers that have one agree on it, whichever snapshot they began with.
    pub(crate) checksum: Option<u32>,
}

/// The value at which the running checksum starts, if the state's feature level has one.
pub(super) fn initial_checksum(state: &ClusterState) -> Option<u32> {
    state.feature_level.allows(Feature::MetadataFormat7).then_some(0)
}

/// Adds an accepted command to a running checksum. Brokers of different releases compare the result, so it must not change.
fn extend_checksum(checksum: u32, proposed: &Proposed) -> u32 {
    let mut hasher = crc32fast::Hasher::new_with_initial(checksum);
    hasher.update(&proposed.id.incarnation.to_be_bytes());
    hasher.update(&proposed.id.number.to_be_bytes());
    hasher.update(&proposed.command);
    hasher.finalize()
}

impl AppliedState {
    /// Restores a snapshot. A snapshot of the first version has no log position; there every command was one entry of
    /// term 1.
    pub(crate) fn of(state: ClusterState, position: Option<&LogPosition>) -> Self {
        let old = (state.index.get() > 0).then(|| crate::raft::codec::types::log_id(1, state.index.get()));
        Self {
            last: position.map_or(old, |position| Some(position.last())),
            members: position.map(LogPosition::members).unwrap_or_default(),
            checksum: position.and_then(LogPosition::checksum),
            state,
        }
    }

    pub(crate) fn position(&self) -> Option<LogPosition> {
        self.last.map(|last| LogPosition::new(last, &self.members, self.checksum))
    }

    pub(crate) fn fingerprint(&self) -> Option<Fingerprint> {
        Some(Fingerprint { last: self.last?, checksum: self.checksum? })
    }

    /// Applies the next entry. An unknown command is an error, because skipping it would make the state diverge.
    pub(crate) fn apply(&mut self, entry: &Entry, outcomes: &mut Vec<Outcome>) -> Result<(), String> {
        self.apply_and_describe(entry, outcomes, None)
    }

    fn apply_and_describe(
        &mut self,
        entry: &Entry,
        outcomes: &mut Vec<Outcome>,
        changes: Option<&mut Changes>,
    ) -> Result<(), String> {
        let term = entry.log_id.leader_id.term;
        match &entry.payload {
            EntryPayload::Blank => {}
            EntryPayload::Membership(members) => {
                self.members = StoredMembership::new(Some(entry.log_id), members.clone());
            }
            // Proposed for another term. Its proposers have learned, or will learn, that it was not applied.
            EntryPayload::Normal(group) if group.term != term => {}
            EntryPayload::Normal(group) => self.apply_group(group, outcomes, changes).map_err(|error| {
                format!("entry {} of the metadata log cannot be applied: {error}", entry.log_id.index)
            })?,
        }
        self.last = Some(entry.log_id);
        Ok(())
    }

    /// Removes the commands that would be rejected from `group` and returns their rejections. Valid only if this state
    /// is current: on the leader, between two entries.
    pub(crate) fn take_rejected(&self, group: &mut CommandBatch) -> Vec<Outcome> {
        let mut trial = self.state.clone();
        let mut rejections = Vec::new();
        group.commands.retain(|proposed| {
            let index = trial.index.next();
            let Ok((command, rules)) = Command::decode_logged(&proposed.command) else { return true };
            let Err(rejection) = trial.apply_with_rules(rules, index, &command) else { return true };
            rejections.push((proposed.id, Err(rejection)));
            false
        });
        rejections
    }

    fn apply_group(
        &mut self,
        group: &CommandBatch,
        outcomes: &mut Vec<Outcome>,
        mut changes: Option<&mut Changes>,
    ) -> Result<(), String> {
        for proposed in &group.commands {
            let (command, rules) =
                Command::decode_logged(&proposed.command).map_err(|error| error.to_string())?;
            let index = self.state.index.next();
            let before = changes.as_deref_mut().map(|changes| (changes, self.state.clone()));
            let was_checksummed = initial_checksum(&self.state).is_some();
            let outcome = self
                .state
                .apply_with_rules(rules, index, &command)
                .map(|outcome| Committed { index, outcome });
            if let Some((changes, before)) = before.filter(|_| outcome.is_ok()) {
                changes.add(&before, &command, &self.state);
            }
            if outcome.is_ok() {
                let checksum = if was_checksummed { self.checksum } else { initial_checksum(&self.state) };
                self.checksum = checksum.map(|checksum| extend_checksum(checksum, proposed));
            }
            outcomes.push((proposed.id, outcome));
        }
        Ok(())
    }
}

/// The consumers of state changes: image watchers and this broker's proposers.
pub(crate) struct StatePublisher {
    pub(crate) images: watch::Sender<Arc<ClusterState>>,
    /// The last entry that the image includes, whether it came from this voter's log or from another voter.
    last_published: Mutex<Option<LogId>>,
    /// The fingerprint of the image.
    fingerprint: Mutex<Option<Fingerprint>>,
    pub(crate) proposals: Mutex<Proposals>,
    /// Wakes the forwarding task when there are proposals to send.
    pub(crate) forwarder_waker: Notify,
    /// Identifies the proposals of this process.
    incarnation: u64,
    /// Whether the log has reached the first proposal of this process. Earlier entries are replayed history.
    is_caught_up: AtomicBool,
}

impl StatePublisher {
    pub(crate) fn new(incarnation: u64, limits: Limits) -> Self {
        Self {
            images: watch::Sender::new(Arc::new(ClusterState::new())),
            last_published: Mutex::default(),
            fingerprint: Mutex::default(),
            proposals: Mutex::new(Proposals::new(incarnation, limits)),
            forwarder_waker: Notify::new(),
            incarnation,
            is_caught_up: AtomicBool::new(false),
        }
    }

    pub(crate) fn fingerprint(&self) -> Option<Fingerprint> {
        *self.fingerprint.lock()
    }

    /// Checks that a committed entry can be in one log with those of the image.
    pub(crate) fn check_entry(&self, id: LogId) -> Result<(), Divergence> {
        Divergence::check(*self.last_published.lock(), id)
    }

    /// Checks that a snapshot can be of one log with the image. A later one must also have at least as many commands.
    pub(crate) fn check_snapshot(&self, machine: &AppliedState) -> Result<(), Divergence> {
        let last_published = *self.last_published.lock();
        let Some((own, received)) = last_published.zip(machine.last) else { return Ok(()) };
        if received > own && machine.state.index < self.images.borrow().index {
            return Err(Divergence { own, received });
        }
        self.check_entry(received)
    }

    /// Applies the next entry to `machine`, and logs what it changes if that is new to this broker.
    pub(crate) fn apply(
        &self,
        machine: &mut AppliedState,
        entry: &Entry,
        outcomes: &mut Vec<Outcome>,
    ) -> Result<(), String> {
        self.check_entry(entry.log_id).map_err(|divergence| divergence.to_string())?;
        if let EntryPayload::Normal(group) = &entry.payload
            && group.commands.iter().any(|proposed| proposed.id.incarnation == self.incarnation)
        {
            self.is_caught_up.store(true, Ordering::Relaxed);
        }
        // A voter that has also followed the log as an observer applies some entries twice.
        let is_new =
            self.is_caught_up.load(Ordering::Relaxed) && machine.state.index >= self.images.borrow().index;
        let mut changes = Changes::default();
        machine.apply_and_describe(entry, outcomes, is_new.then_some(&mut changes))?;
        changes.log();
        Ok(())
    }

    /// Publishes a committed state, unless another source has already published a newer one.
    pub(crate) fn publish(&self, machine: &AppliedState) {
        let state = &machine.state;
        let mut last_published = self.last_published.lock();
        *last_published = machine.last.max(*last_published);
        drop(last_published);
        self.images.send_if_modified(|image| {
            let newer = image.index < state.index;
            if newer {
                *image = Arc::new(state.clone());
            }
            // An entry without an accepted command moves the position, and leaves the image as it is.
            let mut fingerprint = self.fingerprint.lock();
            let is_same_image =
                |own: Fingerprint| Some(own.checksum) == machine.checksum && Some(own.last) < machine.last;
            if newer || fingerprint.is_some_and(is_same_image) {
                *fingerprint = machine.fingerprint();
            }
            newer
        });
    }

    /// Completes proposals after entries up to one of `term` have been applied and published.
    pub(crate) fn complete_proposals(&self, outcomes: Vec<Outcome>, term: u64) {
        let mut proposals = self.proposals.lock();
        for (id, outcome) in outcomes {
            proposals.complete_applied(id, outcome);
        }
        if proposals.advance_term(term) {
            self.forwarder_waker.notify_one();
        }
    }

    /// Publishes a snapshot, which skips over individual commands.
    pub(crate) fn publish_snapshot(&self, machine: &AppliedState) {
        if self.images.borrow().index < machine.state.index {
            self.proposals.lock().record_snapshot(machine.last.map_or(0, |last| last.index));
        }
        self.publish(machine);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{raft::codec::types::log_id, snapshot};
    use cairn_base::{ids::ClusterId, levels::FeatureLevel};
    use uuid::Uuid;

    fn entry(index: u64, term: u64, proposed_term: u64) -> Entry {
        let command = Command::FormCluster { cluster: ClusterId(Uuid::from_u128(index.into())) };
        let command = Proposed {
            id: ProposalId { incarnation: 1, number: index },
            command: command.encode(FeatureLevel::FIRST).into(),
        };
        let group = CommandBatch { term: proposed_term, commands: vec![command.clone(), command] };
        Entry { log_id: log_id(term, index), payload: EntryPayload::Normal(group) }
    }

    #[test]
    fn group_applies_only_in_its_term_and_rejections_use_no_index() {
        let mut machine = AppliedState::default();
        let mut outcomes = Vec::new();
        machine.apply(&entry(1, 5, 4), &mut outcomes).expect("readable");
        assert_eq!((machine.state.clone(), outcomes.len()), (ClusterState::new(), 0), "it came too late");
        machine.apply(&entry(2, 5, 5), &mut outcomes).expect("readable");
        assert_eq!(machine.state.index.get(), 1);
        let results: Vec<bool> = outcomes.iter().map(|(_, outcome)| outcome.is_ok()).collect();
        assert_eq!(results, [true, false]);
        assert_eq!(machine.last, Some(log_id(5, 2)));
    }

    /// Applies `command` as the next entry.
    fn apply_next(machine: &mut AppliedState, incarnation: u64, command: &Command) {
        let index = machine.last.map_or(1, |last| last.index + 1);
        let command = command.encode(machine.state.feature_level).into();
        let commands = vec![Proposed { id: ProposalId { incarnation, number: index }, command }];
        let payload = EntryPayload::Normal(CommandBatch { term: 5, commands });
        machine.apply(&Entry { log_id: log_id(5, index), payload }, &mut Vec::new()).expect("readable");
    }

    #[test]
    fn checksum_starts_at_level_6_and_survives_a_snapshot() {
        let raise = |level| Command::RaiseLevel { level: FeatureLevel(level), brokers: Vec::new() };
        let mut machine = AppliedState::default();
        machine.apply(&entry(1, 5, 5), &mut Vec::new()).expect("readable");
        apply_next(&mut machine, 1, &raise(5));
        let position = serde_json::to_string(&machine.position()).expect("JSON");
        assert!(!position.contains("checksum"), "release 0.3.0 rejects unknown fields: {position}");

        apply_next(&mut machine, 1, &raise(6));
        let file = snapshot::encode(&machine.state, machine.position().as_ref());
        let (state, position) = snapshot::decode(&file).expect("a snapshot");
        let mut restored = AppliedState::of(state, position.as_ref());
        let mut diverged = machine.clone();
        let mut unknown = AppliedState { checksum: None, ..machine.clone() };
        let allocate = Command::AllocateProducerIds { count: 10 };
        apply_next(&mut diverged, 2, &allocate);
        apply_next(&mut diverged, 1, &allocate);
        for machine in [&mut machine, &mut restored, &mut unknown] {
            apply_next(machine, 1, &allocate);
            apply_next(machine, 1, &allocate);
        }
        assert_eq!(restored.fingerprint(), machine.fingerprint());
        assert_ne!(diverged.fingerprint(), machine.fingerprint());
        assert_eq!(unknown.fingerprint(), None, "it must not start in the middle of the log");
    }

    #[test]
    fn unreadable_entry_is_an_error_and_is_not_skipped() {
        let mut unknown = entry(1, 5, 5);
        if let EntryPayload::Normal(group) = &mut unknown.payload {
            group.commands[0].command = r#"{"format":99,"command":"x"}"#.into();
        }
        let error = AppliedState::default().apply(&unknown, &mut Vec::new()).expect_err("unknown");
        assert!(error.contains("entry 1") && error.contains("99"), "{error}");
    }
}
