//! The broker's network listeners: sockets, connection limits and protocols. A listener only converts between its wire
//! format and calls of `service`.
//!
//! Invariants: open connections never exceed the limit. A connection that does not complete its handshake in time is
//! closed. Every accepted socket has `TCP_NODELAY`.

pub use cairn_grpc::listener as grpc;
pub use cairn_kafka as kafka;
pub use cairn_service::accept::{Acceptor, ConnectionLimits, ConnectionSlot};
