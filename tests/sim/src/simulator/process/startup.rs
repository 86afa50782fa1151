//! Opens a broker's directories and replicas, and builds its process.

use super::{Process, images::Images, requests::Outbox};
use crate::simulator::{
    broker_clock::BrokerClock, clock::SHORT_CLOCK_OPTIONS, directories, env::Env, listener::Listener,
    machine::Machine, proposals::Proposals, runtime::Runtime, streams::Streams, tiering::create_tier,
    transactions::Coordinators,
};
use anyhow::{Context, Result};
use cairn_base::ids::{BrokerId, DirectoryId, IncarnationId, LogId, MetadataIndex};
use cairn_disk::{
    DataDirectory, LastShutdown, SharedDisk,
    dir::{ExtraDirectory, open_directories},
};
use cairn_metadata::{Delays, Endpoints, Registration};
use cairn_quorum::{ClockOptions, ClusterClock};
use cairn_replication::{AppendWorkers, CommitDriver, ExtraStore, RecoveryReport, Replicas, ReplicasSetup};
use cairn_service::StallDetector;
use rand::{RngExt, seq::IndexedRandom};
use std::{
    collections::{BTreeMap, BTreeSet},
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};
use uuid::Uuid;

impl Process {
    /// Runs the startup steps that precede any network traffic.
    pub(in crate::simulator) fn start(machine: &Machine, env: &mut Env) -> Result<Self> {
        let id = machine.id;
        let disk = machine.disk.shared();
        let disk = env.settings.disk_plant.map_or(disk.clone(), |plant| plant.wrap(disk));
        let (directory, extra) = open_data_directories(&disk, id, env)?;
        let disk_epoch = directory.broker_epoch()?;
        let mut options = env.settings.replicas.clone();
        options.store.feature_level = directory.meta().level;
        let clock = open_clock(machine, env);
        let setup = ReplicasSetup {
            disk,
            path: directory.path().join("data"),
            broker: id,
            options,
            clock: clock.clone(),
            driver: CommitDriver::Stepped,
            workers: AppendWorkers::Inline,
        };
        let stores: Vec<_> = extra.iter().map(ExtraStore::from).collect();
        let (replicas, report) = Replicas::open_with(setup, disk_epoch, &stores)?;
        let registration = Registration {
            broker: id,
            follows: None,
            incarnation: IncarnationId(Uuid::from_u128(env.random.random())),
            endpoints: Endpoints { internal: Some(format!("b{id}")), ..Endpoints::default() },
            rack: None,
            directories: vec![directory.meta().directory],
            clean_epoch: match directory.last_shutdown()? {
                LastShutdown::Clean(clean) => Some(clean.broker_epoch),
                LastShutdown::Unclean | LastShutdown::Damaged(_) => None,
            },
            disk_epoch,
            boot_id: report.cache_id().map(|id| format!("{} {id}", machine.boot)),
            suspect_logs: suspect_logs(&replicas, &report),
            level_max: None,
        };
        env.log(format_args!(
            "b{id} starts: life {}, disk epoch {disk_epoch:?}, {report:?}",
            machine.incarnation
        ));
        let known = env.quorum.latest().index.get();
        let image = env.quorum.image(MetadataIndex(env.random.random_range(0..=known)));
        let runtime = Runtime::new(machine, env);
        let images = Images::new(&replicas, env);
        let tier = create_tier(machine, clock.clone(), &replicas, &runtime.host, env);
        let listener = Listener::new(
            machine,
            clock.clone(),
            &replicas,
            images.applied.clone(),
            &runtime.host,
            tier.clone(),
            env,
        );
        let coordinators =
            env.settings.transactions.then(|| Coordinators::new(machine, &listener, &runtime, env));
        Ok(Self {
            id,
            coordinators,
            tier,
            incarnation: machine.incarnation,
            isr_updates: replicas.isr_events(),
            damage_updates: replicas.damage_events(),
            replicas,
            directory,
            extra,
            registration,
            epoch: None,
            image,
            images,
            stall_detector: StallDetector::new(env.settings.service_plant),
            stall_sample_at: env.now(),
            acknowledged_at: Duration::ZERO,
            listener,
            runtime,
            quorum_contact_at: env.now(),
            outbox: Outbox::default(),
            proposals: Proposals::default(),
            datagrams: Vec::new(),
            streams: Streams::default(),
            heartbeats: None,
            delays: Delays::default(),
            delays_due_at: env.now(),
            heartbeat_senders: BTreeMap::new(),
            controller: None,
            clock,
            clock_poll_at: env.now(),
            commit_scheduled: false,
            sync_ms_max: [1, 3, 3, 40, 250].choose(&mut env.random).copied().unwrap_or(3),
        })
    }
}

fn open_clock(machine: &Machine, env: &Env) -> Arc<BrokerClock> {
    let options = env.settings.wrong_clock.map_or_else(ClockOptions::default, |_| SHORT_CLOCK_OPTIONS);
    let cluster = ClusterClock::new(Arc::new(machine.clock.clone()), options, machine.saved_clock.clone());
    Arc::new(BrokerClock { cluster, machine: machine.clock.clone(), plant: env.settings.clock_plant })
}

/// Returns the logs that recovery marked as suspect, and those known to be corrupt.
fn suspect_logs(replicas: &Replicas, report: &RecoveryReport) -> Vec<LogId> {
    let damaged = replicas.status().store.damaged.into_iter().map(|(log, _)| log);
    let logs: BTreeSet<LogId> = report.suspect_logs.iter().copied().chain(damaged).collect();
    logs.into_iter().collect()
}

fn open_data_directories(
    disk: &SharedDisk,
    id: BrokerId,
    env: &mut Env,
) -> Result<(DataDirectory, Vec<ExtraDirectory>)> {
    let extra = directories::EXTRA.map(PathBuf::from);
    let extra = if env.settings.several_directories { extra.as_slice() } else { &[] };
    let open = |path: &Path| {
        let identity = DirectoryId(Uuid::from_u128(env.random.random()));
        DataDirectory::open_or_create(disk.clone(), path, id, identity)
    };
    open_directories(&**disk, Path::new(directories::FIRST), extra, open)
        .context("the data directories do not open")
}
