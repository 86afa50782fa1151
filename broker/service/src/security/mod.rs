//! Authentication, authorization, quotas and the audit log, shared by all listeners. Decisions read the newest metadata image.
//! `docs/security.md` describes the behaviour.

mod audit_log;
mod authorizer;
mod certificates;
mod login;
mod passwords;
mod quotas;
mod sasl;
mod session;
mod tickets;
mod tokens;
mod view;

pub(crate) use audit_log::{AuditEntry, AuditLog};
pub(crate) use authorizer::Permissions;
pub use authorizer::{Access, Denial};
pub use certificates::Certificates;
pub(crate) use certificates::{InternalTls, TlsFiles};
pub(crate) use login::LoginError;
pub(crate) use sasl::{SaslExchange, SaslStep};
pub(crate) use session::{ANONYMOUS, Client, SessionEnd};
pub use session::{AuthMethods, ListenerPolicy, Session};
pub(crate) use tokens::Tokens;
pub(crate) use view::{ClusterView, TopicAccessError};

use crate::telemetry::metrics::Metrics;
use cairn_base::clock::SharedClock;
use cairn_metadata::{ClusterState, SecurityState};
use parking_lot::Mutex;
use std::{collections::BTreeSet, fmt, sync::Arc, time::Duration};
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

/// The broker's own security settings.
#[derive(Debug, Default)]
pub(crate) struct SecurityOptions {
    pub(crate) listeners: Vec<Arc<ListenerPolicy>>,
    /// The listeners beyond loopback that lack TLS or authentication.
    pub(crate) open_listeners: Vec<String>,
    pub(crate) certificates: Certificates,
    pub(crate) tokens: Option<Tokens>,
    pub(crate) audit: AuditLog,
    pub(crate) super_users: BTreeSet<String>,
    /// A client must authenticate again after this long.
    pub(crate) session_max: Option<Duration>,
}

/// The security state of one broker. Cheap to clone.
#[derive(Clone)]
pub struct Security(Arc<Inner>);

struct Inner {
    options: SecurityOptions,
    images: watch::Receiver<Arc<ClusterState>>,
    clock: SharedClock,
    metrics: Metrics,
    passwords: passwords::Passwords,
    failures: Mutex<login::Failures>,
    pending_logins: session::PendingLogins,
    buckets: Mutex<quotas::Buckets>,
    connections: quotas::ConnectionCounts,
    /// Wakes the sessions of users, which need not wake for other metadata changes.
    changes: watch::Sender<()>,
}

impl fmt::Debug for Security {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Security").finish_non_exhaustive()
    }
}

impl Security {
    pub(crate) fn new(
        options: SecurityOptions,
        images: watch::Receiver<Arc<ClusterState>>,
        clock: SharedClock,
        metrics: Metrics,
    ) -> Self {
        Self(Arc::new(Inner {
            options,
            images,
            clock,
            metrics,
            passwords: passwords::Passwords::new(),
            failures: Mutex::default(),
            pending_logins: session::PendingLogins::default(),
            buckets: Mutex::default(),
            connections: quotas::ConnectionCounts::default(),
            changes: watch::Sender::new(()),
        }))
    }

    /// Writes the audit log, refreshes the token keys and wakes sessions, until `stop` is cancelled.
    pub(crate) async fn run(self, stop: CancellationToken) {
        let keys = async {
            if let Some(tokens) = &self.0.options.tokens {
                tokens.refresh_periodically().await;
            }
        };
        let background = stop.run_until_cancelled(async { tokio::join!(keys, self.announce_changes()) });
        tokio::join!(background, self.audit_log().run(&stop));
    }

    async fn announce_changes(&self) {
        let (mut images, mut known) = (self.0.images.clone(), self.state());
        while images.wait_for(|image| !Arc::ptr_eq(&image.security, &known)).await.is_ok() {
            known = self.state();
            self.0.changes.send_replace(());
        }
    }

    pub(crate) fn state(&self) -> Arc<SecurityState> {
        Arc::clone(&self.0.images.borrow().security)
    }

    pub(crate) fn listeners(&self) -> &[Arc<ListenerPolicy>] {
        &self.0.options.listeners
    }

    pub(crate) fn open_listeners(&self) -> &[String] {
        &self.0.options.open_listeners
    }

    pub(crate) fn certificates(&self) -> &Certificates {
        &self.0.options.certificates
    }

    pub(crate) fn audit_log(&self) -> &AuditLog {
        &self.0.options.audit
    }
}
