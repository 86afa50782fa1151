//! The client's settings, read from a `client.properties` file of a Java client or of librdkafka.

mod authentication;
mod error;
mod jaas;
mod properties;
mod tls;

pub use error::ConfigError;

use crate::sasl::Sasl;
use properties::Properties;
use rustls::ClientConfig;
use std::{fmt, path::Path, sync::Arc, time::Duration};

const DEFAULT_PORT: u16 = 9092;
const ADDRESS_KEYS: [&str; 2] = ["bootstrap.servers", "metadata.broker.list"];

/// Settings from the command line, which take precedence over the file.
#[derive(Clone, Default)]
pub struct Overrides {
    /// Comma-separated addresses, in place of `bootstrap.servers`.
    pub bootstrap: Option<String>,
    /// A shell command that prints a token. It selects OAUTHBEARER, and runs whenever the client needs a token.
    pub token_command: Option<String>,
}

/// How to reach a cluster. The `Debug` output has no secret.
#[derive(Clone)]
pub struct Config {
    /// The name that brokers see. It is always `cairn-link` at first, so that the link takes no application's quota.
    pub client_id: String,
    /// The limit for a TCP connection and its TLS handshake, 10 s by default.
    pub connect_timeout: Duration,
    /// The limit for one request and its response: `request.timeout.ms`, or 30 s.
    pub request_timeout: Duration,
    /// How long a call starts new attempts after transient failures, 3 s by default.
    pub retry_timeout: Duration,
    /// The largest response, 64 MiB by default. The strings and arrays that a response decodes to have the same limit.
    pub response_bytes_max: usize,
    bootstrap: Vec<String>,
    pub(crate) tls: Option<Arc<ClientConfig>>,
    pub(crate) sasl: Option<Sasl>,
}

impl fmt::Debug for Config {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.debug_struct("Config")
            .field("bootstrap", &self.bootstrap)
            .field("security_protocol", &self.security_protocol())
            .field("mechanism", &self.mechanism())
            .finish_non_exhaustive()
    }
}

impl Config {
    /// Reads a properties file, and the stores that it names. Blocks. Relative paths start at the working directory, as in Java.
    ///
    /// # Errors
    /// A file cannot be read, or a setting is missing, invalid or unsupported. The error says what to change.
    pub fn load(path: &Path, overrides: &Overrides) -> Result<Self, ConfigError> {
        Self::parse(&error::read_file(path)?, overrides)
    }

    /// Like [`Config::load`], but returns `None` if the file cannot be read or has addresses of its own.
    ///
    /// # Errors
    /// See [`Config::load`].
    pub fn load_without_addresses(path: &Path, overrides: &Overrides) -> Result<Option<Self>, ConfigError> {
        let file = error::read_file(path).ok().filter(|file| {
            Properties::parse(file).is_ok_and(|properties| properties.first(&ADDRESS_KEYS) == Ok(None))
        });
        file.map(|file| Self::parse(&file, overrides)).transpose()
    }

    /// Like [`Config::load`], for the contents of a properties file. It ignores the keys that do not concern connections.
    ///
    /// # Errors
    /// See [`Config::load`].
    pub fn parse(file: &[u8], overrides: &Overrides) -> Result<Self, ConfigError> {
        let properties = Properties::parse(file)?;
        let protocol = properties.get("security.protocol")?.unwrap_or_default().to_ascii_uppercase();
        let (has_tls, has_sasl) = match protocol.as_str() {
            "" | "PLAINTEXT" => (false, false),
            "SSL" => (true, false),
            "SASL_PLAINTEXT" => (false, true),
            "SASL_SSL" => (true, true),
            _ => {
                let problem = "must be PLAINTEXT, SSL, SASL_PLAINTEXT or SASL_SSL";
                return Err(ConfigError::invalid("security.protocol", problem));
            }
        };
        let token_command = overrides.token_command.as_deref();
        if token_command.is_some() && !has_sasl {
            let problem = "must be SASL_SSL or SASL_PLAINTEXT to log in with a token command";
            return Err(ConfigError::invalid("security.protocol", problem));
        }
        Ok(Self {
            client_id: "cairn-link".to_owned(),
            connect_timeout: Duration::from_secs(10),
            request_timeout: request_timeout(&properties)?,
            retry_timeout: Duration::from_secs(3),
            response_bytes_max: 64 << 20,
            sasl: has_sasl.then(|| authentication::read(&properties, token_command)).transpose()?,
            bootstrap: bootstrap(&properties, overrides)?,
            tls: has_tls.then(|| tls::read(&properties)).transpose()?.map(Arc::new),
        })
    }

