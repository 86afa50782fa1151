//! `cairn canary --health-check`: requests `/readyz` from a running canary, for images without an HTTP client.

use crate::support::{failure::Failure, output::Output};
use serde_json::json;
use std::{
    net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr},
    time::Duration,
};
use tokio::time::timeout;

/// Succeeds if the canary that listens on `address` reports within `limit` that it is ready.
pub(super) async fn run(mut address: SocketAddr, limit: Duration, output: Output) -> Result<(), Failure> {
    match address.ip() {
        IpAddr::V4(Ipv4Addr::UNSPECIFIED) => address.set_ip(Ipv4Addr::LOCALHOST.into()),
        IpAddr::V6(Ipv6Addr::UNSPECIFIED) => address.set_ip(Ipv6Addr::LOCALHOST.into()),
        _ => {}
    }
    let result = timeout(limit, cairn_https::probe(&address.to_string(), "/readyz", None)).await;
    match result.unwrap_or_else(|_| Err("timed out".into())) {
        Ok((status, _)) if status == 200 => output.print(&json!({ "ready": true }), || "ready\n".to_owned()),
        Ok(_) => Err(Failure::failed("no probe of the canary has succeeded yet").advise("see its log")),
        Err(error) => Err(Failure::failed(format!("no response from a canary at {address}: {error}"))
            .advise("pass the same --listen as to the running canary")),
    }
}
