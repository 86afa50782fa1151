//! What the API and the console need from the broker that hosts them.

use axum::http::HeaderMap;
use bytes::Bytes;
use cairn_access::{Operation, Pattern, ResourceType};
use cairn_proto::v1::TopicRouting;
use std::{
    collections::BTreeMap,
    net::{IpAddr, Ipv4Addr, SocketAddr},
    sync::Arc,
    time::Duration,
};
use tonic::Status;

/// The settings of one HTTP listener.
#[derive(Clone, Debug, Default)]
pub struct Site {
    /// Whether the listener uses TLS.
    pub tls: bool,
    /// Whether users can log in with a password.
    pub takes_passwords: bool,
    /// Whether users can log in with a signed token.
    pub takes_tokens: bool,
    /// Whether users can log in with OpenID Connect.
    pub has_single_sign_on: bool,
    /// The host names that a request without TLS may use, besides `localhost` and IP addresses. Ports are ignored.
    pub hosts: Vec<String>,
    /// The foreign origins whose pages may call the API.
    pub origins: Vec<String>,
    /// The listener's connection limit.
    pub connections_max: usize,
    /// The deadline of a call.
    pub request_timeout: Duration,
}

impl Site {
    /// The URL that opens the console on the machine of a listener that is bound to `address`.
    pub fn console_url(&self, mut address: SocketAddr) -> String {
        if address.ip().is_unspecified() {
            address.set_ip(Ipv4Addr::LOCALHOST.into());
        }
        format!("{}://{address}/console/", if self.tls { "https" } else { "http" })
    }
}

/// The credentials of a login. They have no `Debug` output.
pub enum Login {
    /// A user of the cluster.
    Password {
        /// The user's name.
        user: String,
        /// The user's password.
        password: String,
    },
    /// A signed token.
    Token(String),
    /// A browser's return from the OpenID provider.
    SingleSignOn {
        /// The secret from [`Connection::start_single_sign_on`].
        secret: String,
        /// The URL that the browser returned to, without its query.
        redirect_uri: String,
        /// The parameters in that query.
        response: BTreeMap<String, String>,
    },
}

/// Proof of a login that every broker accepts.
pub struct Ticket {
    /// The value for the cookie.
    pub text: String,
    /// How long to keep it.
    pub lifetime: Duration,
}

/// One HTTP connection. Its methods fail with `UNAUTHENTICATED` for wrong credentials, with `RESOURCE_EXHAUSTED` if the broker
/// cannot check them now, and with `UNAVAILABLE` while the broker starts.
#[tonic::async_trait]
pub trait Connection: Send + Sync {
    /// Identifies the sender of a request by its `Authorization` header, its ticket or its connection, in that order.
    async fn authenticate(
        &self,
        headers: &HeaderMap,
        ticket: Option<&str>,
    ) -> Result<Arc<dyn Backend>, Status>;

    /// Exchanges credentials for a ticket.
    async fn log_in(&self, login: Login) -> Result<Ticket, Status>;

    /// Returns the URL of the OpenID provider's login page, and a secret that the browser must bring back to `redirect_uri`.
    async fn start_single_sign_on(&self, redirect_uri: &str) -> Result<(String, String), Status>;
}

/// The brokers of the cluster, as the hosting broker knows them.
#[derive(Clone, Debug)]
pub struct Topology {
    /// The hosting broker.
    pub local: u32,
    /// Each registered broker, and whether it is unfenced.
    pub brokers: BTreeMap<u32, bool>,
    /// Whether the topic that stores the groups exists yet.
    pub has_groups: bool,
    /// Whether the topic that stores the schemas exists yet.
    pub has_schemas: bool,
}

/// One unary gRPC call.
#[derive(Debug)]
pub struct Call {
    /// The broker that runs it; `None` for the hosting broker.
    pub broker: Option<u32>,
    /// The method's path.
    pub method: &'static str,
    /// The encoded request.
    pub request: Bytes,
    /// The call's deadline.
    pub timeout: Duration,
    /// Set for a transactional batch of `Log.Produce`.
    pub transactional_id: Option<String>,
}

/// A permission that a page, a link or a button needs.
#[derive(Clone, Copy, Debug)]
pub enum Need<'a> {
    /// An operation on the resource with this name.
    Resource(Operation, ResourceType, &'a str),
    /// An operation on at least one resource whose name starts with this prefix.
    Any(Operation, ResourceType, &'a str),
    /// The deletion of this topic.
    DeleteTopic(&'a str),
    /// An operation on a subject of the schema registry.
    Subject(Operation, &'a str),
}

impl<'a> Need<'a> {
    pub(crate) fn cluster(operation: Operation) -> Self {
        Self::Resource(operation, ResourceType::Cluster, Pattern::CLUSTER_NAME)
    }

    pub(crate) fn topic(operation: Operation, name: &'a str) -> Self {
        Self::Resource(operation, ResourceType::Topic, name)
    }

    pub(crate) fn group(operation: Operation, name: &'a str) -> Self {
        Self::Resource(operation, ResourceType::Group, name)
    }
}

/// The cluster, with the permissions and quotas of one request's sender.
#[tonic::async_trait]
pub trait Backend: Send + Sync {
    /// The sender's name in ACLs.
    fn principal(&self) -> &str;

    /// `Group:NAME` for each group in the sender's token.
    fn token_groups(&self) -> &[String];

    /// The sender's client id and host.
    fn origin(&self) -> (&str, IpAddr);

    /// Whether the sender was identified by a ticket.
    fn has_ticket(&self) -> bool;

    /// Whether the sender has a permission. This records no denial, and only decides what a page shows.
    fn allows(&self, need: Need<'_>) -> bool;

    /// Fails with `PERMISSION_DENIED` unless the sender has a permission. A denial is audited like that of a call.
    fn authorize(&self, operation: Operation, kind: ResourceType, name: &str) -> Result<(), Status>;

    /// The time in Unix milliseconds.
    fn now_ms(&self) -> i64;

    /// The time on a monotonic clock.
    fn elapsed(&self) -> Duration;

    /// Whether the hosting broker has no contact with the quorum, so that its metadata is only the last known state.
    fn is_stale(&self) -> bool;

    /// Counts a visible topic's partitions whose leader has reported corrupt or missing records.
    fn corrupt_leaders(&self, topic: &str) -> usize;

    /// Returns the link that fills a visible topic, which then rejects producers.
    fn link_of(&self, topic: &str) -> Option<String>;

    /// Lists the brokers. Fails while the broker shuts down.
    fn topology(&self) -> Result<Topology, Status>;

    /// Returns a topic's leaders, or `None` if the hosting broker does not know the topic. Needs Describe on the topic.
    fn routing(&self, topic: &str) -> Result<Option<TopicRouting>, Status>;

    /// Waits up to `wait` until one of the partitions has a committed record at or after its offset. It may return sooner, for
    /// example if a leader changes. Needs Read on the topic.
    async fn await_records(
        &self,
        topic: &str,
        positions: &[(u32, i64)],
        wait: Duration,
    ) -> Result<(), Status>;

    /// Runs a call and returns the encoded response. Fails with `UNAVAILABLE` if another broker does not respond.
    async fn call(&self, call: Call) -> Result<Bytes, Status>;
}
