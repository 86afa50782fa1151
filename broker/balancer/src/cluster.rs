//! The balancer's view of a cluster, and the conditions under which it pauses.

use std::{collections::BTreeSet, fmt};

/// The brokers and partitions of a cluster.
#[derive(Clone, Debug, Default)]
pub struct Cluster {
    /// All registered brokers.
    pub brokers: Vec<Broker>,
    /// All partitions.
    pub partitions: Vec<Partition>,
    /// Whether the brokers were queried for their disks and the partitions' loads. Otherwise those are absent or zero.
    pub is_measured: bool,
}

/// A registered broker.
#[derive(Clone, Debug, Default)]
pub struct Broker {
    /// The broker id.
    pub id: u32,
    /// A broker without a rack counts as its own rack.
    pub rack: Option<String>,
    /// Whether it can receive replicas.
    pub state: BrokerState,
    /// `None` if the broker did not report.
    pub disk: Option<Disk>,
}

/// Only a broker that is `Up` takes part in a plan.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum BrokerState {
    /// Running, with a healthy disk.
    #[default]
    Up,
    /// Fenced or shutting down.
    Down,
    /// Its disk is full or has failed.
    DiskProblem,
    /// Running, but slow or demoted by an operator.
    Demoted,
    /// Draining or drained, whether or not it is running.
    Draining,
}

/// The file systems of a broker's data directories.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Disk {
    /// Their size. A broker's share of the data is proportional to it.
    pub total_bytes: u64,
    /// Their free space.
    pub free_bytes: u64,
}

/// A partition and its load.
#[derive(Clone, Debug, Default)]
pub struct Partition {
    /// A number that is unique in the cluster.
    pub id: u64,
    /// A number that the partitions of one topic share.
    pub topic: u64,
    /// The replicas, preferred leader first. During a reassignment, its target.
    pub replicas: Vec<u32>,
    /// The current leader.
    pub leader: Option<u32>,
    /// During a reassignment, the brokers that it adds. Empty if it only removes replicas.
    pub adding: Option<Vec<u32>>,
    /// Whether a replica that is not being added is out of sync or corrupt.
    pub is_degraded: bool,
    /// Its size and traffic.
    pub load: Load,
}

/// The size and the client traffic of a partition.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Load {
    /// The size of one replica.
    pub size_bytes: u64,
    /// Bytes per second from producers.
    pub produced: u64,
    /// Bytes per second to consumers.
    pub fetched: u64,
}

/// What a replica adds to its broker, or the sum over a broker's replicas.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Usage {
    /// Bytes on disk.
    pub disk_bytes: u64,
    /// Bytes received and sent per second, including replication.
    pub bytes_per_second: u64,
    /// The number of replicas.
    pub replicas: u64,
    /// The number of those that are preferred leaders.
    pub leaders: u64,
}

impl Usage {
    pub(crate) fn plus(self, other: Self) -> Self {
        self.combine(other, u64::saturating_add)
    }

    pub(crate) fn minus(self, other: Self) -> Self {
        self.combine(other, u64::saturating_sub)
    }

    fn combine(self, other: Self, operation: impl Fn(u64, u64) -> u64) -> Self {
        Self {
            disk_bytes: operation(self.disk_bytes, other.disk_bytes),
            bytes_per_second: operation(self.bytes_per_second, other.bytes_per_second),
            replicas: operation(self.replicas, other.replicas),
            leaders: operation(self.leaders, other.leaders),
        }
    }
}

impl Partition {
    /// The usage of the replica at `position`. Every replica receives the produced bytes. The preferred leader, at position
    /// 0, also sends them to each follower and serves the consumers.
    pub(crate) fn usage_at(&self, position: usize) -> Usage {
        let Load { size_bytes, produced, fetched } = self.load;
        let bytes_per_second = match position {
            0 => produced.saturating_mul(self.replicas.len() as u64).saturating_add(fetched),
            _ => produced,
        };
        Usage { disk_bytes: size_bytes, bytes_per_second, replicas: 1, leaders: u64::from(position == 0) }
    }

    /// The usage of all replicas together.
    pub(crate) fn total_usage(&self) -> Usage {
        (0..self.replicas.len()).map(|position| self.usage_at(position)).fold(Usage::default(), Usage::plus)
    }
}

/// Why the balancer starts no moves.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Pause {
    /// This broker holds replicas and is not `Up`.
    Broker(u32, BrokerState),
    /// This many partitions lack a leader or an in-sync replica.
    Degraded(usize),
    /// This broker is up, but did not report its load.
    Unmeasured(u32),
}

impl fmt::Display for Pause {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Broker(id, BrokerState::Draining) => write!(f, "broker {id} is draining"),
            Self::Broker(id, BrokerState::Demoted) => write!(f, "broker {id} is demoted"),
            Self::Broker(id, BrokerState::DiskProblem) => {
                write!(f, "the disk of broker {id} is full or has failed")
            }
            Self::Broker(id, _) => write!(f, "broker {id} is down"),
            Self::Degraded(1) => write!(f, "1 partition lacks a leader or an in-sync replica"),
            Self::Degraded(count) => write!(f, "{count} partitions lack a leader or an in-sync replica"),
            Self::Unmeasured(id) => write!(f, "broker {id} did not report its load"),
        }
    }
}

impl Cluster {
    /// Returns why no move may start. A broker that holds no replicas is ignored while it is not `Up`.
    pub fn pause(&self) -> Option<Pause> {
        let unavailable = || self.brokers.iter().filter(|broker| broker.state != BrokerState::Up);
        if unavailable().next().is_some() {
            let holders: BTreeSet<u32> =
                self.partitions.iter().flat_map(|partition| partition.replicas.iter().copied()).collect();
            if let Some(broker) = unavailable().find(|broker| holders.contains(&broker.id)) {
                return Some(Pause::Broker(broker.id, broker.state));
            }
        }
        let is_degraded = |partition: &&Partition| partition.is_degraded || partition.leader.is_none();
        match self.partitions.iter().filter(is_degraded).count() {
            0 => self.unmeasured_broker().map(Pause::Unmeasured),
            count => Some(Pause::Degraded(count)),
        }
    }

    /// Returns a broker that is up and did not report, if the cluster was measured.
    pub fn unmeasured_broker(&self) -> Option<u32> {
        self.up().find(|broker| self.is_measured && broker.disk.is_none()).map(|broker| broker.id)
    }

    pub(crate) fn up(&self) -> impl Iterator<Item = &Broker> {
        self.brokers.iter().filter(|broker| broker.state == BrokerState::Up)
    }
}
