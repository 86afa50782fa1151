//! The gRPC servers of the Cairn broker, and its connections to other brokers.
//!
//! The entry points return boxed futures. The compiler generates the code of an `async fn` in each crate that polls it, so an
//! unboxed server would be compiled again by every caller.

pub mod listener;
pub mod peers;
