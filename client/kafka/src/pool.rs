//! Lends each request a connection. A request that is cancelled or fails closes its connection.
//!
//! A connection is not reused near the end of its SASL session. The next request logs in on a new one, which takes the place of
//! reauthentication (KIP-368): a broker ends an expired session only when a request arrives.
//!
//! Hosted services limit the rate of new connections, so the pool does too. Beyond that rate, a request waits for a connection
//! to become idle. If an attempt to connect fails meanwhile, the request shares its error, so no queue forms at a dead broker.

use crate::{
    cluster::metadata_request,
    config::Config,
    connection::Connection,
    error::{Error, quoted},
    login::log_in,
    wire::Call,
};
use parking_lot::Mutex;
use std::{collections::HashMap, fmt, sync::OnceLock, time::Duration};
use tokio::{
    sync::Notify,
    time::{Instant, timeout_at},
};

/// Some load balancers silently drop a connection after four idle minutes.
const IDLE_TIME_MAX: Duration = Duration::from_secs(180);
const IDLE_PER_BROKER_MAX: usize = 32;
/// The attempts to connect to one broker in each [`CONNECT_WINDOW`]. Amazon MSK's smallest brokers allow no more with IAM.
const CONNECTS_MAX: usize = 4;
const CONNECT_WINDOW: Duration = Duration::from_secs(1);
/// Keeps the arithmetic on a broker's session lifetime from overflowing.
const SESSION_MAX: Duration = Duration::from_secs(30 * 24 * 3600);

pub(crate) struct Pool {
    config: Config,
    idle: Mutex<Vec<Pooled>>,
    /// By address.
    attempts: Mutex<HashMap<String, Attempts>>,
    /// Notified when a connection becomes idle, or an attempt to connect fails.
    changed: Notify,
    /// The cluster id of the first broker that reported one.
    cluster_id: OnceLock<String>,
}

struct Pooled {
    connection: Connection,
    /// When four fifths of the SASL session have passed.
    renewal: Instant,
    last_used: Instant,
}

/// The recent attempts to connect to one broker.
#[derive(Default)]
struct Attempts {
    /// When each attempt leaves the window, in ascending order.
    expiries: Vec<Instant>,
    last_failure: Option<(Instant, Error)>,
}

impl Attempts {
    /// Counts an attempt for a request that has waited `since` then, or returns the time from which one is allowed.
    fn admit(&mut self, since: Instant, now: Instant) -> Result<Option<Instant>, Error> {
        if let Some((_, error)) = self.last_failure.as_ref().filter(|(time, _)| *time > since) {
            return Err(error.clone());
        }
        self.expiries.retain(|expiry| *expiry > now);
        if self.expiries.len() >= CONNECTS_MAX {
            return Ok(self.expiries.first().copied());
        }
        self.expiries.push(now + CONNECT_WINDOW);
        Ok(None)
    }
}

impl fmt::Debug for Pool {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.debug_struct("Pool").field("config", &self.config).finish_non_exhaustive()
    }
}

impl Pool {
    pub(crate) fn new(config: Config) -> Self {
        Self {
            config,
            idle: Mutex::default(),
            attempts: Mutex::default(),
            changed: Notify::new(),
            cluster_id: OnceLock::new(),
        }
    }

    pub(crate) fn config(&self) -> &Config {
        &self.config
    }

    /// Sends a request once.
    pub(crate) async fn call<C: Call>(&self, address: &str, request: &C) -> Result<C::Response, Error> {
        let mut pooled = self.acquire(address).await?;
        let result = pooled.connection.call(request).await;
        let mut idle = self.idle.lock();
        match &result {
            Ok(_) | Err(Error::Unsupported { .. }) => {
                if idle.iter().filter(|other| other.connection.address == address).count()
                    < IDLE_PER_BROKER_MAX
                {
                    idle.push(Pooled { last_used: Instant::now(), ..pooled });
                    self.changed.notify_waiters();
                }
            }
            // If the broker has restarted, its other connections would each fail a request too.
            Err(_) => idle.retain(|other| other.connection.address != address),
        }
        result
    }

    async fn acquire(&self, address: &str) -> Result<Pooled, Error> {
        let since = Instant::now();
        loop {
            let changed = self.changed.notified();
            if let Some(pooled) = self.take(address) {
                return Ok(pooled);
            }
            let wait =
                self.attempts.lock().entry(address.to_owned()).or_default().admit(since, Instant::now())?;
            let Some(allowed_at) = wait else { break };
            timeout_at(allowed_at, changed).await.unwrap_or_default();
        }
        Box::pin(self.open(address)).await.inspect_err(|error| {
            self.attempts.lock().entry(address.to_owned()).or_default().last_failure =
                Some((Instant::now(), error.clone()));
            self.changed.notify_waiters();
        })
    }

    fn take(&self, address: &str) -> Option<Pooled> {
        let now = Instant::now();
        let mut idle = self.idle.lock();
        idle.retain(|pooled| now < pooled.renewal && now < pooled.last_used + IDLE_TIME_MAX);
        let newest = idle.iter().rposition(|pooled| pooled.connection.address == address)?;
        Some(idle.remove(newest))
    }

    async fn open(&self, address: &str) -> Result<Pooled, Error> {
        let started = Instant::now();
        let mut connection = Connection::open(address, &self.config).await?;
        let session = match &self.config.sasl {
            Some(sasl) => log_in(&mut connection, sasl).await?,
            None => None,
        };
        connection.response_bytes_max = self.config.response_bytes_max;
        self.check_cluster(&mut connection).await?;
        let renewal = started + session.unwrap_or(SESSION_MAX).min(SESSION_MAX) * 4 / 5;
        Ok(Pooled { connection, renewal, last_used: started })
    }

    /// Fails if an address has passed to another cluster, as it does when the operator points a host name at the link's target.
    async fn check_cluster(&self, connection: &mut Connection) -> Result<(), Error> {
        let request = metadata_request(Some(&[]));
        let found = connection.call(&request).await?.cluster_id.unwrap_or_default();
        if found.is_empty() {
            return Ok(());
        }
        let expected = self.cluster_id.get_or_init(|| found.clone());
        if *expected == found {
            return Ok(());
        }
        let reason = format!("this address now belongs to the cluster {found}, and the source is {expected}");
        Err(Error::connection(&connection.address, quoted(reason)))
    }
}
