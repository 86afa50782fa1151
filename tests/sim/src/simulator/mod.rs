//! Deterministic simulation of whole clusters, on virtual time and in one thread. It runs the real service layer, partitions,
//! storage and metadata state machine on a faulty disk, with a simulated network, clocks, clients and operator.
//!
//! ```text
//! queue  ─► event ─► broker, client, quorum, operator or nemesis ─► new events
//!               └─► after each event, the invariants are checked on the changed state
//! fault phase ─► all faults are cleared at once ─► the cluster must recover within bounded time
//! ```
//!
//! Guarantees:
//! * The same seed gives the same trace, line by line.
//! * The nemesis injects only faults that the cluster guarantees to survive, so any data loss is a failure.
//! * The expected state comes only from what leaders committed and brokers acknowledged, never from a checker's
//!   assumptions.

mod administration;
mod bit_rot;
mod broker_clock;
mod clients;
mod clock;
mod compaction;
mod conditional_writer;
mod consumer;
mod controller;
mod directories;
mod elections;
mod env;
mod event;
mod event_queue;
mod host;
mod invariants;
mod lasting_faults;
mod link;
mod listener;
mod liveness;
mod log_deletions;
mod machine;
mod nemesis;
mod network;
mod observers;
mod oracle;
mod outage;
mod pipelined_producer;
mod process;
mod producer;
mod proposals;
mod queues;
mod quorum;
mod rollback;
mod run;
mod runtime;
mod scenario;
mod session;
mod settings;
mod slow_machine;
mod stalled_metadata;
mod streams;
mod targeted_faults;
mod tiering;
mod trace;
mod transactions;
mod view;
mod world;
mod wrong_clock;

pub use conditional_writer::ConditionalCounts;
pub use lasting_faults::LastingFault;
pub use link::LinkCounts;
pub use outage::AfterRebuild;
pub use queues::{QueueCounts, QueueFault};
pub use run::{Failure, Report, simulate, simulate_all};
pub use scenario::{ClockPlant, FaultProfile, Plants, Scenario};
pub use slow_machine::DemotionCounts;
pub use tiering::{Coverage, Path};
