//! What is opened before a broker is one: its data directory, the metadata and the partitions.

use super::{StartError, descriptors::Budget};
use crate::{
    clock::SharedClock,
    config::{CacheBypass, Config},
    disk::{DataDirectory, LastShutdown, SharedDisk},
    ids::{BrokerId, DirectoryId, LogId},
    levels::FeatureLevel,
    metadata::{Handle, METADATA_DIRECTORY, MetadataOptions, MetadataSetup, PeerTransport, Voter},
    replication::{
        CommitDriver, Lanes, RecoveryReport, Replicas, ReplicasOptions, ReplicasSetup, StoreOptions,
        TailOptions,
    },
    storage::{CompactorOptions, JournalOptions, ScrubOptions},
};
use std::{sync::Arc, time::Duration};
use uuid::Uuid;

/// What recovery gave.
pub(super) struct Opened {
    pub(super) metadata: Handle,
    pub(super) replicas: Replicas,
    pub(super) suspect_logs: Vec<LogId>,
    pub(super) boot_id: Option<String>,
}

/// Runs what may wait for the disk.
async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, StartError> + Send + 'static,
) -> Result<T, StartError> {
    tokio::task::spawn_blocking(work).await.map_err(|error| StartError::Process(error.to_string()))?
}

/// Locks the directory, and reads how the broker before this one ended.
pub(super) async fn open_directory(
    disk: SharedDisk,
    config: Arc<Config>,
) -> Result<(DataDirectory, LastShutdown), StartError> {
    blocking(move || {
        let path = &config.data_dir;
        let identity = DirectoryId(Uuid::new_v4());
        let refused = |error| StartError::directory(path.clone(), error);
        let directory = DataDirectory::open_or_create(disk, path, BrokerId(config.broker_id), identity)
            .map_err(refused)?;
        let last = directory.last_shutdown().map_err(refused)?;
        if let LastShutdown::Damaged(error) = &last {
            tracing::warn!("treated as an unclean shutdown: {error}");
        }
        Ok((directory, last))
    })
    .await
}

/// What the stores are opened with.
pub(super) struct Opening<'a> {
    pub(super) disk: SharedDisk,
    pub(super) config: &'a Config,
    pub(super) budget: Budget,
    pub(super) clock: SharedClock,
    pub(super) directory: &'a DataDirectory,
    /// Where other brokers reach this one; empty where they cannot.
    pub(super) internal_address: String,
    /// How this one reaches them.
    pub(super) transport: Option<Arc<dyn PeerTransport>>,
}

/// Recovers both stores, at the same time: neither needs the other. `metadata_is_open` is called as soon as the metadata can
/// answer other brokers, who may be waiting for this voter.
pub(super) async fn open_stores(
    opening: Opening<'_>,
    metadata_is_open: impl FnOnce(&Handle),
) -> Result<Opened, StartError> {
    let boot_id = opening.disk.boot_id();
    let metadata = metadata_setup(&opening);
    let Opening { disk, config, budget, clock, directory, .. } = opening;
    let replicas = ReplicasSetup {
        disk,
        path: directory.path().join("data"),
        broker: directory.meta().broker,
        options: replicas_options(config, budget, directory.meta().level),
        clock,
        driver: CommitDriver::Thread,
        lanes: Lanes::Threads(config.append_lanes),
    };
    let metadata = async {
        let metadata = blocking(move || Ok(Handle::open(metadata)?)).await?;
        metadata_is_open(&metadata);
        Ok::<_, StartError>(metadata)
    };
    // Both are waited for, also when one fails: nothing is being opened any more when the directory's lock goes.
    let (metadata, replicas) = tokio::join!(metadata, open_replicas(replicas));
    let (metadata, (replicas, report)) = (metadata?, replicas?);
    Ok(Opened { metadata, replicas, suspect_logs: report.suspect_logs, boot_id })
}

fn metadata_setup(opening: &Opening<'_>) -> MetadataSetup {
    let Opening { disk, config, clock, directory, internal_address, transport, .. } = opening;
    let voter = |(broker, address)| Voter { broker: BrokerId(broker), address };
    MetadataSetup {
        disk: Arc::clone(disk),
        path: directory.path().join(METADATA_DIRECTORY),
        options: MetadataOptions {
            scrub: scrub_options(config),
            election_timeout: Duration::from_millis(config.election_timeout_ms),
            session_timeout: Duration::from_millis(config.session_timeout_ms),
            level_limit: match config.feature_level_max {
                0 => FeatureLevel::LATEST,
                limit => FeatureLevel(limit),
            },
            ..MetadataOptions::default()
        },
        clock: Arc::clone(clock),
        driver: CommitDriver::Thread,
        broker: directory.meta().broker,
        address: internal_address.clone(),
        voters: config.voters().into_iter().map(voter).collect(),
        transport: transport.clone(),
    }
}

async fn open_replicas(setup: ReplicasSetup) -> Result<(Replicas, RecoveryReport), StartError> {
    blocking(move || {
        let (replicas, report) = Replicas::open(setup)?;
        if let Some(torn) = &report.torn_tail {
            tracing::info!(
                "the journal was cut behind its last whole frame, nothing acknowledged is missing: {torn}"
            );
        }
        // Only said here: what could not be put right is told by the partitions, for as long as it lasts.
        for problem in &report.problems {
            tracing::warn!("recovery: {problem}");
        }
        tracing::info!(
            logs = report.logs,
            frames = report.frames_replayed,
            journal_bytes = report.journal_bytes_read,
            "the data directory is recovered"
        );
        Ok((replicas, report))
    })
    .await
}

fn replicas_options(config: &Config, budget: Budget, feature_level: FeatureLevel) -> ReplicasOptions {
    let tails = TailOptions { files_max: budget.tails, ..TailOptions::default() };
    ReplicasOptions {
        store: StoreOptions {
            journal: JournalOptions {
                ring_bytes_max: config.journal_ring_bytes_max,
                file_bytes_max: config.journal_file_bytes_max,
                group_bytes_max: config.journal_group_bytes_max,
                in_place_bytes_min: config.journal_in_place_bytes_min,
                queue_bytes_max: config.journal_queue_bytes_max,
                ..JournalOptions::default()
            },
            checkpoint_after_bytes: config.checkpoint_after_bytes,
            index_interval_bytes: config.index_interval_bytes,
            tail: match config.cache_bypass {
                CacheBypass::Followers => tails,
                CacheBypass::Unread => TailOptions { for_leaders: true, ..tails },
                CacheBypass::Off => TailOptions::none(),
            },
            open_segments_max: budget.segments,
            reserve_bytes: config.reserve_bytes,
            compaction: CompactorOptions {
                memory_bytes: config.compaction_memory_bytes,
                bytes_per_second: config.compaction_bytes_per_second,
                interval: Duration::from_millis(config.compaction_interval_ms),
            },
            scrub: scrub_options(config),
            producer_expiry_ms: config.producer_expiry_ms,
            feature_level,
            ..StoreOptions::default()
        },
        lag_time: Duration::from_millis(config.replica_lag_time_ms),
        window_bytes: config.replica_window_bytes,
        catch_up_bytes_per_second: Some(config.catch_up_bytes_per_second).filter(|rate| *rate > 0),
        ..ReplicasOptions::default()
    }
}

fn scrub_options(config: &Config) -> ScrubOptions {
    ScrubOptions {
        bytes_per_second: config.scrub_bytes_per_second,
        interval: Duration::from_millis(config.scrub_interval_ms),
    }
}
