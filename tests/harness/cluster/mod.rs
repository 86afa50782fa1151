//! A cluster of real broker processes that keep their addresses across restarts. On the loopback interface, brokers can
//! be killed, paused and restarted. In a sandbox (`crate::sandbox`), each also has its own host, which can be
//! disconnected, and its own disk, which can be filled. Dropping a [`Cluster`] always terminates its processes.

mod bad_links;
mod loopback;
mod network;

pub use bad_links::BadLinks;
pub use network::Host;

use crate::{
    fixture::{Fixture, SHUTDOWN_TIMEOUT, SMALL_JOURNAL_FLAGS},
    process::{BrokerCommand, BrokerProcess},
    relay::Relay,
    sandbox::run_tool,
};
use anyhow::{Context as _, ensure};
use cairn_client::Client;
use loopback::Loopback;
use network::Network;
use rustix::process::Signal;
use std::{fs, io::Write as _, net::IpAddr, path::PathBuf, time::Duration};

/// How long clients may wait for a cluster that is being formed.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(60);

/// The configuration of a test cluster.
#[derive(Clone, Debug)]
pub struct ClusterOptions {
    /// The number of brokers. Ids start at 1.
    pub brokers: u8,
    /// Whether each broker has its own host. Needs a sandbox.
    pub hosts: bool,
    /// The number of further hosts, for other programs. Their numbers follow the brokers' ids.
    pub spare_hosts: u8,
    /// If set, each broker stores its data on its own in-memory disk of this size. Needs a sandbox.
    pub disk_bytes: Option<u64>,
    /// Whether each broker is in its own rack: `rack-1` and so on.
    pub racks: bool,
    /// If set, brokers reach each other through relays with this round trip. Only on the loopback interface.
    pub round_trip: Option<Duration>,
    /// Flags for every broker: `("--checkpoint-after-bytes", "1048576")`.
    pub arguments: Vec<(String, String)>,
    /// Warnings and errors that brokers may log without failing the test.
    pub expected_warnings: Vec<String>,
}

impl ClusterOptions {
    /// Returns options for brokers on the loopback interface, with small files so that a short test rotates them.
    pub fn of(brokers: u8) -> Self {
        Self {
            brokers,
            hosts: false,
            spare_hosts: 0,
            disk_bytes: None,
            racks: false,
            round_trip: None,
            arguments: SMALL_JOURNAL_FLAGS.map(|(name, value)| (name.into(), value.into())).into(),
            expected_warnings: Vec::new(),
        }
    }

    /// Adds a flag for every broker.
    #[must_use]
    pub fn argument(mut self, name: &str, value: &str) -> Self {
        self.arguments.push((name.into(), value.into()));
        self
    }

    /// Allows brokers to log warnings about injected faults. An ERROR still fails the test.
    #[must_use]
    pub fn expecting_warnings(mut self) -> Self {
        self.expected_warnings.push(r#""level":"WARN""#.into());
        self
    }
}

#[derive(Debug)]
enum Topology {
    Loopback(Loopback),
    Hosts(Network),
}

impl Topology {
    fn address(&self, id: u8) -> IpAddr {
        match self {
            Self::Loopback(loopback) => loopback.member_address(id),
            Self::Hosts(_) => Network::member_address(id),
        }
    }
}

#[derive(Debug)]
struct Member {
    id: u8,
    command: BrokerCommand,
    address: IpAddr,
    process: Option<BrokerProcess>,
}

/// A cluster. Brokers are named by their ids, from 1.
#[derive(Debug)]
pub struct Cluster {
    // Declared before the network, so that a broker is dropped before its host.
    members: Vec<Member>,
    topology: Topology,
    relays: Vec<Relay>,
}

impl Cluster {
    /// Starts all brokers at the same time and waits until each is ready.
    ///
    /// # Errors
    /// A broker does not become ready. The error includes its output.
    pub fn start(fixture: &Fixture, options: &ClusterOptions) -> anyhow::Result<Self> {
        let mut cluster = Self::stopped(fixture, options)?;
        cluster.start_all()?;
        Ok(cluster)
    }

