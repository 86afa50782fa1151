//! The other brokers, as this one reaches them: channels, and on them the quorum's messages, heartbeats, and records on their way
//! here. What the messages mean is decided where they are made; the listener's side of the same services stands in
//! `listener/grpc/internal`.
//!
//! What always holds: records never hold up a vote or a heartbeat, they have a connection of their own; a peer that does not
//! answer costs its callers their patience and nobody else anything.

mod appenders;
mod bell;
mod channels;
mod convert;
mod following;
mod messages;
mod ranges;
mod transport;

pub(crate) use bell::LinkBell;
pub(crate) use convert::{push_message, report};
pub use following::Links;
pub(crate) use following::REPLICATE_PATH;
pub(crate) use messages::Messages;
pub use ranges::Ranges;
pub(crate) use ranges::range_request;
pub use transport::GrpcTransport;
