//! Stop requests: signals and, if configured, the end of standard input. The handlers are installed before the broker
//! reports that it is ready, so that no signal kills it without a shutdown.

use std::io::{self, Read as _};
use tokio::{
    signal::unix::{Signal, SignalKind, signal},
    sync::oneshot,
};

/// Receives SIGTERM, SIGINT and optionally the end of standard input, from the moment it is created.
pub(super) struct Signals {
    terminate: Signal,
    interrupt: Signal,
    /// `None` if standard input is not watched, or its end was already reported.
    input_ended: Option<oneshot::Receiver<()>>,
}

impl Signals {
    /// Installs the handlers.
    pub(super) fn install(with_stdin: bool) -> Result<Self, String> {
        let listen = |kind| signal(kind).map_err(|error| format!("cannot install signal handlers: {error}"));
        let terminate = listen(SignalKind::terminate())?;
        let interrupt = listen(SignalKind::interrupt())?;
        let input_ended = with_stdin.then(watch_input).transpose()?;
        Ok(Self { terminate, interrupt, input_ended })
    }

    /// Waits for the next stop request and returns its name.
    pub(super) async fn next(&mut self) -> &'static str {
        let input_ended = async {
            match &mut self.input_ended {
                Some(ended) => drop(ended.await),
                None => std::future::pending().await,
            }
        };
        tokio::select! {
            _ = self.terminate.recv() => "SIGTERM",
            _ = self.interrupt.recv() => "SIGINT",
            () = input_ended => {
                self.input_ended = None;
                "end of standard input"
            }
        }
    }
}

/// Resolves at the end of standard input. Reads on a dedicated thread, so that a read that never returns does not block
/// a runtime's shutdown.
fn watch_input() -> Result<oneshot::Receiver<()>, String> {
    let (sender, receiver) = oneshot::channel();
    let watch = move || {
        let mut ignored = [0; 512];
        while matches!(io::stdin().read(&mut ignored), Ok(1..)) {}
        // The receiver is gone if the broker is already stopping.
        let _ = sender.send(());
    };
    let thread = std::thread::Builder::new().name("cairn-stdin".into()).spawn(watch);
    thread
        .map(|_| receiver)
        .map_err(|error| format!("cannot start the thread that watches standard input: {error}"))
}
