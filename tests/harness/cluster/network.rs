//! A virtual network for brokers. Each host has its own network namespace and is attached to one bridge; the test uses
//! the bridge's own address. It works only inside a sandbox (`crate::sandbox`), because names and addresses are fixed
//! and disappear with the sandbox.

use crate::sandbox::{self, run_tool};
use anyhow::{Context as _, ensure};
use std::{
    net::{IpAddr, Ipv4Addr},
    process::{Child, Command, Stdio},
    time::{Duration, Instant},
};

const SUBNET: [u8; 3] = [10, 77, 0];
/// Host number of the test process, which runs the clients.
const CLIENT_HOST: u8 = 254;
/// An unused MAC address. Frames sent to it are silently dropped.
const BLACKHOLE_MAC: &str = "02:00:00:00:00:00";

/// The source or destination of traffic.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Host {
    /// The host of the broker with this id.
    Broker(u8),
    /// The host that runs the clients.
    Clients,
}

/// The bridge and its hosts.
#[derive(Debug)]
pub(super) struct Network {
    hosts: Vec<Child>,
}

fn address(host: Host) -> Ipv4Addr {
    let [a, b, c] = SUBNET;
    let number = match host {
        Host::Broker(id) => id,
        Host::Clients => CLIENT_HOST,
    };
    Ipv4Addr::new(a, b, c, number)
}

impl Network {
    /// Creates a bridge with `count` hosts, numbered from 1.
    pub(super) fn with_hosts(count: u8) -> anyhow::Result<Self> {
        ensure!(sandbox::is_inside()?, "a network requires a sandbox: call sandbox::enter first");
        let test = address(Host::Clients);
        run_tool("ip link set lo up")?;
        run_tool("ip link add cairn type bridge")?;
        run_tool(&format!("ip addr add {test}/24 dev cairn"))?;
        run_tool("ip link set cairn up")?;
        let mut network = Self { hosts: Vec::new() };
        for number in 1..=count {
            network.add_host(number)?;
        }
        Ok(network)
    }

    fn add_host(&mut self, number: u8) -> anyhow::Result<()> {
        let own = std::fs::read_link("/proc/self/ns/net")?;
        let namespace_owner =
            Command::new("unshare").args(["-n", "sleep", "infinity"]).stdin(Stdio::null()).spawn()?;
        let id = namespace_owner.id();
        self.hosts.push(namespace_owner);
        let started = Instant::now();
        while std::fs::read_link(format!("/proc/{id}/ns/net"))? == own {
            ensure!(started.elapsed() < Duration::from_secs(10), "no namespace for host {number}");
            std::thread::sleep(Duration::from_millis(2));
        }
        run_tool(&format!("ip link add cairn{number} type veth peer name eth0 netns {id}"))?;
        run_tool(&format!("ip link set cairn{number} master cairn up"))?;
        let host = Host::Broker(number);
        self.run_on(host, &format!("ip addr add {}/24 dev eth0", address(host)))?;
        self.run_on(host, "ip link set eth0 up")?;
        self.run_on(host, "ip link set lo up")
    }

    /// The address of one host.
    pub(super) fn member_address(number: u8) -> IpAddr {
        address(Host::Broker(number)).into()
    }

    /// Returns the command prefix that runs a program on a host.
    pub(super) fn nsenter_prefix(&self, number: u8) -> anyhow::Result<Vec<String>> {
        Ok(["nsenter", "-t", &self.namespace_owner(number)?.to_string(), "-n", "--"]
            .map(str::to_owned)
            .to_vec())
    }

    /// Returns the id of the process that keeps a host's namespace alive.
    fn namespace_owner(&self, number: u8) -> anyhow::Result<u32> {
        let namespace_owner = self.hosts.get(usize::from(number).wrapping_sub(1));
        Ok(namespace_owner.context("no such host")?.id())
    }

    /// Sets an IPv4 sysctl on a host, for example `conf/all/rp_filter=0`.
    pub(super) fn set_sysctl(&self, host: Host, setting: &str) -> anyhow::Result<()> {
        let (name, value) = setting.split_once('=').context("no value")?;
        let path = format!("/proc/sys/net/ipv4/{name}");
        let mut words = match host {
            Host::Clients => Vec::new(),
            Host::Broker(number) => self.nsenter_prefix(number)?,
        };
        words.extend(["sh", "-c", &format!("echo {value} > {path}")].map(str::to_owned));
        let (program, arguments) = words.split_first().context("no program")?;
        let status = Command::new(program).args(arguments).stdin(Stdio::null()).status()?;
        ensure!(status.success(), "{path} cannot be set to {value}");
        Ok(())
    }

    /// Moves a device of this process to a host, and routes all of the host's outgoing traffic through it.
    pub(super) fn route_through(&self, number: u8, device: &str) -> anyhow::Result<()> {
        run_tool(&format!("ip link set {device} netns {}", self.namespace_owner(number)?))?;
        let host = Host::Broker(number);
        for setting in ["conf/all/rp_filter=0", "conf/eth0/rp_filter=0"] {
            self.set_sysctl(host, setting)?;
        }
        self.run_on(host, &format!("ip link set {device} up"))?;
        let [a, b, c] = SUBNET;
        // These routes are more specific than the route through `eth0`.
        for half in [0, 128] {
            let own = address(host);
            self.run_on(host, &format!("ip route add {a}.{b}.{c}.{half}/25 dev {device} src {own}"))?;
        }
        Ok(())
    }

    pub(super) fn run_on(&self, host: Host, line: &str) -> anyhow::Result<()> {
        match host {
            Host::Clients => run_tool(line),
            Host::Broker(number) => run_tool(&format!("{} {line}", self.nsenter_prefix(number)?.join(" "))),
        }
    }

    /// Brings a host's link up or down.
    pub(super) fn set_link_up(&self, number: u8, up: bool) -> anyhow::Result<()> {
        run_tool(&format!("ip link set cairn{number} {}", if up { "up" } else { "down" }))
    }

    /// Silently drops all traffic from one host to another. The reverse direction is unaffected.
    pub(super) fn block(&self, from: Host, to: Host) -> anyhow::Result<()> {
        self.run_on(
            from,
            &format!(
                "ip neigh replace {} lladdr {BLACKHOLE_MAC} dev {} nud permanent",
                address(to),
                device(from)
            ),
        )
    }

    /// Undoes [`block`](Self::block).
    pub(super) fn unblock(&self, from: Host, to: Host) -> anyhow::Result<()> {
        self.run_on(from, &format!("ip neigh del {} dev {}", address(to), device(from)))
    }
}

fn device(host: Host) -> &'static str {
    match host {
        Host::Broker(_) => "eth0",
        Host::Clients => "cairn",
    }
}

impl Drop for Network {
    fn drop(&mut self) {
        for (number, host) in (1_u8..).zip(&mut self.hosts) {
            // Deleting one end of a veth pair deletes both. A namespace may briefly outlive its last process.
            let _ = run_tool(&format!("ip link del cairn{number}"));
            let _ = host.kill();
            let _ = host.wait();
        }
        let _ = run_tool("ip link del cairn");
    }
}
