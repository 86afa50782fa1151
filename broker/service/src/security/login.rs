//! Turns credentials into a session. Every attempt ends in [`Security::conclude`], which audits it and delays a failure.

use super::{ANONYMOUS, AuditEntry, Client, ClientProblem, Security, Session, session::PasswordLogin};
use crate::ListenerKind;
use base64::{Engine as _, engine::general_purpose::STANDARD};
use cairn_access::{Credential, Mechanism, QuotaEntity};
use cairn_base::clock::Monotonic;
use cairn_metadata::Subject;
use cairn_pacing::Backoff;
use cairn_security::{
    jwt::{Token, TokenError},
    sasl::Malformed,
    scram,
};
use std::{collections::HashMap, net::IpAddr, sync::Arc, time::Duration};

/// Delays the responses to an address's consecutive failures.
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(100), Duration::from_millis(1600));
/// An address's failures are forgotten after this long without one.
const FAILURE_MEMORY: Duration = Duration::from_secs(60);
const ADDRESSES_MAX: usize = 10_000;

/// Why a client is not logged in. Clients see these messages, so they do not reveal whether a user exists.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum LoginError {
    /// The client sent no credentials. Holds the methods that the listener accepts.
    #[error("this listener needs credentials ({0})")]
    Missing(super::AuthMethods),
    /// The credentials do not match. An unknown name is never logged, because it may be a password in the wrong field.
    #[error("the user name or the password is wrong")]
    WrongPassword {
        /// The user, if it exists.
        user: Option<String>,
    },
    /// A message of the login is malformed.
    #[error(transparent)]
    Malformed(#[from] Malformed),
    /// The token is invalid.
    #[error(transparent)]
    Token(#[from] TokenError),
    /// Single sign-on failed, for the given reason.
    #[error("single sign-on failed: {0}")]
    SingleSignOn(String),
    /// The token's subject cannot be a principal.
    #[error("the token's subject is reserved or is the name of a user with a password")]
    SubjectTaken,
    /// A repeated login named another principal.
    #[error("a connection must authenticate again as the same principal")]
    PrincipalChanged,
    /// The broker cannot check the credentials at the moment.
    #[error("the broker cannot check credentials right now: retry")]
    Busy,
    /// The client has reached its quota of connections.
    #[error("the quota connections_max allows no further connection")]
    TooManyConnections,
    /// The broker has lost contact with the quorum, so its credentials may be stale.
    #[error(
        "this broker has had no contact with the quorum for login-quorum-timeout-ms, so it accepts new logins only for diagnosis: \
         use another broker, or restore the quorum"
    )]
    NoQuorum,
}

impl LoginError {
    /// Whether the same credentials may work later. Clients give up after any other failure.
    pub fn is_transient(&self) -> bool {
        matches!(self, Self::Busy | Self::TooManyConnections | Self::NoQuorum)
    }
}

/// Whom valid credentials belong to.
#[derive(Debug)]
pub(super) struct Identity {
    pub(super) principal: Arc<str>,
    groups: Vec<String>,
    pub(super) lifetime: Option<Duration>,
    password: Option<Arc<PasswordLogin>>,
}

/// The recent failures of each address.
#[derive(Debug, Default)]
pub(super) struct Failures(HashMap<IpAddr, (u32, Monotonic)>);

impl Failures {
    /// Records a failure and returns how long to delay its response.
    fn record(&mut self, address: IpAddr, now: Monotonic) -> Duration {
        if self.0.len() >= ADDRESSES_MAX {
            self.0.clear();
        }
        let (count, last) = self.0.entry(address).or_insert((0, now));
        let earlier = if now.since(*last) < FAILURE_MEMORY { *count } else { 0 };
        *count = earlier.saturating_add(1);
        *last = now;
        BACKOFF.delay(earlier)
    }
}

impl Security {
    /// Logs in a client that needs no credentials: it has a certificate, or its listener has no authentication.
    pub(crate) fn log_in_implicitly(&self, client: &Client) -> Result<Option<Arc<Session>>, LoginError> {
        let anonymous = || client.listener.auth.is_none().then(|| ANONYMOUS.into());
        let Some(principal) = client.certificate.get().cloned().or_else(anonymous) else { return Ok(None) };
        let method = if client.listener.auth.is_none() { "none" } else { "mtls" };
        let (principal, groups) = match client.legacy_subject.get() {
            Some(subject) if self.is_configured(subject) => {
                (format!("User:{subject}").into(), vec![principal.to_string()])
            }
            Some(subject) => (principal, vec![format!("User:{subject}")]),
            None => (principal, Vec::new()),
        };
        let session = self.begin_session(
            client,
            method,
            Identity { principal, groups, lifetime: None, password: None },
        );
        session.inspect_err(|error| self.record_failure(client, method, error)).map(Some)
    }

