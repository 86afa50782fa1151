//! The timeouts on which brokers must agree, derived from the two that an operator sets. A broker that waits for a peer waits
//! longer than that peer needs to notice a fault and work around it. Otherwise one fault would cost several brokers.
//!
//! Voters get a shorter grace period from a new controller, because the failed controller is one of them and its partitions
//! wait for it to be fenced.

use std::time::Duration;

/// The configured timeouts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Timeouts {
    /// `election-timeout-ms`. It also bounds one request between brokers, including its connection.
    pub election: Duration,
    /// `session-timeout-ms`.
    pub session: Duration,
}

impl Default for Timeouts {
    fn default() -> Self {
        Self { election: Duration::from_secs(1), session: Duration::from_secs(2) }
    }
}

impl Timeouts {
    /// A broker closes a connection for votes or heartbeats if a ping gets no response in this time.
    pub const PING: Duration = Duration::from_secs(2);

    /// The longest interval between a broker's heartbeats.
    pub fn heartbeat_interval(self) -> Duration {
        self.session / 4
    }

    /// A longer gap between two of the controller's polls is a pause. A shorter one ends no session and no connection.
    pub fn controller_pause(self) -> Duration {
        (self.session / 2).min(Self::PING)
    }

    /// The longest interval between the frames that a voter sends to an observer.
    pub fn observer_keepalive(self) -> Duration {
        self.election / 4
    }

    /// After this long without a frame, an observer probes its voter.
    pub fn observer_silence(self) -> Duration {
        self.observer_keepalive() * 2
    }

    /// How long an observer takes to leave a frozen voter: the silence, and the probe.
    pub fn observer_failover(self) -> Duration {
        self.observer_silence() + self.election
    }

    /// How long a new controller waits for a voter, which needs a new connection, or the next heartbeat on an open one.
    pub fn voter_grace(self) -> Duration {
        self.election.max(self.heartbeat_interval() * 2).max(Duration::from_secs(1))
    }

    /// How long a new controller waits for an observer, which may first have to leave a frozen voter.
    pub fn observer_grace(self) -> Duration {
        self.observer_failover() + self.voter_grace()
    }

    /// How long a new process waits for the controller to fence its previous incarnation. The factor allows for the call-backs.
    pub fn registration(self) -> Duration {
        self.session.max(self.observer_grace() * 2)
    }

    /// A silent replication stream is down after this long. It exceeds a session, so that the controller fences a dead follower
    /// before each leader proposes to remove it.
    pub fn link(self) -> Duration {
        self.session * 5 / 4
    }

    /// How long the internal listener waits for the response to a ping, which can queue behind records for seconds. Closing a
    /// connection must not end a session early.
    pub fn listener_ping(self) -> Duration {
        self.session.max(Duration::from_secs(6))
    }

    /// The deadline of a proposal, which outlasts a change of the controller.
    pub fn proposal(self) -> Duration {
        (self.election * 5).max(Duration::from_secs(10))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn timeouts_agree_for_all_settings() {
        let values = [100, 1_000, 2_000, 9_000, 600_000].map(Duration::from_millis);
        for timeouts in
            values.into_iter().flat_map(|election| values.map(|session| Timeouts { election, session }))
        {
            let unnoticed_silence = timeouts.heartbeat_interval() + timeouts.controller_pause();
            assert!(unnoticed_silence < timeouts.session, "{timeouts:?}");
            assert!(timeouts.heartbeat_interval() < timeouts.voter_grace(), "{timeouts:?}");
            assert!(
                timeouts.observer_failover() + timeouts.election <= timeouts.observer_grace(),
                "{timeouts:?}"
            );
            assert!(
                timeouts.election * 2 + timeouts.observer_failover() < timeouts.proposal(),
                "{timeouts:?}"
            );
        }
    }
}
