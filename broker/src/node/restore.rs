//! Holds startup back until the restore of `restore-from` has finished. Meanwhile the gRPC listener serves only the status.

use super::StartError;
use crate::config::Config;
use cairn_grpc::listener::{self as grpc, GrpcOptions};
use cairn_service::{Broker, WaitingBroker, restore::StartupRestore, socket::BoundListener};
use cairn_tier::restore::RestoreOptions;

const STATUS_DELAY: std::time::Duration = std::time::Duration::from_millis(500);

/// Returns at once if the configuration names no restore.
pub(super) async fn wait(
    config: &Config,
    broker: &Broker,
    waiting: WaitingBroker,
    listeners: &[BoundListener],
    options: GrpcOptions,
) -> Result<(), StartError> {
    let Some(request) = request(config).map_err(StartError::Address)? else { return Ok(()) };
    let mut fatal = waiting.metadata.fatal();
    let failed = |reason: &str| StartError::Process(format!("cannot restore the cluster: {reason}"));
    let serve_status = async {
        // A broker that is already restored must not reject the clients that connect during its startup.
        tokio::time::sleep(STATUS_DELAY).await;
        if !listeners.is_empty()
            && let Err(problem) =
                grpc::serve_waiting(listeners, waiting, options, broker.metrics().clone()).await
        {
            tracing::warn!("{problem}");
        }
        std::future::pending::<!>().await
    };
    tokio::select! {
        restored = broker.admin().restore_at_startup(request) => restored.map_err(failed),
        never = serve_status => match never {},
        failure = async { fatal.wait_for(Option::is_some).await.ok().and_then(|failure| failure.clone()) } => {
            Err(failed(&failure.map_or_else(|| "the metadata has closed".to_owned(), |failure| failure.to_string())))
        }
    }
}

fn request(config: &Config) -> Result<Option<StartupRestore>, String> {
    let Some(source) = config.restore_source()? else { return Ok(None) };
    let options = RestoreOptions {
        accept_data_loss: config.restore_accept_data_loss,
        keep_expired: config.restore_keep_expired,
        // The restored records must never be served with weaker access control than they had.
        restores_acl_mode: true,
        ..RestoreOptions::default()
    };
    let brokers = match config.restore_brokers {
        0 => config.voters().len(),
        brokers => brokers,
    };
    Ok(Some(StartupRestore { source, options, brokers, ignored: config.ignored_clusters()? }))
}
