//! Identifies the caller of a request, and the listener that received it.

use super::{
    ANONYMOUS, ListenerKind, Security, Session, SessionEnd,
    clients::{Announcement, ClientTracker},
    session,
};
use cairn_base::{budget::Client, clock::Monotonic};
use std::{net::SocketAddr, sync::Arc, time::Duration};

/// The caller's identity.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Principal {
    /// A call from within the process. ACLs treat it as `User:ANONYMOUS`.
    Anonymous,
    /// A client of a listener. On a listener without authentication its name is `User:ANONYMOUS`.
    Session(Arc<Session>),
}

impl Principal {
    /// The principal's session, if it has one.
    pub fn session(&self) -> Option<&Arc<Session>> {
        match self {
            Self::Anonymous => None,
            Self::Session(session) => Some(session),
        }
    }

    /// The name in ACLs.
    pub fn name(&self) -> &str {
        self.session().map_or(ANONYMOUS, |session| &session.principal)
    }

    /// The other principals whose ACLs apply to the caller, as `Subject::groups` describes them.
    pub fn groups(&self) -> &[String] {
        self.session().map_or(&[], |session| &session.groups)
    }

    /// The client's address, if the call came through a listener.
    pub fn address(&self) -> Option<SocketAddr> {
        self.session()?.origin.as_ref().map(|(_, address)| *address)
    }

    /// The name of the listener that the client uses.
    pub fn listener_name(&self) -> &str {
        let origin = self.session().and_then(|session| session.origin.as_ref());
        origin.map_or(cairn_metadata::DEFAULT_LISTENER, |(listener, _)| &listener.name)
    }
}

/// Per-call information that does not depend on the request type.
#[derive(Clone, Debug)]
pub struct Context {
    /// The caller's identity.
    pub principal: Principal,
    /// The client's self-reported name. It grants no permission.
    pub client_id: Arc<str>,
    /// The listener that received the call.
    pub listener: ListenerKind,
    /// When the caller stops waiting. `None` if the call has no deadline, such as a stream.
    pub deadline: Option<Monotonic>,
    /// Counts the call's traffic for the list of clients.
    pub tracker: ClientTracker,
}

impl Context {
    /// Creates a context that has no deadline and counts no traffic.
    pub fn new(principal: Principal, client_id: &str, listener: ListenerKind) -> Self {
        let tracker = ClientTracker::default();
        Self { principal, client_id: client_id.into(), listener, deadline: None, tracker }
    }

    /// Returns `None` unless the caller is a client that has logged in.
    fn announcement<'a>(&'a self, protocol: ListenerKind, user_agent: &'a [u8]) -> Option<Announcement<'a>> {
        Some(Announcement {
            principal: &self.principal.session()?.principal,
            client_id: &self.client_id,
            user_agent,
            host: self.principal.address()?.ip(),
            protocol: protocol.name(),
        })
    }

    /// The client that pays for the state that this call creates.
    pub fn client(&self) -> Client {
        Client::new(
            self.principal.name(),
            &self.client_id,
            self.principal.address().map(|address| address.ip()),
        )
    }
}

impl Security {
    /// Makes the calls with `context` count in the list of clients. `user_agent` names the client's library as `NAME/VERSION`.
    pub fn track_client(&self, context: &mut Context, connection: &session::Client, user_agent: &[u8]) {
        if let Some(announced) = context.announcement(context.listener, user_agent) {
            context.tracker = self.0.clients.track(&mut connection.state.lock().record, announced);
        }
    }

    /// Like [`Self::track_client`], for a client that is connected to another broker with `protocol`.
    pub fn track_forwarded_client(&self, context: &mut Context, protocol: ListenerKind, user_agent: &[u8]) {
        if let Some(address) = context.principal.address()
            && let Some(announced) = context.announcement(protocol, user_agent)
        {
            context.tracker = self.0.clients.track_forwarded(address.port(), announced);
        }
    }

    /// Checks that the caller's session, if it has one, has not ended.
    pub fn check_caller(&self, context: &Context) -> Result<(), SessionEnd> {
        context.principal.session().map_or(Ok(()), |session| self.check_session(session))
    }

    /// Shortens the wait of a read, so that the caller receives its records before its session expires.
    pub fn wait_within_session(&self, context: &Context, wait: Duration) -> Duration {
        let Some(end) = context.principal.session().and_then(|session| session.ends_at) else { return wait };
        let left = end.since(self.0.clock.now());
        wait.min(left - left / 10)
    }
}
