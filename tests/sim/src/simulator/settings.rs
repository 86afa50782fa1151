//! The size of a simulation and the faults that it omits, all derived from the seed.

use super::{FaultProfile, Scenario};
use crate::storage::{planted::DiskPlant, small_store_options};
use cairn_base::{ids::BrokerId, levels::FeatureLevel};
use cairn_replication::ReplicasOptions;
use cairn_tier::TierOptions;
use rand::RngExt;
use rand_chacha::ChaCha8Rng;
use std::time::Duration;

/// The settings of one simulation.
#[derive(Clone, Debug)]
pub(super) struct Settings {
    /// The number of brokers. Ids start at 1.
    pub(super) brokers: u32,
    /// How many of them have no vote.
    pub(super) observers: u32,
    /// See [`Scenario::several_directories`].
    pub(super) several_directories: bool,
    pub(super) topics: u32,
    /// The maximum replication factor of a new partition.
    pub(super) replicas_max: u32,
    /// The controller's `rebuild-after-ms`.
    pub(super) rebuild_after: Option<Duration>,
    /// How long a broker may be slow before the controller demotes it. Set only with [`Scenario::slow_machine`].
    pub(super) slow_timeout: Option<Duration>,
    pub(super) producers: usize,
    pub(super) conditional_writers: usize,
    pub(super) consumers: usize,
    /// Batches that each producer sends.
    pub(super) batches: u32,
    /// How often a consumer deletes the records that it has read, instead of fetching more.
    pub(super) delete_probability: f64,
    /// The fraction of topics that are compacted.
    pub(super) compacted_fraction: f64,
    pub(super) faults: FaultProfile,
    /// See [`Scenario::full_disks`].
    pub(super) full_disks: bool,
    /// See [`Scenario::lasting_fault`].
    pub(super) lasting_fault: Option<super::LastingFault>,
    /// See [`Scenario::link`].
    pub(super) link: bool,
    /// See [`Scenario::tiering_switches`].
    pub(super) tiering_switches: bool,
    /// The maximum duration of a sync. Syncs are faster once all faults are repaired.
    pub(super) sync_ms_max: u64,
    /// The longest time that any broker takes to apply an image. It is 0 once all faults are repaired.
    pub(super) apply_ms_max: u64,
    /// Whether a broker waits for the responses to an image's commands before it publishes the image. Set only with
    /// [`Scenario::slow_machine`].
    pub(super) awaits_image_commands: bool,
    /// The longest time before a client starts.
    pub(super) start_ms_max: u64,
    /// The duration of the fault phase.
    pub(super) fault_phase: Duration,
    /// How long the cluster may take to recover after the last fault.
    pub(super) recovery_timeout: Duration,
    /// Brokers hold the feature level until this time, so that some runs raise the level during the fault phase.
    pub(super) level_held_until: Duration,
    pub(super) replicas: ReplicasOptions,
    /// Set in a run with tiering.
    pub(super) tier: Option<TierOptions>,
    pub(super) tier_plant: Option<fn(&mut TierOptions)>,
    pub(super) disk_plant: Option<DiskPlant>,
    pub(super) coordinator_plant: Option<fn(&mut cairn_coordinator::GroupOptions)>,
    pub(super) service_plant: cairn_service::Planted,
    pub(super) fences_without_majority: bool,
    pub(super) has_unrelated_timeouts: bool,
    pub(super) ignores_append_digests: bool,
    /// See [`Scenario::stalled_metadata`].
    pub(super) stalled_metadata: bool,
    /// See [`Scenario::transactions`].
    pub(super) transactions: bool,
    /// See [`Scenario::queues`].
    pub(super) queues: bool,
    /// See [`Scenario::queue_fault`].
    pub(super) queue_fault: Option<super::QueueFault>,
    /// See [`Scenario::queue_starts`].
    pub(super) queue_starts: bool,
    /// See [`Scenario::stale_resolvers`].
    pub(super) stale_resolvers: bool,
    /// See [`Scenario::unclean_election`].
    pub(super) unclean_election: bool,
    /// The broker whose clock is wrong; see [`Scenario::wrong_clock`].
    pub(super) wrong_clock: Option<BrokerId>,
    /// See [`Scenario::wrong_timestamps`].
    pub(super) wrong_timestamps: bool,
    pub(super) clock_plant: Option<super::ClockPlant>,
}

