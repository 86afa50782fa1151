//! Loads the broker's security settings, and stores its named listeners and the first users in the metadata.

use super::StartError;
use crate::config::Config;
use cairn_access::Bootstrap;
use cairn_base::{
    clock::SharedClock,
    ids::{BrokerEpoch, BrokerId},
};
use cairn_metadata::{ClusterState, Command, NamedEndpoints, ProposeError, SecurityChange};
use cairn_quorum::Handle;
use cairn_security::jwt::Expected;
use cairn_service::{
    Certificates, ListenerKind, ListenerPolicy,
    security::{AuditLog, InternalTls, SecurityOptions, SingleSignOn, TlsFiles, Tokens},
};
use std::{
    collections::{BTreeMap, BTreeSet},
    io,
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};
use tokio::time::sleep;

const RETRY_INTERVAL: Duration = Duration::from_secs(1);

pub(super) fn internal_mode(config: &Config) -> Result<InternalTls, StartError> {
    Ok(match config.internal_tls.as_str() {
        "auto" if config.has_security_dir() => InternalTls::Require,
        "auto" | "off" => InternalTls::Off,
        "accept" => InternalTls::Accept,
        "dial" => InternalTls::Dial,
        "require" => InternalTls::Require,
        other => {
            return Err(StartError::Address(format!(
                "internal-tls is {other:?}; expected auto, off, accept, dial or require"
            )));
        }
    })
}

/// Reads the configured files. Returns the options, and the first users if the security folder has them.
pub(super) async fn load(
    config: &Arc<Config>,
    listeners: Vec<Arc<ListenerPolicy>>,
    clock: &SharedClock,
) -> Result<(SecurityOptions, Option<Bootstrap>), StartError> {
    let mode = internal_mode(config)?;
    let tokens = tokens(config).await.map_err(StartError::Address)?;
    let config = Arc::clone(config);
    let clock = Arc::clone(clock);
    let load = move || {
        let bootstrap = bootstrap(&config)?;
        let options = SecurityOptions {
            certificates: certificates(&config, &listeners, mode, &clock)?,
            audit: audit_log(&config.audit_log)?,
            super_users: super_users(&config.super_users)?,
            session_max: (config.auth_session_ms_max > 0)
                .then(|| Duration::from_millis(config.auth_session_ms_max)),
            single_sign_on: single_sign_on(&config, &listeners, tokens.as_ref())?,
            allow_if_no_acl: config.allow_everyone_if_no_acl_found,
            login_quorum_timeout: (config.login_quorum_timeout_ms > 0)
                .then(|| Duration::from_millis(config.login_quorum_timeout_ms)),
            login_memory_bytes_max: Some(config.connection_memory_bytes_max / 4),
            open_listeners: Vec::new(),
            listeners,
            tokens,
        };
        Ok((options, bootstrap))
    };
    let loaded =
        tokio::task::spawn_blocking(load).await.map_err(|error| StartError::Process(error.to_string()))?;
    loaded.map_err(StartError::Address)
}

fn certificates(
    config: &Config,
    listeners: &[Arc<ListenerPolicy>],
    mode: InternalTls,
    clock: &SharedClock,
) -> Result<Certificates, String> {
    let file = |user: &str, key: &str, given: &PathBuf, name: &str| match given.as_os_str().is_empty() {
        false => Ok(given.clone()),
        true if config.has_security_dir() => Ok(config.security_dir.join(name)),
        true => Err(format!(
            "{user} needs --{key} FILE, or --security-dir with a folder from `cairn security init`"
        )),
    };
    let public = match listeners.iter().any(|listener| listener.tls) {
        true => {
            let authorities = || file("auth=mtls", "tls-client-ca", &config.tls_client_ca, "client-ca.pem");
            Some(TlsFiles {
                certificate: file("tls=on", "tls-cert", &config.tls_cert, "server.pem")?,
                key: file("tls=on", "tls-key", &config.tls_key, "server.key")?,
                authorities: listeners.iter().any(|listener| listener.auth.mtls).then(authorities).transpose()?,
            })
        }
        false if config.tls_cert.as_os_str().is_empty() => None,
        false => return Err("tls-cert is set, but no listener uses TLS: add one such as --listeners 'kafka://HOST:PORT?tls=on'".into()),
    };
    let internal = match mode {
        InternalTls::Off
            if config.internal_tls == "auto" && !config.internal_tls_cert.as_os_str().is_empty() =>
        {
            return Err("internal-tls-cert is set, but not internal-tls: set it to require, or to accept in a running cluster".into());
        }
        InternalTls::Off => None,
        _ => Some(TlsFiles {
            certificate: file(
                "internal-tls",
                "internal-tls-cert",
                &config.internal_tls_cert,
                "internal.pem",
            )?,
            key: file("internal-tls", "internal-tls-key", &config.internal_tls_key, "internal.key")?,
            authorities: Some(file(
                "internal-tls",
                "internal-tls-ca",
                &config.internal_tls_ca,
                "internal-ca.pem",
            )?),
        }),
    };
    Certificates::load(public, listeners, internal, mode, clock)
}

