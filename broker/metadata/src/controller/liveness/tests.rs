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

struct Fixture {
    state: ClusterState,
    liveness: Liveness,
}

impl Fixture {
    fn new() -> Self {
        Self::with(Liveness::new(LivenessOptions::default(), at(0)))
    }

    fn with(mut liveness: Liveness) -> Self {
        let state = state();
        liveness.poll(&state, at(0));
        Self { state, liveness }
    }

    fn epoch(&self, broker: BrokerId) -> BrokerEpoch {
        self.state.broker(broker).expect("registered").epoch
    }

    fn heartbeat(&mut self, stream_id: u64, broker: BrokerId, ms: u64) {
        let epoch = self.epoch(broker);
        let heartbeat = Heartbeat {
            broker,
            epoch,
            applied: MetadataIndex(ms),
            disk: DiskCondition::Healthy,
            level_max: cairn_base::levels::FeatureLevel::FIRST,
            load: Default::default(),
        };
        self.liveness.record_heartbeat(stream_id, heartbeat, at(ms));
    }

    fn status(&self, broker: BrokerId, ms: u64) -> SessionStatus {
        self.liveness.status(broker, self.epoch(broker), at(ms))
    }
}

#[test]
fn lost_connection_expires_after_reconnect_grace() {
    let mut fixture = Fixture::new();
    fixture.heartbeat(1, ONE, 100);
    assert_eq!(fixture.status(ONE, 500), SessionStatus::Alive);
    fixture.liveness.record_disconnect(1, ONE, at(600));
    assert_eq!(fixture.status(ONE, 849), SessionStatus::Suspect);
    assert_eq!(fixture.status(ONE, 850), SessionStatus::Expired);
    fixture.heartbeat(2, ONE, 840);
    assert_eq!(fixture.status(ONE, 850), SessionStatus::Alive);
    // The end of the old connection is noticed late.
    fixture.liveness.record_disconnect(1, ONE, at(860));
    assert_eq!(fixture.status(ONE, 2_000), SessionStatus::Alive);
}

#[test]
fn abandoned_connection_that_arrives_last_does_not_hide_the_live_one() {
    let mut fixture = Fixture::new();
    fixture.heartbeat(1, ONE, 100);
    fixture.heartbeat(2, ONE, 110);
    fixture.liveness.record_disconnect(2, ONE, at(120));
    fixture.heartbeat(1, ONE, 600);
    assert_eq!(fixture.status(ONE, 1_000), SessionStatus::Alive);
    fixture.liveness.record_disconnect(1, ONE, at(1_000));
    assert_eq!(fixture.status(ONE, 1_250), SessionStatus::Expired);
}

#[test]
fn closed_port_expires_only_that_incarnation() {
    let mut fixture = Fixture::new();
    fixture.heartbeat(1, ONE, 100);
    let one = (ONE, fixture.epoch(ONE));
    let two = (TWO, fixture.epoch(TWO));
    assert_eq!(fixture.liveness.suspects(&fixture.state, at(100)), [two], "broker 2 has not connected yet");
    fixture.liveness.record_disconnect(1, ONE, at(600));
    assert_eq!(fixture.liveness.suspects(&fixture.state, at(600)), [one, two]);
    fixture.liveness.record_port_closed(ONE, BrokerEpoch(0));
    assert_eq!(fixture.status(ONE, 600), SessionStatus::Suspect, "the probe was for an earlier incarnation");
    fixture.liveness.record_port_closed(ONE, one.1);
    assert_eq!(fixture.status(ONE, 600), SessionStatus::Expired);
    assert_eq!(fixture.liveness.suspects(&fixture.state, at(600)), [two]);
    fixture.heartbeat(2, ONE, 610);
    fixture.liveness.record_port_closed(ONE, one.1);
    assert_eq!(fixture.status(ONE, 610), SessionStatus::Alive, "a broker that has reconnected is alive");
}

#[test]
fn silent_broker_expires_after_session_timeout() {
    let mut fixture = Fixture::new();
    fixture.heartbeat(1, ONE, 100);
    assert_eq!(fixture.status(ONE, 2_099), SessionStatus::Alive);
    assert_eq!(fixture.status(ONE, 2_100), SessionStatus::Expired);
    assert_eq!(fixture.liveness.next_expiry(&fixture.state), Some(at(1_000)), "broker 2 has not connected");
    fixture.heartbeat(2, TWO, 200);
    assert_eq!(fixture.liveness.next_expiry(&fixture.state), Some(at(2_100)));
}

