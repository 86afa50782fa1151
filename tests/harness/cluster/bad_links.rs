//! An unreliable network that drops, delays, reorders and duplicates packets. The hosts' packets pass through this
//! process, which applies seeded faults and forwards them. The kernel's real TCP stack handles the effects.

use super::network::{Host, Network};
use crate::sandbox::run_tool;
use anyhow::{Context as _, ensure};
use rand::{RngExt as _, SeedableRng as _};
use rand_chacha::ChaCha8Rng;
use std::{
    cmp::Reverse,
    collections::BinaryHeap,
    sync::mpsc::{Receiver, RecvTimeoutError, Sender, channel},
    thread::JoinHandle,
    time::{Duration, Instant},
};
use tun_rs::{DeviceBuilder, SyncDevice};

const PACKET_BYTES_MAX: usize = 1500;
/// The device through which packets re-enter the network.
const RETURN_DEVICE: &str = "back";
/// Percentage of packets that are dropped.
const LOST_PERCENT: u32 = 30;
const LOST_OR_DUPLICATED_PERCENT: u32 = 35;
/// Maximum random delay of a packet. Later packets may overtake it.
const DELAY_MAX: Duration = Duration::from_millis(30);

/// Packets in flight, ordered by arrival time. A sequence number breaks ties.
type InFlight = BinaryHeap<Reverse<(Instant, u64, Vec<u8>)>>;

/// The unreliable network. It is active until [`Cluster::end_bad_links`](super::Cluster::end_bad_links).
#[derive(Debug)]
pub struct BadLinks {
    /// One thread per host. Each returns the number of packets that it dropped.
    forwarders: Vec<(u8, JoinHandle<u64>)>,
    delivery: JoinHandle<()>,
}

impl BadLinks {
    /// Routes all outgoing traffic of `hosts` through this process.
    pub(super) fn begin(network: &Network, hosts: Vec<u8>, seed: u64) -> anyhow::Result<Self> {
        let return_device = device(RETURN_DEVICE)?;
        for setting in ["ip_forward=1", "conf/all/rp_filter=0", "conf/back/rp_filter=0"] {
            network.set_sysctl(Host::Clients, setting)?;
        }
        run_tool(&format!("ip link set {RETURN_DEVICE} up"))?;
        let (send, arrivals) = channel();
        let delivery = std::thread::spawn(move || deliver(&return_device, &arrivals));
        let mut links = Self { forwarders: Vec::new(), delivery };
        for host in hosts {
            let name = device_name(host);
            let device = device(&name)?;
            network.route_through(host, &name)?;
            let random = ChaCha8Rng::seed_from_u64(seed ^ u64::from(host));
            let send = send.clone();
            links.forwarders.push((host, std::thread::spawn(move || forward(&device, random, &send))));
        }
        Ok(links)
    }

    /// Restores reliable delivery. Fails if some host had no packet dropped.
    pub(super) fn end(self, network: &Network) -> anyhow::Result<()> {
        for (host, _) in &self.forwarders {
            network.run_on(Host::Broker(*host), &format!("ip link del {}", device_name(*host)))?;
        }
        for (host, forwarder) in self.forwarders {
            let lost = forwarder.join().ok().context("a thread that carries packets panicked")?;
            ensure!(lost > 0, "nothing that broker {host} sent was lost");
        }
        self.delivery.join().ok().context("the thread that delivers packets panicked")
    }
}

fn device_name(host: u8) -> String {
    format!("bad{host}")
}

fn device(name: &str) -> anyhow::Result<SyncDevice> {
    let built = DeviceBuilder::new().name(name).mtu(1500).build_sync();
    built.with_context(|| format!("no device {name}: this test needs /dev/net/tun"))
}

/// Forwards one host's packets until its device is removed. Returns the number of dropped packets.
fn forward(device: &SyncDevice, mut random: ChaCha8Rng, send: &Sender<(Instant, Vec<u8>)>) -> u64 {
    let mut lost = 0;
    let mut packet = [0; PACKET_BYTES_MAX];
    while let Ok(length) = device.recv(&mut packet) {
        let copies = match random.random_range(0..100) {
            ..LOST_PERCENT => 0,
            LOST_PERCENT..LOST_OR_DUPLICATED_PERCENT => 2,
            _ => 1,
        };
        lost += u64::from(copies == 0);
        for _ in 0..copies {
            let arrives = Instant::now() + random.random_range(Duration::ZERO..DELAY_MAX);
            let packet = packet.get(..length).unwrap_or_default().to_vec();
            if send.send((arrives, packet)).is_err() {
                return lost;
            }
        }
    }
    lost
}

/// Delivers each packet at its arrival time, until all senders have disconnected.
fn deliver(return_device: &SyncDevice, arrivals: &Receiver<(Instant, Vec<u8>)>) {
    let mut in_flight = InFlight::new();
    for number in 0.. {
        let wait = in_flight
            .peek()
            .map_or(DELAY_MAX, |Reverse((at, ..))| at.saturating_duration_since(Instant::now()));
        match arrivals.recv_timeout(wait) {
            Ok((at, packet)) => in_flight.push(Reverse((at, number, packet))),
            Err(RecvTimeoutError::Timeout) => {}
            Err(RecvTimeoutError::Disconnected) => return,
        }
        while in_flight.peek().is_some_and(|Reverse((at, ..))| *at <= Instant::now())
            && let Some(Reverse((_, _, packet))) = in_flight.pop()
        {
            // A failed send is just another dropped packet.
            let _ = return_device.send(&packet);
        }
    }
}