    /// Prepares the brokers' addresses and commands without starting any.
    ///
    /// # Errors
    /// The addresses or disks cannot be set up.
    pub fn stopped(fixture: &Fixture, options: &ClusterOptions) -> anyhow::Result<Self> {
        let topology = match options.hosts {
            true => Topology::Hosts(Network::with_hosts(options.brokers + options.spare_hosts)?),
            false => Topology::Loopback(Loopback::claim()?),
        };
        let ids = 1..=options.brokers;
        let mut cluster = Self { members: Vec::new(), topology, relays: Vec::new() };
        let advertised = ids.clone().map(|id| cluster.advertised_internal(id, options.round_trip));
        let advertised = advertised.collect::<anyhow::Result<Vec<_>>>()?;
        let voters: Vec<_> = ids.clone().zip(&advertised).map(|(id, at)| format!("{id}@{at}")).collect();
        for (id, advertised) in ids.zip(advertised) {
            let address = cluster.topology.address(id);
            let mut command = cluster
                .command(fixture, options, id)?
                .http_address(format!("{address}:9644"))
                .kafka_address(format!("{address}:9092"));
            if options.brokers > 1 {
                let quorum = voters.join(",");
                command =
                    command.internal_address(format!("{address}:9096")).argument("--quorum").argument(quorum);
            }
            if options.round_trip.is_some() {
                command = command.argument("--advertise-internal").argument(advertised);
            }
            cluster.members.push(Member { id, command, address, process: None });
        }
        Ok(cluster)
    }

    /// Returns the address at which other brokers reach broker `id`. Starts a relay for it if there is a round trip to simulate.
    fn advertised_internal(&mut self, id: u8, round_trip: Option<Duration>) -> anyhow::Result<String> {
        let direct = format!("{}:9096", self.topology.address(id));
        let Some(round_trip) = round_trip else { return Ok(direct) };
        let relay = Relay::start()?;
        relay.set_target(&direct)?;
        relay.set_round_trip(round_trip);
        let address = relay.address().to_string();
        self.relays.push(relay);
        Ok(address)
    }

    fn command(&self, fixture: &Fixture, options: &ClusterOptions, id: u8) -> anyhow::Result<BrokerCommand> {
        let disk = fixture.path().join(format!("disk-of-broker-{id}"));
        fs::create_dir(&disk)?;
        if let Some(bytes) = options.disk_bytes {
            run_tool(&format!("mount -t tmpfs -o size={bytes} cairn-test {}", disk.display()))?;
        }
        let mut command =
            fixture.broker_on(disk.join("data")).argument("--broker-id").argument(id.to_string());
        if options.racks {
            command = command.argument("--rack").argument(format!("rack-{id}"));
        }
        for (name, value) in &options.arguments {
            command = command.argument(name).argument(value);
        }
        command =
            options.expected_warnings.iter().fold(command, |command, text| command.expecting_warning(text));
        Ok(match &self.topology {
            Topology::Loopback(_) => command,
            Topology::Hosts(network) => command
                .wrapped_in(network.nsenter_prefix(id)?)
                .argument("--insecure")
                .expecting_warning("nobody is authenticated"),
        })
    }

    fn member(&self, id: u8) -> anyhow::Result<&Member> {
        self.members.iter().find(|member| member.id == id).with_context(|| format!("no broker {id}"))
    }

    fn member_mut(&mut self, id: u8) -> anyhow::Result<&mut Member> {
        self.members.iter_mut().find(|member| member.id == id).with_context(|| format!("no broker {id}"))
    }

    /// The relays to the brokers' internal listeners, in order of id. Empty without [`ClusterOptions::round_trip`].
    pub fn relays(&self) -> &[Relay] {
        &self.relays
    }

    /// The ids of all brokers.
    pub fn ids(&self) -> Vec<u8> {
        self.members.iter().map(|member| member.id).collect()
    }

