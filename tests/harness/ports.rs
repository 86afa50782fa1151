//! Ports for a broker that restarts at the same address. A port that came from port 0 is unsuitable: while the broker is down,
//! the kernel can give it to another test's listener or outgoing connection.

use anyhow::Context as _;
use parking_lot::Mutex;
use std::{
    net::{Ipv4Addr, TcpListener, UdpSocket},
    ops::Range,
};

/// Below the ports that Linux assigns by default.
const PORTS: Range<u16> = 20_000..32_768;

/// A process claims a TCP port by binding the UDP port with the same number, until it exits.
static CLAIMS: Mutex<Vec<UdpSocket>> = Mutex::new(Vec::new());

/// Returns an address on 127.0.0.1 that no other test gets.
///
/// # Errors
/// All ports are in use.
pub fn reserved_address() -> anyhow::Result<String> {
    let claim = PORTS
        .filter_map(|port| UdpSocket::bind((Ipv4Addr::LOCALHOST, port)).ok())
        .find(|claim| claim.local_addr().and_then(TcpListener::bind).is_ok())
        .context("no port is free")?;
    let address = claim.local_addr()?.to_string();
    CLAIMS.lock().push(claim);
    Ok(address)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn address_without_a_listener_is_not_returned_twice() {
        assert_ne!(reserved_address().expect("free"), reserved_address().expect("free"));
    }
}
