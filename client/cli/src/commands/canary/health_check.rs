//! `cairn canary --health-check`: requests `/readyz` from a running canary, for images without an HTTP client.

use crate::support::{failure::Failure, output::Output};
use serde_json::json;
use std::{
    io,
    net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr},
    time::Duration,
};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::TcpStream,
    time::timeout,
};

/// Succeeds if the canary that listens on `address` reports within `limit` that it is ready.
pub(super) async fn run(mut address: SocketAddr, limit: Duration, output: Output) -> Result<(), Failure> {
    match address.ip() {
        IpAddr::V4(Ipv4Addr::UNSPECIFIED) => address.set_ip(Ipv4Addr::LOCALHOST.into()),
        IpAddr::V6(Ipv6Addr::UNSPECIFIED) => address.set_ip(Ipv6Addr::LOCALHOST.into()),
        _ => {}
    }
    match timeout(limit, is_ready(address)).await.unwrap_or_else(|elapsed| Err(elapsed.into())) {
        Ok(true) => output.print(&json!({ "ready": true }), || "ready\n".to_owned()),
        Ok(false) => Err(Failure::failed("no probe of the canary has succeeded yet").advise("see its log")),
        Err(error) => Err(Failure::failed(format!("no response from a canary at {address}: {error}"))
            .advise("pass the same --listen as to the running canary")),
    }
}

async fn is_ready(address: SocketAddr) -> io::Result<bool> {
    let mut stream = TcpStream::connect(address).await?;
    stream.write_all(b"GET /readyz HTTP/1.0\r\n\r\n").await?;
    let mut status = [0; "HTTP/1.0 200".len()];
    stream.read_exact(&mut status).await?;
    Ok(status.ends_with(b" 200"))
}
