//! Authentication, authorization, quotas and the audit log, shared by all listeners. Decisions read the newest metadata image.
//! `docs/operate/security.md` describes the behaviour.

mod administrators;
mod audit_log;
mod authorizer;
mod certificates;
mod client_problems;
pub(crate) mod clients;
mod connections;
mod context;
mod issuer;
mod login;
mod passwords;
mod pending_logins;
mod quorum_loss;
mod quotas;
mod sasl;
mod session;
mod single_sign_on;
mod tickets;
mod tokens;
mod writers;

pub(crate) use audit_log::AuditEntry;
pub use audit_log::AuditLog;
pub use authorizer::Permissions;
pub use authorizer::{Access, Denial};
pub use certificates::Certificates;
pub use certificates::{InternalTls, TlsFiles};
pub use client_problems::{ClientProblem, Occurrences};
pub use clients::ClientTracker;
pub use context::{Context, Principal};
pub use login::LoginError;
pub use sasl::{SaslExchange, SaslStep};
pub(crate) use session::ANONYMOUS;
pub use session::{AuthMethods, ListenerKind, ListenerPolicy, Session};
pub use session::{Client, SessionEnd};
pub use single_sign_on::SingleSignOn;
pub use tokens::Tokens;

use cairn_base::clock::SharedClock;
use cairn_metadata::{ClusterState, SecurityState};
use cairn_telemetry::metrics::Metrics;
use parking_lot::Mutex;
use std::{
    collections::BTreeSet,
    fmt,
    sync::{Arc, atomic::AtomicBool},
    time::Duration,
};
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

/// The broker's own security settings.
#[derive(Debug, Default)]
pub struct SecurityOptions {
    /// The policy of each listener.
    pub listeners: Vec<Arc<ListenerPolicy>>,
    /// The listeners beyond loopback that lack TLS or authentication.
    pub open_listeners: Vec<String>,
    /// The TLS certificates.
    pub certificates: Certificates,
    /// The verifier of tokens, if they are configured.
    pub tokens: Option<Tokens>,
    /// The single sign-on, if it is configured.
    pub single_sign_on: Option<SingleSignOn>,
    /// The audit log.
    pub audit: AuditLog,
    /// The super users in the broker's configuration.
    pub super_users: BTreeSet<String>,
    /// A client must authenticate again after this long.
    pub session_max: Option<Duration>,
    /// The memory of all connections that have not logged in yet.
    pub login_memory_bytes_max: Option<usize>,
    /// Whether every client may use a resource that no ACL covers.
    pub allow_if_no_acl: bool,
    /// After this long without the quorum, the broker restricts new logins.
    pub login_quorum_timeout: Option<Duration>,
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
    client_problems: Mutex<client_problems::ClientProblems>,
    clients: clients::ClientRegistry,
    pending_logins: pending_logins::PendingLogins,
    buckets: Mutex<quotas::Buckets>,
    connections: connections::ConnectionCounts,
    /// Wakes the sessions of users, which need not wake for other metadata changes.
    changes: watch::Sender<()>,
    /// Whether `login_quorum_timeout` has passed, so that the users and ACLs may be outdated.
    is_stale: AtomicBool,
}

impl fmt::Debug for Security {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Security").finish_non_exhaustive()
    }
}

impl Security {
    /// Creates the security of a broker from its settings and its metadata images.
    pub fn new(
        options: SecurityOptions,
        images: watch::Receiver<Arc<ClusterState>>,
        clock: SharedClock,
        metrics: Metrics,
    ) -> Self {
        let pending_logins =
            pending_logins::PendingLogins::new(options.login_memory_bytes_max.unwrap_or(usize::MAX));
        let clients = clients::ClientRegistry::new(Arc::clone(&clock));
        Self(Arc::new(Inner {
            options,
            images,
            clock,
            metrics,
            passwords: passwords::Passwords::new(),
            failures: Mutex::default(),
            client_problems: Mutex::default(),
            clients,
            pending_logins,
            buckets: Mutex::default(),
            connections: connections::ConnectionCounts::default(),
            changes: watch::Sender::new(()),
            is_stale: AtomicBool::new(false),
        }))
    }

    /// Writes the audit log, refreshes the token keys, creates the login secret, watches the quorum and wakes sessions, until `stop` is cancelled.
    pub async fn run(self, metadata: cairn_quorum::Handle, stop: CancellationToken) {
        let keys = async {
            if let Some(tokens) = &self.0.options.tokens {
                tokens.refresh_periodically().await;
            }
        };
        let background = stop.run_until_cancelled(async {
            tokio::join!(
                keys,
                self.announce_changes(),
                self.watch_quorum(&metadata),
                self.create_login_secret(&metadata)
            )
        });
        tokio::join!(background, self.audit_log().run(&stop));
    }

    /// Signals each later change of users or ACLs.
    pub(crate) fn changes(&self) -> watch::Receiver<()> {
        self.0.changes.subscribe()
    }

    async fn announce_changes(&self) {
        let mut images = self.0.images.clone();
        let mut known = self.state();
        while images.wait_for(|image| !Arc::ptr_eq(&image.security, &known)).await.is_ok() {
            known = self.state();
            self.0.changes.send_replace(());
        }
    }

    /// Returns the users, ACLs and quotas of the newest metadata image.
    pub fn state(&self) -> Arc<SecurityState> {
        Arc::clone(&self.0.images.borrow().security)
    }

    /// The policy of each listener.
    pub fn listeners(&self) -> &[Arc<ListenerPolicy>] {
        &self.0.options.listeners
    }

    /// The listeners beyond loopback that lack TLS or authentication.
    pub fn open_listeners(&self) -> &[String] {
        &self.0.options.open_listeners
    }

    /// The TLS certificates.
    pub fn certificates(&self) -> &Certificates {
        &self.0.options.certificates
    }

    pub(crate) fn clients(&self) -> &clients::ClientRegistry {
        &self.0.clients
    }

    /// The audit log.
    pub fn audit_log(&self) -> &AuditLog {
        &self.0.options.audit
    }
}
