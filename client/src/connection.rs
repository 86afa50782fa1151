//! Channels to brokers, tuned for large batches, and unary calls with a timeout that distinguish "never sent" from
//! "sent, but no response".
//!
//! Invariants: no connection carries so many streams that a new one has to wait; every connection runs in the client's
//! runtime, not in that of the first caller that needed it; a connection that reached the wrong broker gets no new callers.

use crate::{
    BrokerChannel, Channel, ConnectError, Security,
    clock::FOREVER,
    config::{DECODED_MESSAGE_BYTES_MAX, DECOMPRESSED_BATCH_BYTES_MAX, Timeouts},
    socket::Connector,
};
use cairn_proto::identity::is_misrouted;
use cairn_proto::v1::{
    ErrorCode, FailureCause, admin_client::AdminClient, cluster_client::ClusterClient,
    groups_client::GroupsClient, log_client::LogClient, queues_client::QueuesClient,
    transactions_client::TransactionsClient,
};
use parking_lot::Mutex;
use std::{
    collections::HashMap,
    error::Error as _,
    iter::once,
    sync::{Arc, Weak},
    time::Duration,
};
use tokio::runtime::Handle;
use tonic::{Code, Response, Status, transport::Endpoint};

/// The HTTP/2 setting that matters most for throughput. The default frame size is only 16 KiB.
const FRAME_BYTES_MAX: u32 = 1024 * 1024;
const STREAM_WINDOW_BYTES: u32 = 8 * 1024 * 1024;
const CONNECTION_WINDOW_BYTES: u32 = 16 * 1024 * 1024;

/// Maximum long-lived streams per connection. A stream that waits to open blocks all requests on its connection,
/// including unary calls. HTTP/2 recommends that peers allow at least 100 streams.
const STREAMS_PER_CONNECTION_MAX: usize = 64;

/// What a connection carries. Each kind has its own connections: on a slow link, a heartbeat or an acknowledgement would
/// otherwise wait for minutes behind batches in the socket buffers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Traffic {
    /// Unary calls, group heartbeats and the routing watch.
    Control,
    Produce,
    Fetch,
}

/// The connections to one broker for one kind of traffic.
#[derive(Debug)]
struct Channels {
    /// Carries unary calls, and streams up to the per-connection limit.
    first: Arc<BrokerChannel>,
    /// Overflow connections. Each closes with its last stream.
    overflow: Vec<Weak<BrokerChannel>>,
}

/// A channel with a slot for one long-lived stream. Dropping it frees the slot.
#[derive(Clone, Debug)]
pub(crate) struct StreamSlot {
    pub(crate) channel: BrokerChannel,
    _connection: Arc<BrokerChannel>,
}

/// The name and version that this library announces, and the default client id.
pub(crate) const SOFTWARE: &str = concat!("cairn-client/", env!("CARGO_PKG_VERSION"));

/// All channels of one client.
#[derive(Debug)]
pub(crate) struct Connections {
    client_id: String,
    /// The `User-Agent`.
    software: String,
    /// The addresses that the application gave. Every other address is one that a broker advertises.
    bootstrap: Option<Vec<String>>,
    pub(crate) timeouts: Timeouts,
    security: Security,
    /// The runtime for the connections' tasks.
    runtime: Handle,
    channels: Mutex<HashMap<(String, Traffic), Channels>>,
    /// The cluster that all calls are meant for, once the client knows its id.
    cluster: Mutex<Option<String>>,
}

impl Connections {
    pub(crate) fn new(client_id: String, timeouts: Timeouts, security: Security, runtime: Handle) -> Self {
        Self {
            client_id,
            software: SOFTWARE.to_owned(),
            bootstrap: None,
            timeouts,
            security,
            runtime,
            channels: Mutex::new(HashMap::new()),
            cluster: Mutex::new(None),
        }
    }

    pub(crate) fn with_software(self, software: String) -> Self {
        Self { software, ..self }
    }

    pub(crate) fn with_bootstrap(self, addresses: Vec<String>) -> Self {
        Self { bootstrap: Some(addresses), ..self }
    }

    /// Returns the id of the cluster that calls expect.
    pub(crate) fn expected_cluster(&self) -> Option<String> {
        self.cluster.lock().clone()
    }

    /// Makes later calls expect this cluster. Ignores the empty id of a broker that has not joined one.
    pub(crate) fn expect_cluster(&self, cluster: &str) {
        if !cluster.is_empty() {
            *self.cluster.lock() = Some(cluster.to_owned());
        }
    }

    /// Returns the channel for unary calls that any broker of the cluster may serve. It connects on first use and reconnects
    /// after a failure.
    pub(crate) fn channel(&self, address: &str) -> Result<BrokerChannel, ConnectError> {
        Ok(self.expecting(&self.unchecked_channel(address)?, None))
    }

    /// Returns the channel for unary calls to one broker.
    pub(crate) fn channel_to(&self, broker: u32, address: &str) -> Result<BrokerChannel, ConnectError> {
        Ok(self.expecting(&self.unchecked_channel(address)?, Some(broker)))
    }

