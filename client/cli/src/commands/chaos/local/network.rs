//! The simulated network between the local brokers: one relay before each broker's internal listener, and one link for each
//! pair of brokers. Clients connect directly.
//!
//! A broker advertises the same address to all peers, and all of them connect from 127.0.0.1. To find the link of a new
//! connection, the relay therefore looks up in `/proc` which broker process owns the other end.

use crate::{commands::cluster::up::ports::Ports, support::failure::Failure};
use cairn_checker::relay::{Link, Relay, Router, SourceSocket};
use parking_lot::Mutex;
use std::{collections::BTreeMap, net::SocketAddr, sync::Arc, time::Duration};

/// The relays and links.
#[derive(Debug)]
pub(super) struct Network {
    ports: Ports,
    shared: Arc<Shared>,
    relays: BTreeMap<u16, Relay>,
}

#[derive(Debug)]
struct Shared {
    /// By pair of brokers, the lower number first.
    links: BTreeMap<[u16; 2], Link>,
    /// The process ID of each running broker.
    processes: Mutex<BTreeMap<u16, u32>>,
}

impl Network {
    pub(super) fn new(ports: Ports, brokers: u16) -> Self {
        let pairs = (1..=brokers).flat_map(|low| (low + 1..=brokers).map(move |high| [low, high]));
        let links = pairs.map(|pair| (pair, Link::default())).collect();
        Self {
            ports,
            shared: Arc::new(Shared { links, processes: Mutex::default() }),
            relays: BTreeMap::new(),
        }
    }

    /// Opens a broker's relay and calls `start`, which starts the broker and returns its process ID.
    pub(super) fn attach<T>(
        &mut self,
        number: u16,
        start: impl FnOnce() -> Result<(Option<u32>, T), Failure>,
    ) -> Result<T, Failure> {
        let address = self.ports.advertised_internal(number);
        let router = ToBroker { number, shared: Arc::clone(&self.shared) };
        let relay = Relay::routed(&address, &self.ports.internal(number), router)
            .map_err(|error| Failure::failed(format!("cannot listen on {address}: {error}")))?;
        self.relays.insert(number, relay);
        // The lock delays lookups until the new process is known, so that its first connections get their links too.
        let mut processes = self.shared.processes.lock();
        let (process, started) = start()?;
        processes.extend(process.map(|id| (number, id)));
        Ok(started)
    }

    /// Closes a dead broker's relay. Its peers then find a closed port, as they would without relays.
    pub(super) fn detach(&mut self, number: u16) {
        self.shared.processes.lock().remove(&number);
        self.relays.remove(&number);
    }

    /// The link between two brokers, or all links of one broker.
    pub(super) fn links_of(&self, brokers: &[u32]) -> impl Iterator<Item = &Link> {
        let touches_all = |pair: &[u16; 2]| brokers.iter().all(|id| pair.map(u32::from).contains(id));
        self.shared.links.iter().filter(move |(pair, _)| touches_all(pair)).map(|(_, link)| link)
    }

    /// Ends all cuts and delays.
    pub(super) fn restore(&self) {
        for link in self.shared.links.values() {
            link.set_silent(false);
            link.set_round_trip(Duration::ZERO);
        }
    }
}

/// Routes the connections to one broker.
#[derive(Debug)]
struct ToBroker {
    number: u16,
    shared: Arc<Shared>,
}

impl Router for ToBroker {
    fn link_from(&self, source: SocketAddr, relay: SocketAddr) -> Option<Link> {
        let socket = SourceSocket::find(source, relay)?;
        let processes = self.shared.processes.lock().clone();
        let (peer, _) = processes.into_iter().find(|(_, process)| socket.is_owned_by(*process))?;
        self.shared.links.get(&[peer.min(self.number), peer.max(self.number)]).cloned()
    }
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use super::*;
    use std::net::{TcpListener, TcpStream};

    #[test]
    fn connection_gets_the_link_of_the_process_that_opened_it() {
        let network = Network::new(Ports::find_free_with_relays(29_000, 3).unwrap().0, 3);
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let connection = TcpStream::connect(listener.local_addr().unwrap()).unwrap();
        let router = ToBroker { number: 2, shared: Arc::clone(&network.shared) };
        let route = || router.link_from(connection.local_addr().unwrap(), listener.local_addr().unwrap());
        assert!(route().is_none(), "no broker owns the connection");

        network.shared.processes.lock().insert(3, std::process::id());
        for (brokers, is_cut) in [(&[1][..], false), (&[1, 2], false), (&[3, 2], true), (&[3], true)] {
            network.restore();
            network.links_of(brokers).for_each(|link| link.set_silent(true));
            assert_eq!(format!("{:?}", route().unwrap()).contains("silent: true"), is_cut, "{brokers:?}");
        }
    }
}
