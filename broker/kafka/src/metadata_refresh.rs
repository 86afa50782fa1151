//! Decides how one connection prompts its client to refresh its metadata after a broker has frozen. Does no I/O.
//!
//! The protocol has no message for that, so there are two indirect prompts:
//!
//! * A share group's member gets an assignment with a topic id that does not exist, and requests metadata to resolve it.
//! * An idle connection is closed, which makes librdkafka and Java's client request metadata. That also reaches members whose
//!   coordinator is the frozen broker.
//!
//! Neither prompt ends a lock, whereas `REBOOTSTRAP_REQUIRED` or fencing the member would repeat jobs. Both rely on
//! behavior of librdkafka 2.16, Java's client 4.3 and franz-go 1.22 that the protocol does not require.

use cairn_base::clock::Monotonic;
use std::time::Duration;

/// How long after a freeze members get the unknown topic.
const PROMPT_PERIOD: Duration = Duration::from_secs(10);
/// The minimum time between two assignments with the unknown topic. Java's client confirms each change with a heartbeat at once.
const PROMPT_INTERVAL: Duration = Duration::from_secs(3);
/// How long after a freeze every heartbeat gets the assignment. That removes the unknown topic, also after a lost response.
const RESEND_PERIOD: Duration = Duration::from_secs(60);
/// A connection is idle this long after the start of its last request.
const IDLE_AFTER: Duration = Duration::from_millis(1500);
/// Earlier releases of Java's client have no share consumer.
const JAVA_MIN: [u32; 2] = [4, 0];
/// Earlier releases have no share consumer. Before 2.11.1, closed idle connections also cause the error `ALL_BROKERS_DOWN`, which
/// many applications treat as fatal.
const LIBRDKAFKA_MIN: [u32; 2] = [2, 12];

/// What a request reveals about its connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum RequestKind {
    /// `ApiVersions` from a client that refreshes its metadata when a connection closes.
    KnownClient,
    Metadata,
    ShareHeartbeat,
    /// Another request after which the connection may be closed.
    Closable,
    Other,
}

impl RequestKind {
    /// Classifies `ApiVersions`. Other clients would not refresh, and some pass a closed connection on to their application as an
    /// error. The bindings of librdkafka send their own names, and some put their own version before the library's.
    pub(super) fn of_software(name: &str, version: &str) -> Self {
        let is_known = if name == "apache-kafka-java" {
            release(version) >= Some(JAVA_MIN)
        } else if name.starts_with("confluent-kafka") || name.contains("rdkafka") {
            version.rsplit("rdkafka-").next().and_then(release) >= Some(LIBRDKAFKA_MIN)
        } else {
            false
        };
        if is_known { Self::KnownClient } else { Self::Closable }
    }
}

/// Parses the major and the minor number of a version.
fn release(version: &str) -> Option<[u32; 2]> {
    let mut numbers = version.split(['.', '-']).map(|number| number.parse::<u32>().ok());
    Some([numbers.next()??, numbers.next()??])
}

/// What the response to a share group's heartbeat contains.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum AssignmentMode {
    /// The assignment, if it has changed.
    IfChanged,
    /// The assignment.
    Always,
    /// The assignment, and a partition of a topic that does not exist.
    WithUnknownTopic,
}

/// One connection's history. In its methods, `frozen_at` is when a broker was last found frozen.
#[derive(Debug, Default)]
pub(super) struct RefreshTracker {
    is_known_client: bool,
    /// Closing the connection could lose a record with `acks=0`, fail a request, or send a member's search for its
    /// coordinator to the frozen broker.
    must_stay_open: bool,
    last_request: Monotonic,
    last_metadata: Option<Monotonic>,
    last_prompt: Option<Monotonic>,
}

impl RefreshTracker {
    pub(super) fn record(&mut self, kind: RequestKind, now: Monotonic) {
        self.last_request = now;
        match kind {
            RequestKind::KnownClient => self.is_known_client = true,
            RequestKind::Metadata => self.last_metadata = Some(now),
            RequestKind::ShareHeartbeat | RequestKind::Other => self.must_stay_open = true,
            RequestKind::Closable => {}
        }
    }

    /// Whether [`Self::should_close`] can be true before the next request.
    pub(super) fn is_closable(&self) -> bool {
        self.is_known_client && !self.must_stay_open
    }