#[test]
fn new_controller_waits_longer_for_an_observer_than_for_a_voter() {
    let fixture = Fixture::with(Liveness::new(LivenessOptions::default(), at(0)).with_voters(vec![ONE]));
    assert_eq!(fixture.status(TWO, 2_499), SessionStatus::Suspect);
    assert_eq!(fixture.status(TWO, 2_500), SessionStatus::Expired);
    assert_eq!(fixture.status(ONE, 999), SessionStatus::Suspect);
    assert_eq!(fixture.status(ONE, 1_000), SessionStatus::Expired);
}

#[test]
fn paused_controller_restarts_all_timeouts() {
    let mut fixture = Fixture::new();
    fixture.heartbeat(1, ONE, 0);
    fixture.heartbeat(2, TWO, 0);
    fixture.liveness.record_disconnect(2, TWO, at(5));
    fixture.liveness.poll(&fixture.state, at(30_000));
    assert_eq!(fixture.status(ONE, 30_000), SessionStatus::Alive);
    assert_eq!(fixture.status(TWO, 30_000), SessionStatus::Suspect);
    assert_eq!(fixture.status(TWO, 32_000), SessionStatus::Expired);
}

#[test]
fn connection_that_ends_after_a_pause_gets_a_whole_session() {
    let timeouts = Timeouts { session: Duration::from_secs(10), ..Timeouts::default() };
    let mut fixture = Fixture::with(Liveness::new(LivenessOptions { timeouts, ..Default::default() }, at(0)));
    fixture.heartbeat(1, ONE, 0);
    fixture.liveness.poll(&fixture.state, at(4_000));
    fixture.liveness.record_disconnect(1, ONE, at(4_001));
    assert_eq!(fixture.status(ONE, 13_999), SessionStatus::Suspect);
    assert_eq!(fixture.status(ONE, 14_000), SessionStatus::Expired);
}

#[test]
fn long_reconnect_grace_does_not_hide_a_pause() {
    let options = LivenessOptions { reconnect_grace: Duration::from_secs(10), ..Default::default() };
    let mut fixture = Fixture::with(Liveness::new(options, at(0)));
    fixture.heartbeat(1, ONE, 1);
    fixture.heartbeat(2, TWO, 5_000);
    assert_eq!(fixture.liveness.applied_everywhere(&fixture.state, at(5_000)), MetadataIndex(1));
    fixture.liveness.poll(&fixture.state, at(5_000));
    assert_eq!(fixture.status(ONE, 5_000), SessionStatus::Alive);
}

#[test]
fn heartbeat_of_earlier_incarnation_is_ignored() {
    let mut fixture = Fixture::new();
    fixture.heartbeat(1, ONE, 100);
    let old = fixture.epoch(ONE);
    let epoch = BrokerEpoch(99);
    fixture.liveness.record_heartbeat(
        2,
        Heartbeat {
            broker: ONE,
            epoch,
            applied: MetadataIndex(0),
            disk: DiskCondition::Full,
            level_max: cairn_base::levels::FeatureLevel::FIRST,
            load: Default::default(),
        },
        at(200),
    );
    let late = Heartbeat {
        broker: ONE,
        epoch: old,
        applied: MetadataIndex(0),
        disk: DiskCondition::Healthy,
        level_max: cairn_base::levels::FeatureLevel::FIRST,
        load: Default::default(),
    };
    fixture.liveness.record_heartbeat(1, late, at(300));
    assert_eq!(fixture.liveness.status(ONE, epoch, at(300)), SessionStatus::Alive);
    assert_eq!(fixture.liveness.last_heartbeat(ONE, old), None);
    assert_eq!(fixture.liveness.last_heartbeat(ONE, epoch).map(|last| last.disk), Some(DiskCondition::Full));
}

#[test]
fn applied_everywhere_is_minimum_of_live_brokers() {
    let mut fixture = Fixture::new();
    fixture.heartbeat(1, ONE, 700);
    assert_eq!(fixture.liveness.applied_everywhere(&fixture.state, at(700)), MetadataIndex(0));
    fixture.heartbeat(2, TWO, 500);
    assert_eq!(fixture.liveness.applied_everywhere(&fixture.state, at(700)), MetadataIndex(500));
    fixture.liveness.record_disconnect(2, TWO, at(700));
    let later = fixture.liveness.applied_everywhere(&fixture.state, at(1_000));
    assert_eq!(later, MetadataIndex(700), "dead brokers are not counted");
    assert_eq!(fixture.liveness.connected_for(ONE, fixture.epoch(ONE), at(900)), Duration::from_millis(200));
}
