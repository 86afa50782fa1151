//! Decides whether a command may take the next step of a cutover. Does no I/O.
//!
//! Callers store these changes with a conditional append. A command that another one has overtaken therefore fails, instead of
//! undoing the other's steps.
//!
//! In `promoting` and `reverting`, both sides may reject producers. `promote --force` leaves either phase without the source, and
//! `revert` leaves either towards the source.

use crate::error::LinkError;
use cairn_client::Acl;
use cairn_link_state::{Binding, Change, Cutover, Entry, Phase, Returned, State};

fn overtaken(binding: &Binding) -> LinkError {
    let reason = format!("another command is promoting or reverting {}, or has just done so", binding.topic);
    LinkError::blocked(reason, "wait for it, check `cairn link status`, and repeat this command if necessary")
}

fn set(binding: &Binding, cutover: Cutover) -> Change {
    Change::set(&binding.copy_id, Entry::Cutover(cutover))
}

/// Fails unless the topic has this phase.
pub(crate) fn require(state: &State, binding: &Binding, phase: Phase) -> Result<(), LinkError> {
    let has_phase = state.cutover(&binding.copy_id).is_some_and(|stored| stored.phase == phase);
    if has_phase { Ok(()) } else { Err(overtaken(binding)) }
}

/// Fails while the link must not forget a copy, because only its cutover names the ACLs of the fence.
pub(crate) fn require_unfenced(state: &State, binding: &Binding) -> Result<(), LinkError> {
    if state.cutover(&binding.copy_id).is_some_and(Cutover::may_be_fenced) {
        let reason = format!("the copy of {} was deleted, and its source is still fenced", binding.topic);
        return Err(LinkError::blocked(reason, "lift the fence with `cairn link revert`"));
    }
    Ok(())
}

/// Begins or continues a promotion. It keeps every ACL that an unfinished one may have added, so that a revert removes it.
pub(crate) fn begin(
    state: &State,
    binding: &Binding,
    fence: &[Acl],
    is_forced: bool,
) -> Result<Change, LinkError> {
    if state.binding(&binding.topic).is_none_or(|current| current.copy_id != binding.copy_id) {
        return Err(LinkError::UnknownTopic { topic: binding.topic.clone(), place: "as this link's copy" });
    }
    if !state.follows_source(&binding.copy_id) {
        return Err(overtaken(binding));
    }
    let earlier = state.cutover(&binding.copy_id).filter(|stored| stored.phase == Phase::Promoting);
    let mut acls = earlier.map(|stored| stored.fence.clone()).unwrap_or_default();
    acls.retain(|acl| !fence.contains(acl));
    acls.extend_from_slice(fence);
    Ok(set(binding, Cutover { fence: acls, is_forced, ..Cutover::default() }))
}

/// Adds a fence to a completed promotion.
pub(crate) fn add_fence(state: &State, binding: &Binding, fence: &[Acl]) -> Result<Change, LinkError> {
    let promoted = state.cutover(&binding.copy_id).filter(|stored| stored.phase == Phase::Promoted);
    let mut cutover = promoted.cloned().ok_or_else(|| overtaken(binding))?;
    cutover.fence.retain(|acl| !fence.contains(acl));
    cutover.fence.extend_from_slice(fence);
    cutover.may_be_unfenced = false;
    Ok(set(binding, cutover))
}

/// Names the topics that both sides may have closed, and the commands that open them.
pub(crate) fn way_out(state: &State) -> Option<String> {
    let mut fenced = Vec::new();
    let mut frozen = Vec::new();
    for binding in state.bindings() {
        match state.cutover(&binding.copy_id) {
            Some(cutover) if cutover.phase == Phase::Reverting => frozen.push(binding.topic.as_str()),
            Some(cutover) if cutover.phase == Phase::Promoting && cutover.may_be_fenced() => {
                fenced.push(binding.topic.as_str())
            }
            _ => {}
        }
    }
    let ways = [
        (fenced, "`cairn link revert` opens the source"),
        (frozen, "`cairn link promote --force` opens the copy"),
    ];
    let ways = ways.iter().filter(|(topics, _)| !topics.is_empty());
    ways.map(|(topics, way)| {
        format!("both sides may reject writes to {} until then, or until {way}", topics.join(", "))
    })
    .reduce(|first, second| format!("{first}; {second}"))
}

/// Records the promotion of an unlinked copy, unless another command has.
pub(crate) fn complete(
    state: &State,
    binding: &Binding,
    promoted: &Cutover,
) -> Result<Vec<Change>, LinkError> {
    match state.cutover(&binding.copy_id).map(|stored| stored.phase) {
        None | Some(Phase::Promoting | Phase::Resumed) => Ok(vec![set(binding, promoted.clone())]),
        Some(Phase::Promoted) => Ok(Vec::new()),
        Some(Phase::Reverting | Phase::Reverted) => Err(overtaken(binding)),
    }
}

