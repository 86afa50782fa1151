//! Plans the reassignments that even out disk use and traffic. This crate does no I/O and has no clock: the broker
//! describes the [`Cluster`], and carries out what the [`Scheduler`] returns. `docs/operate/sizing.md#scaling` describes the behaviour.
//!
//! Invariants:
//! * A plan never changes a partition's number of replicas, and never lowers its number of racks.
//! * A plan is a fixed point: with the same loads, the cluster that results from it has an empty plan.
//! * No move starts while [`Cluster::pause`] returns a reason.

mod cluster;
mod goal;
mod meter;
mod plan;
mod scheduler;
mod sizing;

pub use cluster::{Broker, BrokerState, Cluster, Disk, Load, Partition, Pause, Usage};
pub use meter::{Counters, TrafficMeter};
pub use plan::{BrokerChange, Move, Plan, plan};
pub use scheduler::{Action, COPIES_MAX, COPIES_PER_BROKER_MAX, Mode, Progress, Scheduler};
pub use sizing::recommended_brokers;

#[cfg(test)]
mod tests;