    /// Whether a superuser entry, a quota or an ACL names this user. A certificate keeps its legacy principal while one does.
    fn is_configured(&self, user: &str) -> bool {
        let state = self.state();
        let principal = format!("User:{user}");
        let entity = QuotaEntity::user(user);
        self.is_super_user(&state, &principal)
            || state.quotas.0.keys().any(|stored| stored.user == entity.user)
            || state.acls.iter().any(|acl| acl.principal == principal)
    }

    /// Authenticates one gRPC or HTTP request by its `authorization` header, or else by its connection.
    pub async fn authenticate_request(
        &self,
        client: &Client,
        header: Option<&[u8]>,
    ) -> Result<Arc<Session>, LoginError> {
        let auth = client.listener.auth;
        let header = header.and_then(|header| str::from_utf8(header).ok()?.split_once(' '));
        match header {
            Some((scheme, encoded)) if auth.plain && scheme.eq_ignore_ascii_case("basic") => {
                let decoded =
                    STANDARD.decode(encoded.trim()).ok().and_then(|bytes| String::from_utf8(bytes).ok());
                let identity = match decoded.as_deref().and_then(|text| text.split_once(':')) {
                    Some((user, password)) => self.check_password(user, password).await,
                    None => Err(Malformed("Basic credentials are USER:PASSWORD in base64").into()),
                };
                self.conclude(client, "plain", identity).await
            }
            Some((scheme, token)) if auth.oauth && scheme.eq_ignore_ascii_case("bearer") => {
                self.conclude(client, "oauth", self.check_token(token.trim()).await).await
            }
            // A proxy may carry several callers on one connection, so an earlier request's credentials never count.
            _ => match client.session().filter(|session| !session.is_explicit) {
                Some(session) if !session.is_for_diagnosis => Ok(session),
                _ => self.log_in_implicitly(client)?.ok_or(LoginError::Missing(auth)),
            },
        }
    }

    /// Returns the user's verifier for a mechanism, or for any. An unknown user gets one that accepts no password.
    pub(super) fn credential_of(&self, user: &str, mechanism: Option<Mechanism>) -> Credential {
        let image = Arc::clone(&self.0.images.borrow());
        let stored = image.security.users.get(user).into_iter().flat_map(|user| &user.credentials);
        let fitting = stored.filter(|stored| mechanism.is_none_or(|mechanism| stored.mechanism == mechanism));
        fitting.min_by_key(|stored| stored.mechanism).cloned().unwrap_or_else(|| {
            // All brokers must use the same seed. A client that knows it can tell which users exist.
            let seed = match &image.security.login_secret {
                Some(secret) => secret.0.clone(),
                None => image.cluster.map(|cluster| cluster.to_string()).unwrap_or_default(),
            };
            scram::decoy(mechanism.unwrap_or(Mechanism::ScramSha256), seed.as_bytes(), user)
        })
    }

    /// Returns the identity of a user who has proved the password behind `proved`, if that is still the user's verifier.
    pub(super) fn identify_user(
        &self,
        user: &str,
        proved: Option<&Credential>,
    ) -> Result<Identity, LoginError> {
        let state = self.state();
        match (state.users.get(user), proved) {
            (Some(stored), Some(proved)) if stored.credentials.contains(proved) => {
                let login = PasswordLogin { user_created: stored.created, credential: proved.clone() };
                Ok(Identity {
                    principal: format!("User:{user}").into(),
                    groups: Vec::new(),
                    lifetime: None,
                    password: Some(Arc::new(login)),
                })
            }
            (stored, _) => Err(LoginError::WrongPassword { user: stored.map(|_| user.to_owned()) }),
        }
    }

    pub(super) async fn check_password(&self, user: &str, password: &str) -> Result<Identity, LoginError> {
        let credential = self.credential_of(user, None);
        let is_valid = self.0.passwords.verify(user, password, &credential).await.ok_or(LoginError::Busy)?;
        self.identify_user(user, is_valid.then_some(&credential))
    }

    pub(super) async fn check_token(&self, token: &str) -> Result<Identity, LoginError> {
        let tokens = self.0.options.tokens.as_ref().ok_or(LoginError::Busy)?;
        self.identify_token(tokens.verify(token, &tokens.expected, &self.0.clock).await?)
    }

