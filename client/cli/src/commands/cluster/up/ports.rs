//! Assigns ports to brokers. The first broker gets the default ports, and each further broker's ports are 10 higher.
//!
//! A TCP port must be free for its broker to bind it, so checking it reserves nothing. The command therefore also binds the UDP port
//! with the same number, as a lock against other runs. The kernel releases that lock when the process exits.

use crate::support::failure::Failure;
use std::{
    collections::BTreeSet,
    io::ErrorKind,
    net::{Ipv4Addr, TcpListener, UdpSocket},
};

const BASE_DEFAULT: u16 = 9092;
const STEP: u16 = 10;
/// The distance between the port ranges that are tried.
const RANGE_STEP: u16 = 1000;
const ATTEMPTS: u16 = 20;
// Offsets from a broker's Kafka port.
const GRPC: u16 = 3;
const INTERNAL: u16 = 4;
const RELAY: u16 = 5;
const HTTP: u16 = 552;

/// The ports of all brokers, which are numbered from 1.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Ports {
    base: u16,
    brokers: u16,
    /// Whether the brokers reach each other through relays.
    has_relays: bool,
}

/// Keeps other runs from choosing the same ports until it is dropped, also while a broker is down.
#[derive(Debug)]
pub(crate) struct Reservation {
    _locks: Vec<UdpSocket>,
}

impl Ports {
    /// Finds a range in which every port is free. Tries the requested range first, then higher ones if `may_shift` is set.
    pub(crate) fn find_free(
        base: Option<u16>,
        brokers: u16,
        may_shift: bool,
    ) -> Result<(Self, Reservation), Failure> {
        Self { base: base.unwrap_or(BASE_DEFAULT), brokers, has_relays: false }.or_higher(may_shift)
    }

    /// Finds a free range at or above `base` that also has a port for a relay before each broker's internal listener.
    pub(crate) fn find_free_with_relays(base: u16, brokers: u16) -> Result<(Self, Reservation), Failure> {
        Self { base, brokers, has_relays: true }.or_higher(true)
    }

    fn or_higher(self, may_shift: bool) -> Result<(Self, Reservation), Failure> {
        let taken = match self.reserve() {
            Ok(reservation) => return Ok((self, reservation)),
            Err(taken) => taken,
        };
        let candidates = (1..ATTEMPTS)
            .map(|attempt| Self { base: self.base.saturating_add(attempt * RANGE_STEP), ..self });
        let free = candidates.filter(|_| may_shift).find_map(|ports| Some((ports, ports.reserve().ok()?)));
        free.ok_or_else(|| {
            Failure::failed(format!("port {taken} is in use"))
                .advise("stop the process that uses it, or choose other ports with --base-port PORT")
                .detail("port", taken)
        })
    }

    /// Fails with the first port that is reserved or in use.
    fn reserve(self) -> Result<Reservation, u16> {
        let offsets = [0, GRPC, INTERNAL, HTTP, self.advertised_offset()];
        let ports = (1..=self.brokers).flat_map(|number| offsets.map(|offset| self.port(number, offset)));
        let mut locks = Vec::new();
        for port in ports.collect::<BTreeSet<_>>() {
            // The lock comes first, so that the check cannot take a port that another run's broker is about to bind.
            match UdpSocket::bind((Ipv4Addr::LOCALHOST, port)) {
                Err(error) if error.kind() == ErrorKind::AddrInUse => return Err(port),
                // A host that forbids UDP can still run one cluster.
                lock => locks.extend(lock.ok()),
            }
            if TcpListener::bind((Ipv4Addr::LOCALHOST, port)).is_err() {
                return Err(port);
            }
        }
        Ok(Reservation { _locks: locks })
    }

    fn port(self, number: u16, offset: u16) -> u16 {
        self.base.saturating_add(offset).saturating_add(number.saturating_sub(1) * STEP)
    }

    fn address(self, number: u16, offset: u16) -> String {
        format!("{}:{}", Ipv4Addr::LOCALHOST, self.port(number, offset))
    }

    /// The address for Kafka clients.
    pub(crate) fn kafka(self, number: u16) -> String {
        self.address(number, 0)
    }

    /// The address for gRPC clients.
    pub(crate) fn grpc(self, number: u16) -> String {
        self.address(number, GRPC)
    }

    fn advertised_offset(self) -> u16 {
        if self.has_relays { RELAY } else { INTERNAL }
    }

    /// The address that other brokers connect to: the relay's if there is one, otherwise the internal listener's.
    pub(crate) fn advertised_internal(self, number: u16) -> String {
        self.address(number, self.advertised_offset())
    }

    /// The address of the listener for other brokers.
    pub(crate) fn internal(self, number: u16) -> String {
        self.address(number, INTERNAL)
    }

    /// The address for health checks and metrics.
    pub(crate) fn http(self, number: u16) -> String {
        self.address(number, HTTP)
    }

    /// The value of `--quorum`. The voters are the first one, three or five brokers, depending on the cluster's size.
    pub(crate) fn quorum(self) -> String {
        let voters = match self.brokers {
            0..3 => 1,
            3..5 => 3,
            _ => 5,
        };
        let voters: Vec<_> =
            (1..=voters).map(|number| format!("{number}@{}", self.advertised_internal(number))).collect();
        voters.join(",")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn first_broker_gets_default_ports_and_others_are_offset() {
        let ports = Ports { base: BASE_DEFAULT, brokers: 4, has_relays: false };
        assert_eq!(ports.kafka(1), "127.0.0.1:9092");
        assert_eq!(ports.grpc(1), "127.0.0.1:9095");
        assert_eq!(ports.internal(1), "127.0.0.1:9096");
        assert_eq!(ports.http(1), "127.0.0.1:9644");
        assert_eq!(ports.grpc(3), "127.0.0.1:9115");
        assert_eq!(ports.quorum(), "1@127.0.0.1:9096,2@127.0.0.1:9106,3@127.0.0.1:9116");
        assert_eq!(Ports { brokers: 2, ..ports }.quorum(), "1@127.0.0.1:9096");
        assert_eq!(Ports { brokers: 2, has_relays: true, ..ports }.quorum(), "1@127.0.0.1:9097");
    }

    #[test]
    fn reserved_ports_are_not_chosen_again_before_a_broker_binds_them() {
        let (first, _reservation) = Ports::find_free(Some(11_300), 2, true).unwrap();
        for base in [first.base, first.base + STEP] {
            assert!(Ports::find_free(Some(base), 1, true).unwrap().0.base >= base + RANGE_STEP);
        }
    }

    #[test]
    fn port_in_use_is_named_in_the_error() {
        let taken = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
        let base = taken.local_addr().unwrap().port();
        let failure = Ports::find_free(Some(base), 1, false).unwrap_err();
        assert!(failure.message.contains(&base.to_string()), "{}", failure.message);
    }
}
