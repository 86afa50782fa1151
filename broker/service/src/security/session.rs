//! Listeners, the connections that arrive on them, and the sessions that a login creates.

use super::{
    Security, clients::ConnectionRecord, connections::ConnectionPermit, pending_logins::PendingLogin,
};
use cairn_access::Credential;
use cairn_base::{clock::Monotonic, ids::MetadataIndex};
use cairn_metadata::{DEFAULT_LISTENER, SecurityState};
use parking_lot::Mutex;
use std::{
    fmt,
    future::pending,
    net::SocketAddr,
    sync::{Arc, OnceLock},
    time::Duration,
};
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

/// The principal of a client on a listener without authentication.
pub(crate) const ANONYMOUS: &str = "User:ANONYMOUS";

/// The ways in which a client may authenticate. With none, every client is anonymous.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct AuthMethods {
    /// SASL SCRAM.
    pub scram: bool,
    /// A plain password: SASL PLAIN, or `authorization: Basic`.
    pub plain: bool,
    /// A signed token: SASL OAUTHBEARER, or `authorization: Bearer`.
    pub oauth: bool,
    /// A client certificate.
    pub mtls: bool,
}

impl AuthMethods {
    /// Whether the listener has no authentication.
    pub fn is_none(self) -> bool {
        self == Self::default()
    }

    /// Whether a client can log in after the TLS handshake.
    pub fn has_login(self) -> bool {
        self.scram || self.plain || self.oauth
    }
}

impl fmt::Display for AuthMethods {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let all = [
            (self.scram, "scram"),
            (self.plain, "plain"),
            (self.oauth, "oauth"),
            (self.mtls, "mtls"),
            (self.is_none(), "none"),
        ];
        let names: Vec<&str> = all.into_iter().filter_map(|(is_on, name)| is_on.then_some(name)).collect();
        f.write_str(&names.join(","))
    }
}

/// The listener that received a call.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum ListenerKind {
    /// The gRPC listener for clients.
    Grpc,
    /// The listener for clients of the Kafka protocol.
    Kafka,
    /// The listener for probes, metrics, the HTTP API and the console.
    Http,
}

impl ListenerKind {
    /// The configuration key that sets the addresses of such listeners.
    pub fn listen_key(self) -> &'static str {
        match self {
            Self::Grpc => "listen-grpc",
            Self::Kafka => "listen-kafka",
            Self::Http => "listen-http",
        }
    }

    /// The kind's name.
    pub fn name(self) -> &'static str {
        match self {
            Self::Grpc => "grpc",
            Self::Kafka => "kafka",
            Self::Http => "http",
        }
    }
}

/// One client listener and what it demands of its clients.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ListenerPolicy {
    /// Its protocol.
    pub kind: ListenerKind,
    /// Its name. Every address in a response belongs to the listener of the same name on each broker.
    pub name: String,
    /// The address that it listens on, as configured.
    pub address: String,
    /// Whether it uses TLS.
    pub tls: bool,
    /// How clients authenticate.
    pub auth: AuthMethods,
}

impl ListenerPolicy {
    /// Creates the policy of one listener.
    pub fn new(kind: ListenerKind, name: String, address: String, tls: bool, auth: AuthMethods) -> Self {
        Self { kind, name, address, tls, auth }
    }

    /// Whether this is the default listener of its kind.
    pub fn is_default(&self) -> bool {
        self.name == DEFAULT_LISTENER
    }

    /// The size limit of what carries credentials: a Kafka request before the login, or a request's headers. The larger one
    /// fits a token of 64 KiB. HTTP always has it, because browsers also send the cookies of other services on the same host.
    pub fn login_bytes_max(&self) -> usize {
        if self.auth.oauth || self.kind == ListenerKind::Http { 80 << 10 } else { 16 << 10 }
    }

    /// Whether the listener has both TLS and authentication.
    pub fn is_secure(&self) -> bool {
        self.tls && !self.auth.is_none()
    }
}

impl fmt::Display for ListenerPolicy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.kind.name(), self.name)
    }
}

/// What a login with a password has proved.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct PasswordLogin {
    /// The command that created the user.
    pub(super) user_created: MetadataIndex,
    /// The verifier that accepted the password. The session ends when the user no longer has it.
    pub(super) credential: Credential,
}

/// An established identity.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Session {
    /// The name of the authenticated principal.
    pub principal: Arc<str>,
    /// The other principals whose ACLs apply, in ascending order: those of the client's token, as `Subject::groups` describes
    /// them, or the other form of its certificate's subject.
    pub(super) groups: Vec<String>,
    /// `None` for another broker.
    pub origin: Option<(Arc<ListenerPolicy>, SocketAddr)>,
    /// When the session expires, if it does.
    pub ends_at: Option<Monotonic>,
    /// `None` unless the client logged in with a password.
    pub(super) password: Option<Arc<PasswordLogin>>,
    /// Whether the client sent credentials after the TLS handshake.
    pub(crate) is_explicit: bool,
    /// Whether the client logged in while the broker restricted logins for lack of the quorum.
    pub(super) is_for_diagnosis: bool,
}

impl Session {
    /// The session of another broker, which has already authorized and metered the call that it forwards.
    pub fn of_broker() -> Self {
        Self {
            principal: "Broker".into(),
            groups: Vec::new(),
            origin: None,
            ends_at: None,
            password: None,
            is_explicit: false,
            is_for_diagnosis: false,
        }
    }

