//! Three brokers on loopback, and the faults that need no privileges.
//!
//! Invariant: faults touch only the processes that this module started and the files in the directory that it created.
//! The brokers stop when their standard input closes, so none outlives this process.

mod network;
mod segment;

use super::{args::RunArgs, fault::Fault, schedule::Step};
use crate::{
    commands::cluster::up::{
        broker::{Broker, Program},
        data::DataDirectory,
        ports::{Ports, Reservation},
        wait_until_ready,
    },
    support::{failure::Failure, output::Output},
};
use cairn_checker::{object_server::ObjectServer, stopwatch::Stopwatch};
use cairn_client::NewTopic;
use network::Network;
use rustix::process::{Pid, Signal, kill_process};
use std::{
    fs,
    ops::Range,
    path::{Path, PathBuf},
    time::Duration,
};

const BROKERS: u16 = 3;
/// Away from the default ports, so that no application reaches these brokers by accident, and below the ephemeral ones.
const BASE_PORTS: Range<u16> = 12_000..28_000;
const SLOW_ROUND_TRIP: Duration = Duration::from_millis(300);
/// Makes the scrubber find corruption within a run, and not within a week.
const SCRUB_FLAGS: &[&str] = &["--scrub-interval-ms", "1000"];
/// Makes records reach the object store within seconds.
const UPLOAD_FLAGS: &[&str] = &["--remote-upload-interval-ms", "1000"];
/// The smallest size, so that a closed segment exists after a few seconds.
const SEGMENT_BYTES: &str = "65536";
const SEGMENT_TIMEOUT: Duration = Duration::from_secs(120);
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// A running local cluster.
#[derive(Debug)]
pub(super) struct LocalCluster {
    brokers: Vec<Broker>,
    network: Network,
    ports: Ports,
    _reservation: Reservation,
    output: Output,
    may_corrupt: bool,
    /// Present if the run includes a fault of the store.
    store: Option<ObjectServer>,
    /// The fault to heal.
    active: Option<Step>,
    /// The segment that the latest `corrupt` step chose. A repair replaces it with a file of another name.
    segment: Option<PathBuf>,
    data: DataDirectory,
}

impl LocalCluster {
    pub(super) fn start(args: &RunArgs, output: Output) -> Result<Self, Failure> {
        if !cfg!(target_os = "linux") {
            return Err(Failure::failed("--local needs Linux, because the broker runs only there"));
        }
        let program = args.broker_program.clone().map_or_else(Program::find, |path| Ok(Program(path)))?;
        let (ports, reservation) = Ports::find_free_with_relays(rand::random_range(BASE_PORTS), BROKERS)?;
        let data = DataDirectory::create_new("cairn-chaos")?;
        let may_corrupt = args.fault.is_empty() || args.fault.contains(&Fault::Corrupt);
        let mut flags = if may_corrupt { SCRUB_FLAGS.to_vec() } else { Vec::new() };
        let store = args.needs_store().then(|| ObjectServer::start(data.path())).transpose();
        let store =
            store.map_err(|error| Failure::failed(format!("cannot start the object store: {error}")))?;
        if let Some(store) = &store {
            let credentials =
                store.credentials().to_str().ok_or_else(|| Failure::failed("TMPDIR must be valid UTF-8"))?;
            flags.extend(["--remote-store", store.url(), "--remote-store-credentials", credentials]);
            flags.extend(UPLOAD_FLAGS);
        }
        let mut network = Network::new(ports, BROKERS);
        let mut brokers = Vec::new();
        for number in 1..=BROKERS {
            let start = || Broker::start(&program, &ports, number, data.path(), &flags);
            brokers.push(network.attach(number, || start().map(|mut broker| (broker.process.id(), broker)))?);
        }
        let cluster = Self {
            brokers,
            network,
            ports,
            _reservation: reservation,
            output,
            may_corrupt,
            store,
            active: None,
            segment: None,
            data,
        };
        let addresses = cluster.addresses().join(",");
        let path = cluster.data.path().display();
        output.print_note(&format!("starting brokers at {addresses}, with data and logs in {path}"));
        Ok(cluster)
    }

    pub(super) fn addresses(&self) -> Vec<String> {
        (1..=BROKERS).map(|number| self.ports.grpc(number)).collect()
    }

    pub(super) async fn wait_until_started(&mut self) -> Result<(), Failure> {
        wait_until_ready(&mut self.brokers, &self.ports, None).await
    }

    pub(super) fn configure_topic(&self, topic: NewTopic) -> NewTopic {
        let topic = if self.store.is_some() { topic.config("remote.storage.enable", "true") } else { topic };
        if self.may_corrupt { topic.config("segment.bytes", SEGMENT_BYTES) } else { topic }
    }

