//! Tickets, which the console keeps in a cookie after a login. Every broker accepts them, and none stores them.
//!
//! A ticket for a password is `USER.EXPIRY.SIGNATURE`. Its signing key has two parts. The user's verifier makes the ticket void once the
//! password changes. The cluster's login secret is in no backup, so that a reader of the verifiers cannot sign.
//!
//! A ticket for a token is the token, and one for single sign-on is the ID token. Both are verified on each use.

use super::{Client, LoginError, Security, Session, login::Identity};
use crate::host;
use base64::{Engine as _, engine::general_purpose::URL_SAFE_NO_PAD};
use cairn_access::{Credential, Mechanism};
use cairn_base::levels::FeatureLevel;
use cairn_metadata::{ClusterSecret, ClusterState, Command, SecurityChange};
use cairn_security::scram;
use std::{sync::Arc, time::Duration};
use tokio::time::{sleep, timeout};

const LIFETIME_MAX: Duration = Duration::from_secs(8 * 3600);
/// Starts a ticket that holds a token. Base64 has no such character.
const TOKEN_PREFIX: char = '~';
/// Starts a ticket that holds an ID token.
pub(super) const ID_TOKEN_PREFIX: char = '!';
/// How long a login waits for the login secret, and a broker before it proposes one again.
const SECRET_TIMEOUT: Duration = Duration::from_secs(5);

/// Returns the cluster's part of the key, or `None` until it is stored.
fn login_secret(image: &ClusterState) -> Option<String> {
    image.security.login_secret.as_ref().map(|ClusterSecret(secret)| secret.clone())
}

fn signature(secret: &str, credential: &Credential, claim: &str) -> String {
    // A SCRAM exchange signs text that the client chooses with the server key alone.
    let key = [credential.stored_key.as_slice(), &credential.server_key, secret.as_bytes()].concat();
    URL_SAFE_NO_PAD.encode(scram::sign(Mechanism::ScramSha256, &key, claim.as_bytes()))
}

fn issue(secret: &str, user: &str, credential: &Credential, expiry_ms: i64) -> String {
    let claim = format!("{}.{expiry_ms}", URL_SAFE_NO_PAD.encode(user));
    format!("{claim}.{}", signature(secret, credential, &claim))
}

/// Returns the user, the verifier that signed the ticket, and the remaining lifetime.
fn verify(
    secret: &str,
    ticket: &str,
    now_ms: i64,
    credential_of: impl FnOnce(&str) -> Credential,
) -> Option<(String, Credential, Duration)> {
    let (claim, signed) = ticket.rsplit_once('.')?;
    let (user, expiry_ms) = claim.split_once('.')?;
    let user = String::from_utf8(URL_SAFE_NO_PAD.decode(user).ok()?).ok()?;
    let left_ms = u64::try_from(expiry_ms.parse::<i64>().ok()?.checked_sub(now_ms)?).ok()?;
    let credential = credential_of(&user);
    scram::is_equal(signature(secret, &credential, claim).as_bytes(), signed.as_bytes())
        .then(|| (user, credential, Duration::from_millis(left_ms)))
}

impl Security {
    /// Stores the login secret as soon as the cluster has a user, so that no later login needs the quorum.
    pub(super) async fn create_login_secret(&self, metadata: &cairn_quorum::Handle) {
        let mut images = self.0.images.clone();
        // This task starts before the broker serves.
        let is_due = |image: &std::sync::Arc<ClusterState>| {
            image.feature_level >= FeatureLevel::LOWEST_SERVING
                && !image.security.users.is_empty()
                && login_secret(image).is_none()
        };
        while images.wait_for(is_due).await.is_ok() {
            let change = SecurityChange::CreateLoginSecret(ClusterSecret(cairn_security::random_text()));
            if host::propose(metadata, Command::AlterSecurity(change)).await.is_ok() {
                return;
            }
            sleep(SECRET_TIMEOUT).await;
        }
    }

    async fn await_login_secret(&self) -> Option<String> {
        let mut images = self.0.images.clone();
        let image = timeout(SECRET_TIMEOUT, images.wait_for(|image| login_secret(image).is_some()))
            .await
            .ok()?
            .ok()?;
        login_secret(&image)
    }