    /// The session of one call that another broker makes for a client of its HTTP listener.
    pub fn delegated(principal: &str, mut groups: Vec<String>, listener: String, client: SocketAddr) -> Self {
        groups.sort_unstable();
        let kind = ListenerKind::Http;
        let address = String::new();
        let auth = AuthMethods::default();
        let policy = ListenerPolicy { kind, name: listener, address, tls: false, auth };
        let origin = Some((Arc::new(policy), client));
        Self { principal: principal.into(), groups, origin, ..Self::of_broker() }
    }

    /// Returns why the session's password is no longer valid in `state`.
    pub(super) fn revocation(&self, state: &SecurityState) -> Option<SessionEnd> {
        let login = self.password.as_deref()?;
        let name = self.principal.strip_prefix("User:").unwrap_or_default();
        match state.users.get(name).filter(|user| user.created == login.user_created) {
            None => Some(SessionEnd::UserDeleted),
            Some(user) if user.credentials.contains(&login.credential) => None,
            Some(_) => Some(SessionEnd::PasswordChanged),
        }
    }

    pub(super) fn is_broker(&self) -> bool {
        self.origin.is_none()
    }
}

/// One connection of a client.
#[derive(Debug)]
pub struct Client {
    /// The listener that accepted the connection.
    pub listener: Arc<ListenerPolicy>,
    /// The client's address.
    pub address: SocketAddr,
    /// The principal of a verified client certificate.
    pub certificate: OnceLock<Arc<str>>,
    /// The certificate's subject in the hexadecimal form of version 0.1.0, if that differs.
    pub(crate) legacy_subject: OnceLock<String>,
    pub(super) state: Mutex<ClientState>,
    pub(super) evicted: CancellationToken,
}

#[derive(Debug, Default)]
pub(super) struct ClientState {
    /// The latest session, which counts as one of its user's connections.
    pub(super) login: Option<(Arc<Session>, Option<ConnectionPermit>)>,
    pub(super) address_permit: Option<ConnectionPermit>,
    pub(super) pending: Option<PendingLogin>,
    pub(super) record: ConnectionRecord,
}

impl Client {
    /// Creates the state of a connection that has not authenticated yet.
    pub fn new(listener: Arc<ListenerPolicy>, mut address: SocketAddr) -> Arc<Self> {
        // A dual-stack socket reports an IPv4 client as `::ffff:a.b.c.d`.
        address.set_ip(address.ip().to_canonical());
        let certificate = OnceLock::new();
        let state = Mutex::default();
        let evicted = CancellationToken::new();
        Arc::new(Self { listener, address, certificate, legacy_subject: OnceLock::new(), state, evicted })
    }

    /// The latest session, if the client has logged in.
    pub fn session(&self) -> Option<Arc<Session>> {
        self.state.lock().login.as_ref().map(|(session, _)| Arc::clone(session))
    }

    /// Records the memory that the client's requests use before its login. This may close the oldest such connections.
    pub fn set_login_request_bytes(&self, bytes: usize) {
        if let Some(pending) = &self.state.lock().pending {
            pending.set_request_bytes(bytes);
        }
    }

    /// Completes if the client has not logged in after `timeout`, or when newer connections need its place.
    pub async fn login_overdue(&self, timeout: Duration) {
        self.evicted.run_until_cancelled(sleep(timeout)).await;
        if self.session().is_some() {
            pending::<()>().await;
        }
    }
}

/// Why a session has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SessionEnd {
    /// The session reached its end time.
    #[error("the session has expired: authenticate again")]
    Expired,
    /// The session's user was deleted.
    #[error("the user was deleted")]
    UserDeleted,
    /// The password of the session's user was changed.
    #[error("the user's password was changed: authenticate again")]
    PasswordChanged,
}

impl Security {
    /// Checks that a session has not ended.
    pub fn check_session(&self, session: &Session) -> Result<(), SessionEnd> {
        if let Some(end) = self.revocation(session) {
            return Err(end);
        }
        if session.ends_at.is_some_and(|end| self.0.clock.now() >= end) {
            Err(SessionEnd::Expired)
        } else {
            Ok(())
        }
    }

    fn revocation(&self, session: &Session) -> Option<SessionEnd> {
        // Other sessions need not lock the image.
        session.password.as_ref()?;
        session.revocation(&self.0.images.borrow().security)
    }

    /// Completes when the session's user is deleted, or its password changes.
    pub async fn login_revoked(&self, session: &Session) -> SessionEnd {
        if session.password.is_none() {
            return pending().await;
        }
        let mut changes = self.0.changes.subscribe();
        loop {
            if let Some(end) = self.revocation(session) {
                return end;
            }
            // This cannot fail, because `self` owns the sender.
            let _ = changes.changed().await;
        }
    }

    /// Completes when the session ends.
    pub async fn session_ended(&self, session: &Session) -> SessionEnd {
        let Some(end) = session.ends_at else { return self.login_revoked(session).await };
        let revoked = tokio::time::timeout(end.since(self.0.clock.now()), self.login_revoked(session)).await;
        revoked.unwrap_or(SessionEnd::Expired)
    }
}
