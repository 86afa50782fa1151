//! A link between two network namespaces that delays packets and can be cut. Each end is a TUN device, so the kernel's
//! TCP stack sees a real round trip and real packet loss. The forwarding threads end with the sandbox.

use anyhow::{Context as _, Result, ensure};
use cairn_tests::cluster::{Cluster, Host};
use std::{
    process::Command,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering::Relaxed},
        mpsc,
    },
    thread,
    time::{Duration, Instant},
};
use tun_rs::{DeviceBuilder, SyncDevice};

const PACKET_BYTES_MAX: u16 = 1500;

/// The route between two hosts of a cluster's network.
pub(super) struct Link {
    is_cut: Arc<AtomicBool>,
    sent_bytes: Arc<AtomicU64>,
}

/// Returns a process in the host's namespace, and the last part of the host's address.
fn locate(cluster: &Cluster, host: Host) -> Result<(u32, u8)> {
    Ok(match host {
        Host::Broker(id) => (cluster.broker(id)?.id(), id),
        Host::Clients => (std::process::id(), 254),
    })
}

fn ip(process: u32, arguments: &str) -> Result<()> {
    let mut command = Command::new("nsenter");
    let status =
        command.args(["-t", &process.to_string(), "-n", "ip"]).args(arguments.split(' ')).status()?;
    ensure!(status.success(), "ip {arguments} failed");
    Ok(())
}

/// Creates a device on `from` and routes its packets for `to` through it.
fn device(cluster: &Cluster, from: Host, to: Host) -> Result<Arc<SyncDevice>> {
    let (process, own) = locate(cluster, from)?;
    let (_, peer) = locate(cluster, to)?;
    let name = format!("wan{own}-{peer}");
    let device = DeviceBuilder::new().name(&name).mtu(PACKET_BYTES_MAX).build_sync();
    let device = device.context("this test needs /dev/net/tun")?;
    ip(std::process::id(), &format!("link set {name} netns {process}"))?;
    ip(process, &format!("link set {name} txqueuelen 10000 up"))?;
    ip(process, &format!("route add 10.77.0.{peer}/32 dev {name} src 10.77.0.{own}"))?;
    Ok(Arc::new(device))
}

impl Link {
    pub(super) fn between(cluster: &Cluster, one: Host, other: Host, round_trip: Duration) -> Result<Self> {
        let near = device(cluster, one, other)?;
        let far = device(cluster, other, one)?;
        let link = Self { is_cut: Arc::default(), sent_bytes: Arc::default() };
        link.forward(Arc::clone(&near), Arc::clone(&far), round_trip / 2, Arc::clone(&link.sent_bytes));
        link.forward(far, near, round_trip / 2, Arc::default());
        Ok(link)
    }

    fn forward(&self, from: Arc<SyncDevice>, to: Arc<SyncDevice>, delay: Duration, bytes: Arc<AtomicU64>) {
        let (send, in_flight) = mpsc::channel();
        thread::spawn(move || {
            let mut packet = [0; PACKET_BYTES_MAX as usize];
            while let Ok(length) = from.recv(&mut packet) {
                drop(send.send((Instant::now() + delay, packet[..length].to_vec())));
            }
        });
        let is_cut = Arc::clone(&self.is_cut);
        thread::spawn(move || {
            for (arrival, packet) in in_flight {
                thread::sleep(arrival.saturating_duration_since(Instant::now()));
                if !is_cut.load(Relaxed) && to.send(&packet).is_ok() {
                    bytes.fetch_add(packet.len() as u64, Relaxed);
                }
            }
        });
    }

    /// While the link is cut, it silently drops all packets.
    pub(super) fn set_cut(&self, is_cut: bool) {
        self.is_cut.store(is_cut, Relaxed);
    }

    /// Returns the bytes that the first host has sent over the link, with their TCP and IP headers.
    pub(super) fn sent_bytes(&self) -> u64 {
        self.sent_bytes.load(Relaxed)
    }
}
