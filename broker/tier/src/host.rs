//! What the tier needs from the process that runs it: a broker, or the simulator.

use cairn_metadata::{ClusterState, Command, Committed, ProposeError};
use futures_util::future::BoxFuture;
use std::{sync::Arc, time::Duration};
use uuid::Uuid;

/// Timers, metadata and threads.
pub trait Host: Send + Sync + 'static {
    /// Completes after `duration` on the injected clock.
    fn sleep(&self, duration: Duration) -> BoxFuture<'static, ()>;

    /// Returns this broker's newest metadata image. Its replicas may not have applied it yet.
    fn image(&self) -> Arc<ClusterState>;

    /// Proposes a command. After an unknown outcome, the command may still apply later.
    fn propose(&self, command: Command) -> BoxFuture<'static, Result<Committed, ProposeError>>;

    /// Whether this broker believes that it is the controller. Two brokers may believe so at once.
    fn is_controller(&self) -> bool;

    /// Returns a new random id.
    fn random_id(&self) -> Uuid;

    /// Starts work that may wait for a disk or use much CPU time. The host may drop it during shutdown.
    fn spawn_blocking(&self, work: Box<dyn FnOnce() + Send>);
}

impl dyn Host {
    /// Runs `work` through [`Host::spawn_blocking`] and returns its result. Never completes if the host drops it.
    pub async fn blocking<T: Send + 'static>(&self, work: impl FnOnce() -> T + Send + 'static) -> T {
        let (sender, result) = tokio::sync::oneshot::channel();
        self.spawn_blocking(Box::new(move || drop(sender.send(work()))));
        match result.await {
            Ok(value) => value,
            Err(_) => std::future::pending().await,
        }
    }
}