impl Settings {
    /// Every broker's `--feature-level-max` at this time.
    pub(super) fn level_limit(&self, now: Duration) -> FeatureLevel {
        if now < self.level_held_until { FeatureLevel::LOWEST_SERVING } else { FeatureLevel::LATEST }
    }

    /// Whether untiered topics have a `retention.ms`.
    pub(super) fn expires_untiered_records(&self) -> bool {
        self.wrong_clock.is_some() && self.tier.is_none()
    }

    pub(super) fn sample(random: &mut ChaCha8Rng, scenario: &Scenario) -> Self {
        let Scenario { plants, faults, .. } = scenario;
        let mut replicas = ReplicasOptions {
            store: small_store_options(),
            retention_interval: Duration::from_secs(2),
            lag_time: Duration::from_millis(random.random_range(500..3_000)),
            ..ReplicasOptions::default()
        };
        if scenario.full_disks {
            // Each new segment takes a whole block, and simulated logs begin one every few appends.
            replicas.store.reserve_bytes = 512 << 10;
        }
        if let Some(plant) = plants.replicas {
            plant(&mut replicas);
        }
        // Segments have checksums of their gaps only from level 6.
        let may_hold_level = !scenario.transactions && *faults != FaultProfile::Corruption;
        Self {
            brokers: if random.random_bool(0.8) { 3 } else { random.random_range(1..=5) },
            observers: 0,
            replicas_max: 3,
            several_directories: scenario.several_directories,
            // Enough partitions for every directory.
            topics: if scenario.several_directories { 3 } else { random.random_range(1..=3) },
            rebuild_after: None,
            slow_timeout: None,
            producers: match (scenario.conditional, scenario.stale_resolvers) {
                (false, _) => random.random_range(2..=4),
                (true, false) => 2,
                // A replaced leader is most dangerous while all of its records are committed.
                (true, true) => 0,
            },
            conditional_writers: if scenario.conditional { 3 } else { 0 },
            consumers: random.random_range(1..=3),
            batches: random.random_range(30..=80),
            delete_probability: match faults {
                FaultProfile::Everything if random.random_bool(0.7) => 0.0,
                FaultProfile::Everything => 0.025,
                FaultProfile::Disks => 0.2,
                FaultProfile::Corruption => 0.0,
            },
            compacted_fraction: match faults {
                _ if scenario.only_compacted => 1.0,
                FaultProfile::Corruption => 0.5,
                _ => 0.2,
            },
            faults: *faults,
            full_disks: scenario.full_disks,
            lasting_fault: None,
            link: scenario.link,
            tiering_switches: scenario.tiering_switches,
            // A transaction takes many syncs in sequence, so slow disks leave time for only a few.
            sync_ms_max: if scenario.transactions && random.random_bool(0.7) { 20 } else { 250 },
            apply_ms_max: 400,
            awaits_image_commands: false,
            // The other scenarios need records by a fixed time.
            start_ms_max: if scenario.is_scripted() { 100 } else { 5_000 },
            fault_phase: Duration::from_secs(random.random_range(10..=if scenario.queues { 16 } else { 25 })),
            recovery_timeout: Duration::from_secs(60),
            level_held_until: Duration::from_secs(if random.random_bool(0.3) && may_hold_level {
                random.random_range(1..=10)
            } else {
                0
            }),
            replicas,
            tier: None,
            tier_plant: None,
            disk_plant: plants.disk,
            coordinator_plant: plants.coordinators,
            service_plant: plants.service,
            stalled_metadata: scenario.stalled_metadata,
            fences_without_majority: plants.fences_without_majority,
            has_unrelated_timeouts: plants.has_unrelated_timeouts,
            ignores_append_digests: plants.ignores_append_digests,
            transactions: scenario.transactions,
            queues: scenario.queues,
            queue_fault: None,
            queue_starts: scenario.queue_starts,
            stale_resolvers: scenario.stale_resolvers,
            unclean_election: scenario.unclean_election,
            wrong_clock: None,
            wrong_timestamps: scenario.wrong_timestamps,
            clock_plant: plants.clock,
        }
    }
}