    /// Chooses the segment for a `corrupt` step, and waits for one if necessary.
    pub(super) async fn prepare(&mut self, step: &Step) -> Result<(), Failure> {
        self.segment = None;
        self.remaining_damage()?;
        let target = targets(&mut self.brokers, step).next();
        let Some(broker) = target.filter(|_| step.fault == Fault::Corrupt) else { return Ok(()) };
        let clock = Stopwatch::start();
        while clock.elapsed() < SEGMENT_TIMEOUT {
            self.segment = segment::find_closed(&broker.directory);
            if self.segment.is_some() {
                return Ok(());
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        Err(Failure::failed(format!("broker {} has no closed segment to corrupt", broker.number)))
    }

    pub(super) async fn inject(&mut self, step: &Step) -> Result<(), Failure> {
        self.active = Some(step.clone());
        match step.fault {
            Fault::Kill | Fault::KillAll | Fault::Wipe => self.kill(step).await,
            Fault::Pause => self.signal(step, Signal::STOP),
            Fault::CutLink | Fault::Isolate => {
                self.network.links_of(&step.brokers).for_each(|link| link.set_silent(true));
                Ok(())
            }
            Fault::SlowLink => {
                self.network.links_of(&step.brokers).for_each(|link| link.set_round_trip(SLOW_ROUND_TRIP));
                Ok(())
            }
            Fault::Corrupt => self.segment.as_deref().map_or(Ok(()), segment::corrupt),
            Fault::StoreSlow
            | Fault::StoreDown
            | Fault::StoreFull
            | Fault::StoreDenied
            | Fault::StoreCorrupt => {
                self.store.iter().for_each(|store| store.set_fault(step.fault.of_store()));
                Ok(())
            }
            Fault::Command => Err(Failure::usage("--local runs no commands")),
        }
    }

    async fn kill(&mut self, step: &Step) -> Result<(), Failure> {
        // Signal all brokers first, so that none can react to the death of another.
        self.signal(step, Signal::KILL)?;
        for broker in targets(&mut self.brokers, step) {
            self.network.detach(broker.number);
            broker.process.kill().await;
            if step.fault == Fault::Wipe {
                fs::remove_dir_all(&broker.directory).map_err(|error| {
                    Failure::failed(format!("cannot delete '{}': {error}", broker.directory.display()))
                })?;
            }
        }
        Ok(())
    }

    fn signal(&mut self, step: &Step, signal: Signal) -> Result<(), Failure> {
        for broker in targets(&mut self.brokers, step) {
            let process = broker.process.id().and_then(|id| Pid::from_raw(id.try_into().ok()?));
            kill_process(process.ok_or_else(|| crashed(broker))?, signal).map_err(|error| {
                Failure::failed(format!("cannot signal broker {}: {error}", broker.number))
            })?;
        }
        Ok(())
    }

    pub(super) fn heal(&mut self) -> Result<(), Failure> {
        let Some(step) = self.active.take() else { return Ok(()) };
        self.network.restore();
        self.store.iter().for_each(|store| store.set_fault(None));
        match step.fault {
            Fault::Pause => self.signal(&step, Signal::CONT),
            Fault::Kill | Fault::KillAll | Fault::Wipe => {
                for broker in targets(&mut self.brokers, &step) {
                    if broker.process.id().is_none() {
                        self.network.attach(broker.number, || {
                            broker.process.spawn().map(|()| (broker.process.id(), ()))
                        })?;
                    }
                }
                Ok(())
            }
            _ => Ok(()),
        }
    }

    /// Describes a corrupt segment that is not repaired yet. Fails if a broker is not running.
    pub(super) fn remaining_damage(&mut self) -> Result<Option<String>, Failure> {
        for broker in &mut self.brokers {
            broker.process.id().ok_or_else(|| crashed(broker))?;
        }
        let corrupt = self.segment.as_ref().filter(|path| path.exists());
        Ok(corrupt.map(|path| format!("the corrupt segment '{}' is not repaired", path.display())))
    }

    /// Kills the brokers. SIGKILL also ends a paused one, and leaves the files as they were for a diagnosis.
    pub(super) async fn stop(&mut self, keep_data: bool) {
        for broker in &mut self.brokers {
            broker.process.kill().await;
        }
        if keep_data {
            self.data.keep();
            self.output.print_note(&format!("data and logs are kept in {}", self.data.path().display()));
        }
    }

    pub(super) fn kept_directory(&self) -> Option<&Path> {
        self.data.is_kept().then(|| self.data.path())
    }
}

fn targets<'a>(brokers: &'a mut [Broker], step: &'a Step) -> impl Iterator<Item = &'a mut Broker> {
    brokers.iter_mut().filter(|broker| step.brokers.contains(&broker.number.into()))
}

fn crashed(broker: &Broker) -> Failure {
    Failure::failed(format!("broker {} exited although no fault killed it", broker.number))
        .advise(broker.process.log_tail())
}
