//! Recognizes that `--broker` names a Kafka listener instead of the gRPC listener, after a failure to connect.

use cairn_values::text::shell_word;
use std::{io, time::Duration};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::TcpStream,
};

/// The time limit for probing all addresses.
const PROBE_TIMEOUT: Duration = Duration::from_secs(1);
/// An `ApiVersions` v0 request: length, API key, version, the correlation id `crn?`, and a null client id.
pub(crate) const REQUEST: &[u8] = b"\0\0\0\x0a\0\x12\0\0crn?\xff\xff";

/// Returns advice if one of the addresses responds to the Kafka protocol.
pub(crate) async fn advice(addresses: &[String]) -> Option<String> {
    let probe_all = async {
        for address in addresses {
            if speaks_kafka(address).await.unwrap_or(false) {
                return address.rsplit_once(':');
            }
        }
        None
    };
    let (host, port) = tokio::time::timeout(PROBE_TIMEOUT, probe_all).await.ok()??;
    Some(format!(
        "{port} is the Kafka port; use the broker's gRPC port, which is 9095 by default: --broker {}",
        shell_word(format_args!("{host}:9095"))
    ))
}

async fn speaks_kafka(address: &str) -> io::Result<bool> {
    let mut stream = TcpStream::connect(address).await?;
    stream.write_all(REQUEST).await?;
    let mut length_and_correlation_id = [0; 8];
    stream.read_exact(&mut length_and_correlation_id).await?;
    Ok(length_and_correlation_id.ends_with(b"crn?"))
}
