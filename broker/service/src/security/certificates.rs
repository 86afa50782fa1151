//! The broker's certificates: one set for clients and one for other brokers. Their files are read again periodically, and new
//! connections use the last set that was usable.

use super::ListenerPolicy;
use crate::ListenerKind;
use cairn_base::clock::SharedClock;
use cairn_security::{
    rustls::{ClientConfig, ServerConfig},
    tls::{ClientCertificates, Identity, TlsError},
};
use parking_lot::Mutex;
use std::{
    collections::HashMap,
    fmt,
    hash::{DefaultHasher, Hash as _, Hasher as _},
    io::Read as _,
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};
use tokio_util::sync::CancellationToken;

const RELOAD_INTERVAL: Duration = Duration::from_secs(10);
const FILE_BYTES_MAX: u64 = 4 << 20;
/// The settings of the internal listener.
const INTERNAL: Profile = (ClientCertificates::Required, true);

/// How brokers use TLS between themselves. A running cluster moves through the steps in order.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum InternalTls {
    /// Accepts and connects in plain text only.
    #[default]
    Off,
    /// Accepts both, and connects in plain text.
    Accept,
    /// Accepts both, and connects with TLS.
    Dial,
    /// Accepts and connects with TLS only.
    Require,
}

/// The PEM files of one set.
#[derive(Clone, Debug)]
pub struct TlsFiles {
    /// The certificate chain.
    pub certificate: PathBuf,
    /// The private key.
    pub key: PathBuf,
    /// The authorities that verify the certificates of peers.
    pub authorities: Option<PathBuf>,
}

/// Whether a listener asks for certificates, and whether it speaks gRPC.
type Profile = (ClientCertificates, bool);

fn profile(listener: &ListenerPolicy) -> Profile {
    let clients = match (listener.auth.mtls, listener.auth.has_login()) {
        (false, _) => ClientCertificates::Ignored,
        // Probes need no authentication.
        (true, false) if listener.kind != ListenerKind::Http => ClientCertificates::Required,
        (true, _) => ClientCertificates::Optional,
    };
    (clients, listener.kind == ListenerKind::Grpc)
}

struct Loaded {
    /// A hash of the files, to detect a change.
    fingerprint: u64,
    servers: HashMap<Profile, Arc<ServerConfig>>,
    client: Option<Arc<ClientConfig>>,
    /// Each file with its expiry in seconds since the Unix epoch.
    expiries: Vec<(PathBuf, i64)>,
    /// Describes each expired CA certificate in the chain.
    expired: Vec<String>,
}

struct Source {
    files: TlsFiles,
    profiles: Vec<Profile>,
    is_internal: bool,
}

impl Source {
    /// Blocks.
    fn load(&self, clock: &SharedClock) -> Result<Loaded, String> {
        let TlsFiles { certificate, key, authorities } = &self.files;
        let contents = (read(certificate)?, read(key)?, authorities.as_deref().map(read).transpose()?);
        let mut hasher = DefaultHasher::new();
        contents.hash(&mut hasher);
        let build = || -> Result<Loaded, TlsError> {
            let identity =
                Identity::parse(&contents.0, &contents.1, contents.2.as_deref(), clock.wall_ms() / 1000)?;
            let server =
                |profile: &Profile| Ok((*profile, Arc::new(identity.server_config(profile.0, profile.1)?)));
            let authority = authorities.clone().zip(identity.authority_expiry);
            Ok(Loaded {
                fingerprint: hasher.finish(),
                servers: self.profiles.iter().map(server).collect::<Result<_, TlsError>>()?,
                client: self
                    .is_internal
                    .then(|| identity.broker_client_config().map(Arc::new))
                    .transpose()?,
                expiries: [(certificate.clone(), identity.expiry)].into_iter().chain(authority).collect(),
                expired: identity.expired,
            })
        };
        build().map_err(|error| {
            let path = match error {
                TlsError::Key(_) => key,
                TlsError::Authority(_) => authorities.as_ref().unwrap_or(certificate),
                _ => certificate,
            };
            format!("{}: {error}", path.display())
        })
    }
}

#[expect(clippy::disallowed_methods, reason = "a configured file is not broker data")]
fn read(path: &Path) -> Result<Vec<u8>, String> {
    let mut contents = Vec::new();
    let read =
        std::fs::File::open(path).and_then(|file| file.take(FILE_BYTES_MAX).read_to_end(&mut contents));
    read.map(|_| contents).map_err(|error| format!("cannot read {}: {error}", path.display()))
}

struct Set {
    source: Source,
    current: Mutex<Arc<Loaded>>,
    /// The problem that was last logged.
    problem: Mutex<Option<String>>,
}

