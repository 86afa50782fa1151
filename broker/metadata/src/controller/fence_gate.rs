//! Decides whether the controller may act on missing heartbeats. Pure.
//!
//! Raft leadership needs only outgoing connections, so the controller may be the unreachable broker itself. It fences a
//! broker only after a majority of the voters has connected back to it.

use cairn_base::clock::Monotonic;
use std::time::Duration;

/// How long voters get to reopen their heartbeat streams, or to respond to a call-back request.
const GRACE: Duration = Duration::from_secs(2);
/// An older check belongs to an earlier incident.
const CHECK_LIFETIME: Duration = Duration::from_secs(10);

/// The result of a request to the voters to connect back to the controller.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CallBacks {
    /// A majority connected, counting the controller.
    Succeeded,
    /// The voters that could not connect are a majority, so they can elect another leader.
    Failed,
    /// Too few voters responded for either result.
    Inconclusive,
}

impl CallBacks {
    /// Judges the responses of the other voters, in a quorum of `voters`.
    pub fn of(succeeded: usize, failed: usize, voters: usize) -> Self {
        if (succeeded + 1) * 2 > voters {
            Self::Succeeded
        } else if failed * 2 > voters {
            Self::Failed
        } else {
            Self::Inconclusive
        }
    }
}

/// What the controller does about an expired session.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FenceDecision {
    /// It fences the broker.
    Fence,
    /// It checks again soon.
    Wait,
    /// It gives up the leadership of the quorum.
    StepDown,
}

/// The controller's recent checks in one term.
#[derive(Clone, Copy, Debug, Default)]
pub struct FenceGate(Option<Streak>);

/// Consecutive checks with the same result.
#[derive(Clone, Copy, Debug)]
struct Streak {
    result: CallBacks,
    first: Monotonic,
    last: Monotonic,
    /// Whether the preceding check had another result.
    follows_change: bool,
}

impl FenceGate {
    /// Decides after a round of call-backs. `hears_majority` is whether a majority of the voters sends heartbeats.
    pub fn decide(&mut self, result: CallBacks, hears_majority: bool, now: Monotonic) -> FenceDecision {
        let streak = match self.0.filter(|streak| now.since(streak.last) < CHECK_LIFETIME) {
            Some(streak) if streak.result == result => Streak { last: now, ..streak },
            other => Streak { result, first: now, last: now, follows_change: other.is_some() },
        };
        self.0 = Some(streak);
        let has_lasted = now.since(streak.first) >= GRACE;
        match result {
            // Voters that can connect and still send no heartbeats are starting, and may need the fence to register.
            CallBacks::Succeeded if has_lasted || (hears_majority && !streak.follows_change) => {
                FenceDecision::Fence
            }
            CallBacks::Failed => FenceDecision::StepDown,
            CallBacks::Inconclusive if has_lasted && !hears_majority => FenceDecision::StepDown,
            CallBacks::Succeeded | CallBacks::Inconclusive => FenceDecision::Wait,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{
        CallBacks::{Failed, Inconclusive, Succeeded},
        FenceDecision::{Fence, StepDown, Wait},
        *,
    };

    /// Makes one check per second.
    fn decisions(checks: &[(CallBacks, bool)]) -> Vec<FenceDecision> {
        let mut gate = FenceGate::default();
        let times = (0..).map(|second| Monotonic(Duration::from_secs(second)));
        checks.iter().zip(times).map(|((result, hears), now)| gate.decide(*result, *hears, now)).collect()
    }

    #[test]
    fn controller_without_a_majority_never_fences() {
        assert_eq!(
            [(1, 0), (0, 2), (0, 1)].map(|(yes, no)| CallBacks::of(yes, no, 3)),
            [Succeeded, Failed, Inconclusive]
        );
        assert_eq!(decisions(&[(Failed, true), (Failed, false)]), [StepDown, StepDown]);
        assert_eq!(decisions(&[(Inconclusive, false); 4]), [Wait, Wait, StepDown, StepDown]);
    }

    #[test]
    fn voters_get_time_to_send_heartbeats() {
        let reached = (Succeeded, true);
        assert_eq!(decisions(&[reached]), [Fence]);
        assert_eq!(decisions(&[(Succeeded, false); 3]), [Wait, Wait, Fence]);
        assert_eq!(decisions(&[(Inconclusive, false), reached, reached, reached]), [Wait, Wait, Wait, Fence]);
    }
}