    /// Checks a password, and returns a ticket with its lifetime.
    pub async fn ticket_for_password(
        &self,
        client: &Client,
        user: &str,
        password: &str,
    ) -> Result<(String, Duration), LoginError> {
        if !client.listener.auth.plain {
            return Err(LoginError::Missing(client.listener.auth));
        }
        // Read the verifier first: if the password changes during the check, the ticket must be void.
        let credential = self.credential_of(user, None);
        self.conclude(client, "plain", self.check_password(user, password).await).await?;
        let secret = self.await_login_secret().await.ok_or(LoginError::Busy)?;
        let lifetime = self.ticket_lifetime();
        let expiry_ms = self.0.clock.wall_ms() + i64::try_from(lifetime.as_millis()).unwrap_or(0);
        Ok((issue(&secret, user, &credential, expiry_ms), lifetime))
    }

    /// Checks a token, and returns a ticket with the longest time to keep it.
    pub async fn ticket_for_token(
        &self,
        client: &Client,
        token: &str,
    ) -> Result<(String, Duration), LoginError> {
        if !client.listener.auth.oauth {
            return Err(LoginError::Missing(client.listener.auth));
        }
        self.conclude(client, "oauth", self.check_token(token).await).await?;
        Ok((format!("{TOKEN_PREFIX}{token}"), self.ticket_lifetime()))
    }

    pub(super) fn ticket_lifetime(&self) -> Duration {
        self.0.options.session_max.map_or(LIFETIME_MAX, |max| max.min(LIFETIME_MAX))
    }

    /// Returns the identity behind a valid ticket.
    async fn check_ticket(&self, client: &Client, ticket: &str) -> Option<Identity> {
        if let Some(token) = ticket.strip_prefix(ID_TOKEN_PREFIX) {
            return self.identify_token(self.verify_id_token(client, token).await.ok()?).ok();
        }
        match (ticket.strip_prefix(TOKEN_PREFIX), client.listener.auth) {
            (Some(token), auth) if auth.oauth => self.check_token(token).await.ok(),
            (None, auth) if auth.plain => {
                let secret = self.await_login_secret().await?;
                let (user, credential, left) =
                    verify(&secret, ticket, self.0.clock.wall_ms(), |user| self.credential_of(user, None))?;
                let mut identity = self.identify_user(&user, Some(&credential)).ok()?;
                identity.lifetime = Some(left);
                Some(identity)
            }
            _ => None,
        }
    }

    /// Starts the session of a ticket. An expired ticket is normal, so it does not count as a failed login.
    pub async fn redeem_ticket(
        &self,
        client: &Client,
        ticket: &str,
    ) -> Result<Option<Arc<Session>>, LoginError> {
        let Some(identity) = self.check_ticket(client, ticket).await else { return Ok(None) };
        self.conclude(client, "cookie", Ok(identity)).await.map(Some)
    }

    /// Whether a ticket is still valid.
    pub async fn is_ticket_valid(&self, client: &Client, ticket: &str) -> bool {
        self.check_ticket(client, ticket).await.is_some()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ticket_is_bound_to_its_user_expiry_password_and_secret() {
        let [own, changed] = ["a", "b"].map(|password| scram::credentials(password).remove(0));
        let ticket = issue("secret", "a.b", &own, 1000);
        let check = |ticket: &str, now_ms, credential: &Credential| {
            verify("secret", ticket, now_ms, |_| credential.clone())
                .map(|(user, _, left)| (user, left.as_millis()))
        };
        assert_eq!(check(&ticket, 400, &own), Some(("a.b".into(), 600)));
        assert_eq!(check(&issue("", "a.b", &own, 1000), 400, &own), None);
        assert_eq!(check(&ticket, 1001, &own), None);
        assert_eq!(check(&ticket, 400, &changed), None);
        assert_eq!(check(&ticket.replace(".1000.", ".9000."), 400, &own), None);
        assert_eq!(check(&ticket.replacen("YS5i", "YS5j", 1), 400, &own), None);
        assert_eq!(check("..", i64::MIN, &own), None);
    }
}