impl Set {
    fn load(source: Source, clock: &SharedClock) -> Result<Arc<Self>, String> {
        let current = Mutex::new(Arc::new(source.load(clock)?));
        let set = Self { source, current, problem: Mutex::default() };
        set.log_expired();
        Ok(Arc::new(set))
    }

    fn log_expired(&self) {
        for expired in &self.current().expired {
            let path = self.source.files.certificate.display();
            tracing::warn!(%path, "the chain's certificate {expired}: clients that need it cannot connect");
        }
    }

    fn current(&self) -> Arc<Loaded> {
        Arc::clone(&self.current.lock())
    }

    fn reload(&self, clock: &SharedClock) {
        let loaded = self.source.load(clock);
        let path = self.source.files.certificate.display().to_string();
        let earlier_problem = std::mem::replace(&mut *self.problem.lock(), loaded.as_ref().err().cloned());
        match loaded {
            Ok(loaded) if loaded.fingerprint != self.current().fingerprint => {
                *self.current.lock() = Arc::new(loaded);
                tracing::info!(
                    event = "certificates_reloaded",
                    path,
                    "new connections use the changed certificates"
                );
                self.log_expired();
            }
            Ok(loaded) if loaded.expired != self.current().expired => {
                *self.current.lock() = Arc::new(loaded);
                self.log_expired();
            }
            Err(problem) if earlier_problem.as_ref() != Some(&problem) => {
                tracing::warn!(
                    event = "certificates_unusable",
                    path,
                    "the previous certificates stay in use: {problem}"
                );
            }
            _ => {}
        }
    }
}

/// The current certificates. The default has none. Cheap to clone.
#[derive(Clone, Default)]
pub struct Certificates {
    public: Option<Arc<Set>>,
    internal: Option<Arc<Set>>,
    /// How connections between brokers use TLS.
    pub internal_mode: InternalTls,
}

impl fmt::Debug for Certificates {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Certificates").field("internal_mode", &self.internal_mode).finish_non_exhaustive()
    }
}

impl Certificates {
    /// Reads the files of the listeners that use TLS. Blocks.
    pub fn load(
        public: Option<TlsFiles>,
        listeners: &[Arc<ListenerPolicy>],
        internal: Option<TlsFiles>,
        internal_mode: InternalTls,
        clock: &SharedClock,
    ) -> Result<Self, String> {
        let profiles =
            listeners.iter().filter(|listener| listener.tls).map(|listener| profile(listener)).collect();
        let public = public.map(|files| Set::load(Source { files, profiles, is_internal: false }, clock));
        let internal = internal
            .map(|files| Set::load(Source { files, profiles: vec![INTERNAL], is_internal: true }, clock));
        Ok(Self { public: public.transpose()?, internal: internal.transpose()?, internal_mode })
    }

    /// Reads the files again at intervals, until `stop` is cancelled.
    pub async fn reload_periodically(self, clock: SharedClock, stop: CancellationToken) {
        while self.sets().next().is_some()
            && stop.run_until_cancelled(tokio::time::sleep(RELOAD_INTERVAL)).await.is_some()
        {
            let this = self.clone();
            let clock = Arc::clone(&clock);
            let reload = tokio::task::spawn_blocking(move || this.sets().for_each(|set| set.reload(&clock)));
            stop.run_until_cancelled(reload).await;
        }
    }

    fn sets(&self) -> impl Iterator<Item = &Arc<Set>> {
        self.public.iter().chain(&self.internal)
    }

    /// The settings of a client listener that uses TLS.
    pub(crate) fn server_config(&self, listener: &ListenerPolicy) -> Option<Arc<ServerConfig>> {
        self.public.as_ref()?.current().servers.get(&profile(listener)).cloned()
    }

    /// The settings of the internal listener, if it accepts TLS.
    pub(crate) fn internal_server_config(&self) -> Option<Arc<ServerConfig>> {
        self.internal.as_ref()?.current().servers.get(&INTERNAL).cloned()
    }

    /// The settings for a connection to another broker, if it must use TLS.
    pub fn internal_client_config(&self) -> Option<Arc<ClientConfig>> {
        self.internal.as_ref().filter(|_| self.internal_mode >= InternalTls::Dial)?.current().client.clone()
    }

    /// Each file in use, with its expiry in seconds since the Unix epoch.
    pub fn expiries(&self) -> std::collections::BTreeMap<String, i64> {
        let expiries = self.sets().flat_map(|set| set.current().expiries.clone());
        expiries.map(|(path, expiry)| (path.display().to_string(), expiry)).collect()
    }
}
