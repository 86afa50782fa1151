//! Restricts new logins on a broker that has lost the quorum for long, because it may have missed a revocation.
//!
//! A connection that logged in earlier keeps its access, and may authenticate again. A new gRPC or HTTP connection of a principal
//! that may describe the cluster gets a session for diagnosis only. The restriction ends when the contact returns.
//!
//! Open connections stay because a broker cannot tell its own isolation from a lost quorum, and a leader that reaches its
//! ISR must keep serving.

use super::{Access, ListenerKind, LoginError, Principal, Security, Session};
use cairn_access::Operation;
use cairn_quorum::Handle;
use std::{
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

const CHECK_INTERVAL: Duration = Duration::from_millis(500);

/// Whether a gRPC method serves diagnosis. None of these methods reads or writes records or commits offsets.
fn is_diagnostic(path: &str) -> bool {
    let name = path.rsplit('/').next().unwrap_or_default();
    ["Describe", "Get", "List"].iter().any(|verb| name.starts_with(verb))
        || ["FindCoordinator", "ReadClock", "Report", "SetLogLevel", "Status", "Watch"].contains(&name)
}

impl Security {
    /// Tracks how long this broker has had no contact with the quorum. A single broker runs no timer.
    pub(super) async fn watch_quorum(&self, metadata: &Handle) {
        let has_logins = self.listeners().iter().any(|listener| !listener.auth.is_none());
        let Some(timeout) = self.0.options.login_quorum_timeout.filter(|_| has_logins) else { return };
        if metadata.watch().wait_for(|image| image.brokers.len() > 1).await.is_err() {
            return;
        }
        let mut last_contact = self.0.clock.now();
        loop {
            let now = self.0.clock.now();
            if metadata.has_quorum_contact() {
                last_contact = now;
            }
            let is_stale = now.since(last_contact) >= timeout;
            match (self.0.is_stale.swap(is_stale, Ordering::Relaxed), is_stale) {
                (false, true) => tracing::warn!(event = "logins_restricted", "{}", LoginError::NoQuorum),
                (true, false) => tracing::info!(
                    event = "logins_resumed",
                    "this broker reaches the quorum again, and accepts new logins"
                ),
                _ => {}
            }
            tokio::time::sleep(CHECK_INTERVAL).await;
        }
    }

    fn is_stale(&self) -> bool {
        self.0.is_stale.load(Ordering::Relaxed)
    }

    /// Returns the session that valid credentials get. `earlier` is the connection's previous one.
    pub(super) fn restrict_login(
        &self,
        session: Session,
        earlier: Option<&Session>,
    ) -> Result<Arc<Session>, LoginError> {
        let is_established =
            |earlier: &Session| earlier.principal == session.principal && !earlier.is_for_diagnosis;
        let kind = match &session.origin {
            Some((listener, _))
                if self.is_stale() && !listener.auth.is_none() && !earlier.is_some_and(is_established) =>
            {
                listener.kind
            }
            _ => return Ok(Arc::new(session)),
        };
        let session = Arc::new(Session { is_for_diagnosis: true, ..session });
        let principal = Principal::Session(Arc::clone(&session));
        let is_operator = self.permissions(&principal).allows(Access::cluster(Operation::Describe));
        if is_operator && kind != ListenerKind::Kafka { Ok(session) } else { Err(LoginError::NoQuorum) }
    }

    /// Checks that the caller's session may call the gRPC method at `path`.
    pub fn check_method(&self, principal: &Principal, path: &str) -> Result<(), LoginError> {
        let is_restricted =
            principal.session().is_some_and(|session| session.is_for_diagnosis) && self.is_stale();
        if is_restricted && !is_diagnostic(path) { Err(LoginError::NoQuorum) } else { Ok(()) }
    }
}
