//! Opens the remote store, and runs the tier on a runtime of its own. Neither startup nor shutdown waits for the store.

use super::StartError;
use crate::config::Config;
use cairn_objects::{Backend, Settings};
use cairn_service::Broker;
use cairn_tier::TierOptions;
use std::{path::PathBuf, time::Duration};
use tokio::{
    runtime::{Builder, Runtime},
    task::spawn_blocking,
};

const RELOAD_INTERVAL: Duration = Duration::from_secs(10);
/// How long a shutdown waits for the tier's threads. One may be blocked on a hung mount or name server.
const STOP_TIMEOUT: Duration = Duration::from_millis(250);

/// Reads the credentials of the store, if one is configured.
pub(super) async fn open_store(config: &Config) -> Result<Option<Backend>, StartError> {
    let invalid = |problem| StartError::Address(format!("remote-store: {problem}"));
    let Some(location) = config.remote_location().map_err(invalid)? else { return Ok(None) };
    let file = |path: &PathBuf| (!path.as_os_str().is_empty()).then(|| path.clone());
    let settings = Settings {
        credentials_file: file(&config.remote_store_credentials),
        ca_file: file(&config.remote_store_ca),
        environment: std::env::vars_os()
            .filter_map(|(name, value)| Some((name.into_string().ok()?, value.into_string().ok()?)))
            .collect(),
    };
    let opened = spawn_blocking(move || Backend::open(&location, settings)).await;
    opened.map_err(|error| StartError::Process(error.to_string()))?.map(Some).map_err(invalid)
}

/// Owns the tier's tasks and connections. Dropping it cancels them without waiting.
pub(super) struct TierThreads(Option<Runtime>);

impl TierThreads {
    /// Without a store, this starts no thread.
    pub(super) fn start(
        broker: &Broker,
        store: Option<Backend>,
        config: &Config,
    ) -> Result<Self, StartError> {
        let Some(backend) = store else { return Ok(Self(None)) };
        let ignored = config.ignored_clusters().map_err(StartError::Address)?;
        let runtime = Builder::new_multi_thread()
            // At least two, so that the checksum of a large upload does not delay remote reads.
            .worker_threads((config.async_threads / 2).clamp(2, 8))
            .thread_name("cairn-tier")
            .enable_all()
            .build()
            .map_err(|error| {
                StartError::Process(format!("cannot start the threads of tiered storage: {error}"))
            })?;
        let interval = Duration::from_millis(config.remote_upload_interval_ms);
        let backup_age_max =
            Some(Duration::from_millis(config.remote_backup_age_max_ms)).filter(|age| !age.is_zero());
        let mut options = TierOptions::with_backup_age(interval, backup_age_max);
        options.upload_bytes_per_second =
            Some(config.remote_upload_bytes_per_second).filter(|rate| *rate > 0);
        options.read.cache_bytes = config.remote_cache_bytes;
        let tier = broker.start_tier(
            backend.store(),
            config.remote_store.clone(),
            options,
            runtime.handle().clone(),
        );
        for task in tier.tasks() {
            runtime.spawn(task);
        }
        if config.restore_from.is_empty() {
            runtime.spawn(tier.watch_other_backups(ignored));
        }
        runtime.spawn(reload_periodically(backend));
        Ok(Self(Some(runtime)))
    }

    /// Abandons the requests in flight. Blocks for at most [`STOP_TIMEOUT`].
    pub(super) fn stop(mut self) {
        if let Some(runtime) = self.0.take() {
            runtime.shutdown_timeout(STOP_TIMEOUT);
        }
    }
}

impl Drop for TierThreads {
    fn drop(&mut self) {
        if let Some(runtime) = self.0.take() {
            runtime.shutdown_background();
        }
    }
}

async fn reload_periodically(backend: Backend) {
    let mut previous = Ok(false);
    loop {
        tokio::time::sleep(RELOAD_INTERVAL).await;
        let backend = backend.clone();
        let Ok(result) = spawn_blocking(move || backend.reload()).await else { return };
        match &result {
            Ok(true) => tracing::info!("reloaded the credentials and certificates of remote-store"),
            Err(problem) if result != previous => {
                tracing::warn!("remote-store keeps its previous credentials and certificates: {problem}")
            }
            _ => {}
        }
        previous = result;
    }
}
