//! Listeners, the connections that arrive on them, and the sessions that a login creates.

use super::{Security, connections::ConnectionPermit};
use cairn_base::{clock::Monotonic, ids::MetadataIndex};
use cairn_metadata::DEFAULT_LISTENER;
use parking_lot::Mutex;
use std::{
    collections::BTreeMap,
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
/// The most connections that have not logged in yet. Each may buffer a request of 16 KiB, which makes 64 MiB.
const PENDING_LOGINS_MAX: usize = 4096;

/// The ways in which a client may authenticate. With none, every client is anonymous.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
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
    #[doc(hidden)]
    pub fn is_none(self) -> bool {
        self == Self::default()
    }

    /// Whether a client can log in after the TLS handshake.
    #[doc(hidden)]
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
#[non_exhaustive]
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
    #[doc(hidden)]
    pub fn listen_key(self) -> &'static str {
        match self {
            Self::Grpc => "listen-grpc",
            Self::Kafka => "listen-kafka",
            Self::Http => "listen-http",
        }
    }

    #[doc(hidden)]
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
#[non_exhaustive]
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
    #[doc(hidden)]
    pub fn new(kind: ListenerKind, name: String, address: String, tls: bool, auth: AuthMethods) -> Self {
        Self { kind, name, address, tls, auth }
    }

    #[doc(hidden)]
    pub fn is_default(&self) -> bool {
        self.name == DEFAULT_LISTENER
    }

    #[doc(hidden)]
    pub fn is_secure(&self) -> bool {
        self.tls && !self.auth.is_none()
    }
}

impl fmt::Display for ListenerPolicy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.kind.name(), self.name)
    }
}

/// An established identity.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Session {
    #[doc(hidden)]
    pub principal: Arc<str>,
    /// `None` for another broker.
    #[doc(hidden)]
    pub origin: Option<(Arc<ListenerPolicy>, SocketAddr)>,
    #[doc(hidden)]
    pub ends_at: Option<Monotonic>,
    /// For a login with a password, the command that created the user.
    pub(super) user_created: Option<MetadataIndex>,
    /// Whether the client sent credentials after the TLS handshake.
    pub(crate) is_explicit: bool,
}

impl Session {
    /// The session of another broker, which has already authorized and metered the call that it forwards.
    #[doc(hidden)]
    pub fn of_broker() -> Self {
        Self {
            principal: "Broker".into(),
            origin: None,
            ends_at: None,
            user_created: None,
            is_explicit: false,
        }
    }

    /// The session of one call that another broker makes for a client of its HTTP listener.
    #[doc(hidden)]
    pub fn delegated(principal: &str, listener: String, client: SocketAddr) -> Self {
        let (kind, address, auth) = (ListenerKind::Http, String::new(), AuthMethods::default());
        let policy = ListenerPolicy { kind, name: listener, address, tls: false, auth };
        Self { principal: principal.into(), origin: Some((Arc::new(policy), client)), ..Self::of_broker() }
    }

    pub(super) fn is_broker(&self) -> bool {
        self.origin.is_none()
    }
}

/// One connection of a client.
#[derive(Debug)]
pub struct Client {
    pub listener: Arc<ListenerPolicy>,
    pub address: SocketAddr,
    /// The principal of a verified client certificate.
    pub certificate: OnceLock<Arc<str>>,
    pub(super) state: Mutex<ClientState>,
    evicted: CancellationToken,
}

#[derive(Debug, Default)]
pub(super) struct ClientState {
    /// The latest session, which counts as one of its user's connections.
    pub(super) login: Option<(Arc<Session>, Option<ConnectionPermit>)>,
    pub(super) address_permit: Option<ConnectionPermit>,
    pub(super) pending: Option<PendingLogin>,
}

impl Client {
    pub fn new(listener: Arc<ListenerPolicy>, address: SocketAddr) -> Arc<Self> {
        let (certificate, state, evicted) = (OnceLock::new(), Mutex::default(), CancellationToken::new());
        Arc::new(Self { listener, address, certificate, state, evicted })
    }

    /// The latest session, if the client has logged in.
    pub fn session(&self) -> Option<Arc<Session>> {
        self.state.lock().login.as_ref().map(|(session, _)| Arc::clone(session))
    }

