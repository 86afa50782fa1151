//! Step-by-step tests of native members in virtual time. `kafka` tests the other protocols, and `model` adds random faults.

mod kafka;
mod model;
mod scale;

use super::*;
use cairn_base::ids::PartitionIndex;
use std::sync::atomic::{AtomicU64, Ordering};
use uuid::Uuid;

pub(super) const SESSION: Duration = Duration::from_secs(10);
pub(super) const REBALANCE: Duration = Duration::from_secs(60);

pub(super) const fn at(seconds: u64) -> Monotonic {
    Monotonic(Duration::from_secs(seconds))
}

pub(super) fn topic(number: u128) -> TopicId {
    TopicId(Uuid::from_u128(number))
}

/// A cluster. Each call returns a new version of the metadata.
pub(crate) fn cluster(lookup: Lookup<'_>) -> Cluster<'_> {
    static INDEX: AtomicU64 = AtomicU64::new(0);
    Cluster {
        index: MetadataIndex(INDEX.fetch_add(1, Ordering::Relaxed)),
        lookup,
        is_internal: &|name| name.starts_with("__"),
        session_timeout: SESSION,
        heartbeat_interval: Duration::from_secs(1),
    }
}

fn four_partitions(name: &str) -> Option<(TopicId, u32)> {
    (name == "t").then_some((topic(1), 4))
}

pub(super) fn profile(topics: &[&str]) -> Profile {
    Profile {
        instance_id: None,
        client_id: "client".into(),
        client_host: "/127.0.0.1".into(),
        session_timeout: SESSION,
        rebalance_timeout: REBALANCE,
        topics: topics.iter().map(ToString::to_string).collect(),
    }
}

fn heartbeat(waiter: u64, id: &str, epoch: i32) -> NativeHeartbeat {
    NativeHeartbeat {
        waiter: Waiter(waiter),
        member_id: id.into(),
        epoch,
        known_epoch: epoch,
        profile: profile(&["t"]),
        wait: Duration::from_secs(2),
    }
}

/// A fixture whose writes all succeed immediately.
struct Fixture {
    group: NativeGroup,
    now: Monotonic,
    responses: BTreeMap<u64, Result<AssignmentUpdate, NativeError>>,
    writes: Vec<StoredGroup>,
    next_waiter: u64,
}

impl Fixture {
    fn new() -> Self {
        let group = NativeGroup::new(GroupOptions::default());
        Self { group, now: at(0), responses: BTreeMap::new(), writes: Vec::new(), next_waiter: 0 }
    }

    fn perform(&mut self, effects: Vec<NativeEffect>) {
        for effect in effects {
            match effect {
                NativeEffect::Respond(waiter, response) => {
                    assert!(
                        self.responses.insert(waiter.0, response).is_none(),
                        "two responses to one heartbeat"
                    );
                }
                NativeEffect::Write(version) => {
                    self.writes.push(self.group.to_stored());
                    let effects = self.group.on_written(version, Ok(()));
                    self.perform(effects);
                }
                other => panic!("{other:?}"),
            }
        }
    }

    fn send(&mut self, mut heartbeat: NativeHeartbeat) -> u64 {
        self.next_waiter += 1;
        heartbeat.waiter = Waiter(self.next_waiter);
        let effects = self.group.heartbeat(heartbeat, &cluster(&four_partitions), self.now);
        self.perform(effects);
        self.next_waiter
    }

    /// Sends a heartbeat and returns its response, which must be immediate.
    fn heartbeat(&mut self, id: &str, epoch: i32) -> (i32, Option<Vec<u32>>) {
        let waiter = self.send(heartbeat(0, id, epoch));
        summarize(self.responses.remove(&waiter).expect("an immediate response").expect("accepted"))
    }

    fn advance(&mut self, seconds: u64) {
        self.now = Monotonic(self.now.0 + Duration::from_secs(seconds));
        let effects = self.group.tick(self.now);
        self.perform(effects);
    }
}

fn summarize(directive: AssignmentUpdate) -> (i32, Option<Vec<u32>>) {
    let numbers = |named: Vec<(String, TopicPartition)>| {
        named.into_iter().map(|(_, partition)| partition.partition.get()).collect()
    };
    (directive.epoch, directive.assigned.map(numbers))
}

#[test]
fn partition_moves_after_its_owner_releases_it_and_others_stay() {
    let mut fixture = Fixture::new();
    assert_eq!(fixture.heartbeat("a", 0), (2, Some(vec![0, 1, 2, 3])));
    let waiting = fixture.send(heartbeat(0, "a", 2));
    assert!(!fixture.responses.contains_key(&waiting), "the assignment is unchanged");
    assert_eq!(fixture.heartbeat("b", 0), (1, Some(vec![])), "a owns all partitions");
    let update = summarize(fixture.responses.remove(&waiting).unwrap().unwrap());
    assert_eq!(update, (3, Some(vec![0, 1])), "a keeps two and never stops reading them");
    let newcomer = fixture.send(heartbeat(0, "b", 1));
    assert!(!fixture.responses.contains_key(&newcomer), "a may still be reading them");
    // a keeps sending heartbeats while it releases the partitions. They do not confirm the new epoch.
    let busy = fixture.send(NativeHeartbeat { epoch: 2, ..heartbeat(0, "a", 3) });
    assert!(!fixture.responses.contains_key(&busy) && !fixture.responses.contains_key(&newcomer));
    fixture.send(heartbeat(0, "a", 3));
    let update = summarize(fixture.responses.remove(&newcomer).unwrap().unwrap());
    assert_eq!(update, (2, Some(vec![2, 3])));
    assert_eq!(fixture.group.describe().state, "Reconciling");
    fixture.send(heartbeat(0, "b", 2));
    assert_eq!(fixture.group.describe().state, "Stable");
}

#[test]
fn lost_response_is_resent_and_old_heartbeat_confirms_nothing() {
    let mut fixture = Fixture::new();
    assert_eq!(fixture.heartbeat("a", 0), (2, Some(vec![0, 1, 2, 3])));
    assert_eq!(fixture.heartbeat("a", 0), (2, Some(vec![0, 1, 2, 3])), "the first response was lost");
    fixture.send(heartbeat(0, "a", 2));
    assert_eq!(fixture.heartbeat("b", 0), (1, Some(vec![])));
    // A delayed heartbeat from the previous epoch: a has had partitions revoked but has not released them.
    assert_eq!(fixture.heartbeat("a", 2), (3, Some(vec![0, 1])));
    let newcomer = fixture.send(heartbeat(0, "b", 1));
    assert!(!fixture.responses.contains_key(&newcomer));
}

#[test]
fn assignment_is_sent_only_after_a_successful_write() {
    let mut group = NativeGroup::new(GroupOptions::default());
    let effects = group.heartbeat(heartbeat(1, "a", 0), &cluster(&four_partitions), at(0));
    let [NativeEffect::Write(version)] = effects[..] else { panic!("{effects:?}") };
    let effects = group.on_written(version, Err("full".into()));
    assert_eq!(effects, [NativeEffect::Respond(Waiter(1), Err(NativeError::NotWritten("full".into())))]);
    // The next heartbeat tries again.
    let effects = group.heartbeat(heartbeat(2, "a", 0), &cluster(&four_partitions), at(1));
    let [NativeEffect::Write(version)] = effects[..] else { panic!("{effects:?}") };
    // A change during the write causes a second write after it.
    assert_eq!(group.heartbeat(heartbeat(3, "b", 0), &cluster(&four_partitions), at(1)), []);
    let effects = group.on_written(version, Ok(()));
    assert!(
        matches!(effects[..], [NativeEffect::Respond(Waiter(2), Ok(_)), NativeEffect::Write(_)]),
        "{effects:?}"
    );
}

#[test]
fn session_and_rebalance_timeouts_remove_members() {
    let mut fixture = Fixture::new();
    fixture.heartbeat("a", 0);
    fixture.send(heartbeat(0, "a", 2));
    fixture.heartbeat("b", 0);
    for _ in 0..12 {
        fixture.advance(5);
        fixture.send(NativeHeartbeat { epoch: 2, ..heartbeat(0, "a", 3) });
        fixture.send(heartbeat(0, "b", 1));
    }
    fixture.advance(1);
    let gone = fixture.send(NativeHeartbeat { epoch: 2, ..heartbeat(0, "a", 3) });
    assert_eq!(fixture.responses[&gone], Err(NativeError::UnknownMember), "a never released its partitions");
    let (epoch, assignment) = fixture.heartbeat("b", 1);
    assert_eq!(assignment, Some(vec![0, 1, 2, 3]));
    fixture.send(heartbeat(0, "b", epoch));
    fixture.advance(11);
    assert!(fixture.group.is_empty(), "b is silent");
    assert_eq!(fixture.group.describe().state, "Empty");
}

#[test]
fn heartbeat_without_changes_returns_after_its_wait_time() {
    let mut fixture = Fixture::new();
    fixture.heartbeat("a", 0);
    let first = fixture.send(heartbeat(0, "a", 2));
    let second = fixture.send(heartbeat(0, "a", 2));
    assert_eq!(
        fixture.responses[&first],
        Ok(AssignmentUpdate { epoch: 2, assigned: None }),
        "superseded by the second heartbeat"
    );
    fixture.advance(2);
    assert_eq!(fixture.responses[&second], Ok(AssignmentUpdate { epoch: 2, assigned: None }));
    let long = fixture.send(NativeHeartbeat { wait: Duration::from_secs(3600), ..heartbeat(0, "a", 2) });
    fixture.advance(4);
    assert!(fixture.responses.contains_key(&long), "the wait is capped at a fraction of the session");
}

#[test]
fn restarted_static_member_keeps_its_assignment_and_fences_the_old_process() {
    let mut fixture = Fixture::new();
    let static_profile = || Profile { instance_id: Some("one".into()), ..profile(&["t"]) };
    let waiter = fixture.send(NativeHeartbeat { profile: static_profile(), ..heartbeat(0, "a", 0) });
    let (epoch, _) = summarize(fixture.responses.remove(&waiter).unwrap().unwrap());
    fixture.send(NativeHeartbeat { profile: static_profile(), ..heartbeat(0, "a", epoch) });
    let other = fixture.send(heartbeat(0, "b", 0));
    fixture.responses.remove(&other);
    let waiter = fixture.send(NativeHeartbeat { profile: static_profile(), ..heartbeat(0, "a-again", 0) });
    let (epoch, assignment) = summarize(fixture.responses.remove(&waiter).unwrap().unwrap());
    assert_eq!(assignment, Some(vec![0, 1]), "inherits the assignment immediately");
    let fenced = fixture.send(NativeHeartbeat { profile: static_profile(), ..heartbeat(0, "a", 3) });
    assert_eq!(fixture.responses[&fenced], Err(NativeError::FencedInstance));
    fixture.send(NativeHeartbeat { profile: static_profile(), ..heartbeat(0, "a-again", epoch) });
    assert_eq!(
        fixture.heartbeat("b", 1),
        (2, Some(vec![2, 3])),
        "the old process's revoked partitions are free"
    );
}

#[test]
fn commit_is_rejected_for_partitions_the_member_does_not_own() {
    let mut fixture = Fixture::new();
    fixture.heartbeat("a", 0);
    fixture.send(heartbeat(0, "a", 2));
    fixture.heartbeat("b", 0);
    let partitions =
        || (0..4).map(|index| TopicPartition { topic: topic(1), partition: PartitionIndex(index) });
    let allowed = |fixture: &mut Fixture, id, epoch, number| {
        let partitions = fixture.group.check_commit(id, epoch, number, partitions());
        partitions.map(|partitions| partitions.iter().map(|check| check.is_allowed).collect::<Vec<_>>())
    };
    assert_eq!(
        allowed(&mut fixture, "a", 2, 1),
        Ok(vec![true; 4]),
        "a still owns the two revoked partitions"
    );
    assert_eq!(
        allowed(&mut fixture, "a", 2, 1),
        Err(NativeError::StaleEpoch { current: 3 }),
        "stale sequence number"
    );
    assert_eq!(allowed(&mut fixture, "b", 1, 1), Ok(vec![false; 4]));
    fixture.send(heartbeat(0, "a", 3));
    assert_eq!(allowed(&mut fixture, "a", 3, 2), Ok(vec![true, true, false, false]));
    let (epoch, _) = fixture.heartbeat("b", 1);
    assert_eq!(allowed(&mut fixture, "b", epoch, 2), Ok(vec![false, false, true, true]));
    assert_eq!(
        allowed(&mut fixture, "b", epoch - 1, 3),
        Ok(vec![false; 4]),
        "the epoch predates the assignment"
    );
    assert_eq!(allowed(&mut fixture, "c", 1, 1), Err(NativeError::UnknownMember));
    assert!(allowed(&mut fixture, "b", epoch + 1, 4).is_err(), "an epoch that was never issued");
}

#[test]
fn assignment_follows_topic_growth_recreation_and_deletion() {
    let mut fixture = Fixture::new();
    let topic_info = std::cell::Cell::new(Some((topic(1), 2)));
    let step = |fixture: &mut Fixture, epoch| {
        let lookup = |_: &str| topic_info.get();
        let effects = fixture.group.heartbeat(
            heartbeat(100 + fixture.responses.len() as u64, "a", epoch),
            &cluster(&lookup),
            fixture.now,
        );
        fixture.perform(effects);
        let (_, response) = fixture.responses.last_key_value().unwrap();
        response.clone().unwrap()
    };
    let first = step(&mut fixture, 0);
    assert_eq!(summarize(first), (2, Some(vec![0, 1])));
    topic_info.set(Some((topic(1), 3)));
    assert_eq!(summarize(step(&mut fixture, 2)), (3, Some(vec![0, 1, 2])));
    topic_info.set(Some((topic(2), 1)));
    let again = step(&mut fixture, 3);
    let ids: BTreeSet<TopicId> =
        again.assigned.clone().unwrap().iter().map(|(_, partition)| partition.topic).collect();
    assert_eq!(
        (summarize(again).1, ids),
        (Some(vec![0]), [topic(2)].into()),
        "another topic of the same name"
    );
    topic_info.set(None);
    assert_eq!(summarize(step(&mut fixture, 4)), (5, Some(vec![])));
}

#[test]
fn rejected_heartbeats_change_nothing() {
    let mut fixture = Fixture::new();
    fixture.heartbeat("a", 0);
    let before = fixture.group.to_stored();
    let short = Profile { session_timeout: Duration::from_secs(1), ..profile(&["t"]) };
    let too_many =
        Profile { topics: (0..=TOPICS_MAX).map(|number| number.to_string()).collect(), ..profile(&[]) };
    let names: Vec<String> = (0..TOPICS_MAX).map(|number| format!("{number:0>249}")).collect();
    let many = || Profile { topics: names.iter().cloned().collect(), ..profile(&[]) };
    for invalid in [
        NativeHeartbeat { profile: short, ..heartbeat(0, "b", 0) },
        NativeHeartbeat { profile: too_many, ..heartbeat(0, "b", 0) },
        heartbeat(0, "stranger", 7),
        NativeHeartbeat { epoch: 9, ..heartbeat(0, "a", 9) },
    ] {
        let waiter = fixture.send(invalid);
        assert!(fixture.responses[&waiter].is_err(), "{:?}", fixture.responses[&waiter]);
        assert_eq!(fixture.group.to_stored(), before);
    }
    for number in 0..2 {
        fixture.send(NativeHeartbeat { profile: many(), ..heartbeat(0, &format!("m{number}"), 0) });
    }
    let waiter = fixture.send(NativeHeartbeat { profile: many(), ..heartbeat(0, "m2", 0) });
    assert!(matches!(fixture.responses[&waiter], Err(NativeError::TooManyTopics { .. })));
}

#[test]
fn restored_group_resumes_reconciliation() {
    let mut fixture = Fixture::new();
    fixture.heartbeat("a", 0);
    fixture.send(heartbeat(0, "a", 2));
    fixture.heartbeat("b", 0);
    let written = fixture.writes.last().cloned().unwrap();
    fixture.group = NativeGroup::restore(GroupOptions::default(), written);
    fixture.group.begin_sessions(fixture.now);
    assert_eq!(fixture.heartbeat("b", 0), (1, Some(vec![])), "a may still be reading everything");
    let newcomer = fixture.send(heartbeat(0, "b", 1));
    assert_eq!(fixture.heartbeat("a", 2), (3, Some(vec![0, 1])));
    fixture.send(heartbeat(0, "a", 3));
    assert_eq!(summarize(fixture.responses.remove(&newcomer).unwrap().unwrap()), (2, Some(vec![2, 3])));
}
