//! Removes members, at their own request or an administrator's.

use super::{Effect, Group, GroupError};
use cairn_base::clock::Monotonic;

/// Identifies a member to remove.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LeavingMember {
    /// The member id. Empty if a static member is identified by its instance id alone.
    pub member_id: String,
    /// The group instance id of a static member.
    pub instance_id: Option<String>,
}

impl Group {
    /// Removes these members and rebalances the rest. Returns one result per member, and the effects.
    pub(crate) fn leave(
        &mut self,
        leaving_members: &[LeavingMember],
        now: Monotonic,
    ) -> (Vec<Result<(), GroupError>>, Vec<Effect>) {
        let mut outcomes = Vec::with_capacity(leaving_members.len());
        let mut effects = Vec::new();
        let members = self.members.len();
        for leaving in leaving_members {
            let outcome = self.leave_one(leaving);
            match outcome {
                Ok(left) => {
                    effects.extend(left);
                    outcomes.push(Ok(()));
                }
                Err(error) => outcomes.push(Err(error)),
            }
        }
        if self.members.len() < members {
            effects.extend(self.after_removal(now));
        } else if outcomes.iter().any(Result::is_ok) {
            // A pending member has no partitions to reassign, but the join phase may have been waiting for it.
            effects.extend(self.complete_if_all_joined(now));
        }
        (outcomes, effects)
    }

    fn leave_one(&mut self, leaving: &LeavingMember) -> Result<Vec<Effect>, GroupError> {
        if self.pending.remove(&leaving.member_id).is_some() {
            return Ok(Vec::new());
        }
        let instance = leaving.instance_id.as_deref();
        let by_instance = instance.filter(|_| leaving.member_id.is_empty());
        let id = match by_instance {
            Some(instance) => self.member_of_instance(instance).ok_or(GroupError::UnknownMember)?.to_string(),
            None => {
                self.check_instance(&leaving.member_id, instance)?;
                leaving.member_id.clone()
            }
        };
        self.remove(&id).ok_or(GroupError::UnknownMember)
    }

    /// Removes a member and fails its pending requests. Returns `None` if the member is unknown.
    pub(super) fn remove(&mut self, id: &str) -> Option<Vec<Effect>> {
        let mut member = self.members.remove(id)?;
        self.stored.on_removal();
        if self.leader.as_deref() == Some(id) {
            self.leader = self.members.keys().next().cloned();
        }
        let joining = member.joining.take();
        let syncing = member.syncing.take();
        let unknown = GroupError::UnknownMember;
        let joining = joining.map(|waiter| Effect::Joined(waiter, Err(unknown.clone())));
        let syncing = syncing.map(|waiter| Effect::Synced(waiter, Err(unknown)));
        Some(joining.into_iter().chain(syncing).collect())
    }
}
