//! The assignments of Kafka members, alone and beside native ones.

use super::*;
use uuid::Uuid;

const KAFKA: bool = true;
const NATIVE: bool = false;

/// A group whose topics are named `LETTER COUNT`: `a3` has three partitions.
#[derive(Default)]
struct Fixture {
    membership: Membership,
    now: Monotonic,
}

fn lookup(name: &str) -> Option<(TopicId, u32)> {
    let id = TopicId(Uuid::from_u128(name.as_bytes()[0].into()));
    Some((id, name[1..].parse().ok()?))
}

impl Fixture {
    /// Adds a member as a new coordinator does, without a heartbeat.
    fn load(&mut self, id: &str, topics: &[&str]) {
        let topics = topics.iter().map(|topic| (*topic).to_owned()).collect();
        let profile =
            ShareProfile { rack: None, client_id: String::new(), client_host: String::new(), topics };
        self.membership.insert(&id.into(), Arc::new(profile), true);
    }

    fn join(&mut self, id: &str, topics: &[&str], is_kafka: bool) {
        self.load(id, topics);
        self.heartbeat(id, is_kafka);
    }

    /// Returns whether a new epoch began.
    fn heartbeat(&mut self, id: &str, is_kafka: bool) -> bool {
        let settings = ShareSettings::default();
        self.membership.record_heartbeat(&id.into(), is_kafka, settings.heartbeat_interval, self.now);
        self.membership.resolve_topics(&Catalog {
            index: MetadataIndex(1),
            lookup: &lookup,
            settings: &settings,
        })
    }

    fn advance(&mut self, seconds: u64) {
        self.now.0 += Duration::from_secs(seconds);
    }

    /// Returns a member's partitions, such as `a0 b2`.
    fn assigned(&self, id: &str) -> String {
        let assigned = self.membership.assignment(id, &lookup).into_iter();
        let names = assigned.map(|(name, partition)| format!("{}{}", &name[..1], partition.partition.get()));
        names.collect::<Vec<_>>().join(" ")
    }
}

#[test]
fn kafka_members_divide_the_partitions_evenly() {
    for partitions in [1_usize, 2, 3, 7, 100] {
        let mut group = Fixture::default();
        for members in 1..=12_usize {
            group.join(&members.to_string(), &[&format!("a{partitions}")], KAFKA);
            let sharing = members.div_ceil(partitions);
            let slots = sharing * partitions;
            let mut readers = BTreeMap::<String, usize>::new();
            for member in 1..=members {
                let assigned = group.assigned(&member.to_string());
                let count = assigned.split_whitespace().count();
                assert!((slots / members..=slots.div_ceil(members)).contains(&count), "{assigned}");
                for partition in assigned.split_whitespace() {
                    *readers.entry(partition.to_owned()).or_default() += 1;
                }
            }
            assert_eq!(Vec::from_iter(readers.into_values()), vec![sharing; partitions], "{members} members");
        }
    }
}

#[test]
fn common_topics_are_divided_together_and_others_alone() {
    let mut group = Fixture::default();
    group.join("x", &["a1", "b1", "c1", "missing"], KAFKA);
    group.join("y", &["a1", "b1", "c1", "d4"], KAFKA);
    group.join("z", &["a1", "b1", "c1", "d4"], KAFKA);
    assert_eq!(["x", "y", "z"].map(|id| group.assigned(id)), ["a0", "b0 d0 d2", "c0 d1 d3"]);
    group.join("x", &["d4"], KAFKA);
    assert_eq!(["x", "y", "z"].map(|id| group.assigned(id)), ["d0 d3", "a0 b0 c0 d1", "a0 b0 c0 d2"]);
    assert!(group.membership.is_subscribed("d4") && !group.membership.is_subscribed("missing"));
    assert_eq!(group.membership.topics().count(), 4);
}

#[test]
fn native_members_get_all_partitions_and_take_none_from_kafka_members() {
    let mut group = Fixture::default();
    group.join("http", &["a2"], NATIVE);
    group.join("x", &["a2"], KAFKA);
    assert_eq!(["http", "x"].map(|id| group.assigned(id)), ["a0 a1", "a0 a1"]);
    group.join("y", &["a2"], KAFKA);
    assert_eq!(["http", "x", "y"].map(|id| group.assigned(id)), ["a0 a1", "a0", "a1"]);
    group.membership.remove("x");
    assert_eq!(group.assigned("y"), "a0 a1");
}

#[test]
fn silent_member_loses_its_partitions_until_its_next_heartbeat() {
    let mut group = Fixture::default();
    group.join("x", &["a2"], KAFKA);
    group.join("y", &["a2"], KAFKA);
    group.advance(4);
    assert!(!group.heartbeat("x", KAFKA));
    group.advance(1);
    assert!(group.heartbeat("x", KAFKA));
    assert_eq!(["x", "y"].map(|id| group.assigned(id)), ["a0 a1", ""]);
    group.advance(10);
    assert!(!group.heartbeat("x", KAFKA), "a late heartbeat does not remove its own member");
    assert!(group.heartbeat("y", KAFKA));
    assert_eq!(["x", "y"].map(|id| group.assigned(id)), ["a0", "a1"]);
}

#[test]
fn failover_keeps_the_division_while_the_members_find_the_coordinator() {
    let mut group = Fixture::default();
    for id in ["native", "other native", "w", "x", "y"] {
        group.load(id, &["a4"]);
    }
    assert!(group.heartbeat("native", NATIVE));
    group.advance(20);
    assert!(group.heartbeat("x", KAFKA));
    assert_eq!(group.assigned("x"), "a2");
    assert!(!group.heartbeat("w", KAFKA));
    assert!(group.heartbeat("other native", NATIVE));
    assert_eq!(["other native", "w", "x"].map(|id| group.assigned(id)), ["a0 a1 a2 a3", "a0 a3", "a1"]);
    group.advance(4);
    assert!(!group.heartbeat("w", KAFKA));
    group.advance(1);
    assert!(group.heartbeat("x", KAFKA));
    assert_eq!(["w", "x"].map(|id| group.assigned(id)), ["a0 a2", "a1 a3"]);
}
