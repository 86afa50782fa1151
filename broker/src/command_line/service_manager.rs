//! Reports the broker's state to systemd, or to another service manager that sets `NOTIFY_SOCKET` (see `sd_notify(3)`).

use crate::service::Broker;
use std::{
    ffi::{OsStr, OsString},
    io,
    os::{
        linux::net::SocketAddrExt as _,
        unix::{
            ffi::OsStrExt as _,
            net::{SocketAddr, UnixDatagram},
        },
    },
    time::Duration,
};

const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// The service manager that started this process. Without one, the methods send nothing.
pub(super) struct ServiceManager {
    socket: Option<OsString>,
}

impl ServiceManager {
    pub(super) fn from_environment() -> Self {
        Self { socket: std::env::var_os("NOTIFY_SOCKET").filter(|socket| !socket.is_empty()) }
    }

    pub(super) fn report_starting(&self) {
        self.notify("STATUS=starting: recovering the data directory and joining the cluster");
    }

    /// Reports the progress of catching up, and `READY=1` once `/readyz` would succeed. Never returns.
    pub(super) async fn report_readiness(&self, broker: Broker) -> ! {
        while self.socket.is_some() {
            match broker.reports().not_ready_reason().await {
                Some(reason) => drop(self.try_notify(&format!("STATUS={}", reason.replace('\n', " ")))),
                // The manager waits for this message, so it is sent again if the manager's queue is full.
                None => match self.try_notify("READY=1\nSTATUS=ready") {
                    Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
                    result => {
                        log_failure(result);
                        break;
                    }
                },
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        std::future::pending().await
    }

    pub(super) fn report_stopping(&self) {
        self.notify("STOPPING=1\nSTATUS=shutting down");
    }

    fn notify(&self, message: &str) {
        log_failure(self.try_notify(message));
    }

    fn try_notify(&self, message: &str) -> io::Result<()> {
        let Some(name) = &self.socket else { return Ok(()) };
        let socket = UnixDatagram::unbound()?;
        socket.set_nonblocking(true)?;
        socket.send_to_addr(message.as_bytes(), &address(name)?).map(drop)
    }
}

fn address(name: &OsStr) -> io::Result<SocketAddr> {
    match name.as_bytes().strip_prefix(b"@") {
        Some(name) => SocketAddr::from_abstract_name(name),
        None => SocketAddr::from_pathname(name),
    }
}

fn log_failure(result: io::Result<()>) {
    if let Err(error) = result {
        tracing::warn!("cannot notify the service manager through NOTIFY_SOCKET: {error}");
    }
}
