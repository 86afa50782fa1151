//! The broker's network listeners: sockets, connection limits and protocols. A listener only converts between its wire
//! format and calls of `service`.
//!
//! Invariants: open connections never exceed the limit. A connection that does not complete its handshake in time is
//! closed. Every accepted socket has `TCP_NODELAY`.

mod accept;
pub mod grpc;
pub mod kafka;

pub use accept::{Acceptor, ConnectionLimits, ConnectionSlot};
