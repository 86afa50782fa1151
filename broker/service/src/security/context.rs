//! Identifies the caller of a request, and the listener that received it.

use super::{ANONYMOUS, ListenerKind, Security, Session, SessionEnd};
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
}

impl Context {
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
