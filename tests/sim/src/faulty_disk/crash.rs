//! Simulates power loss by creating a new disk in one of the states that the crash contract allows. The policy and the
//! random generator alone determine the state.

use super::{
    FaultyDisk, State,
    directory::{Directory, Node},
    inode::Inode,
};
use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;
use std::collections::{BTreeMap, BTreeSet};

/// The probabilities that unsynced changes survive power loss. Each change is decided independently.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct CrashPolicy {
    /// Probability that a page or a file length survives in one of its unsynced versions.
    pub data_kept: f64,
    /// Probability that a change to a directory entry survives.
    pub entries_kept: f64,
}

impl CrashPolicy {
    /// Only synced state survives.
    pub const NOTHING: Self = Self { data_kept: 0.0, entries_kept: 0.0 };
    /// Everything survives, as if only the process had exited.
    pub const EVERYTHING: Self = Self { data_kept: 1.0, entries_kept: 1.0 };

    /// Samples a policy: either extreme, or any probability in between.
    pub fn sample(random: &mut ChaCha8Rng) -> Self {
        let mut probability = || match random.random_range(0..6_u8) {
            0 => 0.0,
            1 => 1.0,
            2 => 0.1,
            3 => 0.9,
            _ => random.random_range(0.0..1.0),
        };
        Self { data_kept: probability(), entries_kept: probability() }
    }
}

impl FaultyDisk {
    /// Returns the disk as it would be if the process were killed now. All writes are readable, and unsynced writes
    /// remain unsynced.
    pub fn kill(&self, random: &mut ChaCha8Rng) -> Self {
        let state = self.0.state.lock();
        Self::of(State {
            inodes: state.inodes.iter().map(|(id, inode)| (*id, inode.without_readers())).collect(),
            directories: state.directories.clone(),
            next_inode: state.next_inode,
            next_entry_change: state.next_entry_change,
            calls: 0,
            mutations: 0,
            fault: None,
            passthrough: false,
            capacity_bytes: state.capacity_bytes,
            locked: BTreeSet::new(),
            random: ChaCha8Rng::seed_from_u64(random.random()),
        })
    }

    /// Returns a possible state of the disk after power loss now, as a new disk without faults or observers. Does not
    /// change `self`.
    pub fn crash(&self, policy: CrashPolicy, random: &mut ChaCha8Rng) -> Self {
        let state = self.0.state.lock();
        let mut sampler = CrashSampler { policy, random, kept_changes: BTreeMap::new() };
        let mut directories = Vec::new();
        for directory in &state.directories {
            directories.push(Directory::of(directory.after_crash(|number| sampler.keeps_change(number))));
        }
        let reachable = reachable_files(&directories);
        let inodes = state
            .inodes
            .iter()
            .filter(|(id, _)| reachable.contains(id))
            .map(|(id, inode)| (*id, Inode::of(inode.after_crash(|states| sampler.choose(states)))))
            .collect();
        let seed = sampler.random.random();
        Self::of(State {
            inodes,
            directories,
            next_inode: state.next_inode,
            next_entry_change: state.next_entry_change,
            calls: 0,
            mutations: 0,
            fault: None,
            passthrough: false,
            capacity_bytes: state.capacity_bytes,
            locked: BTreeSet::new(),
            random: ChaCha8Rng::seed_from_u64(seed),
        })
    }
}

struct CrashSampler<'a> {
    policy: CrashPolicy,
    random: &'a mut ChaCha8Rng,
    kept_changes: BTreeMap<u64, bool>,
}

impl CrashSampler<'_> {
    fn keeps_change(&mut self, number: u64) -> bool {
        let policy = self.policy;
        let random = &mut *self.random;
        *self.kept_changes.entry(number).or_insert_with(|| random.random_bool(policy.entries_kept))
    }

    /// Prefers the newest unsynced version. All versions are legal, but older ones are rarer on a real disk.
    fn choose(&mut self, states: usize) -> usize {
        if !self.random.random_bool(self.policy.data_kept) {
            return 0;
        }
        let in_between = self.policy.data_kept < 1.0 && states > 2 && self.random.random_bool(0.3);
        if in_between { self.random.random_range(1..states - 1) } else { states - 1 }
    }
}

fn reachable_files(directories: &[Directory]) -> BTreeSet<u64> {
    let mut files = BTreeSet::new();
    let mut seen = BTreeSet::from([0]);
    let mut todo = vec![0];
    while let Some(directory) = todo.pop().and_then(|index: usize| directories.get(index)) {
        for node in directory.nodes() {
            match node {
                Node::File(id) => {
                    files.insert(id);
                }
                Node::Directory(inner) => {
                    if seen.insert(inner) {
                        todo.push(inner);
                    }
                }
            }
        }
    }
    files
}
