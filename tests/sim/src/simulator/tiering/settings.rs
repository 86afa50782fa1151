//! Sizes and intervals so small that every run has pages, evictions, sweeps and deletions.

use crate::simulator::{Scenario, settings::Settings};
use cairn_tier::{TierOptions, read::ReadOptions};
use rand::RngExt;
use rand_chacha::ChaCha8Rng;
use std::time::Duration;

impl Settings {
    /// Gives the brokers a store. Shrinks the workload, because the store's requests add many events.
    pub(in crate::simulator) fn enable_tiering(&mut self, scenario: &Scenario, random: &mut ChaCha8Rng) {
        self.tier = Some(options(random));
        self.tier_plant = scenario.plants.tier;
        self.producers = 2;
        self.consumers = 1;
        self.batches = random.random_range(30..=50);
        if self.transactions {
            self.sync_ms_max = 20;
        } else {
            self.fault_phase = Duration::from_secs(random.random_range(10..=16));
        }
        // Frequent deletions would leave few records that only the store has.
        self.delete_probability = if random.random_bool(0.4) { 0.01 } else { 0.0 };
        if !self.several_directories {
            self.topics = random.random_range(1..=2);
        }
        if scenario.tiering_switches {
            self.prepare_switches();
        }
        if scenario.after_rebuild.is_some() || scenario.unclean_election {
            self.level_held_until = Duration::ZERO;
            self.batches = 60;
        }
        if scenario.unclean_election && scenario.after_rebuild.is_some() {
            // The survivor must have a replica of every partition.
            self.topics = 1;
            // The checks pause until the adoption, and must see each batch before compaction changes it.
            self.compacted_fraction = 0.0;
        } else if scenario.unclean_election {
            self.brokers = 3;
        }
    }
}

fn options(random: &mut ChaCha8Rng) -> TierOptions {
    let ms = Duration::from_millis;
    let mut options = TierOptions::with_interval(ms(random.random_range(400..1_500)));
    options.object_bytes = random.random_range(500..6_000);
    options.chunk_bytes = random.random_range(200..2_500);
    options.page_entries = random.random_range(2..=6);
    options.uploads_max = random.random_range(1..=3);
    options.commit_partitions_max = random.random_range(1..=3);
    options.upload_bytes_per_second = random.random_bool(0.2).then_some(30_000);
    options.commit_interval = ms(random.random_range(100..1_000));
    options.retry_min = ms(100);
    options.retry_max = ms(600);
    options.probe_interval = ms(1_000);
    options.backup_interval = ms(1_500);
    options.claim_interval = ms(600);
    options.claims_per_anchor = 3 * options.page_entries as u64;
    // Safety must not depend on this delay.
    options.deletion_delay = ms(random.random_range(0..1_000));
    options.sweep_interval = ms(1_500);
    options.empty_prefix_gap = ms(2_000);
    options.check_interval = ms(6_000);
    options.recheck_max = ms(1_500);
    options.proof_lifetime = ms(1_500);
    options.read = ReadOptions {
        cache_bytes: random.random_range(8 << 10..32 << 10),
        prefetch_chunks_max: 4,
        unread_hold: ms(300),
        idle_expiry: ms(3_000),
        retry_delay: ms(100),
        requests_max: random.random_range(1..=4),
        ..options.read
    };
    options
}