    /// Returns the identity that a verified token names.
    pub(super) fn identify_token(&self, token: Token) -> Result<Identity, LoginError> {
        let principal = format!("User:{}", token.subject);
        let state = self.state();
        // The first administrator's name stays a superuser even after that user is deleted.
        if principal == ANONYMOUS
            || state.users.contains_key(&token.subject)
            || state.super_users.contains(&principal)
        {
            return Err(LoginError::SubjectTaken);
        }
        let mut groups: Vec<String> = token.groups.iter().map(|group| format!("Group:{group}")).collect();
        groups.extend(token.other_names.iter().map(|name| Subject::other_name(name)));
        groups.extend(token.omits_groups.then(|| Subject::OMITTED_GROUPS.to_owned()));
        groups.sort_unstable();
        Ok(Identity { principal: principal.into(), groups, lifetime: Some(token.lifetime), password: None })
    }

    /// Starts the session of valid credentials, or delays the failure.
    pub(super) async fn conclude(
        &self,
        client: &Client,
        method: &'static str,
        identity: Result<Identity, LoginError>,
    ) -> Result<Arc<Session>, LoginError> {
        let session = identity.and_then(|identity| self.begin_session(client, method, identity));
        if let Err(error) = &session {
            self.record_failure(client, method, error);
            let delay = self.0.failures.lock().record(client.address.ip(), self.0.clock.now());
            tokio::time::sleep(delay).await;
        }
        session
    }

    fn begin_session(
        &self,
        client: &Client,
        method: &'static str,
        identity: Identity,
    ) -> Result<Arc<Session>, LoginError> {
        let Identity { principal, groups, lifetime, password } = identity;
        let is_explicit = !matches!(method, "none" | "mtls");
        let lifetime = lifetime.into_iter().chain(self.0.options.session_max.filter(|_| is_explicit)).min();
        let ends_at = lifetime.map(|lifetime| Monotonic(self.0.clock.now().0.saturating_add(lifetime)));
        let origin = Some((Arc::clone(&client.listener), client.address));
        let session =
            Session { principal, groups, origin, ends_at, password, is_explicit, is_for_diagnosis: false };
        let session = self.restrict_login(session, client.session().as_deref())?;
        let mut state = client.state.lock();
        match &mut state.login {
            Some((earlier, _)) if earlier.principal == session.principal => *earlier = Arc::clone(&session),
            Some((earlier, _)) if earlier.is_explicit && client.listener.kind == ListenerKind::Kafka => {
                return Err(LoginError::PrincipalChanged);
            }
            login => {
                // The HTTP listener has a small connection limit of its own.
                let permit = (client.listener.kind != ListenerKind::Http)
                    .then(|| self.count_user_connection(&session.principal));
                *login = Some((Arc::clone(&session), permit.transpose()?));
                if method != "none" {
                    self.0.metrics.logins.inc();
                    self.audit_log().record_login(AuditEntry::of_client(
                        client,
                        Some(&session.principal),
                        method,
                        "succeeded",
                    ));
                }
            }
        }
        state.pending = None;
        Ok(session)
    }

    fn record_failure(&self, client: &Client, method: &'static str, error: &LoginError) {
        self.0.metrics.login_failures.inc();
        let principal = match error {
            LoginError::WrongPassword { user: Some(user) } => Some(format!("User:{user}")),
            _ => None,
        };
        // These two failures are the broker's own.
        if !matches!(error, LoginError::Busy | LoginError::NoQuorum) {
            let name = format!("{} at {}", principal.as_deref().unwrap_or("a client"), client.address.ip());
            self.record_problem(
                &name,
                ClientProblem::Rejected(format!("a login on {} failed: {error}", client.listener)),
            );
        }
        let entry = AuditEntry {
            detail: Some(error.to_string()),
            ..AuditEntry::of_client(client, principal.as_deref(), method, "failed")
        };
        if self.audit_log().record_summed(entry) {
            let listener = client.listener.to_string();
            let client_address = client.address.to_string();
            tracing::warn!(
                event = "login_failed",
                principal,
                method,
                listener,
                client_address,
                "a client failed to authenticate: {error}"
            );
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn delay_grows_per_address_and_is_forgotten() {
        let mut failures = Failures::default();
        let mut fail = |host: u8, second| {
            failures.record([10, 0, 0, host].into(), Monotonic(Duration::from_secs(second))).as_millis()
        };
        assert_eq!([0, 1, 2, 3, 4, 5].map(|second| fail(1, second)), [100, 200, 400, 800, 1600, 1600]);
        assert_eq!([fail(2, 5), fail(1, 65)], [100, 100]);
    }
}
