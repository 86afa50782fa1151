//! Tests that assignments are complete, balanced and sticky, on small fixed cases and on random ones.

use crate::native::{
    Catalog, TopicInfo,
    numbering::{self, Numbering},
};
use cairn_base::ids::{PartitionIndex, TopicId, TopicPartition};
use rand::{RngExt as _, SeedableRng as _};
use rand_chacha::ChaCha8Rng;
use std::collections::{BTreeMap, BTreeSet};
use uuid::Uuid;

type Subscriptions<'a> = BTreeMap<&'a str, BTreeSet<TopicId>>;

/// Runs the assignor with ids in place of numbers.
fn assign<'a>(
    subscriptions: &Subscriptions<'a>,
    catalog: &Catalog,
    owners: &BTreeMap<TopicPartition, &'a str>,
) -> BTreeMap<TopicPartition, &'a str> {
    let numbering = Numbering::new(catalog);
    let mut numbered = numbering::Subscriptions::new(catalog.len());
    let mut classes = BTreeMap::new();
    for topics in subscriptions.values() {
        let numbers = topics.iter().filter_map(|topic| catalog.keys().position(|id| id == topic));
        let class = *classes.entry(topics).or_insert_with(|| numbered.add_class(numbers));
        numbered.add_member(class);
    }
    let ids: Vec<&str> = subscriptions.keys().copied().collect();
    let before = numbering.partitions().map(|partition| ids.binary_search(owners.get(&partition)?).ok());
    let after = super::assign(&numbered, &numbering, before.collect());
    numbering
        .partitions()
        .zip(after)
        .filter_map(|(partition, owner)| Some((partition, ids[owner?])))
        .collect()
}

fn topic(number: u128) -> TopicId {
    TopicId(Uuid::from_u128(number))
}

fn catalog(partitions: &[u32]) -> Catalog {
    let info = |count: &u32| TopicInfo { name: String::new(), partitions: *count, is_internal: false };
    (0..).map(topic).zip(partitions.iter().map(info)).collect()
}

fn subscriptions<'a>(members: &[(&'a str, &[u128])]) -> Subscriptions<'a> {
    members.iter().map(|(id, topics)| (*id, topics.iter().copied().map(topic).collect())).collect()
}

fn loads<'a>(
    owners: &BTreeMap<TopicPartition, &'a str>,
    subscriptions: &Subscriptions<'a>,
) -> BTreeMap<&'a str, usize> {
    let count = |id: &str| owners.values().filter(|owner| **owner == id).count();
    subscriptions.keys().map(|id| (*id, count(id))).collect()
}

fn moves(before: &BTreeMap<TopicPartition, &str>, after: &BTreeMap<TopicPartition, &str>) -> usize {
    before.iter().filter(|(partition, owner)| after.get(partition) != Some(owner)).count()
}

#[test]
fn join_and_leave_move_the_minimum_number_of_partitions() {
    let catalog = catalog(&[6, 3]);
    let two = subscriptions(&[("a", &[0, 1]), ("b", &[0, 1])]);
    let first = assign(&two, &catalog, &BTreeMap::new());
    assert_eq!(loads(&first, &two), [("a", 5), ("b", 4)].into());
    let three = subscriptions(&[("a", &[0, 1]), ("b", &[0, 1]), ("c", &[0, 1])]);
    let second = assign(&three, &catalog, &first);
    assert_eq!(loads(&second, &three), [("a", 3), ("b", 3), ("c", 3)].into());
    assert_eq!(moves(&first, &second), 3, "only the new member's partitions move");
    let rest = subscriptions(&[("a", &[0, 1]), ("c", &[0, 1])]);
    let third = assign(&rest, &catalog, &second);
    assert_eq!(moves(&second, &third), 3, "only the departed member's partitions move");
    assert_eq!(assign(&rest, &catalog, &third), third, "the assignment is stable");
}

#[test]
fn chain_of_moves_balances_when_no_single_move_can() {
    // c can pass partitions only to b, and b only to a.
    let subscriptions = subscriptions(&[("a", &[0]), ("b", &[0, 1]), ("c", &[1])]);
    let mut owners = BTreeMap::new();
    let catalog = catalog(&[2, 4]);
    for (topic_number, index, owner) in
        [(0, 0, "a"), (0, 1, "b"), (1, 0, "b"), (1, 1, "c"), (1, 2, "c"), (1, 3, "c")]
    {
        owners.insert(TopicPartition { topic: topic(topic_number), partition: PartitionIndex(index) }, owner);
    }
    let after = assign(&subscriptions, &catalog, &owners);
    assert_eq!(loads(&after, &subscriptions), [("a", 2), ("b", 2), ("c", 2)].into());
    assert_eq!(moves(&owners, &after), 2);
}

