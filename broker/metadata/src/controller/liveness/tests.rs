//! Tests of real and apparent broker failures, with simulated time.

use super::*;
use crate::{Command, Endpoints, Registration};
use cairn_base::ids::{ClusterId, DirectoryId, IncarnationId};
use uuid::Uuid;

const ONE: BrokerId = BrokerId(1);
const TWO: BrokerId = BrokerId(2);

fn at(ms: u64) -> Monotonic {
    Monotonic(Duration::from_millis(ms))
}

fn state() -> ClusterState {
    let mut state = ClusterState::new();
    let mut apply = |command: &Command| {
        let index = state.index.next();
        state.apply(index, command).expect("valid");
        BrokerEpoch(index.get())
    };
    apply(&Command::FormCluster { cluster: ClusterId(Uuid::from_u128(1)) });
    for broker in [ONE, TWO] {
        let epoch = apply(&Command::RegisterBroker(Registration {
            broker,
            follows: None,
            incarnation: IncarnationId(Uuid::from_u128(u128::from(broker.get()))),
            endpoints: Endpoints::default(),
            rack: None,
            directories: vec![DirectoryId(Uuid::from_u128(u128::from(broker.get())))],
            clean_epoch: None,
            disk_epoch: None,
            boot_id: None,
            suspect_logs: Vec::new(),
            level_max: None,
        }));
        apply(&Command::UnfenceBroker { broker, epoch });
    }
    state
}

struct Watched {
    state: ClusterState,
    liveness: Liveness,
}

impl Watched {
    fn new() -> Self {
        let (state, mut liveness) = (state(), Liveness::new(LivenessOptions::default(), at(0)));
        liveness.look(&state, at(0));
        Self { state, liveness }
    }

    fn epoch(&self, broker: BrokerId) -> BrokerEpoch {
        self.state.broker(broker).expect("registered").epoch
    }

    fn heard(&mut self, link: u64, broker: BrokerId, ms: u64) {
        let epoch = self.epoch(broker);
        let heartbeat = Heartbeat {
            broker,
            epoch,
            applied: MetadataIndex(ms),
            disk: DiskCondition::Healthy,
            level_max: cairn_base::levels::FeatureLevel::FIRST,
        };
        self.liveness.heard(link, heartbeat, at(ms));
    }

    fn presence(&self, broker: BrokerId, ms: u64) -> Presence {
        self.liveness.presence(broker, self.epoch(broker), at(ms))
    }
}

#[test]
fn lost_connection_expires_after_reconnect_grace() {
    let mut watched = Watched::new();
    watched.heard(1, ONE, 100);
    assert_eq!(watched.presence(ONE, 500), Presence::Here);
    watched.liveness.dropped(1, ONE, at(600));
    assert_eq!(watched.presence(ONE, 849), Presence::Doubtful);
    assert_eq!(watched.presence(ONE, 850), Presence::Gone);
    watched.heard(2, ONE, 840);
    assert_eq!(watched.presence(ONE, 850), Presence::Here);
    // The end of the old connection is noticed late.
    watched.liveness.dropped(1, ONE, at(860));
    assert_eq!(watched.presence(ONE, 2_000), Presence::Here);
}

#[test]
fn closed_port_expires_only_that_incarnation() {
    let mut watched = Watched::new();
    watched.heard(1, ONE, 100);
    let (one, two) = ((ONE, watched.epoch(ONE)), (TWO, watched.epoch(TWO)));
    assert_eq!(watched.liveness.doubtful(&watched.state, at(100)), [two], "broker 2 has not connected yet");
    watched.liveness.dropped(1, ONE, at(600));
    assert_eq!(watched.liveness.doubtful(&watched.state, at(600)), [one, two]);
    watched.liveness.closed(ONE, BrokerEpoch(0));
    assert_eq!(watched.presence(ONE, 600), Presence::Doubtful, "the probe was for an earlier incarnation");
    watched.liveness.closed(ONE, one.1);
    assert_eq!(watched.presence(ONE, 600), Presence::Gone);
    assert_eq!(watched.liveness.doubtful(&watched.state, at(600)), [two]);
    watched.heard(2, ONE, 610);
    watched.liveness.closed(ONE, one.1);
    assert_eq!(watched.presence(ONE, 610), Presence::Here, "a broker that has reconnected is alive");
}

#[test]
fn silent_broker_expires_after_session_timeout() {
    let mut watched = Watched::new();
    watched.heard(1, ONE, 100);
    assert_eq!(watched.presence(ONE, 2_099), Presence::Here);
    assert_eq!(watched.presence(ONE, 2_100), Presence::Gone);
    assert_eq!(watched.liveness.next_expiry(&watched.state), Some(at(1_000)), "broker 2 has not connected");
    watched.heard(2, TWO, 200);
    assert_eq!(watched.liveness.next_expiry(&watched.state), Some(at(2_100)));
}

#[test]
fn new_controller_waits_for_takeover_grace() {
    let watched = Watched::new();
    assert_eq!(watched.presence(ONE, 999), Presence::Doubtful);
    assert_eq!(watched.presence(ONE, 1_000), Presence::Gone);
}

#[test]
fn paused_controller_restarts_all_timeouts() {
    let mut watched = Watched::new();
    watched.heard(1, ONE, 0);
    watched.heard(2, TWO, 0);
    watched.liveness.dropped(2, TWO, at(5));
    watched.liveness.look(&watched.state, at(30_000));
    assert_eq!(watched.presence(ONE, 30_000), Presence::Here);
    assert_eq!(watched.presence(TWO, 30_000), Presence::Doubtful);
    assert_eq!(watched.presence(TWO, 30_250), Presence::Gone);
}

#[test]
fn heartbeat_of_earlier_incarnation_is_ignored() {
    let mut watched = Watched::new();
    watched.heard(1, ONE, 100);
    let old = watched.epoch(ONE);
    let epoch = BrokerEpoch(99);
    watched.liveness.heard(
        2,
        Heartbeat {
            broker: ONE,
            epoch,
            applied: MetadataIndex(0),
            disk: DiskCondition::Full,
            level_max: cairn_base::levels::FeatureLevel::FIRST,
        },
        at(200),
    );
    let late = Heartbeat {
        broker: ONE,
        epoch: old,
        applied: MetadataIndex(0),
        disk: DiskCondition::Healthy,
        level_max: cairn_base::levels::FeatureLevel::FIRST,
    };
    watched.liveness.heard(1, late, at(300));
    assert_eq!(watched.liveness.presence(ONE, epoch, at(300)), Presence::Here);
    assert_eq!(watched.liveness.last_heartbeat(ONE, old), None);
    assert_eq!(watched.liveness.last_heartbeat(ONE, epoch).map(|last| last.disk), Some(DiskCondition::Full));
}

#[test]
fn applied_everywhere_is_minimum_of_live_brokers() {
    let mut watched = Watched::new();
    watched.heard(1, ONE, 700);
    assert_eq!(watched.liveness.applied_everywhere(&watched.state, at(700)), MetadataIndex(0));
    watched.heard(2, TWO, 500);
    assert_eq!(watched.liveness.applied_everywhere(&watched.state, at(700)), MetadataIndex(500));
    watched.liveness.dropped(2, TWO, at(700));
    let later = watched.liveness.applied_everywhere(&watched.state, at(1_000));
    assert_eq!(later, MetadataIndex(700), "dead brokers are not counted");
    assert_eq!(watched.liveness.steady_for(ONE, watched.epoch(ONE), at(900)), Duration::from_millis(200));
}