async fn tokens(config: &Config) -> Result<Option<Tokens>, String> {
    let source = config.oauth_jwks.clone();
    let issuer = config.oauth_issuer.clone();
    let audience = config.oauth_audience.clone();
    match [&source, &issuer, &audience].map(String::is_empty) {
        [true, true, true] => Ok(None),
        [false, false, false] if source.starts_with("http://") => {
            Err("oauth-jwks must be an https:// URL or a file".into())
        }
        [false, false, false] => {
            let groups_claim = config.oauth_groups_claim.clone();
            let user_claims = user_claims(&config.oauth_user_claim)?;
            Tokens::new(source, Expected { issuer, audience, user_claims, groups_claim }).await.map(Some)
        }
        _ => Err("set all of oauth-jwks, oauth-issuer and oauth-audience, or none".into()),
    }
}

fn user_claims(text: &str) -> Result<Vec<String>, String> {
    let check = |claim: &str| match claim.trim() {
        "" => Err(format!("oauth-user-claim is {text:?}; expected a claim, or several such as email,sub")),
        claim => Ok(claim.to_owned()),
    };
    text.split(',').map(check).collect()
}

fn single_sign_on(
    config: &Config,
    listeners: &[Arc<ListenerPolicy>],
    tokens: Option<&Tokens>,
) -> Result<Option<SingleSignOn>, String> {
    let secret_file =
        Some(config.oauth_client_secret_file.clone()).filter(|path| !path.as_os_str().is_empty());
    if config.oauth_client_id.is_empty() {
        return match secret_file.is_some() || !config.oauth_scopes.is_empty() {
            true => Err("oauth-client-secret-file and oauth-scopes need oauth-client-id".into()),
            false => Ok(None),
        };
    }
    let tokens = tokens.ok_or("oauth-client-id needs oauth-jwks, oauth-issuer and oauth-audience")?;
    if !listeners.iter().any(|listener| listener.kind == ListenerKind::Http && listener.auth.oauth) {
        return Err("oauth-client-id is set, but no HTTP listener has auth=oauth".into());
    }
    SingleSignOn::new(tokens, config.oauth_client_id.clone(), secret_file, config.oauth_scopes.clone())
        .map(Some)
}

fn audit_log(path: &Path) -> Result<AuditLog, String> {
    if path.as_os_str().is_empty() {
        return Ok(AuditLog::default());
    }
    AuditLog::open(path.to_owned())
        .map_err(|error| format!("cannot write to audit-log {}: {error}", path.display()))
}

fn super_users(text: &str) -> Result<BTreeSet<String>, String> {
    let check = |principal: &str| match principal.strip_prefix("User:") {
        Some(name) if !name.is_empty() && name != "*" && !name.contains("User:") => Ok(principal.to_owned()),
        _ => {
            Err(format!("super-users has {principal:?}; expected User:NAME, with semicolons between several"))
        }
    };
    text.split(';').map(str::trim).filter(|principal| !principal.is_empty()).map(check).collect()
}

#[expect(clippy::disallowed_methods, reason = "a configured file is not broker data")]
fn bootstrap(config: &Config) -> Result<Option<Bootstrap>, String> {
    if !config.has_security_dir() {
        return Ok(None);
    }
    let path = config.security_dir.join("bootstrap.json");
    let advice = "security-dir must be one broker's folder from `cairn security init`, such as DIR/broker-1";
    let read = std::fs::read(&path).and_then(|json| {
        let json = cairn_values::file::text(&json).map_err(io::Error::other)?;
        serde_json::from_str(&json).map_err(|error| {
            // For valid JSON, the parser's own message may quote a verifier.
            let problem = if error.is_data() {
                format!(
                    "a field is unknown, missing or invalid at line {} column {}",
                    error.line(),
                    error.column()
                )
            } else {
                cairn_values::text::syntax_problem(&json, error.line(), &error)
            };
            io::Error::other(problem)
        })
    });
    read.map(Some).map_err(|error| format!("cannot read {}: {error}; {advice}", path.display()))
}

/// What this broker must store in the metadata before it serves.
pub(super) struct Announcement {
    pub(super) metadata: Handle,
    pub(super) registration: (BrokerId, BrokerEpoch),
    pub(super) listeners: BTreeMap<String, NamedEndpoints>,
    pub(super) bootstrap: Option<Bootstrap>,
}

impl Announcement {
    fn next_command(&self, image: &ClusterState) -> Option<Command> {
        let (broker, epoch) = self.registration;
        let bootstrap = self.bootstrap.clone().filter(|_| !image.security.is_bootstrapped);
        let is_stale = image
            .broker(broker)
            .is_some_and(|record| record.epoch == epoch && record.endpoints.named != self.listeners);
        let report =
            is_stale.then(|| Command::ReportListeners { broker, epoch, named: self.listeners.clone() });
        bootstrap.map(|bootstrap| Command::AlterSecurity(SecurityChange::Bootstrap(bootstrap))).or(report)
    }

    /// Returns once the metadata has everything.
    pub(super) async fn run(&self) -> Result<(), StartError> {
        while let Some(command) = self.next_command(&self.metadata.image()) {
            match self.metadata.propose(command).await {
                Ok(_) => {}
                Err(error @ (ProposeError::Rejected(_) | ProposeError::Closed)) => return Err(error.into()),
                Err(error) => {
                    tracing::info!("cannot store the security settings in the metadata yet: {error}");
                    sleep(RETRY_INTERVAL).await;
                }
            }
        }
        Ok(())
    }
}
