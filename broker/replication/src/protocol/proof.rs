//! Decides when a leader has proved that no successor was active when a request arrived (decision 044). Does no I/O.
//!
//! Each request gets a *probe*, a number higher than all earlier ones. Pushes carry the newest probe and followers echo it,
//! so requests that arrive together share one round. Any of these proves a probe:
//! * Every replica that could succeed the leader echoes it, or a later one, in this leader epoch.
//! * A record that was appended after the request is committed.
//! * The leader epoch is current in an image that has everything that the metadata quorum committed before the request.

use super::leader::LeaderState;
use cairn_base::{
    clock::Monotonic,
    ids::{BrokerId, Offset},
};
use std::{collections::VecDeque, time::Duration};

/// How long a request waits for the followers before the leader also turns to the quorum.
const QUORUM_AFTER: Duration = Duration::from_millis(250);
/// A request fails if it has no proof after this long.
const TIMEOUT: Duration = Duration::from_secs(3);

struct Pending<W> {
    probe: u64,
    /// The log end and the time when the request arrived.
    log_end: Offset,
    since: Monotonic,
    waiter: W,
}

/// The proofs of one leader in one leader epoch.
pub(crate) struct Proofs<W> {
    /// The newest probe, or 0.
    probe: u64,
    pending: VecDeque<Pending<W>>,
    /// The newest echo of each follower whose build echoes probes.
    echoes: Vec<(BrokerId, u64)>,
    /// The newest probe that the quorum has confirmed.
    confirmed: u64,
    /// The unproved probe with which a leader without quorum contact checks its followers.
    check: Option<u64>,
    is_cut_off: bool,
}

impl<W> Proofs<W> {
    pub(crate) fn new() -> Self {
        Self {
            probe: 0,
            pending: VecDeque::new(),
            echoes: Vec::new(),
            confirmed: 0,
            check: None,
            is_cut_off: false,
        }
    }

    /// The probe that pushes carry.
    pub(crate) fn probe(&self) -> u64 {
        self.probe
    }

    /// Whether neither the quorum nor the followers can prove this leadership.
    pub(crate) fn is_cut_off(&self) -> bool {
        self.is_cut_off
    }

    pub(crate) fn has_pending(&self) -> bool {
        !self.pending.is_empty()
    }

    /// Adds a request. `probe` must be higher than all earlier ones.
    pub(crate) fn push(&mut self, probe: u64, log_end: Offset, now: Monotonic, waiter: W) {
        self.probe = probe;
        self.pending.push_back(Pending { probe, log_end, since: now, waiter });
    }

    /// Records the echo in a follower's position.
    pub(crate) fn on_echo(&mut self, leader: &LeaderState, follower: BrokerId, echo: Option<u64>) {
        self.echoes.retain(|(known, _)| *known != follower);
        self.echoes.extend(echo.map(|echo| (follower, echo)));
        if self.check.is_some_and(|check| self.is_echoed(leader, check)) {
            self.end_check();
        }
    }

    fn echo(&self, follower: BrokerId) -> Option<u64> {
        self.echoes.iter().find(|(known, _)| *known == follower).map(|(_, echo)| *echo)
    }

    fn is_echoed(&self, leader: &LeaderState, probe: u64) -> bool {
        successors(leader).all(|follower| self.echo(follower) >= Some(probe))
    }

    /// Removes the oldest request if it has its proof.
    pub(crate) fn pop_proved(&mut self, leader: &LeaderState) -> Option<W> {
        let Pending { probe, log_end, .. } = *self.pending.front()?;
        let is_proved =
            leader.high_watermark() > log_end || self.confirmed >= probe || self.is_echoed(leader, probe);
        self.pending.pop_front_if(|_| is_proved).map(|pending| pending.waiter)
    }

    /// Removes the oldest request if it has timed out.
    pub(crate) fn pop_expired(&mut self, now: Monotonic) -> Option<W> {
        self.pending.pop_front_if(|oldest| now.since(oldest.since) >= TIMEOUT).map(|pending| pending.waiter)
    }

    /// Removes all requests.
    pub(crate) fn drain(&mut self) -> impl Iterator<Item = W> {
        self.pending.drain(..).map(|pending| pending.waiter)
    }

    /// Whether a request needs the quorum now, because a follower is slow or cannot echo.
    pub(crate) fn needs_quorum(
        &self,
        leader: &LeaderState,
        now: Monotonic,
        is_connected: impl Fn(BrokerId) -> bool,
    ) -> bool {
        let Some(oldest) = self.pending.front() else { return false };
        let can_echo = |follower| self.echo(follower).is_some() && is_connected(follower);
        now.since(oldest.since) >= QUORUM_AFTER || !successors(leader).all(can_echo)
    }

    /// Records that the quorum has confirmed this leader epoch for all probes up to `probe`.
    pub(crate) fn on_confirmed(&mut self, probe: u64) {
        self.confirmed = self.confirmed.max(probe);
    }

    /// Checks the followers of a leader without quorum contact. The leader is cut off if the previous check is still
    /// unproved. For a follower of a build that does not echo, a connection is enough. Returns whether the leader has
    /// just become cut off.
    pub(crate) fn check(
        &mut self,
        leader: &LeaderState,
        probe: u64,
        is_connected: impl Fn(BrokerId) -> bool,
    ) -> bool {
        let is_silent = |follower, check| {
            self.echo(follower).map_or_else(|| !is_connected(follower), |echo| echo < check)
        };
        if self.check.is_some_and(|check| successors(leader).any(|follower| is_silent(follower, check))) {
            return !std::mem::replace(&mut self.is_cut_off, true);
        }
        self.probe = probe;
        self.check = Some(probe);
        self.is_cut_off = false;
        false
    }

    /// Records that the followers or the quorum are reachable.
    pub(crate) fn end_check(&mut self) {
        self.check = None;
        self.is_cut_off = false;
    }
}

/// Returns the followers that the controller could elect without recording a loss. While the ISR is below its minimum,
/// any replica may be in the ELR.
fn successors(leader: &LeaderState) -> impl Iterator<Item = BrokerId> {
    let followers = leader.followers.iter().map(|follower| follower.broker);
    followers.filter(|follower| leader.is_below_min_isr() || leader.is_in_maximal_isr(*follower))
}
