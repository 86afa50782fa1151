//! Opens the data directory, the metadata store and the partitions at startup.

use super::{StartError, data_directory, descriptors::FileBudget};
use crate::config::{CacheBypass, Config, machine::Machine};
use cairn_base::{
    clock::SharedClock,
    ids::{BrokerEpoch, BrokerId, DirectoryId, LogId},
    levels::FeatureLevel,
};
use cairn_disk::{
    DataDirectory, LastShutdown, SharedDisk,
    dir::{ClockFile, DirectoriesError, ExtraDirectory, PARTITIONS_DIRECTORY, SavedClock, open_directories},
};
use cairn_metadata::Timeouts;
use cairn_quorum::{
    ClockOptions, ClusterClock, Handle, METADATA_DIRECTORY, MetadataOptions, MetadataSetup, PeerTransport,
    Voter,
};
use cairn_replication::{
    AppendWorkers, CommitDriver, ExtraStore, RecoveryReport, Replicas, ReplicasOptions, ReplicasSetup,
    StoreOptions, WriteBufferOptions,
};
use cairn_storage::{CompactorOptions, JournalOptions, ScrubOptions};
use std::{path::Path, sync::Arc, time::Duration};
use uuid::Uuid;

/// The result of recovery.
pub(super) struct Stores {
    pub(super) metadata: Handle,
    pub(super) replicas: Replicas,
    pub(super) suspect_logs: Vec<LogId>,
    /// See [`RecoveryReport::cache_id`].
    pub(super) cache_id: Option<String>,
}

/// Runs work that may block on disk I/O.
async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, StartError> + Send + 'static,
) -> Result<T, StartError> {
    tokio::task::spawn_blocking(work).await.map_err(|error| StartError::Process(error.to_string()))?
}

/// Locks the directories and reads whether the last shutdown was clean.
pub(super) async fn open_directory(
    disk: SharedDisk,
    config: Arc<Config>,
) -> Result<(DataDirectory, Vec<ExtraDirectory>, LastShutdown), StartError> {
    blocking(move || {
        let first = &config.data_dir;
        let paths = config.extra_directories();
        if let Some(path) =
            paths.iter().find(|path| disk.exists(&path.join(METADATA_DIRECTORY)).unwrap_or(false))
        {
            let advice = "it belongs in --data-dir, not in --extra-data-dirs";
            return Err(StartError::Cluster(format!(
                "{} holds a broker's metadata: {advice}",
                path.display()
            )));
        }
        let broker = BrokerId(config.broker_id);
        let open = |path: &Path| {
            data_directory::open(
                Arc::clone(&disk),
                path,
                broker,
                DirectoryId(Uuid::new_v4()),
                &config.audit_log,
            )
        };
        let (directory, extra) =
            open_directories(&*disk, first, &paths, open).map_err(|error| match error {
                DirectoriesError::Directory(path, error) => StartError::directory(path, error),
                DirectoriesError::Mismatch(problem) => StartError::Cluster(problem),
            })?;
        let last = directory.last_shutdown().map_err(|error| StartError::directory(first.clone(), error))?;
        if let LastShutdown::Damaged(error) = &last {
            tracing::warn!("treated as an unclean shutdown: {error}");
        }
        Ok((directory, extra, last))
    })
    .await
}

/// Creates the broker's clock from the machine's clock and the saved time.
pub(super) async fn open_clock(
    machine: SharedClock,
    directory: &DataDirectory,
) -> Result<Arc<ClusterClock>, StartError> {
    let file = ClockFile::of(directory);
    let saved = blocking(move || Ok(file.read())).await?.unwrap_or_else(|error| {
        tracing::warn!("treated as a long downtime: {error}");
        Some(SavedClock::default())
    });
    Ok(Arc::new(ClusterClock::new(machine, ClockOptions::default(), saved)))
}

/// The inputs for opening the stores.
pub(super) struct StoresSetup<'a> {
    pub(super) disk: SharedDisk,
    pub(super) config: &'a Config,
    pub(super) budget: FileBudget,
    pub(super) clock: SharedClock,
    pub(super) directory: &'a DataDirectory,
    pub(super) extra: &'a [ExtraDirectory],
    /// Where other brokers reach this one; empty where they cannot.
    pub(super) internal_address: String,
    /// The transport to other brokers.
    pub(super) transport: Option<Arc<dyn PeerTransport>>,
}