/// Replaces a cutover whose phase is `from`.
pub(crate) fn advance(
    state: &State,
    binding: &Binding,
    from: Phase,
    next: &Cutover,
) -> Result<Vec<Change>, LinkError> {
    require(state, binding, from)?;
    Ok(vec![set(binding, next.clone())])
}

/// Fails if another revert has replaced a partition's position `previous`.
pub(crate) fn require_return(
    state: &State,
    binding: &Binding,
    partition: u32,
    previous: Option<&Returned>,
) -> Result<(), LinkError> {
    if state.returned(&binding.copy_id, partition) == previous { Ok(()) } else { Err(overtaken(binding)) }
}

/// Replaces a revert's position `previous`. All reverts of a partition thus share one producer and one sequence of batches, and
/// Kafka drops a batch that two of them send.
pub(crate) fn advance_return(
    state: &State,
    binding: &Binding,
    previous: Option<&Returned>,
    next: &Returned,
) -> Result<Vec<Change>, LinkError> {
    if state.returned(&binding.copy_id, next.partition) == Some(next) {
        return Ok(Vec::new());
    }
    require_return(state, binding, next.partition, previous)?;
    Ok(vec![Change::set(&binding.copy_id, Entry::Returned(next.clone()))])
}

#[cfg(test)]
mod tests {
    use super::*;
    use cairn_client::{Operation, Pattern};
    use cairn_link_state::LINK_SCOPE;

    fn binding() -> Binding {
        Binding { topic: "t".into(), copy_id: "id".into(), ..Binding::default() }
    }

    fn cutover(phase: Phase) -> Cutover {
        Cutover { phase, ..Cutover::default() }
    }

    fn bound() -> State {
        let mut state = State::default();
        state.apply(Change::set(LINK_SCOPE, Entry::Topic(binding())));
        state
    }

    fn state_in(phase: Phase) -> State {
        let mut state = bound();
        state.apply(set(&binding(), cutover(phase)));
        state
    }

    #[test]
    fn second_promotion_keeps_the_fence_of_the_first() {
        let fence = [Acl::deny("User:*", Operation::Write, Pattern::topic("t"))];
        let mut state = bound();
        for planned in [fence.as_slice(), &[], fence.as_slice()] {
            let change = begin(&state, &binding(), planned, false).unwrap();
            state.apply(change);
            assert_eq!(state.cutover("id").unwrap().fence, fence);
        }
    }

    #[test]
    fn fenced_copy_is_not_forgotten_and_a_forgotten_one_is_not_fenced() {
        let fence = vec![Acl::deny("User:*", Operation::Write, Pattern::topic("t"))];
        let phases = [Phase::Promoting, Phase::Promoted, Phase::Reverting, Phase::Reverted, Phase::Resumed];
        let may_forget = phases.map(|phase| {
            let mut state = bound();
            state.apply(set(&binding(), Cutover { fence: fence.clone(), ..cutover(phase) }));
            require_unfenced(&state, &binding()).is_ok()
        });
        assert_eq!(may_forget, [false, false, false, true, true]);
        assert_eq!(require_unfenced(&state_in(Phase::Promoting), &binding()), Ok(()));
        assert!(begin(&State::default(), &binding(), &fence, false).is_err());
    }

    #[test]
    fn overtaken_command_does_not_restore_an_earlier_phase() {
        let promoted = cutover(Phase::Promoted);
        let reverting = cutover(Phase::Reverting);
        assert!(begin(&state_in(Phase::Promoted), &binding(), &[], false).is_err());
        assert_eq!(complete(&state_in(Phase::Promoted), &binding(), &promoted), Ok(Vec::new()));
        assert!(complete(&state_in(Phase::Reverting), &binding(), &promoted).is_err());
        assert!(advance(&state_in(Phase::Promoted), &binding(), Phase::Promoted, &reverting).is_ok());
        assert!(advance(&state_in(Phase::Reverted), &binding(), Phase::Promoted, &reverting).is_err());
    }

    #[test]
    fn second_revert_cannot_use_its_own_producer_or_an_old_position() {
        let at = |producer_id: i64, sequence: i32| Returned { producer_id, sequence, ..Returned::default() };
        let mut state = State::default();
        let change = advance_return(&state, &binding(), None, &at(1, 0)).unwrap().remove(0);
        state.apply(change);
        assert!(advance_return(&state, &binding(), None, &at(2, 0)).is_err());
        let change = advance_return(&state, &binding(), Some(&at(1, 0)), &at(1, 5)).unwrap().remove(0);
        state.apply(change);
        assert_eq!(advance_return(&state, &binding(), Some(&at(1, 0)), &at(1, 5)), Ok(Vec::new()));
        assert!(advance_return(&state, &binding(), Some(&at(1, 0)), &at(1, 3)).is_err());
    }
}
