//! Handles Ctrl-C, and SIGTERM for the commands that select it. The first signal notifies the command, which shuts down cleanly.
//! The process exits on a further Ctrl-C, or if the command does not finish within the grace period.

use crate::support::{exit::Exit, failure::Failure};
use signal_hook::{consts::SIGTERM, low_level::emulate_default_handler};
use std::{future::pending, time::Duration};
use tokio::{
    signal::unix::{Signal, SignalKind, signal},
    sync::watch,
    task::JoinSet,
};

/// How long a command may take to finish after the first signal.
const GRACE: Duration = Duration::from_secs(10);

/// Notifies a command of a request to stop. It holds the exit code that belongs to the first signal.
#[derive(Clone, Debug)]
pub(crate) struct Interrupt(watch::Receiver<Option<Exit>>);

impl Interrupt {
    /// Spawns a listener for Ctrl-C on `tasks`.
    pub(crate) fn listen(tasks: &mut JoinSet<()>) -> Self {
        Self::spawn(tasks, None)
    }

    /// Like [`Self::listen`], and treats SIGTERM as Ctrl-C. Pass the command's failure through [`Self::name_signal`].
    pub(crate) fn listen_with_sigterm(tasks: &mut JoinSet<()>) -> Self {
        Self::spawn(tasks, signal(SignalKind::terminate()).ok())
    }

    fn spawn(tasks: &mut JoinSet<()>, mut terminate: Option<Signal>) -> Self {
        let (sender, receiver) = watch::channel(None);
        // A signal whose handler cannot be installed keeps its default action, which ends the process.
        let mut interrupt = signal(SignalKind::interrupt()).ok();
        tasks.spawn(async move {
            let exit = tokio::select! {
                () = next(&mut interrupt) => Exit::Interrupted,
                () = next(&mut terminate) => Exit::Terminated,
            };
            sender.send_replace(Some(exit));
            // The command may never see the notification, for example if it is blocked writing to a full pipe. A second
            // SIGTERM does not end the wait, because `timeout` and some supervisors signal both the process and its group.
            let _ = tokio::time::timeout(GRACE, next(&mut interrupt)).await;
            raise_if_terminated(exit);
            std::process::exit(i32::from(exit.number()));
        });
        Self(receiver)
    }

    /// Resolves once a signal has arrived, including before this call.
    pub(crate) async fn pressed(&self) {
        let mut receiver = self.0.clone();
        if receiver.wait_for(Option::is_some).await.is_err() {
            pending().await
        }
    }

    /// Gives an interruption the exit code of the signal that caused it.
    pub(crate) fn name_signal(&self, failure: Failure) -> Failure {
        let first_signal = *self.0.borrow();
        match (failure.exit, first_signal) {
            (Exit::Interrupted, Some(exit)) => Failure { exit, ..failure },
            _ => failure,
        }
    }
}

async fn next(handler: &mut Option<Signal>) {
    match handler {
        Some(handler) => _ = handler.recv().await,
        None => pending().await,
    }
}

/// Ends the process by SIGTERM if `exit` is [`Exit::Terminated`]. A supervisor such as systemd counts that as a clean stop, but
/// the exit code 143 as a failure.
pub(crate) fn raise_if_terminated(exit: Exit) {
    // The kernel does not apply the default action to the first process of a container.
    if exit == Exit::Terminated && std::process::id() != 1 {
        // After an error the caller exits with the code instead.
        let _ = emulate_default_handler(SIGTERM);
    }
}
