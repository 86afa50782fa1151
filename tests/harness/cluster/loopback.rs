//! Gives each cluster a private subnet of 127.0.0.0/8. A broker keeps its ports across restarts, and no outgoing
//! connection can take one of them while the broker is down.

use anyhow::Context as _;
use std::{
    net::{IpAddr, Ipv4Addr, TcpListener},
    sync::atomic::{AtomicU32, Ordering},
};

/// A process claims a subnet by binding this port on the subnet's last address.
const CLAIM_PORT: u16 = 9000;
const ATTEMPTS: u32 = 1000;

/// Shared by all tests, so that a new cluster does not get the addresses that a finished test's clients may still call.
static NEXT_ATTEMPT: AtomicU32 = AtomicU32::new(0);

/// A subnet that stays claimed until this value is dropped.
#[derive(Debug)]
pub(super) struct Loopback {
    subnet: [u8; 2],
    _claim: TcpListener,
}

impl Loopback {
    /// Claims a free subnet.
    pub(super) fn claim() -> anyhow::Result<Self> {
        for _ in 0..ATTEMPTS {
            let attempt = NEXT_ATTEMPT.fetch_add(1, Ordering::Relaxed);
            // Any hash that spreads processes and clusters works here, because the bind resolves collisions.
            let spread = std::process::id().wrapping_mul(2_654_435_761).wrapping_add(attempt * 7919);
            let [_, _, first, second] = (spread >> 8).to_be_bytes();
            let subnet = [first.max(1), second];
            let address = Ipv4Addr::new(127, subnet[0], subnet[1], 254);
            if let Ok(claim) = TcpListener::bind((address, CLAIM_PORT)) {
                return Ok(Self { subnet, _claim: claim });
            }
        }
        None.context("no loopback subnet is free")
    }

    /// The address of one member.
    pub(super) fn member_address(&self, number: u8) -> IpAddr {
        let [first, second] = self.subnet;
        Ipv4Addr::new(127, first, second, number).into()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn two_clusters_have_different_addresses() {
        let one = Loopback::claim().expect("free");
        let two = Loopback::claim().expect("free");
        assert_ne!(one.member_address(1), two.member_address(1));
        assert!(one.member_address(1).is_loopback());
    }
}
