//! Handles Ctrl-C. The first one notifies the command, which shuts down cleanly. The process exits on a second one, or if
//! the command does not finish within the grace period.

use crate::support::exit::Exit;
use std::time::Duration;
use tokio::{sync::watch, task::JoinSet};

/// How long a command may take to finish after Ctrl-C.
const GRACE: Duration = Duration::from_secs(10);

/// Notifies a command of Ctrl-C.
#[derive(Clone, Debug)]
pub(crate) struct Interrupt(watch::Receiver<bool>);

impl Interrupt {
    /// Spawns the signal listener on `tasks`.
    pub(crate) fn listen(tasks: &mut JoinSet<()>) -> Self {
        let (sender, receiver) = watch::channel(false);
        tasks.spawn(async move {
            if tokio::signal::ctrl_c().await.is_err() {
                // Without a handler, Ctrl-C terminates the process by default.
                return std::future::pending().await;
            }
            sender.send_replace(true);
            // The command may never see the notification, for example if it is blocked writing to a full pipe.
            let _ = tokio::time::timeout(GRACE, tokio::signal::ctrl_c()).await;
            std::process::exit(i32::from(Exit::Interrupted.number()));
        });
        Self(receiver)
    }

    /// Resolves once Ctrl-C has been pressed, including before this call.
    pub(crate) async fn pressed(&self) {
        let mut receiver = self.0.clone();
        if receiver.wait_for(|pressed| *pressed).await.is_err() {
            std::future::pending().await
        }
    }
}
