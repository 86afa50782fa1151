//! Whole clusters from one seed, on virtual time and in one thread: the real partitions and storage on a disk that forgets, the
//! real application of metadata commands, and around them a network, clocks, clients and an operator that are simulated.
//!
//! ```text
//!  agenda ─► event ─► broker, client, quorum, operator or nemesis ─► new events
//!                     └─► whatever changed is held against the invariants, after each event
//!  a storm of faults ─► everything is healed at once ─► all must be well within bounded time
//! ```
//!
//! What always holds:
//! * Nothing but the seed decides: the same one gives the same trace, line by line.
//! * Faults are those that the cluster promises to survive; whatever is lost under them is a finding.
//! * The truth is what leaders committed and brokers acknowledged. It is never taken from what a checker wishes.

mod administration;
mod agenda;
mod ambush;
mod clock;
mod compaction;
mod consumer;
mod controller;
mod elections;
mod event;
mod invariants;
mod links;
mod liveness;
mod machine;
mod nemesis;
mod network;
mod pipelined_producer;
mod process;
mod producer;
mod proposals;
mod quorum;
mod rot;
mod run;
mod scenario;
mod session;
mod settings;
mod stage;
mod trace;
mod truth;
mod view;
mod world;

pub use run::{Failure, Report, simulate, simulate_all};
pub use scenario::{Plants, Scenario, Storm};
