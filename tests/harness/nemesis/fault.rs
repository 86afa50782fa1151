//! The faults that the nemesis can inject into a cluster, with their names and the code that applies and reverts them.

use crate::cluster::{Cluster, Host};
use anyhow::{Context as _, Result};
use rand::{RngExt as _, seq::IndexedRandom as _};
use rand_chacha::ChaCha8Rng;
use std::{fs, thread::sleep, time::Duration};

/// A cut outlasts an election and a session timeout, so that clients meet deposed leaders and coordinators.
const CUT_DURATION_MIN: Duration = Duration::from_secs(5);

/// One kind of fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fault {
    /// `kill -9` of one broker.
    KillOne,
    /// `kill -9` of all brokers at once.
    KillAll,
    /// `kill -9` of the controller.
    KillController,
    /// SIGSTOP of one broker for a while. The broker resumes unaware of the pause.
    Pause,
    /// The network link of one broker's host goes down.
    LinkDown,
    /// Traffic from one host to another is dropped, in that direction only.
    OneWay,
    /// Two brokers cannot reach each other. Clients reach all brokers.
    CutLink,
    /// One broker, often the controller, can reach no other broker. Clients reach all brokers.
    CutOff,
    /// Packets from brokers are dropped, delayed, reordered or duplicated.
    BadLinks,
    /// The disk of one broker, or of every broker, is full.
    DiskFull,
    /// One broker restarts with an empty disk.
    Wipe,
    /// Each broker in turn is shut down cleanly and restarted.
    RollingRestart,
}

/// All faults and their names.
pub const FAULTS: &[(Fault, &str)] = &[
    (Fault::KillOne, "kill-one"),
    (Fault::KillAll, "kill-all"),
    (Fault::KillController, "kill-controller"),
    (Fault::Pause, "pause"),
    (Fault::LinkDown, "link-down"),
    (Fault::OneWay, "one-way"),
    (Fault::CutLink, "cut-link"),
    (Fault::CutOff, "cut-off"),
    (Fault::BadLinks, "bad-links"),
    (Fault::DiskFull, "disk-full"),
    (Fault::Wipe, "wipe"),
    (Fault::RollingRestart, "rolling-restart"),
];

impl Fault {
    /// Looks up a fault by name.
    pub fn named(name: &str) -> Option<Self> {
        FAULTS.iter().find(|(_, known)| *known == name).map(|(fault, _)| *fault)
    }

    /// Returns the name used on the command line and in the ledger.
    pub fn name(self) -> &'static str {
        FAULTS.iter().find(|(fault, _)| *fault == self).map_or("", |(_, name)| name)
    }

    /// Whether the fault destroys a replica, so that the next fault must wait until all replicas are in sync.
    pub(super) fn destroys_replica(self) -> bool {
        self == Self::Wipe
    }

    /// Whether the cluster detects the fault immediately, at least through closed connections, and the other brokers
    /// keep working.
    pub(super) fn is_detected_immediately(self) -> bool {
        matches!(self, Self::KillOne | Self::RollingRestart)
    }

    /// Whether applications may see errors from this fault. All other faults may only delay them.
    pub(super) fn may_cause_errors(self) -> bool {
        self == Self::DiskFull
    }
}

/// Applies the fault, waits, and reverts it.
pub(super) fn inject(
    cluster: &mut Cluster,
    fault: Fault,
    controller: Option<u8>,
    random: &mut ChaCha8Rng,
) -> Result<()> {
    let ids = cluster.ids();
    let victim = *ids.choose(random).context("a broker")?;
    let downtime = Duration::from_millis(random.random_range(0..2500));
    let duration = Duration::from_millis(random.random_range(1000..6000));
    match fault {
        Fault::KillOne => kill(cluster, victim, downtime),
        Fault::KillController => kill(cluster, controller.unwrap_or(victim), downtime),
        Fault::KillAll => {
            cluster.kill_all()?;
            sleep(downtime / 4);
            cluster.start_all()
        }
        Fault::Pause => {
            cluster.pause(victim, true)?;
            sleep(duration);
            cluster.pause(victim, false)
        }
        Fault::LinkDown => {
            cluster.set_link_up(victim, false)?;
            sleep(duration);
            cluster.set_link_up(victim, true)
        }
        Fault::OneWay => one_way(cluster, victim, duration, random),
        Fault::CutLink | Fault::CutOff => {
            let victim = controller.filter(|_| random.random_bool(0.5)).unwrap_or(victim);
            let mut others: Vec<u8> = ids.into_iter().filter(|id| *id != victim).collect();
            if fault == Fault::CutLink {
                others = vec![*others.choose(random).context("another broker")?];
            }
            cut_links(cluster, victim, &others, CUT_DURATION_MIN + duration)
        }
        Fault::BadLinks => {
            let links = cluster.begin_bad_links(random.random())?;
            sleep(duration);
            cluster.end_bad_links(links)
        }
        Fault::DiskFull => {
            let victims = if random.random_bool(0.3) { ids } else { vec![victim] };
            let full: Vec<_> = victims.iter().map(|id| cluster.fill_disk(*id)).collect::<Result<_>>()?;
            sleep(duration);
            Ok(full.iter().try_for_each(fs::remove_file)?)
        }
        Fault::Wipe => {
            cluster.kill(victim)?;
            cluster.wipe(victim)?;
            sleep(downtime);
            cluster.start_one(victim)
        }
        Fault::RollingRestart => ids.into_iter().try_for_each(|id| {
            cluster.stop(id)?;
            cluster.start_one(id)
        }),
    }
}

fn kill(cluster: &mut Cluster, id: u8, downtime: Duration) -> Result<()> {
    cluster.kill(id)?;
    sleep(downtime);
    cluster.start_one(id)
}

fn cut_links(cluster: &Cluster, victim: u8, others: &[u8], duration: Duration) -> Result<()> {
    let set_reachable = |reachable| {
        let mut directions = others.iter().flat_map(|other| [(victim, *other), (*other, victim)]);
        directions
            .try_for_each(|(from, to)| cluster.set_reachable(Host::Broker(from), Host::Broker(to), reachable))
    };
    set_reachable(false)?;
    sleep(duration);
    set_reachable(true)
}

fn one_way(cluster: &Cluster, victim: u8, duration: Duration, random: &mut ChaCha8Rng) -> Result<()> {
    let others = cluster.ids().into_iter().filter(|id| *id != victim).map(Host::Broker);
    let others: Vec<Host> = others.chain([Host::Clients]).collect();
    let victim = Host::Broker(victim);
    let other = *others.choose(random).context("a host")?;
    let (from, to) = if random.random_bool(0.5) { (victim, other) } else { (other, victim) };
    cluster.set_reachable(from, to, false)?;
    sleep(duration);
    cluster.set_reachable(from, to, true)
}
