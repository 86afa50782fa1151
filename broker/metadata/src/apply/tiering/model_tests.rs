//! Delivers the commands of leaders late and repeatedly, among elections and changes of settings, and checks the pointer.

use super::tests::{OFF, ON, alter, assert_survives_snapshot, commit, offsets, raise, tiered};
use crate::{
    Command,
    testing::{Cluster, partition, topic_id},
};
use cairn_base::levels::FeatureLevel;
use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;

/// Returns how often the pointer moved, or the first rule that a move broke.
fn run(cluster: &mut Cluster, seed: u64) -> Result<u32, &'static str> {
    let mut random = ChaCha8Rng::seed_from_u64(seed);
    let mut in_flight = Vec::new();
    let mut moves = 0;
    for _ in 0..300 {
        let range = offsets(cluster, 1).unwrap_or(0..0);
        let epoch = cluster.record(1, 0).leader_epoch;
        let broker = random.random_range(1..=3);
        let distance = random.random_range(-2..10);
        match random.random_range(0..24) {
            0 => cluster.fence(broker),
            1..=3 => cluster.unfence(broker),
            4 => assert!(cluster.apply(alter(OFF)).is_ok()),
            5..=7 => assert!(cluster.apply(alter(&[ON])).is_ok()),
            8..=12 => in_flight.push((epoch, commit(cluster, 1, range.start..range.end + distance))),
            13..=14 => in_flight.push((epoch, raise(cluster, range.start + distance))),
            _ => {
                let Some((sent_in, command)) = in_flight.iter().nth_back(random.random_range(0..4)) else {
                    continue;
                };
                let has_moved = deliver(cluster, command)?;
                if has_moved && (*sent_in != epoch || cluster.record(1, 0).leader.is_none()) {
                    return Err("a deposed leader moved the pointer");
                }
                moves += u32::from(has_moved);
            }
        }
        let manifest = cluster.state.tiering.pointer(partition(1, 0)).and_then(|pointer| pointer.manifest);
        let cleanup = cluster.state.tiering.cleanups.get(&topic_id(1));
        if manifest.zip(cleanup).is_some_and(|(manifest, cleanup)| cleanup.covers(manifest.epoch)) {
            return Err("a cleanup covers the committed manifest");
        }
    }
    Ok(moves)
}

/// Applies a command through its encoding, and returns whether the pointer moved.
fn deliver(cluster: &mut Cluster, command: &Command) -> Result<bool, &'static str> {
    let before = cluster.state.tiering.pointer(partition(1, 0)).copied();
    cluster.apply(Command::decode(&command.encode(FeatureLevel::LATEST)).unwrap()).unwrap();
    let after = cluster.state.tiering.pointer(partition(1, 0)).copied();
    let has_fallen = before.is_some_and(|old| {
        after.is_none_or(|new| new.start < old.start || new.end < old.end || new.manifest < old.manifest)
    });
    if has_fallen { Err("the pointer fell") } else { Ok(before != after) }
}

#[test]
fn only_the_current_leader_moves_a_pointer_and_only_forward() {
    let mut moves = 0;
    for seed in 0..100 {
        let mut cluster = tiered();
        moves += run(&mut cluster, seed).unwrap_or_else(|rule| panic!("seed {seed}: {rule}"));
        assert_survives_snapshot(&cluster.state);
    }
    assert!(moves > 500, "only {moves} commands took effect");
}

#[cfg(feature = "planted-bugs")]
#[test]
fn missing_epoch_check_is_found() {
    let found = (0..10).find_map(|seed| {
        let mut cluster = tiered();
        cluster.state.plant = Some(crate::MetadataPlant::TierEpochUnchecked);
        run(&mut cluster, seed).err()
    });
    assert_eq!(found, Some("a deposed leader moved the pointer"));
}