/// Recovers both stores concurrently, since they are independent. Calls `on_metadata_open` as soon as the metadata can
/// serve other brokers, which may be waiting for this voter.
pub(super) async fn open_stores(
    setup: StoresSetup<'_>,
    on_metadata_open: impl FnOnce(&Handle),
) -> Result<Stores, StartError> {
    let metadata = metadata_setup(&setup);
    let StoresSetup { disk, config, budget, clock, directory, extra, .. } = setup;
    let last_epoch = directory.broker_epoch().map_err(StartError::Directory)?;
    let extra = extra.iter().map(ExtraStore::from).collect();
    let replicas = ReplicasSetup {
        disk,
        path: directory.path().join(PARTITIONS_DIRECTORY),
        broker: directory.meta().broker,
        options: replicas_options(config, budget, directory.meta().level),
        clock,
        driver: CommitDriver::Thread,
        workers: AppendWorkers::Threads(config.append_lanes),
    };
    let metadata = async {
        let metadata = blocking(move || Ok(Handle::open(metadata)?)).await?;
        on_metadata_open(&metadata);
        Ok::<_, StartError>(metadata)
    };
    // Wait for both even if one fails, so that nothing is still opening when the directory lock is released.
    let (metadata, replicas) = tokio::join!(metadata, open_replicas(replicas, last_epoch, extra));
    let metadata = metadata?;
    let (replicas, report) = replicas?;
    Ok(Stores { metadata, replicas, cache_id: report.cache_id(), suspect_logs: report.suspect_logs })
}

fn metadata_setup(setup: &StoresSetup<'_>) -> MetadataSetup {
    let StoresSetup { disk, config, clock, directory, internal_address, transport, .. } = setup;
    let voter = |(broker, address)| Voter { broker: BrokerId(broker), address };
    MetadataSetup {
        disk: Arc::clone(disk),
        path: directory.path().join(METADATA_DIRECTORY),
        options: MetadataOptions {
            scrub: scrub_options(config),
            election_timeout: Duration::from_millis(config.election_timeout_ms),
            session_timeout: Duration::from_millis(config.session_timeout_ms),
            proposal_timeout: timeouts(config).proposal(),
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

async fn open_replicas(
    setup: ReplicasSetup,
    last_epoch: Option<BrokerEpoch>,
    extra: Vec<ExtraStore>,
) -> Result<(Replicas, RecoveryReport), StartError> {
    blocking(move || {
        let (replicas, report) = Replicas::open_with(setup, last_epoch, &extra)?;
        if !extra.is_empty() {
            for error in replicas.directories().into_iter().filter_map(|directory| directory.failure) {
                tracing::error!(event = "disk_failed", %error,
                    "starting without a data directory: check the disk, then restart the broker");
            }
        }
        if let Some(torn) = &report.torn_tail {
            tracing::info!(
                "truncated the journal after its last complete frame; the rest is not marked as synced: {torn}"
            );
        }
        // These are logged only here. The partitions keep reporting any problem that recovery could not repair.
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

fn replicas_options(config: &Config, budget: FileBudget, feature_level: FeatureLevel) -> ReplicasOptions {
    // The stores share the budget of open files.
    let stores = 1 + config.extra_directories().len();
    let write_buffers =
        WriteBufferOptions { files_max: budget.write_buffers / stores, ..WriteBufferOptions::default() };
    // Recovery reads the used part of a journal into memory.
    let ring_memory = Machine::detect().memory_bytes / 2 / stores as u64;
    ReplicasOptions {
        store: StoreOptions {
            journal: JournalOptions {
                ring_bytes_max: config
                    .journal_ring_bytes_max
                    .min(ring_memory.max(4 * config.journal_file_bytes_max)),
                file_bytes_max: config.journal_file_bytes_max,
                group_bytes_max: config.journal_group_bytes_max,
                in_place_bytes_min: config.journal_in_place_bytes_min,
                queue_bytes_max: config.journal_queue_bytes_max,
                ..JournalOptions::default()
            },
            checkpoint_after_bytes: config.checkpoint_after_bytes,
            index_interval_bytes: config.index_interval_bytes,
            write_buffer: match config.cache_bypass {
                CacheBypass::Followers => write_buffers,
                CacheBypass::Unread => WriteBufferOptions { for_leaders: true, ..write_buffers },
                CacheBypass::Off => WriteBufferOptions::none(),
            },
            open_segments_max: budget.segments / stores,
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
        decompressed_bytes_max: config.decompressed_bytes_max,
        lag_time: Duration::from_millis(config.replica_lag_time_ms),
        link_timeout: timeouts(config).link(),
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

pub(super) fn timeouts(config: &Config) -> Timeouts {
    Timeouts {
        election: Duration::from_millis(config.election_timeout_ms),
        session: Duration::from_millis(config.session_timeout_ms),
    }
}
