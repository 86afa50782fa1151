//! One broker has a wrong clock, and sometimes the producers too, while records expire within seconds.

use super::run;
use cairn_sim::simulator::{ClockPlant, Plants, Scenario};
use cairn_storage::options::StoreBug;

fn wrong_clock(plant: Option<ClockPlant>) -> Scenario {
    Scenario {
        wrong_clock: true,
        plants: Plants { clock: plant, ..Plants::default() },
        ..Scenario::default()
    }
}

#[test]
fn records_expire_by_the_true_time() {
    run(wrong_clock(None), 10);
}

#[test]
fn objects_expire_by_the_true_time() {
    run(Scenario { tiering: true, ..wrong_clock(None) }, 4);
}

#[test]
fn finds_a_broker_that_trusts_its_own_clock() {
    for plant in [ClockPlant::DeletesByOwnClock, ClockPlant::StampsByOwnClock] {
        super::planted::assert_found_as(wrong_clock(Some(plant)), "retention deleted young records");
    }
}

fn wrong_timestamps() -> Scenario {
    Scenario { wrong_timestamps: true, ..wrong_clock(None) }
}

#[test]
fn records_expire_by_their_arrival() {
    run(wrong_timestamps(), 10);
}

#[test]
fn objects_expire_by_their_arrival() {
    run(Scenario { tiering: true, ..wrong_timestamps() }, 4);
}

#[test]
fn finds_retention_by_timestamps() {
    let replicas = |options: &mut cairn_replication::ReplicasOptions| {
        options.store.planted_bug = Some(StoreBug::AgesByTimestamps)
    };
    let plants = Plants { replicas: Some(replicas), ..Plants::default() };
    super::planted::assert_found_as(
        Scenario { plants, ..wrong_timestamps() },
        "retention deleted young records",
    );
}