    /// Completes if the client has not logged in after `timeout`, or when newer connections need its place.
    pub async fn login_overdue(&self, timeout: Duration) {
        self.evicted.run_until_cancelled(sleep(timeout)).await;
        if self.session().is_some() {
            pending::<()>().await;
        }
    }
}

/// The connections that have not logged in yet, oldest first.
#[derive(Debug, Default)]
pub(super) struct PendingLogins(Arc<Mutex<PendingQueue>>);

#[derive(Debug, Default)]
struct PendingQueue {
    next: u64,
    evictions: BTreeMap<u64, CancellationToken>,
}

/// An entry of [`PendingLogins`], removed on drop.
#[derive(Debug)]
pub(super) struct PendingLogin(Arc<Mutex<PendingQueue>>, u64);

impl PendingLogins {
    /// Adds a client, and evicts the oldest one if there are too many.
    pub(super) fn add(&self, client: &Client) -> PendingLogin {
        let mut queue = self.0.lock();
        if queue.evictions.len() >= PENDING_LOGINS_MAX
            && let Some((_, oldest)) = queue.evictions.pop_first()
        {
            oldest.cancel();
        }
        queue.next += 1;
        let number = queue.next;
        queue.evictions.insert(number, client.evicted.clone());
        PendingLogin(Arc::clone(&self.0), number)
    }
}

impl Drop for PendingLogin {
    fn drop(&mut self) {
        self.0.lock().evictions.remove(&self.1);
    }
}

/// Why a session has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SessionEnd {
    #[error("the session has expired: authenticate again")]
    Expired,
    #[error("the user was deleted")]
    UserDeleted,
}

impl Security {
    /// Checks that a session has not ended.
    #[doc(hidden)]
    pub fn check_session(&self, session: &Session) -> Result<(), SessionEnd> {
        if self.is_user_deleted(session) {
            return Err(SessionEnd::UserDeleted);
        }
        if session.ends_at.is_some_and(|end| self.0.clock.now() >= end) {
            Err(SessionEnd::Expired)
        } else {
            Ok(())
        }
    }

    fn is_user_deleted(&self, session: &Session) -> bool {
        session.user_created.is_some_and(|created| {
            let name = session.principal.strip_prefix("User:").unwrap_or_default();
            self.0.images.borrow().security.users.get(name).is_none_or(|user| user.created != created)
        })
    }

    /// Completes when the session's user is deleted.
    #[doc(hidden)]
    pub async fn user_deleted(&self, session: &Session) {
        if session.user_created.is_none() {
            return pending().await;
        }
        // This cannot fail, because `self` owns the sender.
        let _ = self.0.changes.subscribe().wait_for(|()| self.is_user_deleted(session)).await;
    }

    /// Completes when the session ends.
    #[doc(hidden)]
    pub async fn session_ended(&self, session: &Session) -> SessionEnd {
        let Some(end) = session.ends_at else {
            self.user_deleted(session).await;
            return SessionEnd::UserDeleted;
        };
        let deleted = tokio::time::timeout(end.since(self.0.clock.now()), self.user_deleted(session)).await;
        deleted.map_or(SessionEnd::Expired, |()| SessionEnd::UserDeleted)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn oldest_pending_login_makes_room() {
        let policy = Arc::new(ListenerPolicy {
            kind: ListenerKind::Kafka,
            name: "a".into(),
            address: String::new(),
            tls: true,
            auth: AuthMethods::default(),
        });
        let (pending, address) = (PendingLogins::default(), "127.0.0.1:1".parse().unwrap());
        let clients: Vec<_> =
            (0..PENDING_LOGINS_MAX + 3).map(|_| Client::new(Arc::clone(&policy), address)).collect();
        drop(pending.add(&clients[0]));
        let _entries: Vec<_> = clients[1..].iter().map(|client| pending.add(client)).collect();
        let evicted = clients.iter().enumerate().filter(|(_, client)| client.evicted.is_cancelled());
        assert_eq!(evicted.map(|(index, _)| index).collect::<Vec<_>>(), [1, 2]);
    }
}
