//! Stores which members of a generation have left or are silent. The group's record otherwise changes only when a
//! rebalance completes, so each new coordinator would wait another session timeout for them.

use super::{Description, Effect, Group, after};
use crate::memory::release_if_empty;
use cairn_base::clock::Monotonic;
use std::{collections::BTreeMap, time::Duration};

/// The time that a live member gets to find a new coordinator. That coordinator first stores the members' silence
/// after this long, and again whenever its own age has doubled.
const GRACE: Duration = Duration::from_secs(4);

/// The part of each absent member's session that has passed, by member id. All of it has for a removed member.
pub(crate) type Absences = BTreeMap<String, Duration>;

/// The group as its record has it.
#[derive(Clone, Debug, Default)]
pub(super) struct Stored {
    /// The generation of the last write, which lacks the changes of a rebalance in progress.
    generation: Option<Description>,
    absences: Absences,
    /// The members that have sent this coordinator no request, with their silence when it loaded the group.
    silent: Absences,
    loaded_at: Monotonic,
    /// When to compare `absences` with the members again.
    pub(super) check_at: Option<Monotonic>,
}

impl Stored {
    pub(super) fn new(generation: Description, absences: Absences) -> Self {
        Self { generation: Some(generation), absences, ..Self::default() }
    }

    /// Records a request from a member.
    pub(super) fn on_request(&mut self, id: &str) {
        if self.silent.remove(id).is_none() {
            return;
        }
        if self.absences.contains_key(id) {
            self.check_at = Some(self.loaded_at);
        } else if self.silent.is_empty() {
            self.check_at.take_if(|at| *at > self.loaded_at);
        }
    }

    /// Records that a member was removed. The check is due at once.
    pub(super) fn on_removal(&mut self) {
        self.check_at = Some(self.loaded_at);
    }
}

impl Group {
    /// Returns what the group's record must hold, or `None` if the group has not requested a write yet.
    pub(crate) fn to_store(&self) -> Option<(&Description, &Absences)> {
        Some((self.stored.generation.as_ref()?, &self.stored.absences))
    }

    /// Makes the current members and assignments the content of the next write.
    pub(super) fn store_generation(&mut self) {
        self.stored.generation = Some(self.describe());
        self.stored.silent.retain(|id, _| self.members.contains_key(id));
        self.stored.absences.retain(|id, _| self.stored.silent.contains_key(id));
        release_if_empty(&mut self.stored.silent);
        release_if_empty(&mut self.stored.absences);
        self.stored.check_at.take_if(|_| self.stored.silent.is_empty());
    }

    /// Starts the session timers of a loaded group. An absent member gets only the rest of its session.
    pub(crate) fn begin_sessions(&mut self, now: Monotonic) {
        for (id, member) in &mut self.members {
            let silence = self.stored.absences.get(id).copied().unwrap_or_default();
            let rest = member.session_timeout.saturating_sub(silence);
            let grace = if rest.is_zero() { rest } else { GRACE.min(member.session_timeout) };
            member.expires = after(now, rest.max(grace));
            self.stored.silent.insert(id.clone(), silence);
        }
        self.stored.loaded_at = now;
        self.stored.check_at = (!self.members.is_empty()).then(|| after(now, GRACE));
    }

    /// Returns a write if a check is due and the absences have changed. No request waits for that write.
    pub(super) fn store_absences(&mut self, now: Monotonic) -> Option<Effect> {
        let stored = &mut self.stored;
        stored.check_at.take_if(|at| *at <= now)?;
        stored.silent.retain(|id, _| self.members.contains_key(id));
        let age = now.since(stored.loaded_at);
        let is_in_grace = age < GRACE;
        let next = if is_in_grace { after(stored.loaded_at, GRACE) } else { after(now, age) };
        stored.check_at = (!stored.silent.is_empty()).then_some(next);
        let counted = if is_in_grace { Duration::ZERO } else { age };
        let generation = stored.generation.as_ref()?;
        let absences = generation.members.iter().filter_map(|described| {
            let silence = match self.members.contains_key(&described.id) {
                true => stored.silent.get(&described.id)?.saturating_add(counted),
                false => described.member.session_timeout,
            };
            (!silence.is_zero()).then(|| (described.id.clone(), silence))
        });
        let earlier = std::mem::replace(&mut stored.absences, absences.collect());
        (earlier != stored.absences).then_some(Effect::Write(generation.generation))
    }
}
