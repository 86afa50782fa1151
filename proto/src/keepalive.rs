//! Keepalive replies on the `Produce` stream.
//!
//! On a slow link, an HTTP/2 ping waits behind the batches that the client is sending, so the client receives nothing for a long
//! time. A client that sets [`INTERVAL_HEADER`] receives a reply with [`REQUEST_ID`] at that interval.

/// The request header that holds the interval in milliseconds.
pub const INTERVAL_HEADER: &str = "cairn-keepalive-ms";

/// The `request_id` of a keepalive reply. A client that sets the header must not use it for a request.
pub const REQUEST_ID: u64 = u64::MAX;