    /// A running broker.
    ///
    /// # Errors
    /// The broker is not running.
    pub fn broker(&self, id: u8) -> anyhow::Result<&BrokerProcess> {
        self.member(id)?.process.as_ref().with_context(|| format!("broker {id} is not running"))
    }

    /// Returns a broker's data directory.
    ///
    /// # Errors
    /// There is no such broker.
    pub fn data(&self, id: u8) -> anyhow::Result<PathBuf> {
        Ok(self.member(id)?.command.data_directory().to_owned())
    }

    /// The gRPC addresses of all brokers, running or not.
    pub fn addresses(&self) -> Vec<String> {
        self.members.iter().map(|member| format!("{}:9095", member.address)).collect()
    }

    /// The Kafka addresses of all brokers, running or not.
    pub fn kafka_addresses(&self) -> Vec<String> {
        self.members.iter().map(|member| format!("{}:9092", member.address)).collect()
    }

    /// A client that knows all addresses.
    ///
    /// # Errors
    /// No broker responds.
    pub async fn client(&self) -> anyhow::Result<Client> {
        Ok(Client::builder(self.addresses()).wait_for_broker(CONNECT_TIMEOUT).build().await?)
    }

    /// Starts a stopped broker.
    ///
    /// # Errors
    /// The broker does not become ready. The error includes its output.
    pub fn start_one(&mut self, id: u8) -> anyhow::Result<()> {
        self.member_mut(id)?.start()
    }

    /// Starts all stopped brokers concurrently.
    ///
    /// # Errors
    /// A broker does not become ready. The error includes its output.
    pub fn start_all(&mut self) -> anyhow::Result<()> {
        self.start_some(&self.ids())
    }

    /// Starts those of `ids` that are stopped, concurrently.
    ///
    /// # Errors
    /// A broker does not become ready. The error includes its output.
    pub fn start_some(&mut self, ids: &[u8]) -> anyhow::Result<()> {
        std::thread::scope(|scope| {
            let stopped =
                self.members.iter_mut().filter(|member| member.process.is_none() && ids.contains(&member.id));
            let starts: Vec<_> = stopped.map(|member| scope.spawn(|| member.start())).collect();
            starts.into_iter().try_for_each(|start| start.join().ok().context("a start panicked")?)
        })
    }

    /// Kills a broker with SIGKILL.
    ///
    /// # Errors
    /// The broker was not running, or logged an unexpected warning or error.
    pub fn kill(&mut self, id: u8) -> anyhow::Result<()> {
        self.take(id)?.kill()
    }

    /// Kills all brokers with SIGKILL, as nearly simultaneously as possible.
    ///
    /// # Errors
    /// A broker had already exited, or logged an unexpected warning or error.
    pub fn kill_all(&mut self) -> anyhow::Result<()> {
        let running: Vec<_> = self.members.iter_mut().filter_map(|member| member.process.take()).collect();
        running.iter().try_for_each(|process| process.signal(Signal::KILL))?;
        running.into_iter().try_for_each(BrokerProcess::wait_killed)
    }

    /// Sends SIGTERM and waits for the broker's controlled shutdown.
    ///
    /// # Errors
    /// The broker did not exit in time with code 0, or logged an unexpected warning or error.
    pub fn stop(&mut self, id: u8) -> anyhow::Result<()> {
        let status = self.take(id)?.stop(Signal::TERM, SHUTDOWN_TIMEOUT)?;
        ensure!(status.code() == Some(0), "broker {id} ended with {status}");
        Ok(())
    }

    /// Pauses (SIGSTOP) or resumes (SIGCONT) a broker.
    ///
    /// # Errors
    /// The broker is not running.
    pub fn pause(&self, id: u8, paused: bool) -> anyhow::Result<()> {
        self.broker(id)?.signal(if paused { Signal::STOP } else { Signal::CONT })
    }

    /// Removes everything that a stopped broker has stored.
    ///
    /// # Errors
    /// The broker is running.
    pub fn wipe(&self, id: u8) -> anyhow::Result<()> {
        let member = self.member(id)?;
        ensure!(member.process.is_none(), "broker {id} is running");
        Ok(fs::remove_dir_all(member.command.data_directory())?)
    }

