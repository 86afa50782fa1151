//! Recognizes a listener that uses TLS, after a connection in plain text has failed.

use futures_util::future::join_all;
use std::time::Duration;
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::TcpStream,
    time::timeout,
};

const PROBE_TIMEOUT: Duration = Duration::from_millis(500);
/// The first byte of a TLS alert, with which a server responds to plain text.
const ALERT_RECORD: u8 = 0x15;

/// Whether any of the addresses responds to plain text with a TLS alert.
pub(crate) async fn is_any_tls(addresses: &[String]) -> bool {
    let first_byte = async |address: &String| {
        let mut connection = TcpStream::connect(address).await?;
        connection.write_all(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n").await?;
        connection.read_u8().await
    };
    let probes = addresses.iter().map(|address| timeout(PROBE_TIMEOUT, first_byte(address)));
    join_all(probes).await.iter().any(|byte| matches!(byte, Ok(Ok(ALERT_RECORD))))
}
