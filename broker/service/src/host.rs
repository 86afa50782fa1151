//! What the parts need from the process that runs them: a broker, or the simulator.

use cairn_metadata::{ClusterState, Command, Committed, ProposeError};
use futures_util::{FutureExt as _, future::BoxFuture};
use std::{sync::Arc, time::Duration};
use tokio::{runtime, sync::oneshot};
use uuid::Uuid;

/// How long a request waits on a broker that has lost the quorum. A broker that was only paused regains contact in this time.
pub(crate) const QUORUM_WAIT: Duration = Duration::from_secs(3);
const QUORUM_CHECK_INTERVAL: Duration = Duration::from_millis(50);

/// Timers, metadata, threads and tasks.
pub trait Host: cairn_tier::Host {
    /// Whether this broker has recently heard from the quorum's leader.
    fn has_quorum_contact(&self) -> bool;

    /// Whether this broker has had no contact with the quorum for longer than a failover takes.
    fn has_lost_quorum(&self) -> bool;

    /// Starts a task. The host may drop it during shutdown.
    fn spawn(&self, task: BoxFuture<'static, ()>);
}

impl dyn Host {
    /// Returns the future's output, or `None` on timeout. Creates a timer only if the future has to wait.
    pub(crate) async fn with_timeout<T>(
        &self,
        timeout: Duration,
        future: impl Future<Output = T>,
    ) -> Option<T> {
        tokio::select! {
            biased;
            output = future => Some(output),
            () = async { self.sleep(timeout).await } => None,
        }
    }

    /// Starts work that may wait for a disk. The receiver fails if the host drops the work during shutdown.
    pub(crate) fn run_blocking<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> oneshot::Receiver<T> {
        let (sender, result) = oneshot::channel();
        self.spawn_blocking(Box::new(move || drop(sender.send(work()))));
        result
    }

    /// Starts a task that runs even while the caller does not poll the receiver. Dropping the receiver cancels it.
    pub(crate) fn run_task<T: Send + 'static>(
        &self,
        task: impl Future<Output = T> + Send + 'static,
    ) -> oneshot::Receiver<T> {
        let (mut sender, result) = oneshot::channel();
        self.spawn(Box::pin(async move {
            tokio::select! {
                biased;
                () = sender.closed() => {}
                output = task => drop(sender.send(output)),
            }
        }));
        result
    }
}

/// Proposes a command. A broker that has lost the quorum fails it after [`QUORUM_WAIT`], without sending it.
pub(crate) async fn propose(
    metadata: &cairn_quorum::Handle,
    command: Command,
) -> Result<Committed, ProposeError> {
    let mut waited = Duration::ZERO;
    while metadata.has_lost_quorum() {
        if waited >= QUORUM_WAIT {
            return Err(ProposeError::NoLeader);
        }
        tokio::time::sleep(QUORUM_CHECK_INTERVAL).await;
        waited += QUORUM_CHECK_INTERVAL;
    }
    metadata.propose(command).await
}

/// The host of a real broker.
pub(crate) struct BrokerHost {
    pub(crate) metadata: cairn_quorum::Handle,
    /// `None` selects the caller's runtime. The tier has its own, so that its blocking work takes no thread from requests.
    pub(crate) runtime: Option<runtime::Handle>,
}

impl BrokerHost {
    fn runtime(&self) -> runtime::Handle {
        self.runtime.clone().unwrap_or_else(runtime::Handle::current)
    }
}

impl cairn_tier::Host for BrokerHost {
    fn sleep(&self, duration: Duration) -> BoxFuture<'static, ()> {
        async move { tokio::time::sleep(duration).await }.boxed()
    }

    fn image(&self) -> Arc<ClusterState> {
        self.metadata.image()
    }

    fn propose(&self, command: Command) -> BoxFuture<'static, Result<Committed, ProposeError>> {
        let metadata = self.metadata.clone();
        async move { propose(&metadata, command).await }.boxed()
    }

    fn is_controller(&self) -> bool {
        self.metadata.quorum().borrow().is_leader
    }

    fn random_id(&self) -> Uuid {
        Uuid::new_v4()
    }

    fn spawn_blocking(&self, work: Box<dyn FnOnce() + Send>) {
        self.runtime().spawn_blocking(work);
    }
}

impl Host for BrokerHost {
    fn has_quorum_contact(&self) -> bool {
        self.metadata.has_quorum_contact()
    }

    fn has_lost_quorum(&self) -> bool {
        self.metadata.has_lost_quorum()
    }

    fn spawn(&self, task: BoxFuture<'static, ()>) {
        self.runtime().spawn(task);
    }
}