    /// Returns the addresses that the client connects to first, as `HOST:PORT`.
    #[must_use]
    pub fn bootstrap(&self) -> &[String] {
        &self.bootstrap
    }

    /// Returns `PLAINTEXT`, `SSL`, `SASL_PLAINTEXT` or `SASL_SSL`.
    #[must_use]
    pub fn security_protocol(&self) -> &'static str {
        match (&self.sasl, &self.tls) {
            (None, None) => "PLAINTEXT",
            (None, Some(_)) => "SSL",
            (Some(_), None) => "SASL_PLAINTEXT",
            (Some(_), Some(_)) => "SASL_SSL",
        }
    }

    /// Returns the name of the SASL mechanism, if the client uses one.
    #[must_use]
    pub fn mechanism(&self) -> Option<&'static str> {
        self.sasl.as_ref().map(Sasl::mechanism)
    }

    /// Returns the principal that Kafka gives the client by default. `None` if it depends on a token or a certificate.
    #[must_use]
    pub fn principal(&self) -> Option<String> {
        let user = match &self.sasl {
            Some(Sasl::Plain { user, .. }) => user.as_str(),
            Some(Sasl::Scram(scram)) if !scram.is_delegation_token => scram.user.as_str(),
            None if self.tls.is_none() => "ANONYMOUS",
            _ => return None,
        };
        Some(format!("User:{user}"))
    }
}

fn bootstrap(properties: &Properties, overrides: &Overrides) -> Result<Vec<String>, ConfigError> {
    const KEY: &str = "bootstrap.servers";
    let list = match &overrides.bootstrap {
        Some(list) => list.clone(),
        None => properties.first(&ADDRESS_KEYS)?.unwrap_or_default(),
    };
    let mut addresses = Vec::new();
    for entry in list.split([',', ' ']).filter(|entry| !entry.is_empty()) {
        // Both kinds of client ignore a listener's name before the address.
        let entry = entry.split_once("://").map_or(entry, |(_, address)| address);
        let address = cairn_values::address(entry, DEFAULT_PORT);
        addresses.push(address.map_err(|error| ConfigError::invalid(KEY, format!("is invalid: {error}")))?);
    }
    if addresses.is_empty() {
        return Err(ConfigError::invalid(
            KEY,
            "is missing: add a line such as bootstrap.servers=kafka-1:9092, or pass --source kafka-1:9092",
        ));
    }
    Ok(addresses)
}

fn request_timeout(properties: &Properties) -> Result<Duration, ConfigError> {
    const KEY: &str = "request.timeout.ms";
    match properties.get(KEY)?.map(|text| text.parse::<u32>()) {
        None => Ok(Duration::from_secs(30)),
        Some(Ok(milliseconds @ 1..)) => Ok(Duration::from_millis(u64::from(milliseconds))),
        Some(_) => Err(ConfigError::invalid(KEY, "must be a positive number")),
    }
}

/// Reads `file` as every kind of setting that needs no other file.
pub(crate) fn fuzz(file: &[u8]) {
    let Ok(properties) = Properties::parse(file) else { return };
    drop(bootstrap(&properties, &Overrides::default()));
    drop(authentication::read(&properties, None));
    drop(authentication::read(&properties, Some("true")));
    drop(jaas::parse(&String::from_utf8_lossy(file)));
}