    /// Returns the channel for unary calls that a broker of any cluster may serve.
    pub(crate) fn unchecked_channel(&self, address: &str) -> Result<BrokerChannel, ConnectError> {
        self.with_channels(address, Traffic::Control, |channels| Ok(BrokerChannel::clone(&channels.first)))
    }

    /// Returns a channel for a long-lived stream or for long-polling calls. Without `broker`, any broker of the cluster may
    /// serve them.
    pub(crate) fn stream_slot(
        &self,
        broker: Option<u32>,
        address: &str,
        traffic: Traffic,
    ) -> Result<StreamSlot, ConnectError> {
        let connection = self.channel_for_stream(address, traffic)?;
        Ok(StreamSlot { channel: self.expecting(&connection, broker), _connection: connection })
    }

    fn expecting(&self, channel: &BrokerChannel, broker: Option<u32>) -> BrokerChannel {
        channel.expecting(self.cluster.lock().as_deref(), broker)
    }

    /// Returns a connection with room for a stream. Each holder of the `Arc` counts as one.
    fn channel_for_stream(
        &self,
        address: &str,
        traffic: Traffic,
    ) -> Result<Arc<BrokerChannel>, ConnectError> {
        // Other references count as streams too, which at worst leaves a slot or two unused.
        let has_room =
            |channel: &Arc<BrokerChannel>| Arc::strong_count(channel) <= STREAMS_PER_CONNECTION_MAX;
        self.with_channels(address, traffic, |channels| {
            channels
                .overflow
                .retain(|channel| channel.upgrade().is_some_and(|open| open.mismatch().is_none()));
            let overflow = channels.overflow.iter().filter_map(Weak::upgrade);
            if let Some(channel) = once(Arc::clone(&channels.first)).chain(overflow).find(has_room) {
                return Ok(channel);
            }
            let channel = Arc::new(BrokerChannel::new(self.connect(address)?));
            channels.overflow.push(Arc::downgrade(&channel));
            Ok(channel)
        })
    }

    fn with_channels<T>(
        &self,
        address: &str,
        traffic: Traffic,
        choose: impl FnOnce(&mut Channels) -> Result<T, ConnectError>,
    ) -> Result<T, ConnectError> {
        let key = (address.to_owned(), traffic);
        let mut all = self.channels.lock();
        if let Some(channels) = all.get_mut(&key) {
            if channels.first.mismatch().is_some() {
                channels.first = Arc::new(BrokerChannel::new(self.connect(address)?));
            }
            return choose(channels);
        }
        let first = Arc::new(BrokerChannel::new(self.connect(address)?));
        choose(all.entry(key).or_insert(Channels { first, overflow: Vec::new() }))
    }

    fn connect(&self, address: &str) -> Result<Channel, ConnectError> {
        let client_id = self.client_id.parse().map_err(|error| ConnectError::InvalidAddress {
            address: address.to_owned(),
            reason: format!("the client id has a control character: {error}"),
        })?;
        // The socket detects a silent broker, so an unanswered ping needs no timeout.
        let endpoint = endpoint(address, &self.software)?
            .http2_keep_alive_interval(self.timeouts.keepalive_interval())
            .keep_alive_timeout(FOREVER)
            .keep_alive_while_idle(true);
        let _entered = self.runtime.enter();
        let mut connector = Connector::new(address, self.timeouts, self.security.clone());
        connector.is_advertised =
            self.bootstrap.as_ref().is_some_and(|given| given.iter().all(|other| other != address));
        let transport = endpoint.connect_with_connector_lazy(connector);
        Ok(Channel { transport, credentials: self.security.credentials.clone(), client_id })
    }

    /// Drops all cached channels. Each connection closes once it has no other users.
    pub(crate) fn clear(&self) {
        self.channels.lock().clear();
    }
}

impl Security {
    /// Returns a channel to one broker, for the generated clients of `cairn-proto`. It connects on first use, and has no timeouts
    /// and no failover. Call it inside a Tokio runtime.
    ///
    /// # Errors
    /// The address is not `HOST:PORT`.
    pub fn channel(&self, address: &str, client_id: &str) -> Result<Channel, ConnectError> {
        let timeouts = Timeouts { connect: FOREVER, silence: FOREVER };
        Connections::new(client_id.to_owned(), timeouts, self.clone(), tokio::runtime::Handle::current())
            .connect(address)
    }
}

/// Validates an address without connecting.
pub(crate) fn check_address(address: &str) -> Result<(), ConnectError> {
    endpoint(address, "").map(drop)
}

fn endpoint(address: &str, software: &str) -> Result<Endpoint, ConnectError> {
    let invalid = |reason: String| ConnectError::InvalidAddress { address: address.to_owned(), reason };
    let (host, port) = address.rsplit_once(':').ok_or_else(|| invalid("the port is missing".to_owned()))?;
    if host.is_empty() {
        return Err(invalid("the host is missing".to_owned()));
    }
    match port.parse::<u16>() {
        Ok(0) => return Err(invalid("cannot connect to port 0".to_owned())),
        Ok(_) => {}
        Err(error) => return Err(invalid(format!("port {port:?}: {error}"))),
    }
    let endpoint =
        Endpoint::from_shared(format!("http://{address}")).map_err(|error| invalid(error.to_string()))?;
    let endpoint = endpoint.user_agent(software).map_err(|error| invalid(error.to_string()))?;
    Ok(endpoint
        .max_frame_size(FRAME_BYTES_MAX)
        .initial_stream_window_size(STREAM_WINDOW_BYTES)
        .initial_connection_window_size(CONNECTION_WINDOW_BYTES))
}

