//! Gives the tier a broker's metadata, timers and threads.

use cairn_metadata::{ClusterState, Command, Committed, ProposeError};
use cairn_tier::Host;
use futures_util::{FutureExt, future::BoxFuture};
use std::{sync::Arc, time::Duration};
use tokio::runtime;
use uuid::Uuid;

pub(super) struct BrokerHost {
    pub(super) metadata: cairn_quorum::Handle,
    /// The tier's own runtime, so that its blocking work takes no thread from requests.
    pub(super) runtime: runtime::Handle,
}

impl Host for BrokerHost {
    fn sleep(&self, duration: Duration) -> BoxFuture<'static, ()> {
        async move { tokio::time::sleep(duration).await }.boxed()
    }

    fn image(&self) -> Arc<ClusterState> {
        self.metadata.image()
    }

    fn propose(&self, command: Command) -> BoxFuture<'static, Result<Committed, ProposeError>> {
        let metadata = self.metadata.clone();
        async move { metadata.propose(command).await }.boxed()
    }

    fn is_controller(&self) -> bool {
        self.metadata.quorum().borrow().is_leader
    }

    fn random_id(&self) -> Uuid {
        Uuid::new_v4()
    }

    fn spawn_blocking(&self, work: Box<dyn FnOnce() + Send>) {
        self.runtime.spawn_blocking(work);
    }
}
