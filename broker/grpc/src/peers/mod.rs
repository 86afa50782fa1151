//! The client side of broker-to-broker traffic: channels that carry quorum messages, heartbeats and records replicated
//! to this broker. The modules that create the messages interpret them. The server side of the same services is in
//! `listener/internal`.
//!
//! Invariants: records have their own connection, so they never delay a vote or a heartbeat. An unresponsive peer costs
//! its callers a timeout and affects nothing else. Only the calls of the service layer take a relay.
//!
//! A new call between brokers must use `RoutedChannels`, or a cut link stops it.

mod appenders;
mod channels;
mod convert;
mod dead_letters;
mod delegation;
mod dialer;
mod leaders;
mod messages;
mod ranges;
mod relay;
mod replication_streams;
mod routed;
pub(crate) mod share;
mod transactions;
mod transport;
mod waker;

pub(crate) use convert::{decode_report, encode_push};
pub use dead_letters::DeadLetterClient;
pub use delegation::Delegator;
pub use leaders::LeaderClient;
pub(crate) use messages::Messages;
pub use ranges::GrpcRangeSource;
pub(crate) use ranges::decode_range_request;
pub(crate) use relay::Relay;
pub(crate) use replication_streams::REPLICATE_PATH;
pub use replication_streams::ReplicationStreams;
pub(crate) use routed::RELAY_HEADER;
pub(crate) use transactions::{decode_call, encode_result};
pub use transport::GrpcTransport;
pub(crate) use waker::NotifyWaker;