pub(crate) fn log_client(channel: BrokerChannel) -> LogClient<BrokerChannel> {
    LogClient::new(channel)
        .max_decoding_message_size(DECODED_MESSAGE_BYTES_MAX)
        .max_encoding_message_size(usize::MAX)
}

pub(crate) fn admin_client(channel: BrokerChannel) -> AdminClient<BrokerChannel> {
    AdminClient::new(channel).max_decoding_message_size(DECODED_MESSAGE_BYTES_MAX)
}

pub(crate) fn cluster_client(channel: BrokerChannel) -> ClusterClient<BrokerChannel> {
    ClusterClient::new(channel).max_decoding_message_size(DECODED_MESSAGE_BYTES_MAX)
}

pub(crate) fn groups_client(channel: BrokerChannel) -> GroupsClient<BrokerChannel> {
    GroupsClient::new(channel).max_decoding_message_size(DECODED_MESSAGE_BYTES_MAX)
}

/// The broker decompresses a queue's records, so one of them can be as large as a decompressed batch.
pub(crate) fn queues_client(channel: BrokerChannel) -> QueuesClient<BrokerChannel> {
    QueuesClient::new(channel).max_decoding_message_size(DECOMPRESSED_BATCH_BYTES_MAX)
}

pub(crate) fn transactions_client(channel: BrokerChannel) -> TransactionsClient<BrokerChannel> {
    TransactionsClient::new(channel).max_decoding_message_size(DECODED_MESSAGE_BYTES_MAX)
}

/// Why a call got no response.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum CallError {
    /// The request definitely had no effect.
    NotSent(String),
    /// The broker rejected the request before processing it. A retry would be rejected too.
    Rejected(ErrorCode, String),
    /// The request was sent and its outcome is unknown.
    OutcomeUnknown(String),
}

impl CallError {
    /// Returns the error text.
    pub(crate) fn reason(&self) -> &str {
        match self {
            Self::NotSent(reason) | Self::Rejected(_, reason) | Self::OutcomeUnknown(reason) => reason,
        }
    }
}

/// Waits for one unary call, at most `timeout`.
pub(crate) async fn call<T>(
    address: &str,
    timeout: Duration,
    request: impl Future<Output = Result<Response<T>, Status>>,
) -> Result<T, CallError> {
    match tokio::time::timeout(timeout, request).await {
        Ok(Ok(response)) => Ok(response.into_inner()),
        Ok(Err(status)) => Err(classify(address, &status)),
        Err(_) => Err(CallError::OutcomeUnknown(format!("{address} did not respond within {timeout:?}"))),
    }
}

/// Decides from its status whether a call may have had an effect.
pub(crate) fn classify(address: &str, status: &Status) -> CallError {
    let reason = describe(address, status);
    match status.code() {
        _ if never_connected(status) || is_misrouted(status) => CallError::NotSent(reason),
        Code::InvalidArgument
        | Code::Unimplemented
        | Code::FailedPrecondition
        | Code::OutOfRange
        | Code::NotFound => CallError::Rejected(ErrorCode::InvalidRequest, reason),
        Code::PermissionDenied => CallError::Rejected(ErrorCode::NotAuthorized, reason),
        Code::Unauthenticated => CallError::Rejected(ErrorCode::Unauthenticated, reason),
        Code::ResourceExhausted => CallError::NotSent(reason),
        _ => CallError::OutcomeUnknown(reason),
    }
}

pub(crate) fn never_connected(status: &Status) -> bool {
    let mut source = status.source();
    while let Some(error) = source {
        if error.is::<tonic::ConnectError>() {
            return true;
        }
        source = error.source();
    }
    false
}

/// Whether the call reached another broker of the expected cluster.
pub(crate) fn reached_other_broker(status: &Status) -> bool {
    is_misrouted(status) && FailureCause::of(status) != FailureCause::OtherCluster
}

/// Formats a status using its root cause, which is the informative one (such as "Connection refused").
pub(crate) fn describe(address: &str, status: &Status) -> String {
    let mut root_cause = status.message().to_owned();
    let mut source = status.source();
    while let Some(error) = source {
        root_cause = error.to_string();
        source = error.source();
    }
    if root_cause.is_empty() {
        root_cause = match status.code() {
            // gRPC gives no message for an unknown method.
            Code::Unimplemented => "the broker's version does not support this request: upgrade the cluster",
            code => code.description(),
        }
        .to_owned();
    }
    let setting = if reached_other_broker(status) { " (advertise-grpc)" } else { "" };
    format!("{address}: {root_cause}{setting}")
}

#[cfg(test)]
mod tests;