#[test]
fn topic_without_subscribers_is_not_assigned() {
    let subscriptions = subscriptions(&[("a", &[]), ("b", &[7])]);
    assert_eq!(assign(&subscriptions, &catalog(&[3]), &BTreeMap::new()), BTreeMap::new());
    assert_eq!(assign(&Subscriptions::new(), &catalog(&[3]), &BTreeMap::new()), BTreeMap::new());
}

#[test]
fn random_assignments_are_balanced_and_stable() {
    for seed in 0..400 {
        let mut random = ChaCha8Rng::seed_from_u64(seed);
        let counts: Vec<u32> = (0..random.random_range(1..5)).map(|_| random.random_range(0..12)).collect();
        let catalog = catalog(&counts);
        let names: Vec<String> = (0..random.random_range(1..7)).map(|number| format!("m{number}")).collect();
        let same = random.random_bool(0.5);
        let subscriptions: Subscriptions<'_> = names
            .iter()
            .map(|name| {
                let wanted = catalog.keys().copied().filter(|_| same || random.random_bool(0.6));
                (name.as_str(), wanted.collect())
            })
            .collect();
        let previous_owners = ["m0", "m1", "m2", "gone"];
        let mut owners = BTreeMap::new();
        for (id, info) in &catalog {
            for index in 0..info.partitions {
                if random.random_bool(0.7) {
                    let partition = TopicPartition { topic: *id, partition: PartitionIndex(index) };
                    owners.insert(partition, previous_owners[random.random_range(0..4)]);
                }
            }
        }
        check(&subscriptions, &catalog, &owners, same, seed);
    }
}

fn check<'a>(
    subscriptions: &Subscriptions<'a>,
    catalog: &Catalog,
    owners: &BTreeMap<TopicPartition, &'a str>,
    same: bool,
    seed: u64,
) {
    let after = assign(subscriptions, catalog, owners);
    assert_eq!(assign(subscriptions, catalog, &after), after, "seed {seed}: the assignment is not stable");
    for (id, info) in catalog {
        for index in 0..info.partitions {
            let partition = TopicPartition { topic: *id, partition: PartitionIndex(index) };
            let subscribers: Vec<_> =
                subscriptions.iter().filter(|(_, topics)| topics.contains(id)).collect();
            match after.get(&partition) {
                Some(owner) => {
                    assert!(subscriptions[owner].contains(id), "seed {seed}: {owner} is not subscribed")
                }
                None => assert!(subscribers.is_empty(), "seed {seed}: {partition:?} has no reader"),
            }
        }
    }
    let loads = loads(&after, subscriptions);
    for (partition, owner) in &after {
        for (other, topics) in subscriptions {
            let fits = topics.contains(&partition.topic);
            assert!(
                !fits || loads[other] + 1 >= loads[owner],
                "seed {seed}: {other} should have more: {loads:?}"
            );
        }
    }
    if same {
        assert_minimal(subscriptions, owners, &after, seed);
    }
}

/// With identical subscriptions, the minimum number of moves is known: the partitions of departed members, plus each
/// remaining member's partitions above its quota.
fn assert_minimal<'a>(
    subscriptions: &Subscriptions<'a>,
    before: &BTreeMap<TopicPartition, &'a str>,
    after: &BTreeMap<TopicPartition, &'a str>,
    seed: u64,
) {
    let total = after.len();
    let members = subscriptions.len();
    let mut previous_loads: Vec<usize> = subscriptions
        .keys()
        .map(|id| {
            before.iter().filter(|(partition, owner)| *owner == id && after.contains_key(partition)).count()
        })
        .collect();
    previous_loads.sort_unstable_by(|first, other| other.cmp(first));
    // The larger quotas go to the members that had the most partitions.
    let quota = |rank: usize| total / members + usize::from(rank < total % members);
    let excess: usize =
        previous_loads.iter().enumerate().map(|(rank, count)| count.saturating_sub(quota(rank))).sum();
    let orphans = before
        .iter()
        .filter(|(partition, owner)| after.contains_key(partition) && !subscriptions.contains_key(*owner));
    assert_eq!(moves(before, after), excess + orphans.count(), "seed {seed}: unnecessary moves");
}
