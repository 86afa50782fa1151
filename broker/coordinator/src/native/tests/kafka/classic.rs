//! Step-by-step tests of converting a classic group, and of its members afterwards.

use super::*;
use crate::group::{GroupError, Joined};

impl Fixture {
    fn convert(members: Vec<DescribedMember>) -> Result<Self, NativeError> {
        let mut fixture = Self::new();
        let lookup = |name: &str| fixture.topics.get(name).copied();
        fixture.group = fixture.group.converted_from(&classic_group(members), &cluster(&lookup), at(0))?;
        Ok(fixture)
    }

    fn classic_join(&mut self, request: &JoinRequest) -> Result<Joined, GroupError> {
        match &self.run(|group, cluster, now| group.classic_join(request, cluster, now))[..] {
            [NativeEffect::Classic(Effect::Joined(_, response))] => response.clone(),
            other => panic!("{other:?}"),
        }
    }

    /// Joins and syncs. Returns the generation and the assignment.
    fn rejoin(&mut self, id: &str, owned: &[u32]) -> (i32, Bytes) {
        let joined = self.classic_join(&join_request(id, &["t"], &partitions(owned))).unwrap();
        assert_eq!((joined.leader.as_str(), joined.protocol.as_str()), ("", "sticky"));
        match &self
            .run(|group, cluster, now| group.classic_sync(&sync_request(id, joined.generation), cluster, now))
            [..]
        {
            [NativeEffect::Classic(Effect::Synced(_, Ok(synced)))] => {
                (joined.generation, synced.assignment.clone())
            }
            other => panic!("{other:?}"),
        }
    }

    fn classic_heartbeat(&mut self, id: &str, generation: i32) -> Result<(), GroupError> {
        let mut result = Ok(());
        self.run(|group, cluster, now| {
            let effects;
            (result, effects) = group.classic_heartbeat(&sender(id, generation), cluster, now);
            effects
        });
        result
    }
}

fn holder(id: &str, owned: &[u32], assigned: &[u32]) -> DescribedMember {
    classic_member(id, &["t"], &partitions(owned), assignment(&partitions(assigned)))
}

/// A converted group in which `old` owns everything and `z` has just joined. Also returns the epoch of `z`.
fn converted() -> (Fixture, i32) {
    let mut fixture = Fixture::convert(vec![holder("old", &[], &[0, 1, 2, 3])]).unwrap();
    let (epoch, owned) = fixture.follow(join("z"));
    assert!(epoch > 7 && owned == Some(partitions(&[])), "{epoch}, {owned:?}");
    assert_eq!(fixture.classic_heartbeat("old", 7), Err(GroupError::RebalanceInProgress));
    (fixture, epoch)
}

#[test]
fn eager_member_releases_with_its_join() {
    let (mut fixture, z) = converted();
    assert_eq!(fixture.group.check_kafka_commit(&sender("old", 7), partitions(&[0, 3]).into_iter()), Ok(()));
    let (generation, assigned) = fixture.rejoin("old", &[]);
    assert_eq!(assigned, assignment(&partitions(&[0, 1])));
    assert_eq!(fixture.follow(echo("z", z)).1, Some(partitions(&[2, 3])));
    fixture.reload();
    assert_eq!(fixture.classic_heartbeat("old", generation), Ok(()));
    let illegal = Err(GroupError::IllegalGeneration { current: generation });
    assert_eq!(fixture.classic_heartbeat("old", generation + 1), illegal);
    assert_eq!(fixture.group.check_kafka_commit(&sender("old", 7), partitions(&[3]).into_iter()), illegal);
    assert_eq!(fixture.group.describe().state, "Stable");
}

