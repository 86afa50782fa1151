//! A classic group whose coordinator is replaced more often than its members' sessions last.

use super::*;

const SESSION: Duration = Duration::from_secs(45);

/// A coordinator, and the records that it and its predecessors wrote. Each one loads the group at second 50.
struct Fixture {
    groups: Groups,
    records: Vec<Record>,
}

impl Fixture {
    /// Creates a stable group of "member-1" and "member-2".
    fn new() -> Self {
        let mut groups = Groups::new(GroupOptions::default());
        for waiter in [1, 2] {
            groups.join("g", JoinRequest { session_timeout: SESSION, ..join(waiter) }, at(0));
        }
        groups.tick(at(3));
        groups.tick(at(6));
        let request = SyncRequest {
            waiter: Waiter(3),
            member_id: "member-1".into(),
            instance_id: None,
            generation: 1,
            protocol_type: None,
            protocol: None,
            assignments: Vec::new(),
        };
        assert_eq!(groups.sync("g", request, at(6)), [Effect::Write(1)]);
        let records = Vec::from_iter(groups.group_record("g", 0));
        Self { groups: replayed(&records), records }
    }

    fn tick(&mut self, second: u64) {
        if self.groups.tick(at(second)).classic.iter().any(|(_, effect)| matches!(effect, Effect::Write(_))) {
            self.records.extend(self.groups.group_record("g", 0));
        }
    }

    /// Runs a new coordinator for `seconds`. The `live` members send it one heartbeat.
    fn run_coordinator(&mut self, seconds: u64, live: &[&str]) {
        self.groups = replayed(&self.records);
        for id in live {
            let sender = MemberRef { member_id: (*id).into(), ..member(1) };
            assert_eq!(self.groups.heartbeat("g", &sender, at(50)), Ok(()));
        }
        (50..=50 + seconds).for_each(|second| self.tick(second));
    }

    fn members(&self) -> Vec<String> {
        self.groups.describe("g").expect("a group").members.into_iter().map(|member| member.id).collect()
    }
}

#[test]
fn new_coordinator_does_not_wait_for_a_member_that_left() {
    let mut fixture = Fixture::new();
    // A member that joins during the rebalance is not part of the stored generation.
    fixture.groups.join("g", join(3), at(51));
    fixture.groups.leave("g", &[LeavingMember { member_id: "member-2".into(), instance_id: None }], at(51));
    fixture.tick(51);
    fixture.run_coordinator(0, &[]);
    assert_eq!(fixture.members(), ["member-1"]);
    let effects = fixture.groups.join("g", JoinRequest { member_id: "member-1".into(), ..join(4) }, at(50));
    assert!(matches!(&effects[..], [Effect::Joined(_, Ok(joined))] if joined.generation == 2), "{effects:?}");
}

#[test]
fn silent_member_expires_although_no_coordinator_lasts_for_its_session() {
    let mut fixture = Fixture::new();
    let sizes = [(); 6].map(|()| {
        fixture.run_coordinator(10, &["member-1"]);
        fixture.members().len()
    });
    assert_eq!(sizes, [2, 2, 2, 2, 2, 1]);
}

#[test]
fn heartbeat_restores_the_whole_session_for_later_coordinators() {
    let mut fixture = Fixture::new();
    fixture.run_coordinator(40, &["member-1"]);
    fixture.run_coordinator(0, &["member-1", "member-2"]);
    fixture.run_coordinator(44, &["member-1"]);
    assert_eq!(fixture.members().len(), 2);
}

#[test]
fn failover_with_live_members_writes_nothing() {
    let mut fixture = Fixture::new();
    fixture.run_coordinator(40, &["member-1", "member-2"]);
    assert_eq!(fixture.records.len(), 1);
}