    /// Returns the command prefix that runs a program on a host.
    ///
    /// # Errors
    /// There is no such host.
    pub fn host_prefix(&self, host: u8) -> anyhow::Result<Vec<String>> {
        self.network()?.nsenter_prefix(host)
    }

    /// Disconnects or reconnects a host. While it is disconnected, all its traffic is dropped silently.
    ///
    /// # Errors
    /// The brokers have no hosts of their own.
    pub fn set_link_up(&self, id: u8, up: bool) -> anyhow::Result<()> {
        self.network()?.set_link_up(id, up)
    }

    /// Fills a broker's disk with a file next to its data. Returns that file's path.
    ///
    /// # Errors
    /// There is no such broker, or the file cannot be created.
    pub fn fill_disk(&self, id: u8) -> anyhow::Result<PathBuf> {
        let path = self.data(id)?.with_file_name("ballast");
        let mut file = fs::File::create(&path)?;
        let mut chunk_bytes = 1 << 20;
        while chunk_bytes >= 512 {
            if file.write_all(&vec![1; chunk_bytes]).is_err() {
                chunk_bytes /= 2;
            }
        }
        Ok(path)
    }

    /// Returns a broker's command, for tests that cannot use [`Self::start_one`] because it waits for readiness.
    ///
    /// # Errors
    /// There is no such broker.
    pub fn command_of(&self, id: u8) -> anyhow::Result<BrokerCommand> {
        Ok(self.member(id)?.command.clone())
    }

    /// Replaces the command that starts a broker.
    ///
    /// # Errors
    /// There is no such broker.
    pub fn set_command(&mut self, id: u8, command: BrokerCommand) -> anyhow::Result<()> {
        self.member_mut(id)?.command = command;
        Ok(())
    }

    /// Changes a broker's internal port, starting with its next startup.
    ///
    /// # Errors
    /// There is no such broker.
    pub fn set_internal_port(&mut self, id: u8, port: u16) -> anyhow::Result<()> {
        let member = self.member_mut(id)?;
        member.command = member.command.clone().internal_address(format!("{}:{port}", member.address));
        Ok(())
    }

    /// Allows or drops traffic from one host to another. The opposite direction is unaffected.
    ///
    /// # Errors
    /// The brokers have no hosts of their own.
    pub fn set_reachable(&self, from: Host, to: Host, reachable: bool) -> anyhow::Result<()> {
        let network = self.network()?;
        if reachable { network.unblock(from, to) } else { network.block(from, to) }
    }

    /// Starts dropping, delaying, reordering and duplicating the brokers' packets, as determined by the seed.
    ///
    /// # Errors
    /// The brokers have no hosts of their own, or there is no `/dev/net/tun`.
    pub fn begin_bad_links(&self, seed: u64) -> anyhow::Result<BadLinks> {
        BadLinks::begin(self.network()?, self.ids(), seed)
    }

    /// Restores reliable links.
    ///
    /// # Errors
    /// The links cannot be restored.
    pub fn end_bad_links(&self, links: BadLinks) -> anyhow::Result<()> {
        links.end(self.network()?)
    }

    fn network(&self) -> anyhow::Result<&Network> {
        match &self.topology {
            Topology::Hosts(network) => Ok(network),
            Topology::Loopback(_) => None.context("these brokers have no hosts of their own"),
        }
    }

    fn take(&mut self, id: u8) -> anyhow::Result<BrokerProcess> {
        self.member_mut(id)?.process.take().with_context(|| format!("broker {id} is not running"))
    }
}

impl Member {
    fn start(&mut self) -> anyhow::Result<()> {
        ensure!(self.process.is_none(), "broker {} is running", self.id);
        let started = self.command.start_at(&format!("{}:9095", self.address));
        self.process = Some(started.with_context(|| format!("broker {}", self.id))?);
        Ok(())
    }
}
