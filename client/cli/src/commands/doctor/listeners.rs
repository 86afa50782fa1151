//! Examines a listener over plain TCP, for what a failed gRPC call does not reveal.

use crate::support::kafka_port;
use cairn_doctor::AddressError;
use cairn_proto::{failure_cause::decode_rejection, v1::FailureCause};
use std::time::Duration;
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::TcpStream,
    time::timeout,
};

/// The time limit of each step.
const STEP_TIMEOUT: Duration = Duration::from_millis(500);

/// Returns a more exact error for a gRPC address, if there is one. A broker sends the reason for a rejection before any TLS
/// handshake and closes the connection, so only a client that sends nothing is sure to receive it.
pub(super) async fn explain_failure(address: &str, has_timed_out: bool) -> Option<AddressError> {
    let mut stream = timeout(STEP_TIMEOUT, TcpStream::connect(address)).await.ok()?.ok()?;
    let mut received = Vec::with_capacity(512);
    if timeout(STEP_TIMEOUT, stream.read_buf(&mut received)).await.is_err() {
        return has_timed_out.then(|| {
            AddressError::new(FailureCause::NoResponse, "it accepts connections but does not respond")
        });
    }
    decode_rejection(&received).map(|(cause, message)| AddressError::new(cause, message))
}

/// Sends a Kafka request, and names the protocol of the response if it is certainly another one.
pub(super) async fn other_protocol(mut stream: TcpStream) -> Option<&'static str> {
    // Unread bytes would turn the close into a reset.
    let mut received = Vec::with_capacity(4096);
    let exchange = async {
        stream.write_all(kafka_port::REQUEST).await?;
        stream.read_buf(&mut received).await
    };
    timeout(STEP_TIMEOUT, exchange).await.ok()?.ok()?;
    match received.as_slice() {
        [b'H', b'T', b'T', b'P', ..] => Some("HTTP"),
        // The header of a SETTINGS frame.
        [0, 0, _, 4, 0, 0, 0, 0, 0, ..] => Some("gRPC"),
        _ => None,
    }
}