#[test]
fn cooperative_member_releases_with_its_second_join() {
    let (mut fixture, z) = converted();
    let (generation, assigned) = fixture.rejoin("old", &[0, 1, 2, 3]);
    assert_eq!(assigned, assignment(&partitions(&[0, 1])));
    assert_eq!(fixture.follow(echo("z", z)).1, None);
    assert_eq!(fixture.classic_heartbeat("old", generation), Err(GroupError::RebalanceInProgress));
    assert_eq!(fixture.rejoin("old", &[0, 1]), (generation, assigned));
    assert_eq!(fixture.follow(echo("z", z)).1, Some(partitions(&[2, 3])));
}

#[test]
fn rejoining_does_not_extend_the_time_to_release() {
    let (mut fixture, z) = converted();
    for _ in 0..12 {
        fixture.rejoin("old", &[0, 1, 2, 3]);
        fixture.send(echo("z", z)).unwrap();
        fixture.advance(5);
    }
    assert_eq!(fixture.follow(echo("z", z)).1, Some(partitions(&[0, 1, 2, 3])));
}

#[test]
fn conversion_between_cooperative_rounds_keeps_revoked_partitions_owned() {
    let mut fixture = Fixture::convert(vec![holder("old", &[0, 1, 2, 3], &[0, 1])]).unwrap();
    let (z, owned) = fixture.follow(join("z"));
    assert_eq!(owned, Some(partitions(&[])));
    fixture.rejoin("old", &[0, 1]);
    assert_eq!(fixture.follow(echo("z", z)).1, Some(partitions(&[2, 3])));
}

#[test]
fn unusable_assignments_prevent_conversion() {
    let with_user_data = [&assignment(&partitions(&[]))[..6], b"\0\0\0\x01x"].concat();
    let given = |bytes: Bytes| vec![classic_member("a", &["t"], &partitions(&[]), bytes)];
    for members in [
        given(with_user_data.into()),
        given("noise".into()),
        vec![holder("a", &[], &[0]), holder("b", &[], &[0])],
    ] {
        assert!(matches!(Fixture::convert(members), Err(NativeError::NotConvertible(_))));
    }
    let unknown_topic = encode_assignment(&[("absent", vec![0])].into());
    assert!(matches!(Fixture::convert(given(unknown_topic)), Err(NativeError::Rebalancing)));
    assert!(Fixture::convert(given(Bytes::new())).is_ok(), "the leader may omit a member");
}

#[test]
fn new_classic_member_needs_an_issued_id_and_a_consumer_subscription() {
    let mut fixture = Fixture::new();
    fixture.follow(join("z"));
    let request = |id| join_request(id, &["t"], &partitions(&[]));
    assert_eq!(fixture.classic_join(&request("new")), Err(GroupError::UnknownMember));
    assert_eq!(fixture.classic_join(&request("z")), Err(GroupError::UnknownMember));
    let worker = JoinRequest { protocol_type: "connect".into(), ..request("") };
    assert_eq!(fixture.classic_join(&worker), Err(GroupError::InconsistentProtocol));
    assert_eq!(fixture.classic_join(&request("")), Err(GroupError::MemberIdRequired("new".into())));
    let (generation, _) = fixture.rejoin("new", &[]);
    fixture.send(echo("z", ConsumerHeartbeat::LEAVE)).unwrap();
    assert_eq!(fixture.classic_heartbeat("new", generation), Err(GroupError::RebalanceInProgress));
    assert_eq!(fixture.rejoin("new", &[]).1, assignment(&partitions(&[0, 1, 2, 3])));
}

#[test]
fn static_member_changes_protocol_and_keeps_its_partitions() {
    let mut old = holder("old", &[], &[1, 3]);
    old.member.instance_id = Some("one".into());
    let mut fixture = Fixture::convert(vec![old, holder("other", &[], &[0, 2])]).unwrap();
    let restarted = ConsumerHeartbeat { instance_id: Some("one".into()), ..join("z") };
    assert_eq!(fixture.follow(restarted).1, Some(partitions(&[1, 3])));
    assert_eq!(fixture.classic_heartbeat("other", 7), Ok(()), "no other member rebalances");
}