    /// Whether a sweep closes the connection, unless its share sessions hold locks.
    pub(super) fn should_close(&self, frozen_at: Option<Monotonic>, now: Monotonic) -> bool {
        self.is_closable() && self.last_metadata < frozen_at && now.since(self.last_request) >= IDLE_AFTER
    }

    /// Chooses the response to a heartbeat that arrives now.
    pub(super) fn next_assignment(&mut self, frozen_at: Option<Monotonic>, now: Monotonic) -> AssignmentMode {
        let age = frozen_at.map_or(Duration::MAX, |at| now.since(at));
        let is_due = self.last_prompt.is_none_or(|at| now.since(at) >= PROMPT_INTERVAL);
        if age < PROMPT_PERIOD && is_due && self.last_metadata < frozen_at {
            self.last_prompt = Some(now);
            AssignmentMode::WithUnknownTopic
        } else if age < RESEND_PERIOD {
            AssignmentMode::Always
        } else {
            AssignmentMode::IfChanged
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(seconds: u64) -> Monotonic {
        Monotonic(Duration::from_secs(seconds))
    }

    fn tracker(software: &str, kinds: &[RequestKind]) -> RefreshTracker {
        let mut tracker = RefreshTracker::default();
        tracker.record(RequestKind::of_software(software, "4.3.0"), at(1));
        kinds.iter().for_each(|kind| tracker.record(*kind, at(2)));
        tracker
    }

    #[test]
    fn only_idle_uninformed_connections_of_known_clients_close() {
        let closes =
            |software, kinds: &[RequestKind]| tracker(software, kinds).should_close(Some(at(5)), at(5));
        for software in ["librdkafka", "confluent-kafka-python", "rust-rdkafka", "apache-kafka-java"] {
            assert!(closes(software, &[RequestKind::Metadata, RequestKind::Closable]), "{software}");
        }
        assert!(!closes("kgo", &[]));
        assert!(!closes("librdkafka", &[RequestKind::ShareHeartbeat]));
        assert!(!closes("librdkafka", &[RequestKind::Other, RequestKind::KnownClient]));

        let mut connection = tracker("librdkafka", &[]);
        assert!(!connection.should_close(None, at(9)), "no broker has frozen");
        connection.record(RequestKind::Closable, at(6));
        assert!(!connection.should_close(Some(at(5)), at(7)), "it is in use");
        assert!(connection.should_close(Some(at(5)), at(8)));
        connection.record(RequestKind::Metadata, at(8));
        assert!(!connection.should_close(Some(at(5)), at(11)), "the client has refreshed");
        assert!(connection.should_close(Some(at(10)), at(11)), "another broker has frozen since");
    }

    #[test]
    fn releases_without_a_share_consumer_keep_their_connections() {
        for (name, earlier, later) in [
            ("apache-kafka-java", "3.9.1", "4.0.0-SNAPSHOT"),
            ("apache-kafka-java", "unknown", "10.0"),
            ("librdkafka", "2.3.0", "2.16.0-RC1"),
            ("confluent-kafka-python", "2.16.2-rdkafka-2.11.0", "2.16.2-rdkafka-2.16.0"),
            ("confluent-kafka-javascript", "1.4.0-librdkafka-2.11.0", "1.9.0-librdkafka-2.16.0"),
        ] {
            assert_eq!(RequestKind::of_software(name, earlier), RequestKind::Closable, "{name}");
            assert_eq!(RequestKind::of_software(name, later), RequestKind::KnownClient, "{name}");
        }
    }

    #[test]
    fn unknown_topic_repeats_until_a_refresh_and_is_always_taken_back() {
        use AssignmentMode::{Always, IfChanged, WithUnknownTopic};
        let frozen_at = Some(at(10));
        let mut member = tracker("kgo", &[RequestKind::Metadata]);
        assert_eq!(member.next_assignment(None, at(9)), IfChanged);
        let modes = [10, 11, 13, 19, 22, 70].map(|now| member.next_assignment(frozen_at, at(now)));
        assert_eq!(modes, [WithUnknownTopic, Always, WithUnknownTopic, WithUnknownTopic, Always, IfChanged]);

        let mut refreshed = tracker("librdkafka", &[]);
        refreshed.record(RequestKind::Metadata, at(11));
        assert_eq!(refreshed.next_assignment(frozen_at, at(12)), Always);
    }
}
